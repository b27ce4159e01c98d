"""Finds out whether clusters are managed. The index has a cluster's last phase, but only Temporal knows
whether its workflow and a worker are running."""

import asyncio
import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from temporalio.api.enums.v1 import WorkflowExecutionStatus
from temporalio.api.workflow.v1 import WorkflowExecutionInfo
from temporalio.service import RPCError

from starters.client.temporal import advise_starting_worker, retry_read
from wdrip import names
from wdrip.clients.temporal.connection import connect_service, is_this_installation
from wdrip.clients.temporal.worker_deployment import live_workers, pinned_build
from wdrip.clients.temporal.workflow_service import HasService, Service, describe_workflow
from wdrip.errors import PermanentError, WdripError
from wdrip.models.base.text import abbreviate_list
from wdrip.models.cluster.record import ClusterRecord, Phase
from wdrip.models.config.provider import WdripConfig
from wdrip.models.deployment import LiveWorker
from wdrip.store.owners import find_owner

if TYPE_CHECKING:
    from wdrip.clients.oss import Bucket

_TIMEOUT_SECONDS = 5
"""Listing clusters must not hang while Temporal is unreachable."""

_OPEN = (
    WorkflowExecutionStatus.WORKFLOW_EXECUTION_STATUS_RUNNING,
    WorkflowExecutionStatus.WORKFLOW_EXECUTION_STATUS_CONTINUED_AS_NEW,
)

_END_MESSAGES: Mapping[int, str] = {
    WorkflowExecutionStatus.WORKFLOW_EXECUTION_STATUS_CANCELED: "was cancelled",
    WorkflowExecutionStatus.WORKFLOW_EXECUTION_STATUS_TERMINATED: "was terminated",
    WorkflowExecutionStatus.WORKFLOW_EXECUTION_STATUS_FAILED: "failed",
    WorkflowExecutionStatus.WORKFLOW_EXECUTION_STATUS_TIMED_OUT: "timed out",
    WorkflowExecutionStatus.WORKFLOW_EXECUTION_STATUS_COMPLETED: "has ended",
}

_PHASES_WITH_WORKFLOW = frozenset({Phase.CREATING, Phase.RUNNING, Phase.RECOVERING, Phase.DELETING})

_NEXT_COMMANDS = {
    Phase.CREATING: "`wdrip delete -n {name}` removes what was created",
    Phase.RUNNING: "`wdrip adopt {name}` resumes managing it",
    Phase.RECOVERING: "`wdrip recover -n {name}` starts the recovery again and resumes managing it",
    Phase.DELETING: "`wdrip delete -n {name}` continues the delete",
}


@dataclass(frozen=True)
class ManagementState:
    """Whether a cluster is managed, and by which workers."""

    managed: bool | None
    """None if unknown."""
    by: str = ""
    """Identities of the workers that manage it."""
    detail: str = ""
    """Why it is unmanaged and what to do, or why that is unknown; empty if it is managed."""
    orphaned: bool = False
    """True if it has no running workflow. A cluster that only lacks a worker has one."""


def is_open(status: int | None) -> bool:
    """True if a workflow with this status is still running. The SDK's statuses have the same numbers."""
    return status in _OPEN


def needs_workflow(phase: Phase) -> bool:
    return phase in _PHASES_WITH_WORKFLOW


def describe_unmanaged(name: str, phase: Phase, status: int | None) -> str:
    """Say why a cluster is unmanaged and what to do. `status` is its workflow's; None if there is none."""
    why = (
        f"its workflow {_END_MESSAGES.get(status, 'does not run')}"
        if status
        else "Temporal has no workflow for it"
    )
    return f"{name} ({phase}) is unmanaged: {why}; {suggest_command(name, phase)}"


def suggest_command(name: str, phase: Phase) -> str:
    """Return the command to run for an unmanaged cluster in this phase, and what it does."""
    return _NEXT_COMMANDS[phase].format(name=name)


async def workflow_status(client: HasService, name: str, uid: str = "") -> int | None:
    """Return the status of the cluster's workflow; None if there is none. Raises RPCError without an answer.

    If `uid` is given, a workflow that manages another cluster of the same name counts as none.
    """
    workflow = await retry_read(lambda: _describe_own_workflow(client, name, uid))
    return workflow.status if workflow else None


async def _describe_own_workflow(client: HasService, name: str, uid: str) -> WorkflowExecutionInfo | None:
    """Describe the cluster's workflow; None if there is none, or its memo has another cluster's uid."""
    info = await describe_workflow(client, names.cluster_workflow_id(name))
    if info is None:
        return None
    memo = info.memo.fields.get(names.MEMO_CLUSTER_UID)
    is_other_cluster = uid and memo and json.loads(memo.data) not in ("", uid)
    return None if is_other_cluster else info


async def connect_or_explain(config: WdripConfig) -> Service | str:
    """Return a connection to Temporal, or a message that says why there is none."""
    try:
        async with asyncio.timeout(_TIMEOUT_SECONDS):
            return await connect_service(config)
    except (WdripError, TimeoutError) as error:
        return str(error) or "Temporal does not answer"


def describe_other_owner(config: WdripConfig, bucket: "Bucket", record: ClusterRecord) -> str:
    """Say which other installation of wdrip manages the cluster, and since when; empty if none is known."""
    try:
        owner = find_owner(bucket, record.uid)
        if owner is None or is_this_installation(config, owner):
            return ""
    except WdripError:
        return ""
    return f"{owner.installation}, since {owner.since:%Y-%m-%d %H:%M} UTC"


async def observe_management(
    client: Service | str,
    records: Sequence[ClusterRecord],
    other_owner: Callable[[ClusterRecord], str] = lambda _: "",
) -> Mapping[str, ManagementState]:
    """Return the management state of each cluster, by name. Never raises: listing must work without Temporal.

    client: the connection to Temporal, or a message that says why there is none.
    other_owner: names the other installation of wdrip, if any, that manages a cluster without a workflow.
    """
    relevant = [record for record in records if needs_workflow(record.phase)]
    try:
        async with asyncio.timeout(_TIMEOUT_SECONDS):
            if isinstance(client, str):
                raise PermanentError(client)
            workflows = await asyncio.gather(
                *(_describe_own_workflow(client, record.name, record.uid) for record in relevant)
            )
            workers = await live_workers(client)
    except (WdripError, RPCError, TimeoutError) as error:
        message = str(error) or "Temporal does not answer"
        return {
            record.name: ManagementState(
                None, detail=f"cannot tell whether {record.name} is managed: {message}"
            )
            for record in relevant
        }
    states = {
        record.name: _management_state(record, info, workers)
        for record, info in zip(relevant, workflows, strict=True)
    }
    orphans = [record for record in relevant if states[record.name].orphaned]
    owners = await asyncio.gather(*(asyncio.to_thread(other_owner, record) for record in orphans))
    for record, owner in zip(orphans, owners, strict=True):
        if owner:
            states[record.name] = _managed_elsewhere(record, owner)
    return states


def _managed_elsewhere(record: ClusterRecord, owner: str) -> ManagementState:
    message = f"{record.name} is managed by another installation of wdrip: {owner}"
    remedy = f"if that installation no longer runs, take over with `wdrip adopt {record.name} --take-over`"
    return ManagementState(None, detail=f"{message}; {remedy}", orphaned=True)


def _management_state(
    record: ClusterRecord, workflow: WorkflowExecutionInfo | None, workers: Sequence[LiveWorker]
) -> ManagementState:
    """Decide whether the cluster is managed: it needs a running workflow and a worker of its version."""
    builds = {worker.build_id for worker in workers}
    if workflow is None or not is_open(workflow.status):
        why = describe_unmanaged(record.name, record.phase, workflow.status if workflow else None)
        return ManagementState(False, detail=why, orphaned=True)
    why, remedy = "", ""
    build = pinned_build(workflow)
    if not builds:
        why, remedy = "no worker polls for tasks", advise_starting_worker()
    elif build and build not in builds:
        why = f"no worker of its version {build} runs"
        remedy = "start a worker of that version; see `wdrip rollout status`"
    if why:
        return ManagementState(False, detail=f"{record.name} ({record.phase}) is unmanaged: {why}; {remedy}")
    identities = sorted({worker.identity for worker in workers if not build or worker.build_id == build})
    return ManagementState(True, by=abbreviate_list(identities))
