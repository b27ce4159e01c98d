"""The rule that convergence includes the workloads: a pod that has run, and still can, runs again.

What wdrip reports is no excuse. A pod is excused only by a cause that nobody but a user can remove.
"""

from collections import Counter
from collections.abc import Mapping

from tests.world.adversarial.neighbours.cluster import CPUS, TYPE, SharedCluster
from tests.world.adversarial.neighbours.pods import Pod, Storage, Workload


def count_running(cluster: SharedCluster) -> Counter[str]:
    """Count the Ready pods of each workload."""
    return Counter(pod.owner.name for pod in cluster.pods.values() if pod.serves)


def find_down(cluster: SharedCluster, ran: Mapping[str, int], sizes: Mapping[str, int]) -> str:
    """Name the workloads that lack pods which have run and still can; empty if there is none.

    ran: the most Ready pods that each workload has had. sizes: how many machines each pool is to have.
    """
    running, down = count_running(cluster), []
    for name, workload in cluster.workloads.items():
        size = sizes.get(workload.pool, 0)
        pods = [pod for pod in cluster.pods.values() if pod.owner.name == name]
        excused = sum(not pod.serves and _needs_user(cluster, pod, size) for pod in pods)
        expected = min(ran.get(name, 0), workload.replicas - excused, _count_room(cluster, workload, size))
        if running[name] < expected:
            down.append(f"{name} runs {running[name]} of {expected} pods")
    return ", ".join(down)


def _count_room(cluster: SharedCluster, workload: Workload, size: int) -> int:
    """Return how many of the workload's pods fit on that many of the pool's smallest machines."""
    if not workload.pool:
        return workload.replicas
    asked = cluster.manifests.get(workload.pool, {}).get("infra", {}).get("cpu", CPUS[TYPE])
    existing = (CPUS[cluster.types.get(host.id, TYPE)] for host in cluster.workers(workload.pool))
    return size * (min([asked, *existing]) * 1000 // workload.millicores)


def _needs_user(cluster: SharedCluster, pod: Pod, size: int) -> bool:
    volume = cluster.volumes.get(pod.name)
    host = cluster._host_named(pod.node)
    if pod.owner.needs or pod.fails_probe:
        return True
    if host is not None and not host.works:
        # Kubernetes does not replace a StatefulSet's pod while its Node exists, and this machine is held.
        is_held = host.subscribed_until or cluster.data_on(host.node_name)
        return bool(pod.owner.storage and (is_held or host.node_name in cluster.left_behind))
    if volume is None or volume.storage is Storage.HOST_PATH:
        return False
    if volume.storage is Storage.ZONAL:
        return _count_needed_machines(cluster, pod.owner.pool) > size
    with_data = cluster._host_named(volume.node)
    return with_data is None or not with_data.works


def _count_needed_machines(cluster: SharedCluster, pool: str) -> int:
    """Count the pool's machines that must not be removed, and the other zones in which pods have disks."""
    pinned = [
        host
        for host in cluster.workers(pool)
        if host.subscribed_until or cluster.data_on(host.node_name) or host.node_name in cluster.left_behind
    ]
    volumes = (cluster.volumes.get(pod.name) for pod in cluster.pods.values() if pod.owner.pool == pool)
    zones = {volume.zone for volume in volumes if volume and volume.storage is Storage.ZONAL}
    working = [host for host in pinned if host.works]
    return len(working) + len(zones - {host.zone for host in working})
