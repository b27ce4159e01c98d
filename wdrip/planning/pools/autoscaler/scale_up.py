"""Adding machines for pending pods that fit on a new machine of the pool, but on no existing or starting one.

The pods are packed onto simulated Nodes. A pod that no machine would help is reported and delays no other.
The same applies to a pod that stayed pending after a machine was added for it, even once the machine is gone.
"""

from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime, timedelta
from itertools import chain, islice, repeat

from wdrip.models.observation.pools import ScalingDecision
from wdrip.models.observation.workload import HOSTNAME, NodeCapacity, PodState
from wdrip.planning.pools.autoscaler.pool import MAX_MACHINES_PER_DECISION, ScaledPool, describe_pods
from wdrip.planning.pools.autoscaler.template import GPUS_MISSING, lacks_gpus
from wdrip.planning.workloads.layout import Layout, SimulatedNode
from wdrip.planning.workloads.scheduling import needs_eviction

EMPTY_NODE_GRACE = timedelta(minutes=1)
"""A new Node that is still empty after this time has not helped any pod."""

MAX_UNHELPED_PODS = 100
"""How many pods that a new machine did not help are stored per pool."""


class ScaleUp:
    """Simulates adding machines to one pool, on top of those that it is getting already."""

    def __init__(
        self,
        pool: ScaledPool,
        layout: Layout,
        nodes: Sequence[NodeCapacity],
        on_node: Mapping[str, Sequence[PodState]],
        now: datetime,
    ) -> None:
        """Start the simulation: add a Node to `layout` for each machine of the pool that is not Ready yet."""
        self.pool, self._layout = pool, layout
        self._zones = dict(pool.zones)
        ready = [node for node in nodes if node.pool == pool.name and node.ready]
        self._not_ready, self._planned = _count_upcoming_machines(pool, len(ready))
        # If a machine's zone is unknown, simulate it with the zone "".
        upcoming_zones = islice(chain(pool.upcoming, repeat("")), self._not_ready)
        layout.nodes += [pool.simulate_node(zone, number) for number, zone in enumerate(upcoming_zones)]
        self._candidates = self._simulate_candidates()
        self._empty_nodes = [
            node for node in ready if _has_stayed_empty(node, pool, on_node.get(node.name, ()), now)
        ]
        self._unhelped: frozenset[str] = frozenset()
        """The uids of the pods that stayed pending although a machine was added for them."""
        self.required_zones: list[str] = []
        """The zone of each new machine whose pod does not fit in every zone."""
        self.limit_message = ""
        """Why the pool may not get another machine; empty if it may."""
        self.blocked_message = ""
        """Names the pods that wait because of that limit."""
        self.continues = False
        """True if the pool adds as many machines as one decision may, so the next decision may add more."""

    def find_pods_still_unplaced(self, pending: Sequence[PodState]) -> tuple[str, ...]:
        """Return the uids of pods for which a machine was added and stayed empty, now or earlier.

        They are also remembered, so that `why_not` allows no further machine for them.
        """
        unhelped_before = set(self.pool.memory.in_vain)
        uids = [
            pod.uid
            for pod in pending
            if pod.uid in unhelped_before
            or any(self._should_have_helped(node, pod) for node in self._empty_nodes)
        ]
        self._unhelped = frozenset(uids)
        return tuple(uids[:MAX_UNHELPED_PODS])

    def _should_have_helped(self, node: NodeCapacity, pod: PodState) -> bool:
        """True if the Node was created while the pod was pending, and the pod fits a new Node in its zone."""
        if not (node.created and pod.unschedulable_since and node.created > pod.unschedulable_since):
            return False
        zone = {key: value for key, value in node.labels.items() if key in self.pool.zone_labels}
        labels = {**self.pool.template.labels, **zone, HOSTNAME: f"like-{node.name}"}
        similar = self.pool.template.model_copy(update={"labels": labels})
        return not self._layout.why_not(pod, SimulatedNode.of(similar))

    def protect_stuck_node(
        self, nodes: Sequence[NodeCapacity], unplaced: Iterable[PodState]
    ) -> Sequence[NodeCapacity]:
        """Disable scale-down of the Node with a stuck startup taint while pods wait for it.

        Only that Node shows when the taint's controller works again. If it were removed, the pool would
        launch another machine.
        """
        stuck = self.pool.stuck
        if stuck is None:
            return nodes
        pods_that_fit_pool = (pod for pod in unplaced if self._find_zones(pod)[0])
        taint_blocks_a_pod = any(stuck.why_not(pod) for pod in pods_that_fit_pool)
        if not taint_blocks_a_pod:
            return nodes
        protected = {"scale_down_disabled": True}
        return [node.model_copy(update=protected) if node.name == stuck.name else node for node in nodes]

    def place_on_planned(self, pod: PodState) -> SimulatedNode | None:
        """Place the pod on a machine that is desired but not launched yet; None if no such machine helps."""
        if not self._planned or self.why_not(pod):
            return None
        self._planned -= 1
        return self._add_node(pod)

    def decide(self, unplaced: list[PodState]) -> tuple[ScalingDecision | None, list[PodState]]:
        """Return the decision (None if the size need not change), and the pods left for other pools."""
        pool, bounds = self.pool, self.pool.bounds
        if pool.desired < bounds.min:
            return ScalingDecision(desired=bounds.min, reason=f"min is {bounds.min}"), unplaced
        if (lowered := self._cancel_failed_launches()) is not None:
            return lowered, unplaced
        if pool.unavailable or pool.desired > bounds.max:
            return None, unplaced
        return self._add_machines_for(unplaced)

    def _add_machines_for(self, unplaced: list[PodState]) -> tuple[ScalingDecision | None, list[PodState]]:
        """Pack the pods onto as many new Nodes as the pool's limits allow.

        Return the decision to scale up (None if no Node was added), and the pods that still have no Node.
        """
        pool, bounds = self.pool, self.pool.bounds
        max_size = min(bounds.max, 1) if pool.limited_to_one else bounds.max
        max_added = min(max_size - pool.desired, MAX_MACHINES_PER_DECISION)
        added: list[SimulatedNode] = []
        placed, over_limit, unsuitable = [], [], []
        for pod in unplaced:
            if self._layout.place(pod, added) is not None:
                placed.append(pod)
            elif self.why_not(pod):
                unsuitable.append(pod)
            elif len(added) >= max_added:
                over_limit.append(pod)
            else:
                added.append(self._add_node(pod))
                placed.append(pod)
        size = pool.desired + len(added)
        if size >= bounds.max:
            self.limit_message = f"the pool is at its max of {bounds.max}"
        elif size:
            # `limited_to_one` says why the pool may not get a second machine, and is empty if it may.
            self.limit_message = pool.limited_to_one
        self.continues = len(added) == MAX_MACHINES_PER_DECISION and not self.limit_message
        if added:
            reason = f"no Node has room for {describe_pods(placed)}: scaling up by {len(added)}"
            return ScalingDecision(desired=size, reason=reason), [*over_limit, *unsuitable]
        if over_limit:
            self.blocked_message = f"{describe_pods(over_limit)} would fit, but {self.limit_message}"
        return None, unplaced

    def _cancel_failed_launches(self) -> ScalingDecision | None:
        """Lower the size by the machines that cannot be launched; None if the size stays."""
        pool = self.pool
        not_launched = (pool.desired - pool.machines) if pool.unavailable else self._planned
        attainable = max(pool.bounds.min, pool.desired - not_launched)
        failure = pool.unavailable or pool.zonal_failure
        if failure and pool.desired > attainable:
            return ScalingDecision(desired=attainable, reason=f"skipped for scale-up: {failure}")
        return None

    def why_not(self, pod: PodState) -> str:
        """Return why a new machine would not help the pod; empty if it would."""
        if self.pool.unavailable:
            return self.pool.unavailable
        if pod.uid in self._unhelped:
            return "a machine was added for this pod but stayed empty; change the pod or the pool"
        if lacks_gpus(pod, self.pool.template.allocatable):
            return GPUS_MISSING
        zones, mismatch = self._find_zones(pod)
        if not zones:
            return mismatch
        if self.pool.stuck is not None and (taint_problem := self.pool.stuck.why_not(pod)):
            return taint_problem
        launch_failures = self.pool.unavailable_zones
        can_launch = any(zone not in launch_failures for zone in zones)
        return "" if can_launch else f"{zones[0]}: {launch_failures[zones[0]]}"

    def _find_zones(self, pod: PodState) -> tuple[list[str], str]:
        """Return the zones in which the pod fits on a new Node, and why it does not fit in another zone."""
        reasons = self._layout.why_not_each(pod, self._candidates.values())
        zones = [zone for zone, reason in zip(self._candidates, reasons, strict=True) if not reason]
        return zones, next(filter(None, reasons), "")

    def _add_node(self, pod: PodState) -> SimulatedNode:
        """Place the pod on a new Node, and record the zone if the pod does not fit in every zone."""
        zones, why_not_elsewhere = self._find_zones(pod)
        zone = next(zone for zone in zones if zone not in self.pool.unavailable_zones)
        node = self._candidates[zone]
        self._layout.nodes.append(node)
        self._layout.place(pod, [node])
        self._zones[zone] += 1
        self._not_ready += 1
        self._candidates = self._simulate_candidates()
        if zone and why_not_elsewhere:
            self.required_zones.append(zone)
        return node

    def _simulate_candidates(self) -> dict[str, SimulatedNode]:
        """Return a new Node for each zone, starting with the zone that has the fewest machines."""
        zones = sorted(self._zones, key=self._zones.__getitem__)
        return {zone: self.pool.simulate_node(zone, self._not_ready) for zone in zones}


def _count_upcoming_machines(pool: ScaledPool, ready: int) -> tuple[int, int]:
    """Return how many machines are launched but not Ready yet, and how many are desired but not launched.

    Lost machines are not counted: they are in a disrupted zone, and may never come back.
    """
    launched = pool.machines - pool.lost
    # An unavailable pool cannot launch machines, so it will not reach its desired size.
    expected = launched if pool.unavailable else pool.desired - pool.lost
    not_ready = max(0, min(expected, launched) - ready)
    not_launched = max(0, expected - ready - not_ready)
    return not_ready, not_launched


def _has_stayed_empty(node: NodeCapacity, pool: ScaledPool, pods: Sequence[PodState], now: datetime) -> bool:
    """True if the Node accepts pods and has been Ready for EMPTY_NODE_GRACE, but runs no workload."""
    if node.created is None or now < (node.ready_since or node.created) + EMPTY_NODE_GRACE:
        return False
    # A taint that the pool's template lacks may be a startup taint that has not been removed yet.
    if node.unschedulable or set(node.taints) - set(pool.template.taints):
        return False
    return not any(map(needs_eviction, pods))
