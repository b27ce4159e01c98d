"""Removing machines that have been under-used for a while: empty ones together, others one at a time.

Each pod on the machine must have a controller and no local data, be evictable, and fit elsewhere.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import cached_property

from wdrip.models.observation.pools import ScalingDecision
from wdrip.models.observation.workload import BudgetState, NodeCapacity, PodState
from wdrip.planning.pools.autoscaler.pool import (
    MAX_MACHINES_PER_DECISION,
    ScaledPool,
    describe_pods,
)
from wdrip.planning.pools.drain import order_evictions
from wdrip.planning.workloads.layout import Layout, SimulatedNode
from wdrip.planning.workloads.scheduling import CPU, MEMORY, is_expendable, needs_eviction, placement_order

UNDER_USED_BELOW = 0.5
"""A machine is under-used while its pods request less than this share of both its CPU and its memory."""

UNDER_USED_FOR = timedelta(minutes=10)
_DURATION = f"{UNDER_USED_FOR.total_seconds() / 60:g} minutes"

DELAY_AFTER_SCALE_UP = timedelta(minutes=10)
DELAY_AFTER_SCALE_DOWN = timedelta(minutes=1)
"""Lets evicted pods be scheduled before the next machine is removed."""

MAX_CANDIDATES = 20
"""How many removals one decision simulates, starting with the least used machine."""


@dataclass(frozen=True)
class ScaleDown:
    """Chooses the machines to remove from one pool. Nodes, pods and budgets are the whole cluster's."""

    pool: ScaledPool
    nodes: Sequence[NodeCapacity]
    on_node: Mapping[str, Sequence[PodState]]
    budgets: Sequence[BudgetState]
    now: datetime

    def remove_refused(self) -> ScalingDecision | None:
        """Plan to remove machines whose join a webhook or policy refuses.

        Call this only if no pending pod needs those machines.
        """
        pool = self.pool
        above_min = max(pool.desired - pool.bounds.min, 0)
        names = pool.refused[: min(above_min, MAX_MACHINES_PER_DECISION)]
        if not names or pool.machines != pool.desired or self._delayed_until():
            return None
        return ScalingDecision(
            desired=pool.desired - len(names),
            remove=names,
            reason=f"no pending pod needs {', '.join(names)}, whose join is refused",
            under_used_since=dict(pool.memory.under_used_since),
        )

    def decide(self, pods_expected: bool) -> ScalingDecision:
        """Choose the machines to remove. pods_expected: pending pods will soon run on existing machines."""
        pool = self.pool
        schedulable = [
            node for node in self.nodes if node.pool == pool.name and node.ready and not node.unschedulable
        ]
        since = self._under_used_since(schedulable)
        if pool.desired > pool.bounds.max:
            reason = f"max is {pool.bounds.max}"
            return ScalingDecision(desired=pool.bounds.max, reason=reason, under_used_since=since)
        under_used_long_enough = [
            node
            for node in schedulable
            if node.name in since and since[node.name] + UNDER_USED_FOR <= self.now
        ]
        removable = [node for node in under_used_long_enough if node.name not in pool.unremovable]
        blocker = self._why_blocked(pods_expected)
        if removable and not blocker:
            names, reason = self._choose(removable)
        else:
            names, reason = [], blocker or self._why_none_is_removable(under_used_long_enough, since)
        desired = pool.desired - len(names)
        return ScalingDecision(desired=desired, remove=tuple(names), reason=reason, under_used_since=since)

    def _under_used_since(self, nodes: Sequence[NodeCapacity]) -> dict[str, datetime]:
        """Return since when each under-used Node has been so, by name; now if it was not before.

        Choosing a Node for removal does not reset its time, so a refused removal is retried without a wait.
        """
        remembered = self.pool.memory.under_used_since
        return {
            node.name: min(remembered.get(node.name, self.now), self.now)
            for node in nodes
            if not node.scale_down_disabled and self._utilization(node) < UNDER_USED_BELOW
        }

    def _why_blocked(self, pods_expected: bool) -> str:
        """Return why no machine may be removed now, however little it is used; empty if one may."""
        if self.pool.machines != self.pool.desired:
            return "the pool has not reached its desired size yet"
        if pods_expected:
            return "pending pods are about to be scheduled onto existing machines"
        if self.pool.desired <= self.pool.bounds.min:
            return f"the pool is at its min of {self.pool.bounds.min}"
        until = self._delayed_until()
        return f"scale-down is paused until {until:%H:%M:%S} UTC after the last change" if until else ""

    def _why_none_is_removable(
        self, unremovable: Sequence[NodeCapacity], since: Mapping[str, datetime]
    ) -> str:
        """Explain why the pool does not shrink. since: when each Node became under-used, by name."""
        if unremovable:
            return f"{unremovable[0].name} is under-used, but {self.pool.unremovable[unremovable[0].name]}"
        if not since:
            return "every machine is in use"
        subject = f"{len(since)} machines are" if len(since) > 1 else f"{min(since)} is"
        return f"{subject} under-used, but not for long enough"

    def _delayed_until(self) -> datetime | None:
        """Return when the cooldown after the last scale-up or scale-down ends; None if it is over."""
        memory = self.pool.memory
        delays = ((memory.grew, DELAY_AFTER_SCALE_UP), (memory.shrank, DELAY_AFTER_SCALE_DOWN))
        return max((at + delay for at, delay in delays if at and self.now < at + delay), default=None)

    def _choose(self, due: Sequence[NodeCapacity]) -> tuple[list[str], str]:
        """Return the Nodes to remove and why: the empty Nodes, or else the least used drainable Node."""
        candidates = sorted(due, key=lambda node: (self._utilization(node), node.name))
        if empty := [node.name for node in candidates if not self._pods_to_evict(node)]:
            names = empty[: min(self.pool.desired - self.pool.bounds.min, MAX_MACHINES_PER_DECISION)]
            return names, f"{', '.join(names)} {'were' if len(names) > 1 else 'was'} empty for {_DURATION}"
        reasons = []
        for node in candidates[:MAX_CANDIDATES]:
            if not (blocker := self._why_not_drainable(node)):
                usage = f"{node.name} was under-used for {_DURATION} ({self._utilization(node):.0%})"
                return [node.name], f"{usage} and its pods fit elsewhere"
            reasons.append(f"{node.name} is under-used, but {blocker}")
        return [], reasons[0]

    def _why_not_drainable(self, node: NodeCapacity) -> str:
        # Sort by name, so that the reason does not change with the order of a list.
        pods = sorted(self._pods_to_evict(node), key=lambda pod: pod.full_name)
        if unsafe := why_unsafe_to_evict(pods):
            return unsafe
        _, blocked = order_evictions(pods, self.budgets)
        if blocked:
            return f"PodDisruptionBudget {blocked[0].budget} blocks {blocked[0].pod}"
        others = [other for other in self._simulated_nodes if other.node.name != node.name]
        layout = Layout(SimulatedNode(other.node, dict(other.free), list(other.pods)) for other in others)
        pods.sort(key=placement_order)
        unplaced = [pod for pod in pods if not is_expendable(pod) and layout.place(pod) is None]
        return f"{describe_pods(unplaced)} would find no room elsewhere" if unplaced else ""

    @cached_property
    def _simulated_nodes(self) -> list[SimulatedNode]:
        """The Ready Nodes with their pods. Each simulated removal changes its own copy."""
        return [SimulatedNode.of(node, self.on_node.get(node.name, ())) for node in self.nodes if node.ready]

    def _pods_to_evict(self, node: NodeCapacity) -> list[PodState]:
        return [pod for pod in self.on_node.get(node.name, ()) if needs_eviction(pod)]

    def _utilization(self, node: NodeCapacity) -> float:
        """Return the larger of the CPU and memory shares requested by pods that would need another Node."""
        cpu = memory = 0
        for pod in self.on_node.get(node.name, ()):
            if needs_eviction(pod) and not is_expendable(pod):
                requests = pod.requests
                cpu, memory = cpu + requests.get(CPU, 0), memory + requests.get(MEMORY, 0)
        allocatable = node.allocatable
        return max(cpu / max(1, allocatable.get(CPU, 0)), memory / max(1, allocatable.get(MEMORY, 0)))


def why_unsafe_to_evict(pods: Iterable[PodState], *, autoscaled: bool = True) -> str:
    """Return why one of the pods must not be evicted unasked, even if it fits elsewhere; else empty.

    autoscaled: False for a fixed pool, in which an `emptyDir` or a `hostPath` does not keep a machine.
    """
    for pod in filter(needs_eviction, pods):
        if pod.safe_to_evict is False:
            return f"{pod.full_name} is marked as not safe to evict"
        if not pod.owner and not pod.safe_to_evict:
            return f"{pod.full_name} has no controller"
        if autoscaled and pod.local_data and not pod.safe_to_evict:
            return f"{pod.full_name} has data on the Node ({pod.local_data})"
    return ""
