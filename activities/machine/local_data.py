"""Reading what runs on machines, and which data they hold."""

from collections.abc import Iterable, Mapping, Sequence

from activities.machine.drain import read_pods
from activities.store.memory import read_memory
from activities.support.clients import Clients
from wdrip import names
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.clients.kubernetes.objects.fields import Json, get_map
from wdrip.clients.kubernetes.objects.nodes import attachable_volumes, node_capacity
from wdrip.clients.kubernetes.objects.pods import pod_state
from wdrip.clients.kubernetes.objects.volumes import volume_states, with_volumes
from wdrip.errors import WdripError
from wdrip.models.cluster.record import ClusterKey
from wdrip.models.observation.workload import NodeData, Workload
from wdrip.planning.workloads.volumes import VolumeLocations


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


def recall_mounts(clients: Clients, cluster: ClusterKey) -> Mapping[str, Sequence[str]]:
    """Return `Memory.mounted_claims`, or nothing if the memory cannot be read.

    That must not block a removal: the pass that decided on it has already taken these claims into account.
    """
    try:
        return read_memory(clients, cluster).memory.mounted_claims
    except WdripError:
        return {}


def read_node_data(api: ClusterApi, node: str, mounted_before: Iterable[str] = ()) -> NodeData:
    """Read one Node's local volumes, bypassing caches. If a read fails, `NodeData.unknown` has the error.

    mounted_before: the Node's entry in `recall_mounts`.
    """
    try:
        locations = locate_volumes(api)
        if not locations:
            return NodeData()
        return locations.find_data(node, [pod_state(pod) for pod in api.list_pods(node)], mounted_before)
    except WdripError as error:
        return NodeData(unknown=str(error))


def list_pods_with_data(api: ClusterApi, node: str) -> list[str]:
    """Return the Node's pods that use a local volume, or all pods with a claim if volumes cannot be read."""
    data = read_node_data(api, node)
    if not data.unknown:
        return [pod for volume in data.volumes for pod in volume.pods]
    pods = read_pods(api, node)
    return [] if isinstance(pods, str) else [pod.full_name for pod in pods if pod.claims]


def _pool_of(node: Json) -> str:
    return str(get_map(node, "metadata", "labels").get(names.TAG_NODE_POOL, ""))
