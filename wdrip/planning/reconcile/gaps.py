"""Measures how far the masters, each node pool and the rest of a cluster are from their declared state.

A part is short of that state while its planner has a step or a wait for it, whatever the reason. The Nodes
that are Ready but reject pods are a part of their own, so that a pool's progress does not hide them.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from functools import cached_property

from wdrip.models.api.conditions import NEEDS_USER, Reason
from wdrip.models.api.node_pool import Strategy
from wdrip.models.base.text import prepend_whole
from wdrip.models.change_state.change import StageKind
from wdrip.models.observation.cluster import (
    ApiRead,
    Discovery,
    MachineState,
    NodePoolState,
    NodeState,
    Observed,
)
from wdrip.models.observation.pools import PoolObservation, ScalingDecision
from wdrip.models.observation.workload import NodeCapacity
from wdrip.models.reconcile.attempt import Outcome, pool_group
from wdrip.models.reconcile.decision import Decision, Settled, Wait, first_of
from wdrip.models.reconcile.shortfall import IMPAIRED_NODES
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.change.proxy_mode import count_turns_left
from wdrip.planning.facts.blockers import finalizer_blocker
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.impaired_nodes import (
    advise_on_impairment,
    describe_impairment,
    find_onset,
    list_impaired,
)
from wdrip.planning.facts.system_events import find_near
from wdrip.planning.facts.topology import is_orphaned
from wdrip.planning.gates.machine_guards import wait_for_reads
from wdrip.planning.gates.pause import is_node_pause
from wdrip.planning.pools.accepted import for_new_machines
from wdrip.planning.pools.autoscaler.startup import StuckNode, find_stuck_node, is_starting
from wdrip.planning.pools.backoff import why_unavailable, why_zone_is_unavailable
from wdrip.planning.pools.disk_zones import is_waiting
from wdrip.planning.pools.machines import MAX_HELD, PoolMachines, classify_machines, has_passed_launch
from wdrip.planning.pools.outdated import count_vacated, find_due
from wdrip.planning.pools.reclaims import list_unhandled
from wdrip.planning.pools.size import effective_size
from wdrip.planning.reconcile.findings import CLUSTER, MASTER_SET, NODE_POOL, Plan, Work, settle_notice
from wdrip.planning.rotation.machines import count_updates_left

_NEEDS_HEALTHY_MASTERS = (
    Reason.WAITING,
    Reason.MASTER_UNHEALTHY,
    Reason.QUORUM_AT_RISK,
    Reason.NO_QUORUM,
    Reason.LAST_BACKEND,
    Reason.API_UNREACHABLE,
    Reason.ETCD_UNKNOWN,
)
"""The waits of the masters' scaling that an unhealthy master with a paused Node can cause."""

_SKIPPED_IN_BACKOFF = (StepKind.RENEW_CERTIFICATES, StepKind.DEFRAGMENT, StepKind.TAG_MACHINES)
"""The planners of these steps look settled between two tries, so that nothing waits for them."""


@dataclass(frozen=True)
class Gap:
    """What separates a part of the cluster from its declared state now."""

    subject: str
    decision: Decision
    """What wdrip does about it, or waits for."""
    size: int = 0
    spec: str = ""
    """See `Shortfall`."""
    good: int = 0
    """The machines that work and need no replacement."""
    staying: int = 0
    """The machines that need no replacement, whether they work or not."""
    leftover: int = 0
    """Everything else that must go, such as outdated machines."""
    vacated: int = 0
    """How many outdated machines may lack a replacement because a rollout has removed them first."""
    is_measured: bool = True
    """False if the counts could not be read."""
    replaced: datetime | None = None
    """When a replacement last advanced, if the part has its size and replaces machines because of ECS
    maintenance, spot reclaims or a volume's zone. The distance does not shrink while one follows another.
    For IMPAIRED_NODES, when the oldest impairment began, so that brief ones in a row are no stall."""
    remedy: str = ""
    """What a user can do, if no planner works on the gap."""

    def distance_to(self, size: int) -> int:
        """Count the changes that are left to reach that size. A launch counts once its machine works."""
        return max(size - self.good, 0) + max(self.staying - size, 0) + self.leftover

    def with_lost_machines(self, leftover_before: int) -> "Gap":
        """Keep counting the outdated machines that have gone without a replacement: a loss is no progress."""
        unreplaced = min(leftover_before, self.size - self.good - self.vacated)
        return replace(self, leftover=max(self.leftover, unreplaced))


def _look_past_pause(decision: Decision, other: Decision) -> Decision:
    """Return `other` if it is work that a wait for a paused Node would hide. That wait is never a stall."""
    return other if is_node_pause(decision) and not isinstance(settle_notice(other), Settled) else decision


def find_gaps(plane: ControlPlane, observed: Observed, plan: Plan) -> list[Gap]:
    """Return a gap for each part of the cluster that is short of its declared state."""
    return [*_measure_planned_work(plane, observed, plan), *_measure_impaired(plane)]


def _measure_impaired(plane: ControlPlane) -> Iterator[Gap]:
    if nodes := list_impaired(plane):
        wait, oldest = Wait(message=describe_impairment(nodes)), nodes[0]
        remedy, before = advise_on_impairment(oldest), plane.memory.shortfalls.get(IMPAIRED_NODES)
        impairments = [f"{node.name} {node.impaired_since}" for node in nodes]
        if before is not None and before.spec in impairments:
            # The impairment that is being timed still lasts, whatever date its Node's clock has given it.
            yield Gap(IMPAIRED_NODES, wait, spec=before.spec, remedy=remedy)
        else:
            onset = find_onset(oldest, plane.at)
            yield Gap(IMPAIRED_NODES, wait, spec=impairments[0], replaced=onset, remedy=remedy)
    elif not plane.nodes_readable and IMPAIRED_NODES in plane.memory.shortfalls:
        wait = Wait(message="a Node rejected pods when wdrip could last read the Nodes")
        yield Gap(IMPAIRED_NODES, wait, is_measured=False, remedy="check it once the Nodes can be listed")


def _measure_planned_work(plane: ControlPlane, observed: Observed, plan: Plan) -> list[Gap]:
    decision = _decide_masters(plane, plan)
    gaps = [] if isinstance(decision, Settled) else [_measure_masters(plane, decision)]
    if not plan.complete:
        return gaps + _list_unmeasured(plane, plan, gaps)
    pools = plane.observation.node_pools or ()
    gaps += filter(None, (_Pool(plane, observed, plan, pool).measure() for pool in pools))
    # A stage that replaces machines only waits for the masters and the pools.
    stage = plane.record.stage_kind if plane.record else None
    if not gaps:
        rest = plan.chosen
    else:
        findings = (one for one in plan.about(CLUSTER) if not one.work.supports_healing)
        is_rolling = stage is not None and stage.replaces_machines
        rest = settle_notice(
            first_of(one.decision for one in findings if not (is_rolling and one.work is Work.STAGE))
        )
    if isinstance(rest, Settled) or is_node_pause(rest):
        rest = _wait_for_skipped_retry(plane) or _wait_for_finalizer(plane) or rest
    return gaps if isinstance(rest, Settled) else [*gaps, _measure_rest(plane, rest)]


def _wait_for_skipped_retry(plane: ControlPlane) -> Wait | None:
    """Return a wait if one of `_SKIPPED_IN_BACKOFF` has failed, and its next try is not due yet."""
    for attempt in reversed(plane.memory.attempts):
        has_failed = attempt.step in _SKIPPED_IN_BACKOFF and attempt.outcome is Outcome.FAILED
        if has_failed and plane.pause_until(attempt.subject, attempt.step):
            message = attempt.describe_failure(f"{attempt.step.value} of {attempt.subject} failed: ")
            return Wait(message=message, reason_code=Reason.STEP_FAILED)
    return None


def _wait_for_finalizer(plane: ControlPlane) -> Wait | None:
    """Return a wait if a finalizer holds a Node whose machine is gone. Its pods may not be replaced."""
    if not (held := _list_held_orphans(plane)):
        return None
    blocker = finalizer_blocker([held[0].name], held[0].finalizers)
    return Wait(message=blocker.message, reason_code=blocker.reason)


def _list_held_orphans(plane: ControlPlane) -> list[NodeState]:
    machines = {machine.instance_id: machine.private_ip for machine in plane.observation.machines}
    held = (node for node in plane.observation.nodes or () if node.deleted is not None and node.finalizers)
    return [node for node in held if is_orphaned(node.name, machines)]


def _list_unmeasured(plane: ControlPlane, plan: Plan, of_masters: Sequence[Gap]) -> list[Gap]:
    """Return the gaps of the pools and the cluster, for a pass that could not plan for them."""
    # Whatever was short at the last observation is not known to have recovered.
    short = plane.memory.shortfalls.keys() - {MASTER_SET, IMPAIRED_NODES}
    reads = wait_for_reads(plane, ApiRead.NODES, ApiRead.NODE_POOLS)
    # The masters' gap cannot stand for this failure: it has another cause, and its own progress.
    only_pools_hidden = plane.nodes_readable and isinstance(reads, Wait)
    decision = reads if only_pools_hidden else _look_past_pause(plan.chosen, reads)
    decisions = {}
    if only_pools_hidden or all(is_node_pause(gap.decision) for gap in of_masters):
        decisions[CLUSTER] = decision
    if isinstance(decision, Wait) and is_node_pause(decision):
        # A paused master that takes the API server down does not pause what was already short.
        decision = Wait(message=decision.message, reason_code=Reason.API_UNREACHABLE)
    decisions |= dict.fromkeys(short, decision)
    return [Gap(subject, decisions[subject], is_measured=False) for subject in sorted(decisions)]


def _measure_masters(plane: ControlPlane, decision: Decision) -> Gap:
    size = plane.desired_masters
    if size is None or not plane.nodes_readable or plane.observation.members is None:
        return Gap(MASTER_SET, decision, is_measured=False)
    change = plane.record.change if plane.record else None
    is_changing = change is not None and change.is_active
    existing = {master.id for master in plane.masters} - _find_gone(plane)
    outdated = {master for master in existing if is_changing and master in plane.outdated.ids}
    leaving = outdated | _find_terminating(plane).keys()
    good = [master.machine for master in plane.healthy_masters if master.id not in leaving]
    has_maintenance = bool(find_near(plane.memory, {master.id for master in plane.masters}, plane.at))
    is_replacing = has_maintenance and not outdated and len(good) >= size >= len(plane.masters) - 1
    return Gap(
        MASTER_SET,
        decision,
        size=size,
        spec=change.position if change is not None and is_changing else "",
        good=len(good),
        staying=len(existing - outdated),
        leftover=len(outdated),
        replaced=_find_last_replacement(plane, good) if is_replacing else None,
    )


def _find_gone(plane: ControlPlane) -> set[str]:
    """Return the machines that were seen to be gone, and count again only because their lookup fails.

    Their second disappearance is no progress.
    """
    return {
        machine.instance_id
        for machine in plane.observation.machines
        if machine.discovery is Discovery.UNCLEAR
        and machine.node_name not in plane.nodes
        and plane.memory.last(machine.instance_id, StepKind.DELETE_NODE)
    }


def _decide_masters(plane: ControlPlane, plan: Plan) -> Decision:
    """Return the masters' decision. It is a wait for a paused Node only if that explains all that is left."""
    decision = settle_notice(plan.masters)
    is_rolling = plane.record is not None and plane.record.stage_kind is StageKind.ROLL_MASTERS
    if isinstance(decision, Settled) and is_rolling and plane.outdated.ids:
        # The replacement has failed, which is no progress. The masters are short until the change stops.
        decision = settle_notice(first_of(one.decision for one in plan.about(CLUSTER, Work.STAGE)))
    if is_node_pause(decision):
        other = first_of(one.planned for one in plan.about(MASTER_SET, Work.READS, Work.SCALE_MASTERS))
        if isinstance(other, Wait) and other.reason_code in _NEEDS_HEALTHY_MASTERS:
            return decision
        decision = _look_past_pause(decision, other)
    node = next(iter(_find_terminating(plane).values()), None)
    if node is None or not (isinstance(decision, Settled) or is_node_pause(decision)):
        return decision
    # The master works, so the planners have nothing to do until its Node is gone.
    blocker = finalizer_blocker([node.name], node.finalizers)
    return Wait(message=f"a master cannot be replaced: {blocker.message}", reason_code=blocker.reason)


def _find_terminating(plane: ControlPlane) -> dict[str, NodeState]:
    """Return the Nodes of unpaused masters that a user has deleted but a finalizer holds, by instance id."""
    return {
        master.id: master.node
        for master in plane.masters
        if master.node is not None and master.node.deleted is not None and not plane.is_paused(master.id)
    }


def _find_last_replacement(plane: ControlPlane, working: Sequence[MachineState]) -> datetime | None:
    """Return when the newest of a group's working machines joined, or an older machine of the group left.

    A launch that failed is newer than all of them, so neither it nor its removal counts.
    """
    newest = max(working, key=lambda machine: machine.created, default=None)
    if newest is None:
        return None
    join = plane.memory.last(newest.instance_id, StepKind.GROW_POOLS, StepKind.JOIN_CONTROL_PLANE)
    existing = {machine.instance_id for machine in plane.observation.machines}
    departures = (
        known.seen
        for instance_id, known in plane.memory.machines.items()
        if instance_id not in existing
        and known.node_pool == newest.node_pool
        and known.created < newest.created
    )
    return max([join.finished if join else newest.created, *departures])


def _count_failed_surplus(failed: Sequence[MachineState], staying: Sequence[MachineState], size: int) -> int:
    """Count the failed launches that the pool did not need. Only their removal is progress."""
    return sum(sum(other.created <= machine.created for other in staying) >= size for machine in failed)


@dataclass(frozen=True)
class _Pool:
    plane: ControlPlane
    observed: Observed
    plan: Plan
    pool: NodePoolState

    def measure(self) -> Gap | None:
        """Return the pool's gap; None if it is as declared."""
        plane, pool, scaling = self.plane, self.pool, self._scaling
        size = 0 if pool.deleting else scaling.desired if scaling else effective_size(plane, pool)
        machines = classify_machines(plane, pool.name)
        tainted = self._list_tainted()
        # A Node whose kubelet keeps restarting is Ready now and then, which is no progress.
        steady = (machine for machine in machines.ready if not plane.nodes[machine.node_name].crashing)
        usable = [machine for machine in steady if machine.node_name not in tainted]
        active = [machine for machine in machines.active if machine.node_name not in tainted]
        decision = self._decide()
        if isinstance(decision, Settled) or is_node_pause(decision):
            if blind := self._wait_if_blind():
                return Gap(NODE_POOL + pool.name, blind, is_measured=False)
            # The autoscaler gives up a size that does not help, so the pool looks complete to its planner.
            why = self._why_pods_wait(machines) if scaling and scaling.unplaced else ""
            if why:
                decision = Wait(message=why)
            elif disks := self._facts.disk_waits:
                message = f"pod {disks[0].pod} needs a machine in {disks[0].zone}, where its volume is"
                decision = Wait(message=message, reason_code=Reason.DISK_ZONE_MISSING)
            elif isinstance(decision, Settled):
                if len(usable) >= size:
                    return None
                message = f"{len(usable)} of {size} machines accept pods"
                if held := [one for one in machines.active if plane.is_held(one.instance_id)]:
                    message += f", and only {MAX_HELD} held ones get a replacement: {plane.why_held(held[0])}"
                decision = Wait(message=message)
        gone = _find_gone(plane)
        outdated = self._list_outdated() - gone
        stage = plane.record.change.position if plane.record and plane.record.change else ""
        needs_user = isinstance(decision, Wait) and decision.reason_code in NEEDS_USER
        is_up_to_date = outdated <= set(plane.memory.held)
        working = [machine for machine in usable if has_passed_launch(plane, machine)]
        is_replacing = is_up_to_date and not needs_user and self._only_replaces(size, working, active)
        excluded = outdated | gone
        staying = [machine for machine in active if machine.instance_id not in excluded]
        failed = [machine for machine in machines.failed if machine.instance_id not in excluded]
        return Gap(
            NODE_POOL + pool.name,
            decision,
            size=size,
            spec=f"{pool.spec_digest} {stage}".strip(),
            good=sum(machine.instance_id not in outdated for machine in working),
            staying=len(staying) + _count_failed_surplus(failed, staying, size),
            leftover=len(outdated),
            vacated=self._count_vacated(size),
            replaced=_find_last_replacement(plane, working) if is_replacing else None,
        )

    def _count_vacated(self, size: int) -> int:
        group = pool_group(self.pool.name)
        removed = count_vacated(attempt for attempt in self.plane.memory.attempts if attempt.group == group)
        return min(removed, (self.pool.spec.strategy or Strategy()).limits(size)[1])

    def _list_outdated(self) -> set[str]:
        """Return the machines that differ from new ones.

        A refused spec does not count: no machine can have it, so each lost machine would look like progress.
        A held machine does count, because holding it is no progress either.
        """
        plane = self.plane
        memory = plane.memory.pool(self.pool.name)
        pool = for_new_machines(self.pool, memory, plane.config)
        return {machine.instance_id for machine in find_due(plane, pool)} if pool else set()

    def _wait_if_blind(self) -> Wait | None:
        """Return a wait if a failed read hides which machines the pool's pods need."""
        pool, facts, workload = self.pool, self._facts, self.observed.workload
        read = wait_for_reads(self.plane, ApiRead.PODS, ApiRead.VOLUMES)
        # Without the pods there is no workload. The volumes matter only for a pending pod that has a claim.
        is_autoscaled = pool.spec.autoscaling is not None and not pool.deleting
        if is_autoscaled and isinstance(read, Wait) and (not workload or any(map(is_waiting, workload.pods))):
            return read
        if not facts.spare_nodes_unknown:
            return None
        zones = ", ".join(facts.disk_zones) or "the zone of its volume"
        prefix = f"a pod may still need a machine in {zones}: "
        message = prepend_whole(prefix, facts.spare_nodes_unknown, "")
        return Wait(message=message, reason_code=Reason.WORKLOAD_UNREADABLE)

    def _only_replaces(
        self, size: int, usable: Sequence[MachineState], active: Sequence[MachineState]
    ) -> bool:
        """True if the pool has its size, apart from the replacements that `Gap.replaced` is about."""
        plane, facts = self.plane, self._facts
        reclaimed = sum(pool == self.pool.name for pool in list_unhandled(plane.memory).values())
        if not usable or len(usable) + reclaimed < size:
            return False
        if max(usable, key=lambda machine: machine.created).zone_id in facts.disk_zones:
            return len(active) <= size + 1
        has_maintenance = bool(find_near(plane.memory, {machine.instance_id for machine in active}, plane.at))
        # Replacements in other zones do not help a pod that waits for a machine in its volume's zone.
        is_replacing = (has_maintenance or reclaimed > 0) and not facts.disk_waits
        return is_replacing and len(active) <= size + has_maintenance

    @property
    def _facts(self) -> PoolObservation:
        return self.observed.pools.get(self.pool.name, PoolObservation())

    @property
    def _scaling(self) -> ScalingDecision | None:
        return self.plan.scaling.get(self.pool.name)

    @cached_property
    def _nodes(self) -> list[NodeCapacity]:
        """The pool's Nodes; empty unless it is autoscaled."""
        workload = self.observed.workload if self._scaling else None
        return [node for node in workload.nodes if node.pool == self.pool.name] if workload else []

    @cached_property
    def _stuck(self) -> list[StuckNode]:
        """The new Nodes whose startup taints are overdue, if pods are pending. Else they may be a user's."""
        if self._scaling is None or not self._scaling.unplaced:
            return []
        taints, as_of = self.pool.spec.taints, self._facts.newest_schedulable
        found = (find_stuck_node([node], taints, as_of, self.plane.at) for node in self._nodes)
        return list(filter(None, found))

    def _list_tainted(self) -> set[str]:
        """Return the new Nodes that are Ready, but accept no pods because of a startup taint."""
        taints, as_of = self.pool.spec.taints, self._facts.newest_schedulable
        starting = {node.name for node in self._nodes if is_starting(node, taints, as_of, self.plane.at)}
        return starting | {node.name for node in self._stuck}

    def _decide(self) -> Decision:
        """Return what the pool needs. The pool's own planner reports its paused machines."""
        findings = self.plan.about(NODE_POOL + self.pool.name)
        return settle_notice(
            first_of(one.planned for one in findings if not self.plane.is_paused(one.machine))
        )

    def _why_pods_wait(self, machines: PoolMachines) -> str:
        """Return why the pool provides no machine for the pending pods; empty if the pool is not at fault."""
        plane, pool, facts = self.plane, self.pool, self._facts
        zonal = (why_zone_is_unavailable(plane, pool, facts, zone) for zone in plane.config.iaas.all_zones)
        if why := why_unavailable(plane, pool, facts, machines) or next(filter(None, zonal), ""):
            return f"pods are pending: {why}"
        if not self._stuck:
            return ""
        return (
            f"pods are pending, and new Node {self._stuck[0].name} still has the taint "
            f"{self._stuck[0].taints[0].key}; repair the controller that should remove it"
        )


def _measure_rest(plane: ControlPlane, decision: Decision) -> Gap:
    """Measure the work that belongs to no group of machines: orphaned Nodes, credentials and a change."""
    change = plane.record.change if plane.record else None
    leftover = len(plane.orphaned_nodes) + len(_list_held_orphans(plane)) + count_updates_left(plane)
    if change is None or change.stage is None:
        return Gap(CLUSTER, decision, leftover=leftover)
    steps_left = len(change.stages) - change.index + count_turns_left(plane)
    return Gap(CLUSTER, decision, spec=change.id, leftover=leftover + steps_left)
