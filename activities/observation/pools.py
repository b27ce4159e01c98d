"""Gathering facts about each pool (loads, instance type, Node size) and the workload for the autoscaler."""

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from datetime import datetime

from activities.machine.references import require_kms_keys
from activities.observation.workload import ApiView
from wdrip.clients.ecs import EcsClient
from wdrip.clients.kubernetes.objects.fields import parse_amount
from wdrip.errors import InvalidInput, WdripError
from wdrip.models.cluster.digests import reserves_resources
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.observation.cluster import ApiRead, ClusterObservation, MachineState, NodePoolState
from wdrip.models.observation.pools import NodeLoad, PoolObservation
from wdrip.models.observation.workload import REGION, NodeCapacity, Workload
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.pool_memory import PoolMemory
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.pools.accepted import accept, is_valid
from wdrip.planning.pools.autoscaler.startup import find_newest_schedulable
from wdrip.planning.pools.autoscaler.template import estimate_allocatable, measure_allocatable
from wdrip.planning.pools.drain import loads_by_node
from wdrip.planning.pools.instance_types import TypeChoice, choose_types
from wdrip.planning.pools.machines import classify_machines, measure_setup_time
from wdrip.planning.pools.size import effective_size
from wdrip.planning.pools.spec import zones_for
from wdrip.planning.workloads.reservation import Reservation, list_own_reservations
from wdrip.planning.workloads.scheduling import PODS


def observe_pools(
    ecs: EcsClient, record: ClusterRecord, memory: Memory, observation: ClusterObservation, view: ApiView
) -> tuple[dict[str, PoolObservation], Workload | None]:
    """Return the facts about each pool, and the cluster's workload if the autoscaler needs it."""
    plane = ControlPlane(observation, memory, record.config, record)
    nodes = view.capacities(
        {machine.node_name: machine.node_pool for machine in observation.machines if machine.node_pool}
    )
    type_by_node = {machine.node_name: machine.instance_type for machine in observation.machines}
    pools = view.node_pools or ()
    unreserved = _without_reservations(record, observation.machines, pools, nodes)
    facts = {pool.name: _observe_pool(ecs, plane, view, pool, unreserved, type_by_node) for pool in pools}
    if not any(_can_autoscale(pool, observation) for pool in pools):
        return facts, None
    labels = node_labels(record)
    workload = Workload(
        nodes=nodes, pods=view.pods, budgets=view.budgets, volumes=view.volumes, node_labels=labels
    )
    return facts, workload


def _without_reservations(
    record: ClusterRecord,
    machines: Sequence[MachineState],
    pools: Sequence[NodePoolState],
    nodes: Sequence[NodeCapacity],
) -> list[NodeCapacity]:
    """Return the Nodes as they would be without `kubernetes.reserveResources`.

    A pool's size is measured and remembered in this form, so that it stays valid when that key changes. The
    autoscaler subtracts what a new machine would reserve.
    """
    reservations = {pool.name: Reservation.of(record.config.kubernetes, pool.spec) for pool in pools}
    reserving_tags = {
        tag for tag in {machine.spec for machine in machines} if reserves_resources(record, tag)
    }
    reserving = {machine.node_name for machine in machines if machine.spec in reserving_tags}
    return [
        node.model_copy(update={"allocatable": reservations[node.pool].add_back(node.allocatable)})
        if node.name in reserving and node.pool in reservations
        else node
        for node in nodes
    ]


def _observe_pool(
    ecs: EcsClient,
    plane: ControlPlane,
    view: ApiView,
    pool: NodePoolState,
    nodes: Sequence[NodeCapacity],
    type_by_node: Mapping[str, str],
) -> PoolObservation:
    """Return the facts about one pool. nodes: all Nodes of the cluster."""
    now = plane.observation.at
    previous = plane.memory.pool(pool.name)
    type_id, gpus, refusal = _choose_instance_type(ecs, plane, pool, previous)
    accepted = previous.accepted
    is_refused = bool(refusal) or not is_valid(pool, plane.config)
    # The GPUs are known once ECS has confirmed that a type suits the spec.
    if gpus is not None and not is_refused:
        size = effective_size(plane, pool)
        accepted = accept(pool, min(size, pool.spec.autoscaling.max) if pool.spec.autoscaling else size)
    has_new_spec = previous.shape != pool.spec_digest
    if has_new_spec:
        # Machines of another spec may have another size, or come without the startup taint.
        previous = PoolMemory()
    pool_nodes = [node for node in nodes if node.pool == pool.name]

    # The size of the next Node is measured on Nodes of the same type, or else estimated from ECS's data.
    same_type = [node for node in pool_nodes if node.ready and type_by_node[node.name] == type_id]
    last_known = previous.measured if previous.instance_type == type_id else {}
    setup_time = measure_setup_time(plane, pool.name)
    allocatable = measure_allocatable(same_type, gpus or 0, last_known, now - setup_time)
    estimate = None
    if not allocatable and _can_autoscale(pool, plane.observation):
        estimate = estimate_type(ecs, plane.config, pool, type_id, nodes)

    newest_schedulable = None
    if pool.spec.autoscaling is not None:
        previous_newest = previous.opened
        newest_schedulable = find_newest_schedulable(pool_nodes, pool.spec.taints, previous_newest, now)
    node_names = {machine.node_name for machine in plane.machines_by_pool.get(pool.name, ())}
    return PoolObservation(
        loads=_find_loads(view, pool, node_names),
        refusal=refusal,
        is_refused=is_refused,
        instance_type=type_id,
        gpus=gpus,
        allocatable=allocatable,
        estimated_allocatable=estimate,
        spec_changed=_find_spec_change(plane.memory, pool, now),
        newest_schedulable=newest_schedulable,
        accepted=accepted,
    )


def _can_autoscale(pool: NodePoolState, observation: ClusterObservation) -> bool:
    pods_readable = ApiRead.PODS.value not in observation.unreadable
    return pool.spec.autoscaling is not None and pods_readable and not pool.deleting


def list_suitable_types(ecs: EcsClient, config: ClusterConfig, pool: NodePoolState) -> tuple[TypeChoice, ...]:
    """Return the types for the pool's next machines, best first. Raises InvalidInput if none suits."""
    zones = zones_for(pool.spec, config.iaas.all_zones)
    return choose_types(pool.spec.infra, zones, ecs.zones(), ecs.instance_types(), config.iaas.instance)


def _find_loads(view: ApiView, pool: NodePoolState, nodes: Collection[str]) -> dict[str, NodeLoad]:
    """Return the pod counts of the pool's Nodes, which help to choose the machines to remove."""
    bounds = pool.spec.autoscaling
    size = min(pool.desired, bounds.max) if bounds else pool.desired
    # The view has all pods if any pool is autoscaled, and otherwise only the counts of shrinking pools.
    if view.pods and (pool.deleting or len(nodes) > size):
        return dict(loads_by_node(pod for pod in view.pods if pod.node in nodes))
    return {name: load for name, load in view.loads.items() if name in nodes}


def _find_spec_change(memory: Memory, pool: NodePoolState, now: datetime) -> datetime | None:
    """Return when the pool's spec last changed; None if it is unchanged since the first observation."""
    if memory.pools is None:
        return None
    previous = memory.pools.get(pool.name)
    if previous is None:
        return now
    previous_digest = previous.shape
    if previous_digest:
        has_changed = previous_digest != pool.spec_digest
    else:
        has_changed = previous.generation != pool.generation
    if has_changed:
        return now
    # A time in the future, from a wrong clock, would hide all launch failures until then.
    return min(previous.changed, now) if previous.changed else None


def _choose_instance_type(
    ecs: EcsClient, plane: ControlPlane, pool: NodePoolState, previous: PoolMemory
) -> tuple[str, int | None, str]:
    """Return the instance type of new machines, its GPUs, and an error message if no type suits.

    The choice needs two long lists from ECS. So the previous choice is reused if the pool is unchanged and
    has all its machines. It is also reused if ECS cannot be queried.
    """
    has_all_machines = len(classify_machines(plane, pool.name).active) >= pool.desired
    is_type_known = previous.instance_type and previous.gpus is not None
    if is_type_known and has_all_machines and previous.generation == pool.generation:
        return previous.instance_type, previous.gpus, ""
    try:
        require_kms_keys(ecs, pool.spec.infra.disks_by_field)
        best = list_suitable_types(ecs, plane.config, pool)[0]
    except InvalidInput as error:
        return "", None, str(error)
    except WdripError:
        # For a new spec, the unknown number of GPUs makes the next pass ask again.
        gpus = previous.gpus if previous.shape == pool.spec_digest else None
        return previous.instance_type, gpus, previous.refusal
    return best.type_id, best.gpus, ""


def estimate_type(
    ecs: EcsClient, config: ClusterConfig, pool: NodePoolState, type_id: str, nodes: Sequence[NodeCapacity]
) -> dict[str, int] | None:
    """Estimate the allocatable resources of the pool's Nodes with this type; None if ECS has no data.

    The user's own reservations are subtracted, but not that of `kubernetes.reserveResources`.
    """
    try:
        offer = ecs.instance_type(type_id) if type_id and nodes else None
    except WdripError:
        return None
    if offer is None:
        return None
    system_disk = pool.spec.infra.disk or config.iaas.disk
    max_pods = nodes[0].allocatable.get(PODS, 0)
    disk = next((data for data in pool.spec.infra.data_disks if data.container_storage), system_disk)
    estimate = estimate_allocatable(pool.spec, offer.cpu, offer.memory, disk.gigabytes, max_pods, offer.gpus)
    for resource, quantities in list_own_reservations(config.kubernetes, pool.spec).items():
        # The kubelet rejects an invalid quantity, and the failed join then reports it.
        with suppress(ValueError, ArithmeticError):
            reserved = sum(parse_amount(resource, quantity) for quantity in quantities)
            estimate[resource] = max(estimate[resource] - reserved, 0)
    return estimate


def node_labels(record: ClusterRecord) -> dict[str, str]:
    """Return the labels that every new Node of the cluster has, whatever its pool."""
    platform = {"os": "linux", "arch": "arm64" if record.package.endswith("arm64") else "amd64"}
    labels = {
        f"{beta}kubernetes.io/{key}": value for key, value in platform.items() for beta in ("", "beta.")
    }
    return {REGION: record.region, **labels}
