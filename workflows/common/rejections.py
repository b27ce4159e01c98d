"""Rejects requests in the form that clients read: field, problem and remedy."""

from temporalio import workflow
from temporalio.exceptions import ApplicationError

with workflow.unsafe.imports_passed_through():
    from wdrip.errors import InvalidInput
    from wdrip.failures import INVALID_INPUT


def invalid_request(field: str, problem: str, remedy: str) -> ApplicationError:
    """Return the error that a validator or a handler raises to reject a request."""
    return ApplicationError(
        f"{field}: {problem}; {remedy}", field, problem, remedy, type=INVALID_INPUT, non_retryable=True
    )


def reject_if(error: InvalidInput | None) -> None:
    """Reject the request if a check returned an error."""
    if error is not None:
        raise invalid_request(error.field, error.problem, error.remedy)
