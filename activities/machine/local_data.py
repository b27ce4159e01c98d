"""Reading what runs on machines, and which data they hold."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress

from activities.api.session import cluster_api
from activities.machine.drain import read_pods
from activities.store.memory import read_memory
from activities.support.clients import Clients
from wdrip import names
from wdrip.clients.kubernetes.api import REACH_SECONDS, ClusterApi
from wdrip.clients.kubernetes.objects.custom_resources import node_pool_state
from wdrip.clients.kubernetes.objects.fields import Json, get_map
from wdrip.clients.kubernetes.objects.nodes import attachable_volumes, node_capacity
from wdrip.clients.kubernetes.objects.pods import pod_state
from wdrip.clients.kubernetes.objects.volumes import volume_states, with_volumes
from wdrip.errors import WdripError
from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.cluster.record import ClusterKey, ClusterRecord
from wdrip.models.observation.cluster import NodeState
from wdrip.models.observation.workload import LOST_VOLUMES, Workload
from wdrip.models.reconcile.local_data import LocalVolume, NodeData
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.facts.local_data import mark_forgotten, recall_unreadable
from wdrip.planning.facts.topology import instance_of
from wdrip.planning.workloads.host_paths import find_directories
from wdrip.planning.workloads.scheduling import group_by_node
from wdrip.planning.workloads.volumes import VolumeLocations, unreadable_data


def read_workload(api: ClusterApi) -> Workload:
    """Read all Nodes, pods and volumes, for `assess_removal`. Raises the client's errors."""
    pods, volumes = tuple(map(pod_state, api.list_pods())), api.list_volumes()
    claims = api.list_claims() if volumes else []
    attachable = {}
    if claims:
        pods = with_volumes(pods, claims, volumes, ())
        attachable = {node["metadata"]["name"]: attachable_volumes(node) for node in api.list_csi_nodes()}
    nodes = tuple(
        node_capacity(node, _pool_of(node), attachable.get(node["metadata"]["name"], {}))
        for node in api.list_nodes()
    )
    return Workload(nodes=nodes, pods=pods, volumes=volume_states(volumes, claims))


def locate_volumes(api: ClusterApi) -> VolumeLocations | None:
    """Read on which Nodes the volumes are; None if the cluster has none. Raises the client's errors."""
    volumes: Sequence[Json] = api.list_volumes()
    if not volumes:
        return None
    nodes = [node_capacity(node, _pool_of(node)) for node in api.list_node_summaries()]
    return VolumeLocations(nodes, volume_states(volumes, api.list_claims()))


def recall_mounts(clients: Clients, cluster: ClusterKey) -> Mapping[str, Sequence[LocalVolume]]:
    """Return `Memory.local_data`, or nothing if the memory cannot be read.

    That must not block a removal: the pass that decided on it has already taken this data into account.
    """
    try:
        return read_memory(clients, cluster).memory.local_data
    except WdripError:
        return {}


def read_node_data(api: ClusterApi, node: str, remembered: Sequence[LocalVolume] = ()) -> NodeData:
    """Read one Node's local data, bypassing caches. If a read fails, `NodeData.unknown` has the error.

    The Node need not exist. remembered: its entry in `recall_mounts`.
    """
    try:
        locations = locate_volumes(api) or VolumeLocations((), ())
        return locations.find_data(node, [pod_state(pod) for pod in api.list_pods(node)], remembered)
    except WdripError as error:
        return unreadable_data(error, remembered)


def recall_memory(clients: Clients, cluster: ClusterKey, nodes: Iterable[str], min_version: int) -> Memory:
    """Read the memory. If its version is below `min_version`, it has forgotten the data on these Nodes."""
    loaded = read_memory(clients, cluster)
    is_lost = loaded.version < min_version and (loaded.document is None or not loaded.stored)
    return mark_forgotten(loaded.memory, nodes) if is_lost else loaded.memory


def read_cluster_data(
    clients: Clients, record: ClusterRecord, nodes: Collection[str], memory_version: int = 0
) -> dict[str, NodeData]:
    """Read the local data of many machines with a few lists, by Node name. The Nodes need not exist.

    If the cluster cannot be read, each machine has what was last seen on it, and may have more. Raises no
    error of a client. memory_version: a version that the memory is known to have reached.
    """
    try:
        memory = recall_memory(clients, record.key, nodes, memory_version)
    except WdripError as error:
        # Nothing else knows where a pod that is gone has left data.
        return dict.fromkeys(nodes, NodeData(unknown=str(error)))
    try:
        with cluster_api(clients, record) as api:
            api.check_health()
            api.request_seconds = 2 * REACH_SECONDS
            locations = locate_volumes(api) or VolumeLocations((), ())
            pods = group_by_node(map(pod_state, api.list_pods()))
    except WdripError:
        return {node: recall_unreadable(memory, node) for node in nodes}
    data = {}
    for node in nodes:
        found = locations.find_data(node, pods.get(node, ()), memory.local_data.get(node, ()))
        data[node] = (
            LOST_VOLUMES if not found.volumes and memory.machine(instance_of(node)).lost_volumes else found
        )
    return data


def read_consent(
    clients: Clients, record: ClusterRecord
) -> tuple[dict[str, NodeState], dict[str, NodePoolSpec]]:
    """Return the Nodes and the pools' specs by name. Consent that cannot be read does not count."""
    with suppress(WdripError), cluster_api(clients, record) as api:
        api.check_health()
        api.request_seconds = 2 * REACH_SECONDS
        pools = {pool.name: pool.spec for pool in map(node_pool_state, api.node_pools())}
        return {node.name: node for node in api.nodes()}, pools
    return {}, {}


def list_pods_with_data(api: ClusterApi, node: str) -> list[str]:
    """Return the Node's pods that have local data. If the volumes cannot be read, any claim may be local."""
    data = read_node_data(api, node)
    if not data.unknown:
        return [pod for volume in data.volumes for pod in volume.pods]
    pods = read_pods(api, node)
    if isinstance(pods, WdripError):
        return []
    return [pod.full_name for pod in pods if pod.claims or find_directories([pod], ())]


def _pool_of(node: Json) -> str:
    return str(get_map(node, "metadata", "labels").get(names.TAG_NODE_POOL, ""))
