"""Reading the local volumes and pods of the machines that may be removed soon."""

from collections.abc import Sequence
from contextlib import suppress
from time import monotonic

from activities.api.session import cluster_api
from activities.machine.drain import read_unready
from activities.machine.local_data import locate_volumes, read_node_data
from activities.observation.mounts import Mounts
from activities.support.clients import Clients
from wdrip.clients.kubernetes.api import REACH_SECONDS, ClusterApi
from wdrip.clients.kubernetes.objects.pods import pod_state
from wdrip.clients.kubernetes.objects.volumes import volume_states
from wdrip.errors import WdripError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import (
    ClusterObservation,
    MachineState,
    NodePoolState,
    Observed,
    RetiredMachine,
)
from wdrip.models.observation.workload import LOST_VOLUMES, EvictedWorkloads, NodeData, WorkloadWait
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.topology import instance_of
from wdrip.planning.masters.held import with_tagged_volumes
from wdrip.planning.pools.batch import is_draining, must_read_workloads, with_deadline
from wdrip.planning.pools.grow import MAX_LAUNCHES
from wdrip.planning.pools.outdated import find_rollout
from wdrip.planning.reconcile.removal_candidates import list_candidates
from wdrip.planning.workloads.volumes import VolumeLocations

MAX_POD_LISTS = 100
MAX_SECONDS = 15
"""Beyond either limit, volumes are located only by node affinity. A destructive step checks again."""


def with_node_data(
    clients: Clients, record: ClusterRecord, memory: Memory, observed: Observed, mounts: Mounts
) -> Observed:
    """Return the observation with its `node_data`, and with the state of each pool's evicted workloads."""
    plane = ControlPlane(observed.observation, memory, record.config, record)
    if not plane.nodes_readable:
        return observed
    groups = list_candidates(plane, observed)
    pools = dict(observed.pools)
    drained = [(pool, pool.evicted) for pool in plane.observation.node_pools or () if pool.evicted]
    if not groups and not drained:
        return observed
    with cluster_api(clients, record) as api:
        # A list that hangs must not use up the time of the pass.
        api.request_seconds = 2 * REACH_SECONDS
        try:
            data = _read_groups(api, plane, groups, mounts) if groups else {}
        except WdripError as error:
            data = {machine.node_name: NodeData(unknown=str(error)) for group in groups for machine in group}
        for pool, evicted in drained:
            must_read = must_read_workloads(plane, pool, evicted)
            wait = _read_wait(api, plane, pool, evicted) if must_read else None
            update = {"workload_wait": wait, "workloads_ready": not wait and not is_draining(plane, evicted)}
            pools[pool.name] = pools[pool.name].model_copy(update=update)
    observation = observed.observation.model_copy(update={"node_data": data})
    return observed.model_copy(update={"observation": observation, "pools": pools})


def _read_wait(
    api: ClusterApi, plane: ControlPlane, pool: NodePoolState, evicted: EvictedWorkloads
) -> WorkloadWait | None:
    """Return the evicted workload that the pool must still wait for; None if all workloads are Ready."""
    nodes = {node.name for node in plane.nodes.values() if node.is_ready and node not in plane.orphaned_nodes}
    unready = read_unready(api, evicted.ready, nodes)
    return with_deadline(plane, pool, evicted, unready) if unready else None


def _read_groups(
    api: ClusterApi, plane: ControlPlane, groups: Sequence[Sequence[MachineState]], mounts: Mounts
) -> dict[str, NodeData]:
    """Return the local volumes and the pods that are unsafe to evict of each machine, by Node name.

    Listing pods takes a request for each Node. Each group is in order of removal, so its pods are listed only
    until enough removable Nodes for one step are found.
    """
    deadline = monotonic() + MAX_SECONDS
    volumes = locate_volumes(api)  # None if the cluster has no PersistentVolumes.
    locations = volumes or VolumeLocations((), ())
    # Without volumes, the pods matter only for the order of a rollout.
    groups_to_read = groups if volumes else _select_in_rollout(plane, groups)
    data: dict[str, NodeData] = {}
    for group in groups_to_read:
        removable = 0
        for name in (machine.node_name for machine in group):
            if removable >= MAX_LAUNCHES or len(data) >= MAX_POD_LISTS or monotonic() > deadline:
                break
            if name not in data:
                pods = list(map(pod_state, api.list_pods(name, cached=True)))
                data[name] = locations.find_data(name, pods, mounts.list_claims(name))
            if not data[name].volumes and not data[name].unsafe_to_evict:
                removable += 1
    # For the remaining Nodes, use only node affinity and the claims that were seen mounted earlier.
    unread = {machine.node_name for group in groups for machine in group} - data.keys()
    data |= {name: locations.find_data(name, (), mounts.list_claims(name)) for name in sorted(unread)}
    if locations.has_local_volumes:
        # A snapshot of etcd that is older than a Node lacks that Node's volumes too.
        # Whether a user has deleted the Node instead is decided later in the pass.
        empty, unseen = set(plane.memory.empty_machines), set(plane.memory.unseen_since_recovery)
        unproven = (name for name in data if name not in plane.nodes or instance_of(name) in unseen)
        lost = [name for name in unproven if instance_of(name) not in empty]
        data |= {name: LOST_VOLUMES for name in lost if not data[name].volumes}
    return data


def _select_in_rollout(
    plane: ControlPlane, groups: Sequence[Sequence[MachineState]]
) -> Sequence[Sequence[MachineState]]:
    """Return the groups whose pool has an active rollout. No group mixes machines of several pools."""
    pools = {pool.name for pool in plane.observation.node_pools or () if find_rollout(plane, pool).is_active}
    return [group for group in groups if group[0].node_pool in pools]


def with_held_data(
    clients: Clients, record: ClusterRecord, observation: ClusterObservation
) -> ClusterObservation:
    """Add the volumes of the retired machines that are held for their data. Stop at the first failed read."""
    retired = list(observation.retired)
    if not any(machine.hold for machine in retired):
        return observation
    with suppress(WdripError), cluster_api(clients, record) as api:
        # A list that hangs must not use up the time of the pass.
        api.request_seconds = 2 * REACH_SECONDS
        for index, machine in enumerate(retired):
            if machine.hold and machine.has_node:
                retired[index] = with_data(api, machine)
                if retired[index].data.unknown:
                    break
    return observation.model_copy(update={"retired": tuple(retired)})


def with_data(api: ClusterApi, machine: RetiredMachine) -> RetiredMachine:
    """Return the machine with its local volumes. If a read fails, they are unknown."""
    data = read_node_data(api, machine.node_name)
    # A hostPath volume cannot be located once its pod is gone, so look up those that the hold tag lists.
    if machine.hold and not data.unknown and not data.volumes:
        try:
            data = with_tagged_volumes(data, machine.hold, volume_states(api.list_volumes(), ()))
        except WdripError as error:
            data = NodeData(unknown=str(error))
    return machine.model_copy(update={"data": data})
