"""Rejections of requests, as a starter reads them: field, problem, remedy."""

from temporalio import workflow
from temporalio.exceptions import ApplicationError

with workflow.unsafe.imports_passed_through():
    from wdrip.errors import InvalidInput
    from wdrip.failures import INVALID_INPUT
    from wdrip.models.cluster.matching import find_mismatch, find_missing_field
    from wdrip.models.cluster.reference import ClusterRef


def reject_another(name: str, asked: ClusterRef, kept: ClusterRef) -> None:
    """Reject a request that is not, or does not say that it is, for the cluster kept here."""
    _raise(find_missing_field(name, asked) or find_mismatch(name, asked, kept))


def reject_incomplete(name: str, asked: ClusterRef) -> None:
    """Reject a request that does not say which cluster `name` it means."""
    _raise(find_missing_field(name, asked))


def _raise(found: InvalidInput | None) -> None:
    if found is not None:
        raise invalid_request(found.field, found.problem, found.remedy)


def invalid_request(field: str, problem: str, remedy: str) -> ApplicationError:
    """The error with which a validator or a handler rejects a request."""
    return ApplicationError(
        f"{field}: {problem}; {remedy}", field, problem, remedy, type=INVALID_INPUT, non_retryable=True
    )
