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

from starters.client.session import find_record, open_bucket, place, ref_of
from starters.client.temporal import no_such_cluster, rpc_errors_in_words
from starters.client.updates import Update
from starters.client.waiting import preflight
from starters.log import log
from wdrip import failures, names
from wdrip.errors import InvalidInput, PermanentError, WdripError
from wdrip.models.base.stored import NotUnderstoodError
from wdrip.models.cluster.matching import NAMESPACE_HINT, is_other_cluster
from wdrip.models.cluster.progress import Progress
from wdrip.models.cluster.record import ClusterRecord, Phase
from wdrip.models.cluster.reference import ClusterContext, ClusterRef
from wdrip.models.cluster.requests import Accepted, AdoptRequest, CreateRequest, DeleteRequest, ScaleRequest
from wdrip.models.cluster.settings import ConfigureRequest
from wdrip.models.config.provider import Provider
from wdrip.models.recovery.plan import ApproveRequest, OfferResponse, RecoverRequest, WithdrawRequest
from workflows.cluster.state import ClusterState

Answer = TypeVar("Answer", bound=BaseModel)

WORKFLOW = "Cluster"
CREATE = "create"
DELETE = "delete"
SCALE = "scale"
RECOVER = "recover"
APPROVE = "approve"
WITHDRAW = "withdraw"
ADOPT = "adopt"
CONFIGURE = "configure"

# The worker's check against the cloud has three minutes: workflows.create.steps.VALIDATE.
_ACCEPT = timedelta(minutes=4)
_QUERY = timedelta(seconds=10)

_NOT_UNDERSTOOD = ("Failed decoding arguments", "Update handler for")
"""How the SDK's words begin when a worker does not know a field of a request, or the request itself."""


async def request_create(client: Client, request: CreateRequest) -> Accepted:
    """Request the create of a cluster; returns when the worker has accepted it.

    Raises InvalidInput when it is rejected, PermanentError when nobody answers.
    """
    state = ClusterState(cluster=request.config.clusterid)
    return await _update_with_start(client, CREATE, request, state, Accepted)


async def request_delete(
    client: Client, name: str, request: DeleteRequest, record: ClusterRecord | None
) -> Accepted:
    """Request the delete of a cluster. With the index entry it works without a running workflow.

    Raises InvalidInput when there is no such cluster or it is still being created.
    """
    if record is None:
        return await _update(client, name, DELETE, (request,))
    state = ClusterState(cluster=name, record=record, bucket=request.bucket)
    return await _update_with_start(client, DELETE, request, state, Accepted)


async def request_scale(client: Client, request: ScaleRequest, record: ClusterRecord) -> Accepted:
    """Request a number of masters.

    record: the cluster's index entry; with it this works without a running workflow. Raises InvalidInput when
    the number or the cluster's phase does not allow it.
    """
    return await _update_kept(client, SCALE, request, record, Accepted)


async def request_adopt(client: Client, request: AdoptRequest, record: ClusterRecord) -> Accepted:
    """Keep a cluster that nobody keeps, by its index entry.

    Raises InvalidInput when another installation keeps it, or its phase does not allow it.
    """
    return await _update_kept(client, ADOPT, request, record, Accepted)


async def request_configure(client: Client, request: ConfigureRequest, record: ClusterRecord) -> Accepted:
    """Change settings of a cluster. record: see `request_scale`.

    Raises InvalidInput when the cluster is not Running.
    """
    return await _update_kept(client, CONFIGURE, request, record, Accepted)


async def request_recover(client: Client, request: RecoverRequest, record: ClusterRecord) -> OfferResponse:
    """Request the plan of a recovery, which begins at once if the request consents.

    record: the index entry of the cluster whose infrastructure is used; with it the cluster need not have a
    running workflow.

    Raises InvalidInput or PermanentError when there is nothing to recover from, or the cluster's phase does
    not allow it.
    """
    return await _update_kept(client, RECOVER, request, record, OfferResponse)


async def request_approve(client: Client, name: str, request: ApproveRequest) -> Accepted:
    """Consent to the recovery that is offered. Raises InvalidInput when nothing waits for it."""
    return await _update(client, name, APPROVE, (request,))


async def request_withdraw(client: Client, name: str, request: WithdrawRequest) -> Accepted:
    """Withdraw the recovery that was shown."""
    return await _update(client, name, WITHDRAW, (request,))


async def find_cluster(
    client: Client, provider: Provider, name: str
) -> tuple[ClusterRecord | None, ClusterRef]:
    """The cluster of the current context that a request is to change, with its index entry if there is one.

    An entry is missing while a create begins; then the cluster's workflow must say that it is of this bucket.
    Raises InvalidInput when there is no such cluster, or it is kept with another provider.
    """
    record = await asyncio.to_thread(lambda: find_record(open_bucket(provider), name))
    if record is not None:
        return record, ref_of(provider, record)
    with rpc_errors_in_words(name):
        kept = await preflight(lambda: query_progress(client, name))
    if not kept.uid or kept.phase is Phase.DELETED:
        raise no_such_cluster(name)
    ours = place(provider)
    if ClusterContext(**kept.model_dump(include=set(ClusterContext.model_fields))) != ours:
        raise _not_ours(name, ours, kept)
    return None, ClusterRef(uid=kept.uid, **dict(ours))


async def expected(provider: Provider, name: str) -> ClusterRef:
    """What the current context knows of the cluster that a question is about; without uid when its index has
    no entry, as before a create has claimed the name and after a delete, or none that is understood."""
    try:
        record = await asyncio.to_thread(lambda: find_record(open_bucket(provider), name))
    except NotUnderstoodError as error:
        log(f"warning: {error}")
        record = None
    uid = record.uid if record is not None else ""
    return ClusterRef(uid=uid, **dict(place(provider)))


def require_same(name: str, meant: ClusterRef, answered: ClusterRef) -> None:
    """Raise InvalidInput when the workflow that answered keeps another cluster of that name."""
    if is_other_cluster(meant, answered):
        raise _not_ours(name, meant, answered)


def _not_ours(name: str, meant: ClusterContext, kept: ClusterRef) -> InvalidInput:
    return InvalidInput(
        "--name",
        f"the workflow {name} keeps another cluster ({kept.describe()}) than this context's "
        f"({meant.describe()})",
        f"use the intended context; {NAMESPACE_HINT}",
    )


async def query_offer(client: Client, name: str) -> OfferResponse:
    """The recovery that is offered. Raises RPCError when Temporal or the worker does not answer."""
    offered: OfferResponse = await preflight(
        lambda: _handle(client, name).query(names.QUERY_OFFER, result_type=OfferResponse, rpc_timeout=_QUERY)
    )
    return offered


async def query_progress(client: Client, name: str) -> Progress:
    """The operation's progress. Raises RPCError when Temporal or the worker does not answer."""
    progress: Progress = await _handle(client, name).query(
        names.QUERY_PROGRESS, result_type=Progress, rpc_timeout=_QUERY
    )
    return progress


async def query_record(client: Client, name: str) -> ClusterRecord:
    """The record of a cluster that runs, as its workflow has it. Raises RPCError when Temporal or the worker
    does not answer."""
    record: ClusterRecord = await _handle(client, name).query(
        names.QUERY_RECORD, result_type=ClusterRecord, rpc_timeout=_QUERY
    )
    return record


async def query_notes(client: Client, name: str) -> list[str]:
    """The notes on a cluster that runs. Raises RPCError when Temporal or the worker does not answer."""
    return (await query_record(client, name)).notes


async def _update_kept(
    client: Client, update: str, request: ClusterRef, record: ClusterRecord, answer: type[Answer]
) -> Answer:
    """An update of the cluster's workflow, which is started from the index entry when it is gone."""
    state = ClusterState(cluster=record.name, record=record, bucket=request.bucket)
    return await _update_with_start(client, update, request, state, answer)


async def _update(client: Client, name: str, update: str, arguments: Sequence[BaseModel]) -> Accepted:
    async def send(update_id: str) -> Accepted:
        answer: Accepted = await _handle(client, name).execute_update(
            update, args=arguments, id=update_id, result_type=Accepted, rpc_timeout=_ACCEPT
        )
        return answer

    return await _answered(name, Update(client, name, send, Accepted))


async def _update_with_start(
    client: Client, update: str, request: BaseModel, state: ClusterState, answers: type[Answer]
) -> Answer:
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
                result_type=answers,
                rpc_timeout=_ACCEPT,
            )
        except (RPCError, WorkflowUpdateRPCTimeoutOrCancelledError):
            # The start has the same error, and asyncio prints one that nobody has read.
            with suppress(RPCError, WorkflowUpdateRPCTimeoutOrCancelledError, TimeoutError):
                await asyncio.wait_for(start.workflow_handle(), 0.1)
            raise
        return answer

    return await _answered(state.cluster, Update(client, state.cluster, send, answers))


async def _answered(name: str, update: Update[Answer]) -> Answer:
    try:
        return await update.result()
    except (WorkflowUpdateFailedError, RPCError) as error:
        raise _in_words(error, name) from error


def _handle(client: Client, name: str) -> WorkflowHandle[object, str]:
    return client.get_workflow_handle(names.cluster_workflow_id(name))


def _in_words(error: Exception, name: str) -> WdripError:
    if isinstance(error, RPCError):
        if error.status == RPCStatusCode.NOT_FOUND:
            return no_such_cluster(name)
        return PermanentError(f"the Temporal server refused: {error.message}")
    cause = error.__cause__
    if isinstance(cause, ApplicationError):
        return _refusal(cause)
    return PermanentError(str(cause or error))


def _refusal(cause: ApplicationError) -> WdripError:
    if cause.type == failures.INVALID_INPUT and len(cause.details) == 3:
        field, problem, remedy = (str(each) for each in cause.details)
        return InvalidInput(field, problem, remedy)
    if cause.message.startswith(_NOT_UNDERSTOOD):
        return PermanentError(
            "the cluster's worker runs another version of wdrip and does not understand this request; use "
            "the `wdrip` command of that version, or move the cluster: see `wdrip rollout status`"
        )
    return PermanentError(cause.message)
