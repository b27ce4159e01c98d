"""Whether a cluster is kept. The index has its last phase; only Temporal knows whether a workflow and a
worker maintain it."""

import asyncio
import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from temporalio.api.enums.v1 import WorkflowExecutionStatus
from temporalio.api.workflow.v1 import WorkflowExecutionInfo
from temporalio.service import RPCError

from starters.client.waiting import preflight
from wdrip import names
from wdrip.clients.owners import find_owner
from wdrip.clients.temporal.connection import connect_service, is_this_installation
from wdrip.clients.temporal.worker_deployment import live_workers, pinned_build
from wdrip.clients.temporal.workflow_service import HasService, Service, describe_workflow
from wdrip.errors import PermanentError, WdripError
from wdrip.models.cluster.record import ClusterRecord, Phase
from wdrip.models.config.provider import WdripConfig
from wdrip.models.deployment import LiveWorker

if TYPE_CHECKING:
    from wdrip.clients.oss import Bucket

_PATIENCE_SECONDS = 5
"""A list must not hang because Temporal is away."""

_OPEN = (
    WorkflowExecutionStatus.WORKFLOW_EXECUTION_STATUS_RUNNING,
    WorkflowExecutionStatus.WORKFLOW_EXECUTION_STATUS_CONTINUED_AS_NEW,
)

_ENDS: Mapping[int, str] = {
    WorkflowExecutionStatus.WORKFLOW_EXECUTION_STATUS_CANCELED: "was cancelled",
    WorkflowExecutionStatus.WORKFLOW_EXECUTION_STATUS_TERMINATED: "was terminated",
    WorkflowExecutionStatus.WORKFLOW_EXECUTION_STATUS_FAILED: "failed",
    WorkflowExecutionStatus.WORKFLOW_EXECUTION_STATUS_TIMED_OUT: "timed out",
    WorkflowExecutionStatus.WORKFLOW_EXECUTION_STATUS_COMPLETED: "has ended",
}

_NEEDING = frozenset({Phase.CREATING, Phase.RUNNING, Phase.RECOVERING, Phase.DELETING})
"""Phases in which a workflow must be running."""

_REMEDIES = {
    Phase.CREATING: "`wdrip delete -n {name}` removes what was created",
    Phase.RUNNING: "`wdrip adopt {name}` keeps it again",
    Phase.RECOVERING: "`wdrip recover -n {name}` starts the recovery again, and the cluster is kept",
    Phase.DELETING: "`wdrip delete -n {name}` continues the delete",
}


@dataclass(frozen=True)
class Keeping:
    """Whether a cluster is kept."""

    kept: bool | None
    """None: not known."""
    by: str = ""
    """Workers that keep it, when it is kept."""
    detail: str = ""
    """Why it is not kept and what to do, or why it is not known; empty when it is kept."""
    orphaned: bool = False
    """Whether it has no running workflow. A cluster that only lacks a worker has one."""


def is_open(status: int | None) -> bool:
    """Whether a workflow with this status continues; statuses of the SDK's client are the same numbers."""
    return status in _OPEN


def needs_workflow(phase: Phase) -> bool:
    """Whether a cluster in this phase must have a workflow that runs."""
    return phase in _NEEDING


def unkept(name: str, phase: Phase, status: int | None) -> str:
    """What to say of a cluster that nobody keeps. status: of its workflow; None: Temporal has none."""
    why = f"its workflow {_ENDS.get(status, 'does not run')}" if status else "Temporal has no workflow for it"
    return f"nobody keeps {name}, which is {phase}: {why}; {remedy_for(name, phase)}"


def remedy_for(name: str, phase: Phase) -> str:
    """The command that continues a cluster which nobody keeps, and what it does."""
    return _REMEDIES[phase].format(name=name)


async def workflow_status(client: HasService, name: str, uid: str = "") -> int | None:
    """The status of the cluster's workflow; None: Temporal has none. Raises RPCError when it does not answer.

    uid: a workflow that is known to keep another cluster of that name is none; empty: whichever there is.
    """
    found = await preflight(lambda: _describe(client, name, uid))
    return found.status if found else None


async def _describe(client: HasService, name: str, uid: str) -> WorkflowExecutionInfo | None:
    found = await describe_workflow(client, names.cluster_workflow_id(name))
    if found is None:
        return None
    kept = found.memo.fields.get(names.MEMO_CLUSTER_UID)
    return None if uid and kept and json.loads(kept.data) not in ("", uid) else found


async def service_or_why(config: WdripConfig) -> Service | str:
    """The Temporal server, or why it cannot be asked."""
    try:
        async with asyncio.timeout(_PATIENCE_SECONDS):
            return await connect_service(config)
    except (WdripError, TimeoutError) as error:
        return str(error) or "Temporal does not answer"


def owner_elsewhere(config: WdripConfig, bucket: "Bucket", record: ClusterRecord) -> str:
    """The other installation of wdrip that keeps the cluster, and since when; empty when none is known."""
    try:
        owner = find_owner(bucket, record.uid)
        if owner is None or is_this_installation(config, owner):
            return ""
    except WdripError:
        return ""
    return f"{owner.installation}, since {owner.since:%Y-%m-%d %H:%M} UTC"


async def look(
    client: Service | str,
    records: Sequence[ClusterRecord],
    elsewhere: Callable[[ClusterRecord], str] = lambda _: "",
) -> Mapping[str, Keeping]:
    """For each cluster by name whether it is kept; never fails, since the index answers without Temporal.

    client: of `service_or_why`. elsewhere: `owner_elsewhere`, asked for clusters without a workflow.
    """
    asked = [each for each in records if needs_workflow(each.phase)]
    try:
        async with asyncio.timeout(_PATIENCE_SECONDS):
            if isinstance(client, str):
                raise PermanentError(client)
            found = await asyncio.gather(*(_describe(client, each.name, each.uid) for each in asked))
            workers = await live_workers(client)
    except (WdripError, RPCError, TimeoutError) as error:
        words = str(error) or "Temporal does not answer"
        return {
            each.name: Keeping(None, detail=f"whether {each.name} is kept is not known: {words}")
            for each in asked
        }
    keeping = {each.name: _keeping(each, one, workers) for each, one in zip(asked, found, strict=True)}
    orphans = [each for each in asked if keeping[each.name].orphaned]
    others = await asyncio.gather(*(asyncio.to_thread(elsewhere, each) for each in orphans))
    for each, other in zip(orphans, others, strict=True):
        if other:
            words = f"{each.name} is kept by another installation of wdrip: {other}"
            remedy = f"if that one no longer runs, `wdrip adopt {each.name} --take-over` keeps it here"
            keeping[each.name] = Keeping(None, detail=f"{words}; {remedy}", orphaned=True)
    return keeping


def _keeping(
    record: ClusterRecord, workflow: WorkflowExecutionInfo | None, workers: Sequence[LiveWorker]
) -> Keeping:
    """workers: that run."""
    builds = {each.build_id for each in workers}
    if workflow is None or not is_open(workflow.status):
        why = unkept(record.name, record.phase, workflow.status if workflow else None)
        return Keeping(False, detail=why, orphaned=True)
    why, remedy = "", "start one with `wdrip up` (local stack) or `python -m worker`"
    build = pinned_build(workflow)
    if not builds:
        why = "no worker takes tasks"
    elif build and build not in builds:
        why = f"no worker of its version {build} runs"
        remedy = "start one of that version; see `wdrip rollout status`"
    if why:
        return Keeping(False, detail=f"nobody keeps {record.name}, which is {record.phase}: {why}; {remedy}")
    by = sorted({each.identity for each in workers if not build or each.build_id == build})
    more = f" and {len(by) - 3} more" if len(by) > 3 else ""
    return Keeping(True, by=f"{', '.join(by[:3])}{more}")
