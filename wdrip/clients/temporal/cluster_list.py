"""Lists the clusters of a Temporal namespace from its visibility store, without a query to any workflow."""

import json
from collections.abc import AsyncIterator, Mapping
from datetime import timedelta

from temporalio.api.common.v1 import Payload
from temporalio.api.enums.v1 import WorkflowExecutionStatus as Status
from temporalio.api.workflow.v1 import WorkflowExecutionInfo
from temporalio.api.workflowservice.v1 import ListWorkflowExecutionsRequest

from wdrip import names
from wdrip.clients.temporal.workflow_service import HasService
from wdrip.models.cluster.record import Phase
from wdrip.models.cluster.reference import ListedCluster

_QUERY = "WorkflowType = 'Cluster' AND ExecutionStatus != 'ContinuedAsNew'"
_PAGE_SIZE = 1000
_CALL_TIMEOUT = timedelta(seconds=20)
_RUNNING = Status.WORKFLOW_EXECUTION_STATUS_RUNNING
_ABANDONED = (Status.WORKFLOW_EXECUTION_STATUS_TERMINATED, Status.WORKFLOW_EXECUTION_STATUS_TIMED_OUT)


async def list_clusters(service: HasService) -> dict[str, ListedCluster | None]:
    """Return the clusters by name; None for one whose workflow has ended by itself, e.g. after a delete.

    The list is a few seconds behind, and can miss a workflow that is just continuing as new. Raises RPCError.
    """
    latest: dict[str, WorkflowExecutionInfo] = {}
    async for run in _list_runs(service):
        # A run that has accepted no request says nothing about the cluster.
        if _read(run.search_attributes.indexed_fields, names.SEARCH_PHASE) in ("", Phase.PENDING):
            continue
        other = latest.setdefault(run.execution.workflow_id, run)
        if run.start_time.ToNanoseconds() > other.start_time.ToNanoseconds():
            latest[run.execution.workflow_id] = run
    return {name: _parse(run) for name, run in latest.items()}


async def _list_runs(service: HasService) -> AsyncIterator[WorkflowExecutionInfo]:
    request = ListWorkflowExecutionsRequest(namespace=service.namespace, query=_QUERY, page_size=_PAGE_SIZE)
    while True:
        page = await service.workflow_service.list_workflow_executions(request, timeout=_CALL_TIMEOUT)
        for run in page.executions:
            yield run
        if not page.next_page_token:
            return
        request.next_page_token = page.next_page_token


def _parse(run: WorkflowExecutionInfo) -> ListedCluster | None:
    if run.status not in (_RUNNING, *_ABANDONED):
        return None
    attributes = run.search_attributes.indexed_fields
    return ListedCluster(
        name=run.execution.workflow_id,
        uid=_read(run.memo.fields, names.MEMO_CLUSTER_UID),
        managed=run.status == _RUNNING,
        region=_read(attributes, names.SEARCH_REGION),
        phase=_read(attributes, names.SEARCH_PHASE),
        operation=_read(attributes, names.SEARCH_OPERATION),
        backups=_read(attributes, names.SEARCH_BACKUP),
    )


def _read(payloads: Mapping[str, Payload], key: str) -> str:
    """Return a text of the memo or the search attributes; empty if it is missing or is something else."""
    try:
        value = json.loads(payloads[key].data) if key in payloads else ""
    except ValueError:
        return ""
    return value if isinstance(value, str) else ""
