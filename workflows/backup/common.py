"""Timeouts and helpers that the backup workflows share."""

from collections.abc import Iterator
from contextlib import contextmanager
from datetime import timedelta

from temporalio import workflow
from temporalio.common import SearchAttributeKey
from temporalio.exceptions import FailureError

with workflow.unsafe.imports_passed_through():
    from activities.backup.backups import Backups
    from wdrip import names
    from wdrip.models.backup.requests import BackupRequest, OwnedRef
    from wdrip.names import Queue
from workflows.common.failures import describe_failure, unwrap
from workflows.common.progress import show_text
from workflows.common.run_activity import run_activity

READ_DEADLINE = timedelta(minutes=2)
RETENTION_DEADLINE = timedelta(minutes=10)

_CLUSTER = SearchAttributeKey.for_keyword(names.SEARCH_CLUSTER)
_OPERATION = SearchAttributeKey.for_keyword(names.SEARCH_OPERATION)
_REGION = SearchAttributeKey.for_keyword(names.SEARCH_REGION)
_OPERATIONS = {
    "Backup": "backup",
    "ScheduledBackup": "backup",
    "CopyBackup": "copy",
    "VerifyBackup": "verify",
}


async def find_cluster(request: BackupRequest) -> OwnedRef:
    summary = f"Read the index entry of {request.cluster}"
    return await run_activity(Backups.find_cluster, request, summary, READ_DEADLINE, Queue.PASSES)


async def find_epoch(request: BackupRequest) -> int:
    """Return the cluster's ownership epoch, and set the region search attribute.

    Activities compare the epoch to detect that another workflow has taken over the cluster.
    """
    cluster = await find_cluster(request)
    workflow.upsert_search_attributes([_REGION.value_set(cluster.region)])
    return cluster.epoch


@contextmanager
def show_work(request: BackupRequest, subject: str) -> Iterator[None]:
    """Show in the Web UI that the work has started. If it fails, show why, and raise the root cause."""
    show_start(request, f"{subject}: started")
    try:
        yield
    except FailureError as error:
        show_text(f"{subject}: failed: {describe_failure(error)}")
        raise unwrap(error) from error


def show_start(request: BackupRequest, details: str) -> None:
    """Set the current details, and the search attributes for the cluster and the operation."""
    show_text(details)
    operation = _OPERATIONS[workflow.info().workflow_type]
    # A client may have set them already, and every upsert is a write to Temporal's visibility store.
    if workflow.info().typed_search_attributes.get(_OPERATION) != operation:
        workflow.upsert_search_attributes(
            [_CLUSTER.value_set(request.cluster), _OPERATION.value_set(operation)]
        )
