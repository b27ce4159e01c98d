"""How many machines a pool with `autoscaling` should have, and which to remove: from pods, Nodes and memory.

Up: for pods that the scheduler found no room for, that would go to a machine of the pool by the scheduler's
rules (see `layout.py`), and that do not go to existing or starting machines. They are packed onto simulated
machines, largest first. A pod that no machine would help is reported and delays no other. So is one that did
not go to a new machine that should have helped it; that is remembered, also when the machine is gone.

Down: a machine whose pods have requested less than half of it for a while is removed when each of its pods
has a controller, no data on the machine, may be evicted, and finds room elsewhere. Empty machines are removed
together, others one at a time.

Numbers follow Kubernetes' own cluster autoscaler (its flags of the same meaning), so that nobody is
surprised.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from itertools import chain, islice, repeat

from wdrip.models.api.node_pool import AutoscalingBounds, AutoscalingMemory, NodePoolSpec
from wdrip.models.observation.workload import (
    HOSTNAME,
    NODE_NAME,
    ZONE,
    BudgetState,
    NodeCapacity,
    NodeTaint,
    PodState,
    ScalingDecision,
    Selector,
    UnplacedPod,
)
from wdrip.planning.pools import gpus, scheduling
from wdrip.planning.pools.drain import admit, must_leave
from wdrip.planning.pools.layout import Layout, SimulatedNode
from wdrip.planning.pools.startup import StuckNode

UNDER_USED = 0.5
"""Share of cpu and of memory that the pods ask for, below which a machine counts as under-used."""

UNDER_USED_FOR = timedelta(minutes=10)
"""How long it must have been under-used."""

REST_AFTER_GROWTH = timedelta(minutes=10)
"""No machine is removed for this long after one was added."""

REST_AFTER_SHRINK = timedelta(minutes=1)
"""Evicted pods find their new places before the next machine is removed."""

PATIENCE_WITH_PENDING = timedelta(seconds=10)
"""The scheduler may still place a pod that has been unschedulable for less than this."""

PATIENCE_WITH_PLACED = timedelta(minutes=5)
"""How long no machine is removed for a pod that should find room on those that are there, also on one that
has only just come. The scheduler may know rules that are not simulated: what it has not placed by then will
not move in."""

SETTLING = timedelta(minutes=1)
"""A new machine that is still empty after this helped nobody."""

MAX_MACHINES_PER_DECISION = 10
"""Machines that one decision adds, or empty machines that it removes."""

EXPENDABLE_BELOW = -10
"""Pods of lower priority are fillers: no machine is bought or kept for them."""

MOST_IN_VAIN = 100
"""Pods of a pool that are remembered because a machine did not help them."""

MOST_CHECKED = 20
"""Machines whose removal one decision simulates, the least used first."""

MOST_NAMED = 10
"""Pods that no pool helps and that a verdict names."""

KERNELS_SHARE = 0.06
"""Of an instance's nominal memory what kernel and firmware keep: an 8 GiB machine shows about 7.6 GiB. A
little too much is assumed, since a pod that does not fit after all would bring a machine for nothing."""

EVICTION_RESERVE = 100 * 2**20
"""Bytes that the kubelet keeps free by default (`--eviction-hard`, memory.available<100Mi)."""

DISKS_SHARE = 0.85
"""Of a system disk what pods may use as `ephemeral-storage`; file system and eviction threshold take the
rest."""

_CPU, _MEMORY, _STORAGE = "cpu", "memory", "ephemeral-storage"


@dataclass(frozen=True)
class ScaledPool:
    """One pool as the autoscaler sees it."""

    name: str
    bounds: AutoscalingBounds
    desired: int
    """Machines that the pool should have at present."""
    machines: int
    """Machines that it has, Ready or starting."""
    template: NodeCapacity
    """A new machine's Node, free of everything but DaemonSet pods (see `build_template`)."""
    memory: AutoscalingMemory
    lost: int = 0
    """How many of these are not Ready because their zone is disrupted: nobody knows when they are again."""
    coming: tuple[str, ...] = ()
    """The zones of the other machines that are not Ready yet."""
    zones: Mapping[str, int] = field(default_factory=lambda: {"": 0})
    """The zones that a machine may come in, with how many of the pool's are there."""
    closed: Mapping[str, str] = field(default_factory=dict)
    """Why one of these zones has no machine at present."""
    not_coming: str = ""
    """Why machines that the pool should have, and that no pod waits for, do not come; empty when they do."""
    zone_labels: tuple[str, ...] = (ZONE,)
    """The labels by which Nodes name their zone."""
    unavailable: str = ""
    """Why it gets no machines at present, e.g. because they are out of stock; empty when it does."""
    first_alone: str = ""
    """Why it gets a second machine only later; empty when it may have more."""
    kept: Mapping[str, str] = field(default_factory=dict)
    """Why a machine is not removed at present, by the name of its Node."""
    stuck: StuckNode | None = None
    """Its Node whose start-up taint stays."""
    refused: tuple[str, ...] = ()
    """Node names of the machines whose join is refused."""

    def new_place(self, zone: str, number: int) -> SimulatedNode:
        """An empty machine. number: how many others are not Ready yet."""
        own = {
            HOSTNAME: f"new-{self.name}-{number}",
            **(dict.fromkeys(self.zone_labels, zone) if zone else {}),
        }
        return SimulatedNode.of(self.template.model_copy(update={"labels": {**self.template.labels, **own}}))


def estimate_allocatable(
    spec: NodePoolSpec, cpu: int, memory_gib: float, disk_gib: int, most_pods: int, gpu: int = 0
) -> dict[str, int]:
    """What a machine offers of which there is none to measure.

    cpu, memory_gib, gpu: of the instance type. most_pods: what the cluster's kubelets take; the pool's own
    `max-pods` wins.
    """
    asked = spec.kubelet_arguments.get("max-pods", "")
    return {
        _CPU: cpu * 1000,
        _MEMORY: int(memory_gib * 2**30 * (1 - KERNELS_SHARE)) - EVICTION_RESERVE,
        _STORAGE: int(disk_gib * 2**30 * DISKS_SHARE),
        scheduling.PODS: int(asked) if asked.isdecimal() else most_pods,
        **({gpus.GPU: gpu} if gpu else {}),
    }


def build_template(
    spec: NodePoolSpec,
    labels: Mapping[str, str],
    allocatable: Mapping[str, int],
    daemons: Iterable[PodState],
) -> NodeCapacity:
    """The Node of a new machine: what its registration gives it, not what people changed on another one.

    labels: beside those of the spec. allocatable: of a Node of the same instance type, or `estimate_allocatable`.
    daemons: the DaemonSet pods of some Node, whose counterparts would run here too.
    """
    room = NodeCapacity(
        name="a new machine",
        allocatable=dict(allocatable),
        labels={**labels, **spec.labels},
        taints=tuple(NodeTaint(key=each.key, value=each.value, effect=each.effect) for each in spec.taints),
    )
    coming = [pod for pod in map(_anywhere, daemons) if not scheduling.mismatch(pod, room, room.allocatable)]
    return room.model_copy(update={"allocatable": scheduling.free(room, coming)})


def _anywhere(daemon: PodState) -> PodState:
    """A DaemonSet's pod without the requirement that binds it to its own Node."""
    terms = tuple(
        Selector(requirements=tuple(each for each in term.requirements if each.key != NODE_NAME))
        for term in daemon.node_affinity
    )
    return daemon.model_copy(update={"node_affinity": terms})


def decide_scaling(
    pools: Sequence[ScaledPool],
    nodes: Sequence[NodeCapacity],
    pods: Sequence[PodState],
    budgets: Sequence[BudgetState],
    now: datetime,
) -> dict[str, ScalingDecision]:
    """The verdict on each pool, by its name.

    nodes, pods, budgets: all of the cluster, since a pod may find room in any pool. When a pod would fit in
    several pools, the one with the smallest machines grows.
    """
    nodes = sorted(nodes, key=lambda each: each.name)
    on_node = _by_node(pods)
    layout = Layout(SimulatedNode.of(node, on_node.get(node.name, ())) for node in nodes if node.ready)
    growths = [_Growth(pool, layout, nodes, on_node, now) for pool in sorted(pools, key=_size)]
    waiting = sorted(waiting_pods(pods, now), key=_weight)
    # Before the pods are placed: one that is there keeps others away, also itself.
    in_vain = {each.pool.name: each.find_in_vain(waiting) for each in growths}
    # Pods that no machine would help, and why.
    hopeless = [(pod, pod.unplaceable) for pod in pods if pod.unplaceable]
    unplaced, moving_in = [], False
    for pod in waiting:
        place = layout.put(pod) or next(filter(None, (each.launch_for(pod) for each in growths)), None)
        if place is None:
            unplaced.append(pod)
        elif (
            now - max(filter(None, (pod.unschedulable_since, place.node.ready_since))) < PATIENCE_WITH_PLACED
        ):
            moving_in = True
        elif any(place.node is node for node in nodes):
            hopeless.append((pod, f"{place.node.name} seems to have room, but: {pod.unschedulable}"))
    awaited = len(unplaced) < len(waiting)
    verdicts: dict[str, ScalingDecision] = {}
    for growth in growths:
        grown, unplaced = growth.decide(unplaced)
        unneeded = None if awaited else _without_refused(growth.pool, now)
        # Of a full pool, too: a machine that waiting pods cannot use makes room for one that they can.
        verdict = (
            grown
            or unneeded
            or _shrink(growth.pool, growth.with_probe(nodes, unplaced), on_node, budgets, moving_in, now)
        )
        more: dict[str, object] = {"in_vain": in_vain[growth.pool.name], "bound": tuple(growth.bound)}
        if growth.held_back and verdict.desired == growth.pool.desired:
            more["reason"] = growth.held_back
        verdicts[growth.pool.name] = verdict.model_copy(update=more)
    unhelped = [
        *((pod, dict.fromkeys(verdicts, why)) for pod, why in hopeless),
        *((pod, why) for pod in unplaced if all((why := _whys(growths, pod)).values())),
    ]
    return {pool: _naming(verdict, pool, unhelped) for pool, verdict in verdicts.items()}


def _whys(growths: Iterable["_Growth"], pod: PodState) -> dict[str, str]:
    """Why each pool does not help the pod, by the pool's name; empty when it does or will."""
    return {each.pool.name: "" if each.goes_on else each.why_not(pod) or each.full for each in growths}


def _naming(
    verdict: ScalingDecision, pool: str, unhelped: Sequence[tuple[PodState, Mapping[str, str]]]
) -> ScalingDecision:
    """The verdict on a pool, with the pods that no pool helps."""
    named = tuple(
        UnplacedPod(namespace=pod.namespace, name=pod.name, uid=pod.uid, why=whys[pool])
        for pod, whys in unhelped[:MOST_NAMED]
    )
    return verdict.model_copy(update={"unplaced": named, "unplaced_count": len(unhelped)})


class _Growth:
    """What a pool could do for pods without room, beside the machines that it is getting already."""

    def __init__(
        self,
        pool: ScaledPool,
        layout: Layout,
        nodes: Sequence[NodeCapacity],
        on_node: Mapping[str, Sequence[PodState]],
        now: datetime,
    ) -> None:
        own = [node for node in nodes if node.pool == pool.name and node.ready]
        expected = (pool.machines if pool.unavailable else pool.desired) - pool.lost
        self.pool, self._layout = pool, layout
        self._zones = dict(pool.zones)
        self._not_ready = max(0, min(expected, pool.machines - pool.lost) - len(own))
        self._to_launch = max(0, expected - len(own) - self._not_ready)
        """Machines that the pool should have already: they come where they help."""
        coming = islice(chain(pool.coming, repeat("")), self._not_ready)
        layout.places += [pool.new_place(zone, number) for number, zone in enumerate(coming)]
        self._next = self._offered()
        self.bound: list[str] = []
        """The zones of the machines to launch that help only there."""
        self._empty = [
            node
            for node in own
            if node.created is not None
            and (node.ready_since or node.created) + SETTLING <= now
            and not node.unschedulable
            # Whoever taints new Nodes for a while has not opened this one yet.
            and set(node.taints) <= set(pool.template.taints)
            and not any(map(must_leave, on_node.get(node.name, ())))
        ]
        """New machines that helped nobody."""
        self._in_vain: frozenset[str] = frozenset()
        self.full = ""
        """Why the pool gets no further machine, whatever it could help; empty when it may."""
        self.held_back = ""
        """Which pods wait because of that."""
        self.goes_on = False
        """It grows by as many as one decision adds: whom it does not help is seen when they are there."""

    def find_in_vain(self, waiting: Sequence[PodState]) -> tuple[str, ...]:
        """The uids of pods that a new machine of this pool did not help: it should have, and is empty, or was
        once."""
        before = set(self.pool.memory.in_vain)
        found = [pod.uid for pod in waiting if pod.uid in before or any(self._missed(pod, self._empty))]
        self._in_vain = frozenset(found)
        return tuple(found[:MOST_IN_VAIN])

    def _missed(self, pod: PodState, empty: Iterable[NodeCapacity]) -> Iterator[bool]:
        """For each of these machines, whether it came since the pod waits, and a new one like it would do."""
        for node in empty:
            place = SimulatedNode.of(self._like(node))
            came_since = bool(
                node.created and pod.unschedulable_since and node.created > pod.unschedulable_since
            )
            yield came_since and not self._layout.why_not(pod, place)

    def _like(self, node: NodeCapacity) -> NodeCapacity:
        """A new machine in the zone of this one."""
        zone = {key: value for key, value in node.labels.items() if key in self.pool.zone_labels}
        labels = {**self.pool.template.labels, **zone, HOSTNAME: f"like-{node.name}"}
        return self.pool.template.model_copy(update={"labels": labels})

    def with_probe(
        self, nodes: Sequence[NodeCapacity], unplaced: Iterable[PodState]
    ) -> Sequence[NodeCapacity]:
        """The Nodes, of which a stuck one stays while pods wait for it: only it can show that the taint is
        removed again, and without it the pool would buy the next machine."""
        stuck = self.pool.stuck
        if stuck is None or not any(self._zones_for(pod)[0] and stuck.why_not(pod) for pod in unplaced):
            return nodes
        return [
            node.model_copy(update={"scale_down_disabled": True}) if node.name == stuck.name else node
            for node in nodes
        ]

    def launch_for(self, pod: PodState) -> SimulatedNode | None:
        """Place the pod on a machine that is still to be launched; None when there is none that helps."""
        if not self._to_launch or self.why_not(pod):
            return None
        self._to_launch -= 1
        place, only_in = self._add(pod)
        self.bound += filter(None, (only_in,))
        return place

    def decide(self, unplaced: list[PodState]) -> tuple[ScalingDecision | None, list[PodState]]:
        """The verdict when the pool's number must change for these pods or by its bounds, and the pods that
        remain for other pools."""
        pool, bounds = self.pool, self.pool.bounds
        if pool.desired < bounds.min:
            return ScalingDecision(desired=bounds.min, reason=f"min is {bounds.min}"), unplaced
        missing = pool.desired - pool.machines if pool.unavailable else self._to_launch
        attainable, why = max(bounds.min, pool.desired - missing), pool.unavailable or pool.not_coming
        if why and pool.desired > attainable:
            return ScalingDecision(desired=attainable, reason=f"left out: {why}"), unplaced
        if pool.unavailable or pool.desired > bounds.max:
            return None, unplaced
        most = min(bounds.max, 1) if pool.first_alone else bounds.max
        room = min(most - pool.desired, MAX_MACHINES_PER_DECISION)
        added: list[SimulatedNode] = []
        placed, too_many, left = [], [], []
        for pod in unplaced:
            if self._layout.put(pod, added) is not None:
                placed.append(pod)
            elif self.why_not(pod):
                left.append(pod)
            elif len(added) >= room:
                too_many.append(pod)
            else:
                place, only_in = self._add(pod)
                added.append(place)
                self.bound += filter(None, (only_in,))
                placed.append(pod)
        self.full = self._why_full(pool.desired + len(added))
        self.goes_on = len(added) == MAX_MACHINES_PER_DECISION and not self.full
        if added:
            reason = f"{_some(placed)} found no room: {len(added)} more"
            return ScalingDecision(desired=pool.desired + len(added), reason=reason), [*too_many, *left]
        if too_many:
            self.held_back = f"{_some(too_many)} would fit, but {self.full}"
        return None, unplaced

    def _why_full(self, machines: int) -> str:
        """Why there are no more than so many machines now; empty when there may be."""
        if machines >= self.pool.bounds.max:
            return f"the pool has its max of {self.pool.bounds.max} machines"
        return self.pool.first_alone if machines else ""

    def why_not(self, pod: PodState) -> str:
        """Why another machine would not help the pod; empty when it would."""
        if self.pool.unavailable:
            return self.pool.unavailable
        if pod.uid in self._in_vain:
            return "a machine was added for it and stayed empty; change the pod or the pool"
        if gpus.are_missing(pod, self.pool.template.allocatable):
            return gpus.MISSING
        zones, elsewhere = self._zones_for(pod)
        if not zones:
            return elsewhere
        if self.pool.stuck is not None and (tainted := self.pool.stuck.why_not(pod)):
            return tainted
        closed = [f"{zone}: {self.pool.closed[zone]}" for zone in zones if zone in self.pool.closed]
        return closed[0] if len(closed) == len(zones) else ""

    def _zones_for(self, pod: PodState) -> tuple[list[str], str]:
        """The zones in which a further machine would help the pod, those with the fewest first, and why it
        would not in another one; empty: it would in each."""
        whys = dict(zip(self._next, self._layout.whys_not(pod, self._next.values()), strict=True))
        return [zone for zone, why in whys.items() if not why], next(filter(None, whys.values()), "")

    def _add(self, pod: PodState) -> tuple[SimulatedNode, str]:
        """The pod's place on a further machine, and the zone when the machine helps only there."""
        zones, elsewhere = self._zones_for(pod)
        zone = next(each for each in zones if each not in self.pool.closed)
        new = self._next[zone]
        self._layout.places.append(new)
        self._layout.put(pod, [new])
        self._zones[zone] += 1
        self._not_ready += 1
        self._next = self._offered()
        return new, zone if elsewhere else ""

    def _offered(self) -> dict[str, SimulatedNode]:
        """A further machine in each zone, that with the fewest first."""
        zones = sorted(self._zones, key=self._zones.__getitem__)
        return {zone: self.pool.new_place(zone, self._not_ready) for zone in zones}


def _without_refused(pool: ScaledPool, now: datetime) -> ScalingDecision | None:
    """Remove the machines that cannot join, when no pod waits for them any more."""
    gone, rest = (
        pool.refused[: max(pool.desired - pool.bounds.min, 0)][:MAX_MACHINES_PER_DECISION],
        _rest(pool.memory),
    )
    if not gone or pool.machines != pool.desired or (rest is not None and now < rest):
        return None
    return ScalingDecision(
        desired=pool.desired - len(gone),
        remove=gone,
        reason=f"no pod waits for {', '.join(gone)}, whose join is refused",
        under_used_since=dict(pool.memory.under_used_since),
    )


def _shrink(
    pool: ScaledPool,
    nodes: Sequence[NodeCapacity],
    on_node: Mapping[str, list[PodState]],
    budgets: Sequence[BudgetState],
    pods_are_moving_in: bool,
    now: datetime,
) -> ScalingDecision:
    own = [node for node in nodes if node.pool == pool.name and node.ready and not node.unschedulable]
    own = [node for node in own if not node.scale_down_disabled]
    since = {
        node.name: min(pool.memory.under_used_since.get(node.name, now), now)
        for node in own
        if _use(node, on_node.get(node.name, ())) < UNDER_USED
    }

    def stays(reason: str) -> ScalingDecision:
        return ScalingDecision(desired=pool.desired, reason=reason, under_used_since=since)

    if pool.desired > pool.bounds.max:
        return ScalingDecision(
            desired=pool.bounds.max, reason=f"max is {pool.bounds.max}", under_used_since=since
        )
    hindrance = _hindrance(pool, pods_are_moving_in)
    rest = _rest(pool.memory)
    if hindrance:
        return stays(hindrance)
    if rest is not None and now < rest:
        return stays(f"pauses until {rest:%H:%M:%S} UTC after the last change")
    due = [node for node in own if node.name in since and since[node.name] + UNDER_USED_FOR <= now]
    kept = [node.name for node in due if node.name in pool.kept]
    due = [node for node in due if node.name not in pool.kept]
    if kept and not due:
        return stays(f"{kept[0]} is under-used, but {pool.kept[kept[0]]}")
    if not due:
        some = f"{len(since)} machines are" if len(since) > 1 else f"{min(since, default='')} is"
        patient = f"{some} under-used, but not for long enough"
        return stays(patient if since else "every machine is in use")
    return _take(pool, due, nodes, on_node, budgets, stays(""))


def _hindrance(pool: ScaledPool, pods_are_moving_in: bool) -> str:
    """Why no machine may be removed now, whatever its use; empty when there is no such reason."""
    if pool.machines != pool.desired:
        return "the pool is still being brought to its desired number"
    if pods_are_moving_in:
        return "pending pods are about to be scheduled onto existing machines"
    if pool.desired <= pool.bounds.min:
        return f"the pool has its min of {pool.bounds.min} machines"
    return ""


def _take(
    pool: ScaledPool,
    due: Sequence[NodeCapacity],
    nodes: Sequence[NodeCapacity],
    on_node: Mapping[str, list[PodState]],
    budgets: Sequence[BudgetState],
    otherwise: ScalingDecision,
) -> ScalingDecision:
    """The machines to remove among those that are `due`: empty ones together, else the least used that can be
    removed.

    otherwise: the verdict when none can, except for its reason.
    """

    def without(gone: Sequence[str], reason: str) -> ScalingDecision:
        # They stay under-used until they are cordoned, so a refused removal is retried without a new wait.
        since, desired = otherwise.under_used_since, pool.desired - len(gone)
        return ScalingDecision(desired=desired, remove=tuple(gone), reason=reason, under_used_since=since)

    order = sorted(due, key=lambda node: (_use(node, on_node.get(node.name, ())), node.name))
    empty = [node.name for node in order if not any(map(must_leave, on_node.get(node.name, ())))]
    if empty:
        gone = empty[: min(pool.desired - pool.bounds.min, MAX_MACHINES_PER_DECISION)]
        were = "were" if len(gone) > 1 else "was"
        return without(gone, f"{', '.join(gone)} {were} empty for {_minutes(UNDER_USED_FOR)}")
    why = []
    for node in order[:MOST_CHECKED]:
        held = _held(node, nodes, on_node, budgets)
        if not held:
            share = _use(node, on_node[node.name])
            words = f"{node.name} was under-used for {_minutes(UNDER_USED_FOR)} ({share:.0%})"
            return without([node.name], f"{words} and its pods fit elsewhere")
        why.append(f"{node.name} is under-used, but {held}")
    return otherwise.model_copy(update={"reason": why[0]})


def why_bound(pods: Iterable[PodState]) -> str:
    """Why the autoscaler must not end one of these pods, wherever else there is room; empty when it may."""
    for pod in filter(must_leave, pods):
        if pod.safe_to_evict is False:
            return f"{pod.full_name} is marked as not safe to evict"
        if not pod.owner and not pod.safe_to_evict:
            return f"{pod.full_name} has no controller"
        if pod.local_data and not pod.safe_to_evict:
            return f"{pod.full_name} has data on it ({pod.local_data})"
    return ""


def _held(
    node: NodeCapacity,
    nodes: Sequence[NodeCapacity],
    on_node: Mapping[str, list[PodState]],
    budgets: Sequence[BudgetState],
) -> str:
    """What prevents removing the machine of this Node; empty when nothing does."""
    moving = [pod for pod in on_node.get(node.name, ()) if must_leave(pod)]
    if bound := why_bound(moving):
        return bound
    _, blocked = admit(moving, budgets)
    if blocked:
        return f"PodDisruptionBudget {blocked[0].budget} blocks {blocked[0].pod}"
    others = Layout(
        SimulatedNode.of(each, on_node.get(each.name, ()))
        for each in nodes
        if each.ready and each.name != node.name
    )
    homeless = [pod for pod in sorted(moving, key=_weight) if _counts(pod) and others.put(pod) is None]
    return f"{_some(homeless)} would find no room elsewhere" if homeless else ""


def waiting_pods(pods: Iterable[PodState], now: datetime) -> list[PodState]:
    """The pods that a pool may grow for, if they fit: no Node was found for them for a while."""
    return [
        pod
        for pod in pods
        if pod.unschedulable_since is not None
        and pod.unschedulable_since + PATIENCE_WITH_PENDING <= now
        and not pod.deleting
        and pod.owner != "DaemonSet"
        and _counts(pod)
        and not pod.nominated
        and not pod.unplaceable
    ]


def _counts(pod: PodState) -> bool:
    return pod.priority >= EXPENDABLE_BELOW


def _by_node(pods: Iterable[PodState]) -> dict[str, list[PodState]]:
    found: dict[str, list[PodState]] = {}
    for pod in pods:
        if pod.node:
            found.setdefault(pod.node, []).append(pod)
    return found


def _use(node: NodeCapacity, pods: Iterable[PodState]) -> float:
    """The larger of the cpu and memory shares that pods which count and would have to move request."""
    moving = [pod for pod in pods if must_leave(pod) and _counts(pod)]

    def share(resource: str) -> float:
        asked = sum(pod.requests.get(resource, 0) for pod in moving)
        return asked / max(1, node.allocatable.get(resource, 0))

    return max(share(_CPU), share(_MEMORY))


def _rest(memory: AutoscalingMemory) -> datetime | None:
    ends = []
    if memory.grew is not None:
        ends.append(memory.grew + REST_AFTER_GROWTH)
    if memory.shrank is not None:
        ends.append(memory.shrank + REST_AFTER_SHRINK)
    return max(ends, default=None)


def _weight(pod: PodState) -> tuple[int, int, int, str]:
    """Important pods first, then the largest: those that are hard to place are placed while there is room."""
    return -pod.priority, -pod.requests.get(_CPU, 0), -pod.requests.get(_MEMORY, 0), pod.full_name


def _size(pool: ScaledPool) -> tuple[int, int, int, str]:
    """GPUs count most: they cost more than all else."""
    room = pool.template.allocatable
    return room.get(gpus.GPU, 0), room.get(_CPU, 0), room.get(_MEMORY, 0), pool.name


def _minutes(time: timedelta) -> str:
    return f"{time.total_seconds() / 60:g} minutes"


def _some(pods: Sequence[PodState]) -> str:
    more = f" and {len(pods) - 1} more" if len(pods) > 1 else ""
    return f"pod {pods[0].full_name}{more}"
