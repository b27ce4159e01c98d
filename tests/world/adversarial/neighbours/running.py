"""The rule that convergence includes the workloads: a pod that has run, and still can, runs again.

What wdrip reports is no excuse. A pod is excused only by a cause that nobody but a user can remove.
"""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence

from tests.world.adversarial.neighbours.cluster import CPUS, TYPE, SharedCluster
from tests.world.adversarial.neighbours.pods import Pod, Storage, Workload
from tests.world.machines import Host
from wdrip.models.observation.workload import SCALE_DOWN_DISABLED


def count_running(cluster: SharedCluster) -> Counter[str]:
    """Count the Ready pods of each workload."""
    return Counter(pod.owner.name for pod in cluster.pods.values() if pod.serves)


def count_stranded(cluster: SharedCluster, pool: str, size: int) -> int:
    """Count the pool's pending pods that lack only a machine in the zone of their disk."""
    pods = (pod for pod in cluster.pending_pods() if pod.owner.pool == pool)
    fitting = (pod for pod in pods if _count_room(cluster, pod.owner, size))
    return sum(_lacks_zone(cluster, pod) and not _needs_user(cluster, pod, size) for pod in fitting)


def find_down(
    cluster: SharedCluster,
    ran: Mapping[str, int],
    sizes: Mapping[str, int],
    left: Sequence[Host] = (),
    refused: Collection[str] = (),
    deleted: Collection[str] = (),
) -> str:
    """Name the workloads that lack pods which have run and still can; empty if there is none.

    ran: the most Ready pods that each workload has had. sizes: how many machines each pool is to have.
    left: the broken machines that only users may replace. refused: the pools with a mistake in their spec.
    deleted: the Nodes that users have deleted, and that only they may bring back.
    """
    running, down = count_running(cluster), []
    for name, workload in cluster.workloads.items():
        broken = _list_unusable(cluster, workload.pool, left)
        size = max(0, sizes.get(workload.pool, 0) - len(broken))
        pods = [pod for pod in cluster.pods.values() if pod.owner.name == name]
        waiting = (pod for pod in pods if not pod.serves)
        excused = sum(
            _needs_user(cluster, pod, size, workload.pool in refused)
            or _waits_for(cluster, pod, broken, deleted)
            for pod in waiting
        )
        expected = min(ran.get(name, 0), workload.replicas - excused, _count_room(cluster, workload, size))
        if running[name] < expected:
            down.append(f"{name} runs {running[name]} of {expected} pods")
    return ", ".join(down)


def _list_unusable(cluster: SharedCluster, pool: str, left: Sequence[Host]) -> list[Host]:
    """Return the pool's machines in `left`, and those that a waiting rollout keeps cordoned."""
    broken = [host for host in left if host.node_pool == pool]
    cordoned = {name for name, node in cluster.nodes.items() if node.unschedulable}
    others = (host for host in cluster.workers(pool) if host.node_name in cordoned and host not in broken)
    return [*broken, *others] if broken and pool else broken


def _lacks_zone(cluster: SharedCluster, pod: Pod, unusable: Sequence[Host] = ()) -> bool:
    """Whether the pod has a cloud disk in a zone in which its pool has no working Node."""
    volume = cluster.volumes.get(pod.name)
    if volume is None or volume.storage is not Storage.ZONAL:
        return False
    working = (
        host for host in cluster.workers(pod.owner.pool) if host.works and host.node_name in cluster.nodes
    )
    return all(host.zone != volume.zone or host in unusable for host in working)


def _waits_for(cluster: SharedCluster, pod: Pod, broken: Sequence[Host], deleted: Collection[str]) -> bool:
    """Whether the pod cannot run while these machines of its pool, and these Nodes, stay as they are."""
    volume, nodes = cluster.volumes.get(pod.name), {host.node_name for host in broken}
    if volume is not None and volume.storage is not Storage.ZONAL:
        # A pod with a `hostPath` starts again on another Node once its own is deleted.
        is_stranded = volume.node in deleted and volume.storage is not Storage.HOST_PATH
        if is_stranded or volume.node in nodes:
            return True
    # The pool moves no machine to another zone for a disk while it waits for broken ones.
    return bool(pod.owner.storage and pod.node in nodes) or (
        bool(broken) and _lacks_zone(cluster, pod, broken)
    )


def _count_room(cluster: SharedCluster, workload: Workload, size: int) -> int:
    """Return how many of the workload's pods fit on that many of the pool's smallest machines."""
    if not workload.pool:
        return workload.replicas
    existing = (CPUS[cluster.types.get(host.id, TYPE)] for host in cluster.workers(workload.pool))
    return size * (min([_count_new_cpus(cluster, workload.pool), *existing]) * 1000 // workload.millicores)


def _count_new_cpus(cluster: SharedCluster, pool: str) -> int:
    return cluster.manifests.get(pool, {}).get("infra", {}).get("cpu", CPUS[TYPE])


def _needs_user(cluster: SharedCluster, pod: Pod, size: int, is_refused: bool = False) -> bool:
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
        in_zone = (host for host in cluster.workers(pod.owner.pool) if host.zone == volume.zone)
        if _lacks_zone(cluster, pod) and any(map(cluster.is_paused, in_zone)):
            # The pod waits for the machine that a user is repairing.
            return True
        is_too_small = _count_needed_machines(cluster, pod.owner.pool) > size
        return is_too_small or _is_crowded_out(cluster, pod, size, is_refused)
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


def _is_crowded_out(cluster: SharedCluster, pod: Pod, size: int, is_refused: bool) -> bool:
    """Whether a machine in the zone of the pod's disk would cost a protected Node, or another pod's room."""
    pool, zone = pod.owner.pool, cluster.volumes[pod.name].zone
    hosts = [host for host in cluster.workers(pool) if host.works and host.node_name in cluster.nodes]
    if pod.node or len(hosts) < size:
        return False

    def count_free(host: Host) -> int:
        used = sum(other.owner.millicores for other in cluster.pods_on(host.node_name))
        return cluster.nodes[host.node_name].cpu * 1000 - used

    def is_spare(host: Host) -> bool:
        evicted = [other.owner for other in cluster.pods_on(host.node_name)]
        is_annotated = cluster.nodes[host.node_name].annotations.get(SCALE_DOWN_DISABLED) == "true"
        if is_annotated or cluster.is_paused(host) or not all(workload.safe_to_evict for workload in evicted):
            return False
        volumes = (cluster.volumes.get(other.name) for other in cluster.pods_on(host.node_name))
        has_disk = any(volume and volume.storage is Storage.ZONAL for volume in volumes)
        if has_disk and sum(other.zone == host.zone for other in hosts) == 1:
            return False
        free = [count_free(other) for other in hosts if other is not host]
        free.append(_count_new_cpus(cluster, pool) * 1000 - pod.owner.millicores)
        for millicores in sorted((workload.millicores for workload in evicted), reverse=True):
            free[free.index(max(free))] -= millicores
        return min(free) >= 0

    others = [host for host in hosts if host.zone != zone]
    # A refused pool removes no machine, so each one above its size already stands for a spare one.
    surplus = len(hosts) - size if is_refused else 0
    return bool(others) and sum(map(is_spare, others)) <= surplus
