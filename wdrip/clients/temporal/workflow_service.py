"""Describes, queries and lists workflows through Temporal's raw gRPC service."""

import json
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass
from datetime import timedelta
from typing import Protocol, TypeVar

from pydantic import BaseModel
from temporalio.api.common.v1 import Payload, WorkflowExecution
from temporalio.api.enums.v1 import WorkflowExecutionStatus as Status
from temporalio.api.query.v1 import WorkflowQuery
from temporalio.api.workflow.v1 import WorkflowExecutionInfo
from temporalio.api.workflowservice.v1 import (
    DescribeWorkflowExecutionRequest,
    ListWorkflowExecutionsRequest,
    QueryWorkflowRequest,
)
from temporalio.service import RPCError, RPCStatusCode, WorkflowService

from wdrip import names
from wdrip.models.base.answer import read_answer
from wdrip.models.cluster.record import Phase
from wdrip.models.cluster.reference import ListedCluster

_CLUSTERS_QUERY = "WorkflowType = 'Cluster' AND ExecutionStatus != 'ContinuedAsNew'"
_PAGE_SIZE = 1000
_LIST_TIMEOUT = timedelta(seconds=20)
_RUNNING = Status.WORKFLOW_EXECUTION_STATUS_RUNNING
_ABANDONED = (Status.WORKFLOW_EXECUTION_STATUS_TERMINATED, Status.WORKFLOW_EXECUTION_STATUS_TIMED_OUT)

_CALL_TIMEOUT = timedelta(seconds=10)

_Answer = TypeVar("_Answer", bound=BaseModel)


class HasService(Protocol):
    """A `Service`, or the SDK's `Client`."""

    @property
    def namespace(self) -> str:
        """The namespace of all requests."""

    @property
    def workflow_service(self) -> WorkflowService:
        """The raw gRPC service."""


@dataclass(frozen=True)
class Service:
    """The raw gRPC service and the namespace of its requests."""

    namespace: str
    workflow_service: WorkflowService


async def describe_workflow(service: HasService, workflow_id: str) -> WorkflowExecutionInfo | None:
    """Return the workflow's latest run, or None. Raises RPCError if the server does not respond."""
    request = DescribeWorkflowExecutionRequest(
        namespace=service.namespace, execution=WorkflowExecution(workflow_id=workflow_id)
    )
    try:
        answer = await service.workflow_service.describe_workflow_execution(
            request, retry=True, timeout=_CALL_TIMEOUT
        )
    except RPCError as error:
        if error.status == RPCStatusCode.NOT_FOUND:
            return None
        raise
    return answer.workflow_execution_info


async def query_workflow(
    service: HasService, workflow_id: str, query: str, answer: type[_Answer], within: timedelta
) -> _Answer:
    """Query a workflow and parse the result as `answer`.

    Raises RPCError if the server or the worker does not respond, and PermanentError if the result comes from
    a worker of another version and cannot be parsed.
    """
    request = QueryWorkflowRequest(
        namespace=service.namespace,
        execution=WorkflowExecution(workflow_id=workflow_id),
        query=WorkflowQuery(query_type=query),
    )
    response = await service.workflow_service.query_workflow(request, retry=True, timeout=within)
    return read_answer(answer, response.query_result.payloads[0].data)


async def list_clusters(service: HasService) -> dict[str, ListedCluster | None]:
    """Return the clusters by name. The value is None if the workflow ended normally, as after a delete.

    The list is a few seconds behind, and can miss a workflow that is just continuing as new. Raises RPCError.
    """
    latest: dict[str, WorkflowExecutionInfo] = {}
    async for run in _list_runs(service):
        # A run that has accepted no request says nothing about the cluster.
        if _read_text(run.search_attributes.indexed_fields, names.SEARCH_PHASE) in ("", Phase.PENDING):
            continue
        other = latest.setdefault(run.execution.workflow_id, run)
        if run.start_time.ToNanoseconds() > other.start_time.ToNanoseconds():
            latest[run.execution.workflow_id] = run
    return {name: _parse_cluster(run) for name, run in latest.items()}


async def _list_runs(service: HasService) -> AsyncIterator[WorkflowExecutionInfo]:
    request = ListWorkflowExecutionsRequest(
        namespace=service.namespace, query=_CLUSTERS_QUERY, page_size=_PAGE_SIZE
    )
    while True:
        page = await service.workflow_service.list_workflow_executions(request, timeout=_LIST_TIMEOUT)
        for run in page.executions:
            yield run
        if not page.next_page_token:
            return
        request.next_page_token = page.next_page_token


def _parse_cluster(run: WorkflowExecutionInfo) -> ListedCluster | None:
    """Convert a run of the Cluster workflow; None unless it is running, was terminated or timed out."""
    if run.status not in (_RUNNING, *_ABANDONED):
        return None
    attributes = run.search_attributes.indexed_fields
    return ListedCluster(
        name=run.execution.workflow_id,
        uid=_read_text(run.memo.fields, names.MEMO_CLUSTER_UID),
        managed=run.status == _RUNNING,
        region=_read_text(attributes, names.SEARCH_REGION),
        phase=_read_text(attributes, names.SEARCH_PHASE),
        operation=_read_text(attributes, names.SEARCH_OPERATION),
        backups=_read_text(attributes, names.SEARCH_BACKUP),
    )


def _read_text(payloads: Mapping[str, Payload], key: str) -> str:
    """Return a string from the memo or the search attributes; empty if it is missing or not a string."""
    try:
        value = json.loads(payloads[key].data) if key in payloads else ""
    except ValueError:
        return ""
    return value if isinstance(value, str) else ""
