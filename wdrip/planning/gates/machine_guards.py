"""Guards that delay unsafe steps on machines, and the step that restores missing tags."""

from collections.abc import Iterator, Sequence
from datetime import datetime, timedelta
from typing import TypeVar

from wdrip import names
from wdrip.models.api.conditions import Reason
from wdrip.models.base.text import prepend_whole
from wdrip.models.observation.cluster import ApiRead, Discovery, MachineState
from wdrip.models.reconcile.attempt import MASTERS, pool_group
from wdrip.models.reconcile.decision import Act, Decision, QuorumLost, Settled, Target, Wait
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts import leases, symptoms
from wdrip.planning.facts.blockers import why_joins_fail
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.remediation import UNHEALTHY_AFTER
from wdrip.planning.facts.system_events import DEBT, describe_lock
from wdrip.planning.facts.topology import describe_machines
from wdrip.planning.gates.overload import guard_overload
from wdrip.planning.gates.pause import spare_paused_nodes

RETAG_AFTER = timedelta(minutes=5)
"""How long tags may be missing before they are restored, so that wdrip does not fight a user editing them."""

MAX_TAGGED = 20
"""Machines per TagMachines step, during which more urgent steps wait."""

RECHECK_AFTER = timedelta(minutes=1)

_JOINS = frozenset(
    {
        StepKind.LAUNCH_MASTER,
        StepKind.JOIN_ETCD,
        StepKind.JOIN_CONTROL_PLANE,
        StepKind.GROW_POOLS,
        StepKind.JOIN_WORKER,
    }
)

_Decision = TypeVar("_Decision", Act | Wait | Settled, Act | Wait | Settled | QuorumLost)


def guard_step(plane: ControlPlane, decision: _Decision) -> _Decision | Act | Wait:
    """Return the decision, or a wait if it is a step that is unsafe now.

    A step waits if it needs the bucket and that is unreachable, or needs a join and no machine can join. A
    destructive step also waits while the API server's data is stale, or its machine's ownership is uncertain.
    No step touches the machine of a paused Node, and none heals what may only be the effect of an overload.
    """
    spared = spare_paused_nodes(plane.memory, decision)
    if not isinstance(spared, Act):
        return spared
    return wait_if_blocked(plane, spared) or guard_overload(plane, spared) or spared


def wait_if_blocked(plane: ControlPlane, decision: Act) -> Wait | None:
    """Return a wait if a fault of the bucket, of joins, of the API server or of ECS blocks the step."""
    if decision.step.traits.needs_bucket and not plane.observation.bucket_reachable:
        return Wait(
            message=f"{decision.step.value} waits: the bucket is unreachable. Another installation may have "
            "taken over the cluster, and new machines get their software from the bucket",
            until=plane.at + RECHECK_AFTER,
            reason_code=Reason.BUCKET_SILENT,
        )
    if _depends_on_join(plane, decision) and (why := why_joins_fail(plane.observation, plane.memory)):
        return Wait(
            message=f"{decision.step.value} waits until machines can join again: {why}",
            until=plane.at + RECHECK_AFTER,
            reason_code=Reason.JOINS_BROKEN,
        )
    return _guard_destructive(plane, decision) if decision.step.traits.destructive else None


def _guard_destructive(plane: ControlPlane, decision: Act) -> Wait | None:
    """Return a wait if API data is stale, or a target machine is locked for debt or is unconfirmed."""
    if stale := _describe_stale_api(plane):
        return Wait(
            message=f"{decision.step.value} waits: {stale}",
            until=plane.at + RECHECK_AFTER,
            reason_code=Reason.API_STALE,
        )
    target_ids = {decision.target.instance_id, *decision.target.instance_ids}
    targets = [machine for machine in plane.observation.machines if machine.instance_id in target_ids]
    # A machine locked for an overdue payment returns with its data, and no replacement could be bought.
    if locked := [machine.instance_id for machine in targets if machine.lock == DEBT]:
        return Wait(
            message=f"{decision.step.value} waits: {describe_lock(locked, DEBT)}",
            until=plane.at + RECHECK_AFTER,
            reason_code=Reason.MACHINE_LOCKED,
        )
    uncertain = [machine for machine in targets if not machine.is_confirmed]
    if not uncertain:
        return None
    return Wait(
        message=f"{decision.step.value} waits: {_describe_uncertain(plane, uncertain)}",
        until=plane.at + RECHECK_AFTER,
        reason_code=_reason_code(uncertain),
    )


def _depends_on_join(plane: ControlPlane, act: Act) -> bool:
    """True if the step adds or replaces a machine. A removal without a `group` is only a scale-down."""
    if act.step is StepKind.REMOVE_MEMBER and plane.is_etcd_full:
        # Only a learner leaves a full etcd. Until it has left, nothing can be written to repair the joins.
        return False
    if act.group == MASTERS and act.step in (StepKind.REMOVE_MEMBER, StepKind.DELETE_MACHINE):
        staying = [master for master in plane.healthy_masters if master.id != act.target.instance_id]
        works = any(
            master.id == act.target.instance_id and master.is_healthy_voter for master in plane.masters
        )
        if (plane.is_scaling_down or not works) and 0 < (plane.desired_masters or 0) <= len(staying):
            # A broken master that is also surplus gets no replacement.
            return False
    return act.step in _JOINS or (act.step.traits.replaces and bool(act.group))


def _describe_stale_api(plane: ControlPlane) -> str:
    """Return why the API server's data is stale; empty if it is not.

    Every kubelet renews its lease every 10 s, or its Node is soon marked NotReady. So a Node that stays Ready
    while no lease changes is stale data. This needs no comparison of clocks.
    """
    since = leases.unchanged_since(plane.memory.first_seen)
    ready = any(node.is_ready for node in plane.observation.nodes or ())
    if since is None or plane.at - since < UNHEALTHY_AFTER or not ready:
        return ""
    return f"the API server returns stale data: no kubelet's lease has changed since {since:%H:%M:%S} UTC"


def wait_for_uncertain(plane: ControlPlane, machines: Sequence[MachineState]) -> Wait | None:
    """Return a wait if it is uncertain whether one of these machines belongs to the cluster."""
    uncertain = [machine for machine in machines if not machine.is_confirmed]
    if not uncertain:
        return None
    retag_times = [_retag_time(plane, machine) for machine in uncertain if _can_be_tagged(machine)]
    until = min(retag_times, default=plane.at + RECHECK_AFTER)
    message = _describe_uncertain(plane, uncertain)
    if retag_times:
        message += f"; wdrip restores the tags at {until:%H:%M:%S} UTC"
    return Wait(message=message, until=max(until, plane.at), reason_code=_reason_code(uncertain))


def plan_tags(plane: ControlPlane) -> Act | Settled:
    """Restore tags that have been missing for RETAG_AFTER, for the masters or one pool at a time.

    The tags for the spec and the data disks are restored at once, because backups, plans and joins read them.
    """
    due = [machine for machine in plane.observation.machines if _is_due_for_tags(plane, machine)]
    if not due:
        return Settled()
    pool = due[0].node_pool
    batch = [machine for machine in due if machine.node_pool == pool][:MAX_TAGGED]
    return Act(
        step=StepKind.TAG_MACHINES,
        target=Target(node_pool=pool, instance_ids=tuple(machine.instance_id for machine in batch)),
        reason=f"the tags of {describe_machines(batch)} are missing",
        group=pool_group(pool) if pool else MASTERS,
    )


def _is_due_for_tags(plane: ControlPlane, machine: MachineState) -> bool:
    """True if the ownership, spec or data disk tags should be restored now, and no backoff applies."""
    is_long_untagged = _can_be_tagged(machine) and _retag_time(plane, machine) <= plane.at
    needs_tags = is_long_untagged or (machine.is_confirmed and (machine.lost_spec or machine.lost_data_disks))
    return needs_tags and plane.pause_until(machine.instance_id, StepKind.TAG_MACHINES) is None


def _can_be_tagged(machine: MachineState) -> bool:
    """True if the machine's tags are missing, and wdrip knows what they should be."""
    known = machine.role == names.ROLE_MASTER or bool(machine.node_pool)
    return machine.discovery is Discovery.BY_ID and known


def _retag_time(plane: ControlPlane, machine: MachineState) -> datetime:
    return (plane.since(symptoms.UNTAGGED, machine.instance_id) or plane.at) + RETAG_AFTER


def _reason_code(machines: Sequence[MachineState]) -> str:
    all_exist = all(machine.discovery is Discovery.BY_ID for machine in machines)
    return Reason.TAGS_MISSING if all_exist else Reason.MACHINES_UNCLEAR


def _describe_uncertain(plane: ControlPlane, machines: Sequence[MachineState]) -> str:
    """Explain why it is uncertain whether these machines belong to the cluster."""
    parts = []
    taggable = [machine for machine in machines if _can_be_tagged(machine)]
    unknown_role = [
        machine for machine in machines if machine.discovery is Discovery.BY_ID and machine not in taggable
    ]
    unclear = [machine for machine in machines if machine.discovery is Discovery.UNCLEAR]
    if taggable:
        parts.append(
            f"the tags of {describe_machines(taggable)} are missing in ECS; the machines are left unchanged"
        )
    if unknown_role:
        parts.append(
            f"the role of {describe_machines(unknown_role)} is unknown, because wdrip's tags are missing; "
            f"set the tags {names.TAG_CLUSTER}, {names.TAG_CLUSTER_UID}, {names.TAG_ROLE} and "
            f"{names.TAG_NODE_POOL}"
        )
    if unclear and plane.observation.lookup_failure:
        parts.append(
            f"ECS does not list {describe_machines(unclear)}, and the lookup by id failed: "
            f"{plane.observation.lookup_failure}"
        )
    elif unclear:
        parts.append(
            f"ECS cannot find {describe_machines(unclear)}, but the Node or etcd member still responds; "
            "check that the access key can see the cluster's resource group and region"
        )
    return "; ".join(parts)


def wait_for_reads(plane: ControlPlane, *reads: ApiRead) -> Wait | Settled:
    """Return a wait with the error of the first of these reads that failed."""
    for read in reads:
        if (error := plane.observation.unreadable.get(read)) is not None:
            return Wait(
                message=prepend_whole("the API server responds, but wdrip ", error, ""),
                reason_code=Reason.READ_FAILED,
            )
    return Settled()


def require_reads(plane: ControlPlane, decision: Decision) -> Decision:
    """Return the decision, or a wait if its step depends on an API read that failed."""
    if not isinstance(decision, Act) or not plane.observation.unreadable:
        return decision
    for read in _required_reads(plane, decision):
        if (error := plane.observation.unreadable.get(read)) is not None:
            return Wait(
                message=prepend_whole(f"{decision.step.value} waits: ", error, ""),
                reason_code=Reason.READ_FAILED,
            )
    return decision


def _required_reads(plane: ControlPlane, act: Act) -> Iterator[ApiRead]:
    """Yield the reads that the step needs. The pool planner itself checks pods, volumes and budgets."""
    if act.step is StepKind.RESTORE_DEFINITIONS:
        # The step lets objects be deleted, so their stored copy must be complete.
        yield from (ApiRead.MASTER_SET, ApiRead.NODE_POOLS)
    if act.step is StepKind.JOIN_WORKER:
        # The step reads the pool's spec.
        yield ApiRead.NODE_POOLS
    if act.step in (StepKind.BACK_UP, StepKind.MOVE_LEADER):
        # These steps prepare a destructive step, and would be repeated for as long as it waits.
        yield ApiRead.NODES
    if not act.step.traits.destructive:
        return
    yield ApiRead.NODES
    if act.target.node_pool:
        yield ApiRead.NODE_POOLS
    if act.step.traits.replaces and _depends_on_join(plane, act):
        # The step replaces a machine, so the objects that the new one needs to join must be readable.
        yield ApiRead.JOIN
    if _depends_on_lease(plane, act.target.instance_id):
        yield ApiRead.LEASES


def _depends_on_lease(plane: ControlPlane, instance_id: str) -> bool:
    """True if only the Node's lease can show whether the machine is healthy. The Node may be Unknown just
    because the controller manager cannot read the leases either."""
    machine = next((other for other in plane.observation.machines if other.instance_id == instance_id), None)
    node = plane.nodes.get(machine.node_name) if machine and machine.status == "Running" else None
    has_unhealthy_etcd = any(master.id == instance_id and not master.etcd_healthy for master in plane.masters)
    return node is not None and node.ready is Health.UNKNOWN and not has_unhealthy_etcd
