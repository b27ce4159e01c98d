"""Measures how far the masters, each node pool and the rest of a cluster are from their declared state.

A part is short of that state while its planner has a step or a wait for it, whatever the reason.
"""

from dataclasses import dataclass
from functools import cached_property

from wdrip.models.observation.cluster import NodePoolState, Observed
from wdrip.models.observation.workload import NodeCapacity, PoolObservation, ScalingDecision
from wdrip.models.reconcile.decision import Decision, Settled, Wait, first_of
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.gates.machine_guards import guard_step
from wdrip.planning.gates.pause import spare_paused_nodes
from wdrip.planning.healing.workers import heal_pool
from wdrip.planning.pools.autoscaler.startup import StuckNode, find_stuck_node, is_starting
from wdrip.planning.pools.backoff import why_unavailable, why_zone_is_unavailable
from wdrip.planning.pools.machines import PoolMachines, classify_machines
from wdrip.planning.pools.outdated import find_rollout
from wdrip.planning.pools.scale import plan_pool
from wdrip.planning.pools.size import effective_size
from wdrip.planning.reconcile.decide import Plan, settle_notice

MASTER_SET = "masterset"
NODE_POOL = "nodepool/"
CLUSTER = "cluster"
"""The subjects of gaps, which are stored and sent to webhooks. A pool's name follows NODE_POOL."""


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
    is_measured: bool = True
    """False if the counts could not be read."""

    def distance_to(self, size: int) -> int:
        """Count the changes that are left to reach that size. A launch counts once its machine works."""
        return max(size - self.good, 0) + max(self.staying - size, 0) + self.leftover


def find_gaps(plane: ControlPlane, observed: Observed, plan: Plan) -> list[Gap]:
    """Return a gap for each part of the cluster that is short of its declared state."""
    gaps = [] if plan.masters_settled else [_measure_masters(plane, plan)]
    if not plan.complete:
        # Whatever was short at the last observation is not known to have recovered.
        remembered = sorted(plane.memory.shortfalls.keys() - {MASTER_SET})
        subjects = remembered if gaps else sorted({*remembered, CLUSTER})
        return gaps + [Gap(subject, plan.chosen, is_measured=False) for subject in subjects]
    pools = plane.observation.node_pools or ()
    gaps += filter(None, (_Pool(plane, observed, plan, pool).measure() for pool in pools))
    # A stage that replaces machines only waits for the masters and the pools.
    stage = plane.record.stage_kind if plane.record else None
    if not gaps:
        rest = plan.chosen
    elif stage is not None and stage.replaces_machines:
        rest = plan.upkeep
    else:
        rest = first_of((plan.upkeep, plan.stage))
    return gaps if isinstance(rest, Settled) else [*gaps, _measure_rest(plane, rest)]


def _measure_masters(plane: ControlPlane, plan: Plan) -> Gap:
    size = plane.desired_masters
    if size is None or not plane.nodes_readable or plane.observation.members is None:
        return Gap(MASTER_SET, plan.masters, is_measured=False)
    change = plane.record.change if plane.record else None
    is_changing = change is not None and change.is_active
    outdated = {master.id for master in plane.masters if is_changing and master.id in plane.outdated.ids}
    return Gap(
        MASTER_SET,
        plan.masters,
        size=size,
        spec=change.position if change is not None and is_changing else "",
        good=sum(master.id not in outdated for master in plane.healthy_masters),
        staying=len(plane.masters) - len(outdated),
        leftover=len(outdated),
    )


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
        usable = [machine for machine in machines.ready if machine.node_name not in tainted]
        active = [machine for machine in machines.active if machine.node_name not in tainted]
        decision = self._decide()
        if isinstance(decision, Settled):
            # The autoscaler gives up a size that does not help, so the pool looks complete to its planner.
            why = self._why_pods_wait(machines) if scaling and scaling.unplaced else ""
            if not why and len(usable) >= size:
                return None
            decision = Wait(message=why or f"{len(usable)} of {size} machines accept pods")
        outdated = {machine.instance_id for machine in find_rollout(plane, pool).due}
        stage = plane.record.change.position if plane.record and plane.record.change else ""
        return Gap(
            NODE_POOL + pool.name,
            decision,
            size=size,
            spec=f"{pool.spec_digest} {stage}".strip(),
            good=sum(machine.instance_id not in outdated for machine in usable),
            staying=sum(machine.instance_id not in outdated for machine in active),
            leftover=len(outdated),
        )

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
        """Return the decision for this pool alone. Healing comes first, because the pool waits for it."""
        plane, pool = self.plane, self.pool
        if isinstance(self.plan.chosen, Settled):
            return Settled()
        planned = plan_pool(plane, pool, self._facts, plane.config.iaas.all_zones, self._scaling)
        decisions = (heal_pool(plane, pool.name), guard_step(plane, planned))
        return settle_notice(first_of(spare_paused_nodes(plane.memory, decision) for decision in decisions))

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
    """Measure the work that belongs to no group of machines: orphaned Nodes, and the stages of a change."""
    change = plane.record.change if plane.record else None
    if change is None or change.stage is None:
        return Gap(CLUSTER, decision, leftover=len(plane.orphaned_nodes))
    stages_left = len(change.stages) - change.index
    return Gap(CLUSTER, decision, spec=change.id, leftover=len(plane.orphaned_nodes) + stages_left)
