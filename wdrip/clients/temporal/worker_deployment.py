"""wdrip's Worker Deployment in Temporal: its versions, and which of them receives new workflows."""

import asyncio
import re
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, TypeVar

from google.protobuf.field_mask_pb2 import FieldMask
from google.protobuf.timestamp_pb2 import Timestamp
from temporalio.api.common.v1 import Payload, WorkflowExecution
from temporalio.api.deployment.v1 import WorkerDeploymentInfo, WorkerDeploymentVersion
from temporalio.api.enums.v1 import (
    RoutingConfigUpdateState,
    TaskQueueType,
    WorkerDeploymentVersionStatus,
    WorkflowExecutionStatus,
)
from temporalio.api.taskqueue.v1 import TaskQueue
from temporalio.api.workflow.v1 import (
    VersioningOverride,
    WorkflowExecutionInfo,
    WorkflowExecutionOptions,
)
from temporalio.api.workflowservice.v1 import (
    DescribeTaskQueueRequest,
    DescribeWorkerDeploymentRequest,
    DescribeWorkerDeploymentVersionRequest,
    SetWorkerDeploymentCurrentVersionRequest,
    SetWorkerDeploymentRampingVersionRequest,
    UpdateWorkerDeploymentVersionMetadataRequest,
    UpdateWorkflowExecutionOptionsRequest,
)
from temporalio.service import RPCError, RPCStatusCode

from wdrip import names
from wdrip.clients.temporal.workflow_service import HasService, describe_workflow
from wdrip.models.deployment import Deployment, LiveWorker, OpenWorkflow, Queue, Version, VersionState

if TYPE_CHECKING:
    from temporalio.client import Client

_BUSY_SECONDS = 15.0
"""How long to retry: Temporal serves one request about a deployment at a time and rejects the others."""
_BUSY_PAUSE_SECONDS = 0.5
_CALL_TIMEOUT = timedelta(seconds=10)
_MAX_POLL_INTERVAL = timedelta(seconds=75)
"""A worker polls at least this often: a long poll takes up to 60 s (SDK), the rest is for slow networks."""

_METADATA_KEY = "features"
"""Where a version states its storage format. The command of 0.6.0 reads this key too, and refuses to move
clusters to a version that lacks an entry, so it cannot roll them back either."""

_Response = TypeVar("_Response")

_PROBLEMS_ATTRIBUTE = "TemporalReportedProblems"
_VERSION_ATTRIBUTE = "TemporalWorkerDeploymentVersion"
_PROPAGATING = RoutingConfigUpdateState.ROUTING_CONFIG_UPDATE_STATE_IN_PROGRESS
_STATES = {
    WorkerDeploymentVersionStatus.WORKER_DEPLOYMENT_VERSION_STATUS_CURRENT: VersionState.CURRENT,
    WorkerDeploymentVersionStatus.WORKER_DEPLOYMENT_VERSION_STATUS_RAMPING: VersionState.RAMPING,
    WorkerDeploymentVersionStatus.WORKER_DEPLOYMENT_VERSION_STATUS_DRAINING: VersionState.DRAINING,
    WorkerDeploymentVersionStatus.WORKER_DEPLOYMENT_VERSION_STATUS_DRAINED: VersionState.DRAINED,
}


async def describe_queue(client: HasService) -> Queue:
    """Return the recent pollers of workflow tasks and the versions that receive new ones. Raises RPCError."""
    response = await client.workflow_service.describe_task_queue(
        DescribeTaskQueueRequest(
            namespace=client.namespace,
            task_queue=TaskQueue(name=names.TASK_QUEUE),
            task_queue_type=TaskQueueType.TASK_QUEUE_TYPE_WORKFLOW,
        ),
        timeout=_CALL_TIMEOUT,
    )
    routing = response.versioning_info
    accepting_builds = {routing.current_deployment_version.build_id}
    if routing.ramping_version_percentage:
        accepting_builds.add(routing.ramping_deployment_version.build_id)
    workers = [
        LiveWorker(
            identity=poller.identity,
            build_id=poller.deployment_options.build_id,
            until=poller.last_access_time.ToDatetime(UTC) + _MAX_POLL_INTERVAL,
        )
        for poller in response.pollers
    ]
    return Queue(tuple(workers), frozenset(accepting_builds))


async def live_workers(client: HasService) -> list[LiveWorker]:
    """Return the workers that may still be running. Raises RPCError."""
    now = datetime.now(UTC)
    return [worker for worker in (await describe_queue(client)).workers if worker.until > now]


async def describe_deployment(client: "Client") -> Deployment:
    """Read the deployment. It has no versions until a versioned worker has started. Raises RPCError."""
    request = DescribeWorkerDeploymentRequest(namespace=client.namespace, deployment_name=names.DEPLOYMENT)
    response = await _call_until_not_busy(
        lambda: client.workflow_service.describe_worker_deployment(request, timeout=_CALL_TIMEOUT)
    )
    if response is None:
        return Deployment()
    info = response.worker_deployment_info
    routing = info.routing_config
    versions = [_parse_version(summary) for summary in info.version_summaries]
    return Deployment(
        versions=tuple(
            sorted(versions, key=lambda version: (version.created, version.build_id), reverse=True)
        ),
        current=routing.current_deployment_version.build_id,
        ramping=routing.ramping_deployment_version.build_id,
        percentage=routing.ramping_version_percentage,
        propagated=info.routing_config_update_state != _PROPAGATING,
        token=response.conflict_token,
    )


async def get_storage_format(client: "Client", build_id: str) -> int:
    """Return a version's storage format; 0 if it has stated none, as up to 0.6.0. Raises RPCError."""
    request = DescribeWorkerDeploymentVersionRequest(
        namespace=client.namespace,
        deployment_version=WorkerDeploymentVersion(deployment_name=names.DEPLOYMENT, build_id=build_id),
    )
    service = client.workflow_service
    response = await _call_until_not_busy(
        lambda: service.describe_worker_deployment_version(request, timeout=_CALL_TIMEOUT)
    )
    entries = response.worker_deployment_version_info.metadata.entries if response else {}
    found = _METADATA_KEY in entries and re.search(rb"storage-format-(\d+)", entries[_METADATA_KEY].data)
    return int(found[1]) if found else 0


async def set_storage_format(client: "Client", build_id: str, number: int) -> None:
    """Record the storage format of an existing version, unless it is recorded. Raises RPCError."""
    if await get_storage_format(client, build_id) == number:
        return
    payload = Payload(metadata={"encoding": b"json/plain"}, data=b'["storage-format-%d"]' % number)
    request = UpdateWorkerDeploymentVersionMetadataRequest(
        namespace=client.namespace,
        deployment_version=WorkerDeploymentVersion(deployment_name=names.DEPLOYMENT, build_id=build_id),
        upsert_entries={_METADATA_KEY: payload},
        identity=client.identity,
    )
    service = client.workflow_service
    await _call_until_not_busy(
        lambda: service.update_worker_deployment_version_metadata(request, timeout=_CALL_TIMEOUT)
    )


async def _call_until_not_busy(call: Callable[[], Awaitable[_Response]]) -> _Response | None:
    """Make a call about a deployment or version, retrying while Temporal is busy. None if it is not found."""
    deadline = asyncio.get_running_loop().time() + _BUSY_SECONDS
    while True:
        try:
            return await call()
        except RPCError as error:
            if error.status is RPCStatusCode.NOT_FOUND:
                return None
            timed_out = asyncio.get_running_loop().time() > deadline
            if timed_out or error.status is not RPCStatusCode.RESOURCE_EXHAUSTED:
                raise
        await asyncio.sleep(_BUSY_PAUSE_SECONDS)


async def set_current_version(
    client: "Client", deployment: Deployment, build_id: str, *, rollback: bool = False
) -> None:
    """Start new workflows on this version, and let the clusters' workflows move to it.

    `rollback` marks an earlier version, which may not poll every task queue of the current one. Raises
    RPCError, also if the deployment was modified since it was read, or if the version does not poll every
    queue.
    """
    await client.workflow_service.set_worker_deployment_current_version(
        SetWorkerDeploymentCurrentVersionRequest(
            namespace=client.namespace,
            deployment_name=names.DEPLOYMENT,
            build_id=build_id,
            conflict_token=deployment.token,
            identity=client.identity,
            ignore_missing_task_queues=rollback,
        ),
        timeout=_CALL_TIMEOUT,
    )


async def set_ramping_version(
    client: "Client", deployment: Deployment, build_id: str, percentage: float
) -> None:
    """Send a share of new workflows to this version. An empty `build_id` ends the ramp.

    Raises RPCError like `set_current_version`.
    """
    await client.workflow_service.set_worker_deployment_ramping_version(
        SetWorkerDeploymentRampingVersionRequest(
            namespace=client.namespace,
            deployment_name=names.DEPLOYMENT,
            build_id=build_id,
            percentage=percentage,
            conflict_token=deployment.token,
            identity=client.identity,
        ),
        timeout=_CALL_TIMEOUT,
    )


async def move_workflow(client: "Client", workflow_id: str, build_id: str) -> None:
    """Move the current run of a pinned workflow to another version, whose code must replay its history.

    The workflow is pinned to that version as soon as a task of it has succeeded there. Raises RPCError.
    """
    version = WorkerDeploymentVersion(deployment_name=names.DEPLOYMENT, build_id=build_id)
    target = VersioningOverride.OneTimeOverride(target_deployment_version=version)
    await _set_versioning_override(client, workflow_id, VersioningOverride(one_time=target))


async def cancel_workflow_move(client: "Client", workflow_id: str) -> None:
    """Cancel `move_workflow`: the workflow waits for a worker of its own version again. Raises RPCError."""
    await _set_versioning_override(client, workflow_id, None)


async def _set_versioning_override(
    client: "Client", workflow_id: str, wanted: VersioningOverride | None
) -> None:
    await client.workflow_service.update_workflow_execution_options(
        UpdateWorkflowExecutionOptionsRequest(
            namespace=client.namespace,
            workflow_execution=WorkflowExecution(workflow_id=workflow_id),
            workflow_execution_options=WorkflowExecutionOptions(versioning_override=wanted),
            update_mask=FieldMask(paths=["versioning_override"]),
        ),
        timeout=_CALL_TIMEOUT,
    )


async def get_pinned_build(client: "Client", workflow_id: str) -> str:
    """Return the version that a workflow is pinned to; empty if it has ended. Raises RPCError."""
    workflow = await describe_workflow(client, workflow_id)
    if workflow is None or workflow.status != WorkflowExecutionStatus.WORKFLOW_EXECUTION_STATUS_RUNNING:
        return ""
    return pinned_build(workflow)


async def open_workflows(client: "Client") -> list[OpenWorkflow]:
    """List wdrip's running workflows. The visibility store is a few seconds behind. Raises RPCError."""
    query = f"ExecutionStatus = 'Running' AND TaskQueue = '{names.TASK_QUEUE}'"
    workflows = list[OpenWorkflow]()
    async for workflow in client.list_workflows(query, rpc_timeout=_CALL_TIMEOUT):
        version = _keyword(workflow.search_attributes.get(_VERSION_ATTRIBUTE))
        workflows.append(
            OpenWorkflow(
                id=workflow.id,
                type=workflow.workflow_type,
                build_id=version.removeprefix(f"{names.DEPLOYMENT}:"),
                operation=_keyword(workflow.search_attributes.get(names.SEARCH_OPERATION)),
                failing=bool(workflow.search_attributes.get(_PROBLEMS_ATTRIBUTE)),
            )
        )
    return workflows


def pinned_build(workflow: WorkflowExecutionInfo) -> str:
    """Return the build ID that the workflow is pinned to; empty if it is not pinned (yet)."""
    return workflow.versioning_info.deployment_version.build_id


def _keyword(values: object) -> str:
    """Return the first value of a search attribute; empty if it is not set."""
    return str(values[0]) if isinstance(values, list | tuple) and values else ""


def _parse_version(summary: WorkerDeploymentInfo.WorkerDeploymentVersionSummary) -> Version:
    return Version(
        build_id=summary.deployment_version.build_id,
        state=_STATES.get(summary.status, VersionState.INACTIVE),
        created=summary.create_time.ToDatetime(UTC),
        activated=_to_datetime(summary.first_activation_time),
    )


def _to_datetime(stamp: Timestamp) -> datetime | None:
    return stamp.ToDatetime(UTC) if stamp.seconds else None
