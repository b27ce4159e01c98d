"""What the backup workflows share."""

from datetime import timedelta

from temporalio import workflow
from temporalio.common import SearchAttributeKey

with workflow.unsafe.imports_passed_through():
    from activities.backup.backups import Backups
    from wdrip import names
    from wdrip.models.backup.requests import BackupRequest, OwnedRef
    from wdrip.names import Queue
from workflows.common.run_activity import run_activity

READ_DEADLINE = timedelta(minutes=2)
RETENTION_DEADLINE = timedelta(minutes=10)

_CLUSTER = SearchAttributeKey.for_keyword(names.SEARCH_CLUSTER)
_OPERATION = SearchAttributeKey.for_keyword(names.SEARCH_OPERATION)
_REGION = SearchAttributeKey.for_keyword(names.SEARCH_REGION)


async def find_cluster(request: BackupRequest) -> OwnedRef:
    """Look up the requested cluster in the index."""
    summary = f"Read the index entry of {request.cluster}"
    return await run_activity(Backups.find_cluster, request, summary, READ_DEADLINE, Queue.PASSES)


def show_details(request: BackupRequest, operation: str, details: str) -> None:
    """Set the current details in the Web UI, and the search attributes for the cluster and the operation."""
    workflow.set_current_details(details)
    # Every upsert is a write to Temporal's visibility store.
    if workflow.info().typed_search_attributes.get(_OPERATION) != operation:
        workflow.upsert_search_attributes(
            [_CLUSTER.value_set(request.cluster), _OPERATION.value_set(operation)]
        )


def show_region(region: str) -> None:
    workflow.upsert_search_attributes([_REGION.value_set(region)])
