"""Giving a pool a machine in the zone of a pending pod's cloud disk.

A replacement goes to another zone if its own is sold out, or if wdrip did not know of the disk. The pool then
has its size, but the pod cannot run. So the pool launches one more machine in the disk's zone, and afterwards
removes one that no volume needs. Below `autoscaling.max`, the autoscaler adds the machine instead.
"""

from collections.abc import Collection, Iterable, Sequence

from wdrip import names
from wdrip.models.observation.cluster import NodePoolState
from wdrip.models.observation.workload import ZONE, DiskWait, NodeCapacity, PodState, Workload
from wdrip.models.reconcile.memory import PoolMemory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.pools.autoscaler.template import build_template
from wdrip.planning.pools.batch import predict_replacement
from wdrip.planning.pools.grow import MAX_LAUNCHES
from wdrip.planning.pools.machines import classify_machines
from wdrip.planning.pools.spec import zones_for
from wdrip.planning.workloads import scheduling
from wdrip.planning.workloads.layout import Layout, SimulatedNode
from wdrip.planning.workloads.volumes import VolumeLocations


def list_left_zones(plane: ControlPlane, pool: NodePoolState, *, lost_only: bool = False) -> list[str]:
    """Return the zones in which the pool has had one more machine within a day, or still needs one.

    Only then are pods read. lost_only: ignore the machines that were removed because the pool shrank.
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
    left.update((memory.pools or {}).get(pool.name, PoolMemory()).disk_zones)
    zones = zones_for(pool.spec, plane.config.iaas.all_zones)
    return [zone for zone in zones if zone in left and zone not in plane.disrupted_zones]


def is_waiting(pod: PodState) -> bool:
    """True if the pod has a claim, and the scheduler has found no Node for it."""
    is_unscheduled = not pod.node and pod.unschedulable_since is not None and not pod.deleting
    return is_unscheduled and bool(pod.claims) and not scheduling.is_expendable(pod)


def find_disk_waits(plane: ControlPlane, pool: NodePoolState, workload: Workload) -> tuple[DiskWait, ...]:
    """Return a pod for each machine that the pool lacks in the zone of a volume."""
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
    for pod in pods:
        zone = next((zone for zone in zones if _is_bound_to(pod, zone, zone_keys)), "")
        if not zone or len(waits) >= MAX_LAUNCHES or layout.place(pod):
            continue
        node = _predict_node(pool, workload, samples, pod)
        new = SimulatedNode.of(_in_zone(node, zone, zone_keys))
        if layout.place(pod, [new]):
            layout.nodes.append(new)
            waits.append(DiskWait(pod=pod.full_name, zone=zone))
    return tuple(waits)


def find_spare_nodes(
    plane: ControlPlane, pool: NodePoolState, workload: Workload, needed_zones: Collection[str]
) -> tuple[str, ...]:
    """Return the pool's Nodes outside the needed zones that can be removed without stranding a volume."""
    locations = VolumeLocations(workload.nodes, workload.volumes)
    on_node = scheduling.group_by_node(workload.pods)
    spare: list[str] = []
    for machine in classify_machines(plane, pool.name).ready:
        name, pods = machine.node_name, on_node.get(machine.node_name, [])
        if (
            machine.zone_id in needed_zones
            or machine.subscribed_until
            or plane.is_paused(machine.instance_id)
        ):
            continue
        if locations.find_data(name, pods, plane.memory.mounted_claims.get(name, ())).volumes:
            continue
        if bound := [pod for pod in pods if pod.volumes and scheduling.needs_eviction(pod)]:
            layout = _simulate(
                (node for node in workload.nodes if node.ready and node.name != name), workload
            )
            if not all(map(layout.place, bound)):
                continue
        spare.append(name)
        if len(spare) >= MAX_LAUNCHES:
            break
    return tuple(spare)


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
