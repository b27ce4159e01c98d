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
from wdrip.models.observation.pools import EvictedWorkloads, WorkloadWait
from wdrip.models.observation.workload import LOST_VOLUMES
from wdrip.models.reconcile.local_data import LocalVolume, NodeData
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.topology import instance_of
from wdrip.planning.masters.held import with_tagged_volumes
from wdrip.planning.pools.batch import is_draining, must_read_workloads, with_deadline
from wdrip.planning.pools.grow import MAX_LAUNCHES
from wdrip.planning.reconcile.removal_candidates import list_candidates
from wdrip.planning.workloads.volumes import VolumeLocations, unreadable_data

MAX_POD_LISTS = 100
MAX_SECONDS = 15
"""Beyond either limit, volumes are located only by node affinity. A destructive step checks again."""


def with_node_data(
    clients: Clients, record: ClusterRecord, memory: Memory, observed: Observed, mounts: Mounts
) -> Observed:
    """Return the observation with its `node_data`, and with the state of each pool's evicted workloads."""
    if events := observed.observation.system_events:
        # An event that is news can start a replacement in this very pass.
        memory = memory.model_copy(update={"system_events": events})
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
            names = (machine.node_name for group in groups for machine in group)
            data = {name: unreadable_data(error, mounts.recall(name)) for name in names}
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
    locations = locate_volumes(api) or VolumeLocations((), ())
    data: dict[str, NodeData] = {}
    for group in groups:
        removable = 0
        for name in (machine.node_name for machine in group):
            if removable >= MAX_LAUNCHES or len(data) >= MAX_POD_LISTS or monotonic() > deadline:
                break
            if name not in data:
                pods = list(map(pod_state, api.list_pods(name, cached=True)))
                data[name] = locations.find_data(name, pods, mounts.recall(name))
            if not data[name].volumes and not data[name].unsafe_to_evict:
                removable += 1
    # For the remaining Nodes, use only node affinity and what was seen mounted earlier.
    unread = {machine.node_name for group in groups for machine in group} - data.keys()
    data |= {name: locations.find_data(name, (), mounts.recall(name)) for name in sorted(unread)}
    # A snapshot of etcd that is older than a Node lacks that Node's volumes too.
    # Whether a user has deleted the Node instead is decided later in the pass.
    memory = plane.memory
    empty = memory.select(lambda known: known.empty)
    unseen = memory.select(lambda known: known.unseen_since_recovery)
    unproven = (name for name in data if name not in plane.nodes or instance_of(name) in unseen)
    suspected = (name for name in unproven if locations.has_local_volumes or memory.local_data.get(name))
    lost = [name for name in suspected if instance_of(name) not in empty and not data[name].volumes]
    return data | dict.fromkeys(lost, LOST_VOLUMES)


def with_held_data(
    clients: Clients, record: ClusterRecord, memory: Memory, observation: ClusterObservation
) -> ClusterObservation:
    """Add the volumes of the retired machines that are held for their data. Stop at the first failed read."""
    retired = list(observation.retired)
    if not any(machine.hold for machine in retired):
        return observation
    with suppress(WdripError), cluster_api(clients, record) as api:
        # A list that hangs must not use up the time of the pass.
        api.request_seconds = 2 * REACH_SECONDS
        for index, machine in enumerate(retired):
            if machine.hold:
                retired[index] = with_data(api, machine, memory.local_data.get(machine.node_name, ()))
                if retired[index].data.unknown:
                    break
    return observation.model_copy(update={"retired": tuple(retired)})


def with_data(
    api: ClusterApi, machine: RetiredMachine, remembered: Sequence[LocalVolume] = ()
) -> RetiredMachine:
    """Return the machine with its local volumes. If a read fails, they are unknown."""
    data = read_node_data(api, machine.node_name, remembered)
    # A hostPath volume cannot be located once its pod is gone, so look up those that the hold tag lists.
    if machine.hold and not data.unknown and not data.volumes:
        try:
            data = with_tagged_volumes(data, machine.hold, volume_states(api.list_volumes(), ()))
        except WdripError as error:
            data = NodeData(unknown=str(error))
    return machine.model_copy(update={"data": data})
