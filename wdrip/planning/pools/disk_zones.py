"""Giving a pool a machine in the zone of a pending pod's cloud disk.

A replacement goes to another zone if its own is sold out, or if wdrip did not know of the disk. The pool then
has its size, but the pod cannot run. So the pool launches one more machine in the disk's zone, and afterwards
removes a spare one (see `spare_nodes.py`). Below `autoscaling.max`, the autoscaler adds it instead.
"""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass

from wdrip import names
from wdrip.models.observation.cluster import NodePoolState
from wdrip.models.observation.pools import DiskWait
from wdrip.models.observation.workload import ZONE, NodeCapacity, PodState, Workload
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.retries import RECENT
from wdrip.planning.pools.autoscaler.template import build_template
from wdrip.planning.pools.batch import predict_replacement
from wdrip.planning.pools.grow import MAX_LAUNCHES
from wdrip.planning.pools.machines import classify_machines
from wdrip.planning.pools.spec import zones_for
from wdrip.planning.workloads import scheduling
from wdrip.planning.workloads.layout import Layout, SimulatedNode


@dataclass(frozen=True)
class Move:
    """The machines that a pool lacks in the zones of volumes, and the cluster once it has the next one."""

    waits: tuple[DiskWait, ...]
    """A pod for each such machine."""
    workload: Workload
    """With the waiting pods on the Nodes that have room for them, and with the Node that the pool launches
    next. A pool that is above its size launches none."""
    waiting: tuple[PodState, ...]
    """All pods that wait for a Node now, and have a claim."""
    waiting_zones: frozenset[str]
    """The zones to which their volumes are bound, of those in which the pool has machines."""


def list_left_zones(plane: ControlPlane, pool: NodePoolState, *, lost_only: bool = False) -> list[str]:
    """Return the zones in which the pool has had one more machine within a day, or still needs one.

    For a pool that grows, these are all of its zones. Only then are pods read.
    lost_only: ignore the machines that were removed because the pool shrank.
    """
    can_grow = pool.spec.autoscaling is not None and pool.desired != pool.spec.autoscaling.max
    if can_grow or pool.deleting or not pool.desired:
        return []
    memory = plane.memory
    active = {machine.instance_id for machine in classify_machines(plane, pool.name).active}
    left = {
        known.zone_id
        for instance_id, known in memory.machines.items()
        if known.node_pool == pool.name
        and instance_id not in active
        and not (lost_only and memory.last(instance_id, StepKind.SHRINK_POOL))
    }
    if not lost_only and _has_grown_lately(plane, pool):
        # The pool may have shrunk, for example for a weekend, longer ago than its machines are remembered.
        left.update(plane.config.iaas.all_zones)
    left.update(memory.pool(pool.name).disk_zones)
    zones = zones_for(pool.spec, plane.config.iaas.all_zones)
    return [zone for zone in zones if zone in left and zone not in plane.disrupted_zones]


def _has_grown_lately(plane: ControlPlane, pool: NodePoolState) -> bool:
    active = classify_machines(plane, pool.name).active
    return len(active) < pool.desired or any(plane.at - one.created < RECENT for one in active)


def is_waiting(pod: PodState) -> bool:
    """True if the pod has a claim, and the scheduler has found no Node for it."""
    is_unscheduled = not pod.node and pod.unschedulable_since is not None and not pod.deleting
    return is_unscheduled and bool(pod.claims) and not scheduling.is_expendable(pod)


def simulate_move(plane: ControlPlane, pool: NodePoolState, workload: Workload) -> Move:
    """Place the waiting pods on the existing Nodes, or else on new ones in the zones of their volumes."""
    machines = classify_machines(plane, pool.name)
    # A machine that is joining or being healed may be the one that the pod waits for.
    upcoming = {machine.zone_id for machine in machines.active if machine not in machines.ready}
    zones = [zone for zone in list_left_zones(plane, pool) if zone not in upcoming]
    pods = sorted(filter(is_waiting, workload.pods), key=scheduling.placement_order)
    # CSI drivers select a zone by a label of their own, which they add some time after the join.
    rules = (rule for pod in pods for terms in pod.volumes for term in terms for rule in term.requirements)
    zone_keys = {ZONE, *(rule.key for rule in rules if rule.key.endswith("/zone"))}
    own = {machine.node_name: machine.zone_id for machine in machines.ready}
    nodes = [
        _in_zone(node, own[node.name], zone_keys, taints=(), unschedulable=False)
        if node.name in own
        else node
        for node in workload.nodes
        if node.ready
    ]
    layout = _simulate(nodes, workload)
    samples = [node for node in workload.nodes if node.name in own]
    waits: list[DiskWait] = []
    new_nodes: list[NodeCapacity] = []
    placed: dict[str, str] = {}
    for pod in pods:
        zone = next((zone for zone in zones if _is_bound_to(pod, zone, zone_keys)), "")
        if not zone or len(waits) >= MAX_LAUNCHES:
            continue
        if (target := layout.place(pod)) is None:
            node = _predict_node(pool, workload, samples, pod)
            new = SimulatedNode.of(_in_zone(node, zone, zone_keys, name=f"new machine {len(waits) + 1}"))
            if (target := layout.place(pod, [new])) is None:
                continue
            layout.nodes.append(new)
            new_nodes.append(new.node)
            waits.append(DiskWait(pod=pod.full_name, zone=zone))
        placed[pod.full_name] = target.node.name
    existing = (
        _in_zone(node, own[node.name], zone_keys) if node.name in own else node for node in workload.nodes
    )
    coming = new_nodes[:1] if len(machines.active) <= pool.desired else []
    pods_after = tuple(
        pod.model_copy(update={"node": placed[pod.full_name]}) if pod.full_name in placed else pod
        for pod in workload.pods
    )
    after = workload.model_copy(update={"nodes": (*existing, *coming), "pods": pods_after})
    own_zones = {machine.zone_id for machine in machines.active}
    bound = (zone for zone in own_zones if any(_is_bound_to(pod, zone, zone_keys) for pod in pods))
    return Move(tuple(waits), after, tuple(pods), frozenset(bound))


def _simulate(nodes: Iterable[NodeCapacity], workload: Workload) -> Layout:
    on_node = scheduling.group_by_node(workload.pods)
    return Layout(SimulatedNode.of(node, on_node.get(node.name, ())) for node in nodes)


def _is_bound_to(pod: PodState, zone: str, zone_keys: Collection[str]) -> bool:
    """True if the node affinity of one of the pod's volumes names the zone."""
    rules = (rule for terms in pod.volumes for term in terms for rule in term.requirements)
    return any(rule.key in zone_keys and rule.operator == "In" and zone in rule.values for rule in rules)


def _in_zone(node: NodeCapacity, zone: str, zone_keys: Iterable[str], **changes: object) -> NodeCapacity:
    return node.model_copy(update={"labels": node.labels | dict.fromkeys(zone_keys, zone), **changes})


def _predict_node(
    pool: NodePoolState, workload: Workload, samples: Sequence[NodeCapacity], pod: PodState
) -> NodeCapacity:
    """Predict the pool's next Node from its newest one, or else assume that it is as large as the pod.

    Without a Node the pool launches machines in any case, and only their zones depend on the prediction.
    """
    if samples:
        newest = max(samples, key=lambda node: node.created.timestamp() if node.created else 0)
        return predict_replacement(workload, newest, pool.spec, (), None)
    labels = {**workload.node_labels, names.TAG_NODE_POOL: pool.name}
    return build_template(pool.spec, labels, scheduling.requested_resources(pod), ())
