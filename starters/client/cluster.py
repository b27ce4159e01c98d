"""Requests to a cluster's workflow, and its answers.

The workflow is addressed by name, not by class: importing the class would load every cloud SDK.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from datetime import timedelta
from typing import TypeVar

from pydantic import BaseModel
from temporalio.client import (
    Client,
    WithStartWorkflowOperation,
    WorkflowHandle,
    WorkflowUpdateFailedError,
    WorkflowUpdateRPCTimeoutOrCancelledError,
)
from temporalio.common import WorkflowIDConflictPolicy
from temporalio.exceptions import ApplicationError
from temporalio.service import RPCError, RPCStatusCode

from starters.client.session import (
    cluster_context,
    cluster_ref,
    context_ref,
    find_record,
    no_such_cluster,
    open_bucket,
)
from starters.client.temporal import retry_read, translate_application_error, translate_rpc_errors
from starters.client.updates import Update
from starters.runtime.logging import log
from wdrip import names
from wdrip.clients.temporal.workflow_service import query_workflow
from wdrip.errors import InvalidInput, PermanentError, WdripError
from wdrip.models.base.stored import NotUnderstoodError
from wdrip.models.change.plan import ChangePlan, ChangeRequest
from wdrip.models.cluster.local_data import LocalData, LocalDataRequest, ReleaseRequest
from wdrip.models.cluster.pause import PauseRequest, ResumeRequest
from wdrip.models.cluster.progress import Progress
from wdrip.models.cluster.record import ClusterRecord, Phase
from wdrip.models.cluster.reference import NAMESPACE_HINT, ClusterContext, ClusterRef, is_other_cluster
from wdrip.models.cluster.requests import (
    Accepted,
    AdoptRequest,
    CreateRequest,
    DeleteRequest,
    ScaleRequest,
    StopRequest,
)
from wdrip.models.cluster.settings import ConfigureRequest
from wdrip.models.config.provider import Provider
from wdrip.models.recovery.plan import ApproveRequest, OfferResponse, RecoverRequest, WithdrawRequest
from workflows.cluster.state import ClusterState

Answer = TypeVar("Answer", bound=BaseModel)

WORKFLOW = "Cluster"
CREATE = "create"
DELETE = "delete"
READ_LOCAL_DATA = "read_local_data"
RELEASE = "release"
SCALE = "scale"
RECOVER = "recover"
APPROVE = "approve"
WITHDRAW = "withdraw"
ADOPT = "adopt"
CONFIGURE = "configure"
PAUSE = "pause"
RESUME = "resume"
PLAN_CHANGE = "plan_change"
APPLY = "apply"
STOP_CHANGE = "stop_change"

# Longer than the worker's three-minute validation: workflows.create.steps.VALIDATE.
_UPDATE_TIMEOUT = timedelta(minutes=4)
_QUERY_TIMEOUT = timedelta(seconds=10)

_NOT_UNDERSTOOD = ("Failed decoding arguments", "Update handler for")
"""Prefixes of the SDK's message when a worker does not know an update, or a field of its request."""


async def request_create(client: Client, request: CreateRequest) -> Accepted:
    """Request a new cluster, and return once the worker has accepted the request.

    Raises InvalidInput if it is rejected, PermanentError if Temporal or the worker does not answer.
    """
    state = ClusterState(cluster=request.config.clusterid)
    return await _update_with_start(client, CREATE, request, state, Accepted)


async def request_delete(
    client: Client, name: str, request: DeleteRequest, record: ClusterRecord | None
) -> Accepted:
    """Request a cluster's deletion. Given the index entry, this works without a running workflow.

    Raises InvalidInput if there is no such cluster, it is still being created, or the request lacks consent
    to the loss of local data.
    """
    if record is None:
        return await _update(client, name, DELETE, (request,))
    state = ClusterState.of_record(record, request.bucket)
    return await _update_with_start(client, DELETE, request, state, Accepted)


async def request_local_data(
    client: Client, ref: ClusterRef, record: ClusterRecord, machines: Sequence[str] = ()
) -> LocalData:
    """Return the local data of these machines, by default of all. Raises InvalidInput for an unknown one."""
    request = LocalDataRequest(machines=list(machines), **dict(ref))
    return await _update_from_record(client, READ_LOCAL_DATA, request, record, LocalData)


async def request_release(client: Client, request: ReleaseRequest, record: ClusterRecord) -> Accepted:
    """Consent to the loss of machines' local data. Raises InvalidInput if one is not the cluster's."""
    return await _update_from_record(client, RELEASE, request, record, Accepted)


async def request_scale(client: Client, request: ScaleRequest, record: ClusterRecord) -> Accepted:
    """Request a number of masters. Raises InvalidInput if the number or the phase does not allow it."""
    return await _update_from_record(client, SCALE, request, record, Accepted)


async def request_adopt(client: Client, request: AdoptRequest, record: ClusterRecord) -> Accepted:
    """Resume managing a cluster.

    Raises InvalidInput if another installation manages it, or its phase does not allow it.
    """
    return await _update_from_record(client, ADOPT, request, record, Accepted)


async def request_configure(client: Client, request: ConfigureRequest, record: ClusterRecord) -> Accepted:
    """Change a cluster's settings. Raises InvalidInput if the cluster is not Running."""
    return await _update_from_record(client, CONFIGURE, request, record, Accepted)


async def request_plan(client: Client, request: ChangeRequest, record: ClusterRecord) -> ChangePlan:
    """Return what a change would do. Raises InvalidInput if the cluster cannot change that way."""
    return await _update_from_record(client, PLAN_CHANGE, request, record, ChangePlan)


async def request_apply(client: Client, request: ChangeRequest, record: ClusterRecord) -> Accepted:
    """Begin a change. Raises InvalidInput like `request_plan`, or if the plan digest has changed."""
    return await _update_from_record(client, APPLY, request, record, Accepted)


async def request_stop(client: Client, request: StopRequest, record: ClusterRecord) -> Accepted:
    """Stop the running change. Raises InvalidInput if there is none."""
    return await _update_from_record(client, STOP_CHANGE, request, record, Accepted)


async def request_pause(client: Client, request: PauseRequest, record: ClusterRecord) -> Accepted:
    """Pause a cluster. Raises InvalidInput if it is not Running."""
    return await _update_from_record(client, PAUSE, request, record, Accepted)


async def request_resume(client: Client, request: ResumeRequest, record: ClusterRecord) -> Accepted:
    """End a cluster's pause. Raises InvalidInput if it is not Running, or not paused."""
    return await _update_from_record(client, RESUME, request, record, Accepted)


async def request_recover(client: Client, request: RecoverRequest, record: ClusterRecord) -> OfferResponse:
    """Request a recovery plan. The recovery starts immediately if the request includes the approval.

    `record` is the cluster whose infrastructure is used. Raises InvalidInput or PermanentError if there is
    nothing to recover from, or the cluster's phase does not allow it.
    """
    return await _update_from_record(client, RECOVER, request, record, OfferResponse)


async def request_approve(client: Client, name: str, request: ApproveRequest) -> Accepted:
    """Approve the offered recovery. Raises InvalidInput if none waits for approval."""
    return await _update(client, name, APPROVE, (request,))


async def request_withdraw(client: Client, name: str, request: WithdrawRequest) -> Accepted:
    return await _update(client, name, WITHDRAW, (request,))


async def find_cluster(
    client: Client, provider: Provider, name: str
) -> tuple[ClusterRecord | None, ClusterRef]:
    """Return the index entry (if any) and the reference of a cluster that a request will change.

    At the start of a create there is no entry yet; the workflow must then confirm that it uses this bucket.
    Raises InvalidInput if there is no such cluster, or another provider manages it.
    """
    record = await asyncio.to_thread(lambda: find_record(open_bucket(provider), name))
    if record is not None:
        return record, cluster_ref(provider, record)
    with translate_rpc_errors(name):
        progress = await retry_read(lambda: query_progress(client, name))
    if not progress.uid or progress.phase is Phase.DELETED:
        raise no_such_cluster(name)
    location = cluster_context(provider)
    workflow_location = ClusterContext(**progress.model_dump(include=set(ClusterContext.model_fields)))
    if workflow_location != location:
        raise _other_cluster_error(name, location, progress)
    return None, ClusterRef(uid=progress.uid, **dict(location))


async def find_expected_ref(provider: Provider, name: str) -> ClusterRef:
    """Return the reference that a workflow's answer must match in the current context.

    The uid is empty if the index has no readable entry, e.g. early in a create or after a delete.
    """
    try:
        record = await asyncio.to_thread(lambda: find_record(open_bucket(provider), name))
    except NotUnderstoodError as error:
        log(f"warning: {error}")
        record = None
    return context_ref(provider, record.uid if record else "")


def require_same_cluster(name: str, wanted: ClusterRef, actual: ClusterRef) -> None:
    """Raise InvalidInput if the workflow that answered manages another cluster of the same name."""
    if is_other_cluster(wanted, actual):
        raise _other_cluster_error(name, wanted, actual)


def _other_cluster_error(name: str, expected: ClusterContext, actual: ClusterRef) -> InvalidInput:
    return InvalidInput(
        "--name",
        f"the workflow {name} manages another cluster ({actual.describe()}), not the one of this context "
        f"({expected.describe()})",
        f"use the intended context; {NAMESPACE_HINT}",
    )


async def query_offer(client: Client, name: str) -> OfferResponse:
    """Return the recovery offer. Raises RPCError if Temporal or the worker does not answer."""
    offered: OfferResponse = await retry_read(
        lambda: _workflow_handle(client, name).query(
            names.QUERY_OFFER, result_type=OfferResponse, rpc_timeout=_QUERY_TIMEOUT
        )
    )
    return offered


async def query_progress(client: Client, name: str) -> Progress:
    """Return the operation's progress. Raises RPCError like `query_offer`."""
    workflow_id = names.cluster_workflow_id(name)
    return await query_workflow(client, workflow_id, names.QUERY_PROGRESS, Progress, _QUERY_TIMEOUT)


async def query_record(client: Client, name: str) -> ClusterRecord:
    """Return the workflow's own record of a running cluster. Raises RPCError like `query_offer`."""
    record: ClusterRecord = await _workflow_handle(client, name).query(
        names.QUERY_RECORD, result_type=ClusterRecord, rpc_timeout=_QUERY_TIMEOUT
    )
    return record


async def _update_from_record(
    client: Client, update: str, request: ClusterRef, record: ClusterRecord, answer_type: type[Answer]
) -> Answer:
    """Send an update; if the cluster's workflow is gone, start it from the index entry."""
    state = ClusterState.of_record(record, request.bucket)
    return await _update_with_start(client, update, request, state, answer_type)


async def _update(client: Client, name: str, update: str, arguments: Sequence[BaseModel]) -> Accepted:
    async def send(update_id: str) -> Accepted:
        answer: Accepted = await _workflow_handle(client, name).execute_update(
            update, args=arguments, id=update_id, result_type=Accepted, rpc_timeout=_UPDATE_TIMEOUT
        )
        return answer

    return await _await_answer(name, Update(client, name, send, Accepted))


async def _update_with_start(
    client: Client, update: str, request: BaseModel, state: ClusterState, answer_type: type[Answer]
) -> Answer:
    """Send an update and return its result. If the cluster has no workflow, start one from `state`."""

    async def send(update_id: str) -> Answer:
        start: WithStartWorkflowOperation[object, str] = WithStartWorkflowOperation(
            WORKFLOW,
            state,
            id=names.cluster_workflow_id(state.cluster),
            task_queue=names.TASK_QUEUE,
            id_conflict_policy=WorkflowIDConflictPolicy.USE_EXISTING,
            static_summary=f"Kubernetes cluster {state.cluster}",
        )
        try:
            answer: Answer = await client.execute_update_with_start_workflow(
                update,
                request,
                start_workflow_operation=start,
                id=update_id,
                result_type=answer_type,
                rpc_timeout=_UPDATE_TIMEOUT,
            )
        except (RPCError, WorkflowUpdateRPCTimeoutOrCancelledError):
            # The start has failed too. Await it, or asyncio would log "exception was never retrieved".
            with suppress(RPCError, WorkflowUpdateRPCTimeoutOrCancelledError, TimeoutError):
                await asyncio.wait_for(start.workflow_handle(), 0.1)
            raise
        return answer

    return await _await_answer(state.cluster, Update(client, state.cluster, send, answer_type))


async def _await_answer(name: str, update: Update[Answer]) -> Answer:
    try:
        return await update.result()
    except (WorkflowUpdateFailedError, RPCError) as error:
        raise _translate_error(error, name) from error


def _workflow_handle(client: Client, name: str) -> WorkflowHandle[object, str]:
    return client.get_workflow_handle(names.cluster_workflow_id(name))


def _translate_error(error: Exception, name: str) -> WdripError:
    if isinstance(error, RPCError):
        if error.status == RPCStatusCode.NOT_FOUND:
            return no_such_cluster(name)
        return PermanentError(f"the Temporal server refused: {error.message}")
    cause = error.__cause__
    if isinstance(cause, ApplicationError):
        return _translate_rejection(cause)
    return PermanentError(str(cause or error))


def _translate_rejection(cause: ApplicationError) -> WdripError:
    if cause.message.startswith(_NOT_UNDERSTOOD):
        return PermanentError(
            "the cluster's worker runs another version of wdrip and does not understand this request; use "
            "the `wdrip` command of that version, or move the cluster: see `wdrip rollout status`"
        )
    return translate_application_error(cause)
