"""What removing machines would cost: data that exists only there, and pods that can run nowhere else."""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from types import MappingProxyType

from wdrip.models.observation.workload import NodeCapacity, PodState, Workload
from wdrip.models.reconcile.local_data import LocalVolume
from wdrip.planning.workloads.layout import Layout, SimulatedNode
from wdrip.planning.workloads.scheduling import (
    group_by_node,
    is_expendable,
    matches_node,
    needs_eviction,
    placement_order,
)
from wdrip.planning.workloads.volumes import VolumeLocations


@dataclass(frozen=True)
class StrandedPod:
    """A pod whose replacement would fit on no Node."""

    pod: PodState
    reason: str
    pinned: bool
    """True if the pod selects no other Node, so that more capacity would not help."""

    def describe(self) -> str:
        return f"pod {self.pod.full_name} fits on no other Node: {self.reason}"


@dataclass(frozen=True)
class RemovalCost:
    """The data and the pods that removing some Nodes would affect."""

    volumes: Mapping[str, tuple[LocalVolume, ...]]
    """The local volumes by Node name, for the Nodes that have any."""
    evicted: tuple[PodState, ...]
    """All pods that the drains would evict."""
    stranded: tuple[StrandedPod, ...]
    """The pods that fit on no other Node. A pod that uses one of `volumes` is assumed to get new volumes."""
    last_replicas: tuple[PodState, ...]
    """One Ready pod of each workload that has several replicas, of which none is Ready on another Node."""

    @property
    def pods_with_volumes(self) -> frozenset[str]:
        """`namespace/name` of the pods that use one of `volumes`."""
        return _list_volume_users(self.volumes)

    @property
    def unsafe_to_evict(self) -> tuple[PodState, ...]:
        """The evicted pods whose annotation asks not to be evicted."""
        return tuple(pod for pod in self.evicted if pod.safe_to_evict is False)


def assess_removal(
    workload: Workload,
    nodes: Collection[str],
    coming: Sequence[NodeCapacity] = (),
    mounts: Mapping[str, Sequence[LocalVolume]] = MappingProxyType({}),
) -> RemovalCost:
    """Return the local volumes that removing these Nodes would destroy, and the pods that it would affect.

    coming: the replacement Nodes that do not exist yet, without the capacity that DaemonSets will use. The
    simulation is fastest if they are in the order of `nodes`.
    mounts: see `Memory.local_data`.
    """
    removed = frozenset(nodes)
    on_node = group_by_node(workload.pods)
    locations = VolumeLocations(workload.nodes, workload.volumes)
    volumes = {
        name: local_volumes
        for name in sorted(removed)
        if (local_volumes := locations.find_data(name, on_node.get(name, ()), mounts.get(name, ())).volumes)
    }
    evicted = [
        pod for pod in workload.pods if pod.node in removed and needs_eviction(pod) and not pod.deleting
    ]
    evicted.sort(key=placement_order)
    ready_nodes = list_ready_nodes(workload)
    moving = [pod for pod in evicted if pod.node in ready_nodes and must_move(pod)]
    serving = [pod for pod in moving if is_serving(pod, ready_nodes)]
    # A pod that is restarting needs room too, or it would never become Ready again.
    restarting = [pod for pod in moving if not is_serving(pod, ready_nodes)]
    last_replicas = _find_last_replicas(workload, serving, other_nodes=ready_nodes - removed)
    staying = [node for node in workload.nodes if node.ready and node.name not in removed]
    replacements = {name: new.name for name, new in zip(nodes, coming, strict=False)}
    volume_users = _list_volume_users(volumes)
    # A pod that loses a local volume is assumed to get new volumes, so the old ones do not restrict it.
    recreated = [
        pod.model_copy(update={"volumes": ()}) if pod.full_name in volume_users else pod
        for pod in (*serving, *restarting)
    ]
    unplaced = _find_stranded(recreated, [*staying, *coming], on_node, replacements) if recreated else ()
    # A pod that is pinned to the Node of its local volume is reported with that volume, and not as stranded.
    stranded = [entry for entry in unplaced if not (entry.pinned and entry.pod.full_name in volume_users)]
    return RemovalCost(volumes, tuple(evicted), tuple(stranded), last_replicas)


def spares_last_replicas(
    pods: Sequence[PodState], ready_nodes: Collection[str], drained: Collection[str], keep: Collection[str]
) -> bool:
    """True if a drain that skips the pods in `keep` leaves a Ready pod to each workload that has several."""
    staying = (pod for pod in pods if pod.node not in drained or pod.full_name in keep)
    unserved = count_ready(pods, ready_nodes).keys() - count_ready(staying, ready_nodes).keys()
    replicas = count_replicas(pods)
    return all(replicas[workload] <= 1 for workload in unserved)


def _find_last_replicas(
    workload: Workload, pods: Iterable[PodState], other_nodes: Collection[str]
) -> tuple[PodState, ...]:
    """Return one of `pods` for each workload that has several replicas, but none Ready on `other_nodes`."""
    ready_elsewhere = count_ready(workload.pods, other_nodes)
    replicas = count_replicas(workload.pods)
    by_workload = {
        pod.workload: pod for pod in pods if replicas[pod.workload] > 1 and not ready_elsewhere[pod.workload]
    }
    return tuple(by_workload.values())


def must_move(pod: PodState) -> bool:
    """True if the pod is meant to run on another Node after its eviction.

    This excludes placeholders with a very low priority, and agents that an operator puts on each Node.
    """
    is_agent = pod.pinned and pod.owner not in ("ReplicaSet", "ReplicationController", "StatefulSet", "Job")
    return bool(pod.owner) and not is_expendable(pod) and not is_agent


def is_serving(pod: PodState, ready_nodes: Collection[str]) -> bool:
    """True if the pod and its Node are Ready. A dead or deleted Node's pods still look Ready for a while."""
    return pod.phase == "Running" and not pod.not_ready and not pod.deleting and pod.node in ready_nodes


def list_ready_nodes(workload: Workload) -> set[str]:
    return {node.name for node in workload.nodes if node.ready}


def count_ready(pods: Iterable[PodState], ready_nodes: Collection[str]) -> Counter[str]:
    """Count the Ready pods on these Nodes by `PodState.workload`."""
    return Counter(pod.workload for pod in pods if pod.workload and is_serving(pod, ready_nodes))


def count_replicas(pods: Iterable[PodState]) -> Counter[str]:
    """Count the pods of each workload, Ready or not, except those that have completed."""
    return Counter(
        pod.workload
        for pod in pods
        # A Deployment has already replaced a terminating pod, but a StatefulSet has not.
        if pod.workload and needs_eviction(pod) and not (pod.deleting and pod.owner == "ReplicaSet")
    )


def _list_volume_users(volumes: Mapping[str, Sequence[LocalVolume]]) -> frozenset[str]:
    return frozenset(pod for on_node in volumes.values() for volume in on_node for pod in volume.pods)


def _find_stranded(
    pods: Sequence[PodState],
    nodes: Sequence[NodeCapacity],
    on_node: Mapping[str, Sequence[PodState]],
    replacements: Mapping[str, str],
) -> Iterator[StrandedPod]:
    """Simulate rescheduling the pods onto `nodes`, and yield the pods that fit nowhere."""
    layout = Layout(
        SimulatedNode.of(node, [pod for pod in on_node.get(node.name, ()) if not is_expendable(pod)])
        for node in nodes
    )
    # A pod that can go anywhere must not take the only place of a pod with constraints.
    constrained_first = sorted(
        pods, key=lambda pod: not (pod.volumes or pod.node_selector or pod.node_affinity or pod.rules)
    )
    # Try the replacement of each pod's Node first: that keeps the packing, and saves a search of all Nodes.
    remaining = _place_on_replacements(layout, constrained_first, replacements)
    # Then try every Node. `place` adds the pod to the layout, or returns None if it does not fit.
    unplaced = [pod for pod in remaining if pod.pinned or layout.place(pod) is None]
    for pod in unplaced:
        if pod.pinned:
            yield StrandedPod(pod, "its template sets nodeName", pinned=True)
        # A second try succeeds for a pod whose affinity needs one that was placed after it.
        elif layout.place(pod) is None:
            matches_no_node = not any(matches_node(pod, node) for node in nodes)
            yield StrandedPod(pod, _why_stranded(layout, pod), pinned=matches_no_node)


def _place_on_replacements(
    layout: Layout, pods: Iterable[PodState], replacements: Mapping[str, str]
) -> list[PodState]:
    """Place each pod on the Node that replaces its current one. Return the pods that were not placed."""
    by_name = {target.node.name: target for target in layout.nodes}
    unplaced = []
    for pod in pods:
        replacement = by_name.get(replacements.get(pod.node, ""))
        if pod.pinned or layout.place(pod, among=[] if replacement is None else [replacement]) is None:
            unplaced.append(pod)
    return unplaced


def _why_stranded(layout: Layout, pod: PodState) -> str:
    """Return why the pod does not fit on the newest worker node, which is usually the replacement."""

    def rank(target: SimulatedNode) -> tuple[bool, bool, float]:
        """Rank schedulable Nodes highest, then worker nodes, then the newest."""
        node = target.node
        return (
            not node.unschedulable,
            bool(node.pool),
            node.created.timestamp() if node.created else float("inf"),
        )

    # Nodes that do not exist yet rank as the newest. Among equals, take the last.
    newest = max(reversed(layout.nodes), key=rank, default=None)
    return layout.why_not(pod, newest) if newest else "there is no other Ready Node"
