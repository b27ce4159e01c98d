"""What the memory retains about the local data of each machine.

Pods can be evicted, Nodes deleted and etcd restored to an earlier state, while the data stays on the machine.
"""

from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress

from pydantic import ValidationError

from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.observation.cluster import ClusterObservation
from wdrip.models.observation.workload import PodState
from wdrip.models.reconcile.local_data import FORGOTTEN, LocalVolume, Mount, NodeData
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.facts.topology import instance_of
from wdrip.planning.workloads.host_paths import find_directories, is_job, may_have_data

MAX_VOLUMES = 10
"""Of each kind that `_select_to_remember` limits, for each machine. One is enough to hold it."""

MAX_ABSENT = 200
"""For how many machines that ECS does not list the data is remembered. ECS may omit one by mistake."""


def find_data_disks(memory: Memory) -> dict[str, tuple[str, ...]]:
    """Return where each machine's pool mounts data disks, by instance id."""
    paths: dict[str, tuple[str, ...]] = {}
    for name, pool in (memory.pools or {}).items():
        # Another version of wdrip may have accepted the spec.
        with suppress(ValidationError):
            if pool.accepted:
                disks = NodePoolSpec.model_validate_json(pool.accepted.spec).infra.data_disks
                paths[name] = tuple(disk.use for disk in disks if disk.mount_path)
    return {id_: paths.get(one.node_pool, ()) for id_, one in memory.machines.items()}


def note_pods(
    remembered: Sequence[LocalVolume], pods: Sequence[PodState], disks: tuple[str, ...] = ()
) -> tuple[LocalVolume, ...]:
    """Return a Node's remembered volumes, with the directories and claims that these pods on it mount.

    A new claim counts as local, and has no volume's name, until `VolumeLocations.find_data` has looked it up.
    """
    known = [volume for volume in remembered if not volume.is_directory]
    mounted = {f"{pod.namespace}/{claim}" for pod in pods for claim in pod.claims}
    new = sorted(mounted.difference(volume.claim for volume in known))
    directories = find_directories((pod for pod in pods if not is_job(pod)), remembered, disks)
    return (*known, *(LocalVolume(name="", claim=claim, by_mount=True) for claim in new), *directories)


def add_mounts(memory: Memory, mounts: Iterable[Mount]) -> Memory:
    """Return the memory with the mounts of pods that may be gone by now."""
    data, disks = dict(memory.local_data), find_data_disks(memory)
    for mount in mounts:
        known, new = data.get(mount.node, ()), mount.volume
        if new.is_directory and not may_have_data(new.name, disks.get(instance_of(mount.node), ())):
            continue
        if not any((one.claim or one.name) == (new.claim or new.name) for one in known):
            data[mount.node] = _select_to_remember((*known, new))
    return memory.model_copy(update={"local_data": data})


def update_local_data(
    memory: Memory, observation: ClusterObservation, machines: Collection[str]
) -> dict[str, tuple[LocalVolume, ...]]:
    """Return `Memory.local_data`. machines: the instance ids in `Memory.machines`."""
    # The directories come from `mounts` alone, because `node_data` has those of running Jobs too.
    observed = {
        node: (
            *(volume for volume in data.volumes if not volume.is_directory),
            *(volume for volume in memory.local_data.get(node, ()) if volume.is_directory),
        )
        for node, data in observation.node_data.items()
        if not data.unknown
    }
    changed = {
        node: _select_to_remember(volumes) for node, volumes in (observed | observation.mounts).items()
    }
    entries = memory.local_data | changed
    existing = {*machines, *(machine.instance_id for machine in observation.retired)}
    present = {node: volumes for node, volumes in entries.items() if instance_of(node) in existing}
    absent = [(node, volumes) for node, volumes in entries.items() if volumes and node not in present]
    # The absent ones come first, so that they stay in the order in which they disappeared.
    return dict(absent[-MAX_ABSENT:]) | present


def recall_unreadable(memory: Memory, node: str) -> NodeData:
    """Return the data of a machine whose cluster cannot be read.

    The memory names data, but rules none out: a pod may have started since wdrip last looked.
    """
    if (known := memory.machines.get(instance_of(node))) and not known.joined:
        return NodeData(volumes=memory.local_data.get(node, ()))
    return NodeData(volumes=memory.local_data.get(node, ()), unknown="the cluster cannot be read")


def mark_restored(memory: Memory) -> dict[str, tuple[LocalVolume, ...]]:
    """Return `Memory.local_data` for a cluster whose etcd was restored, and may lack any PersistentVolume."""
    return {
        node: tuple(one.model_copy(update={"lost": bool(one.claim and one.name)}) for one in volumes)
        for node, volumes in memory.local_data.items()
    }


def mark_forgotten(memory: Memory, nodes: Iterable[str]) -> Memory:
    """Return the memory in which these machines may have data of pods that are gone."""
    data = memory.local_data
    unmarked = [node for node in nodes if node and FORGOTTEN not in data.get(node, ())]
    marked = {node: (FORGOTTEN, *data.get(node, ())) for node in unmarked}
    return memory.model_copy(update={"local_data": data | marked})


def list_machines_with_data(memory: Memory) -> set[str]:
    """Return the instance ids of the machines that were last seen with local data."""
    return {instance_of(node) for node, volumes in memory.local_data.items() if volumes}


def _select_to_remember(volumes: Iterable[LocalVolume]) -> tuple[LocalVolume, ...]:
    """Limit the volumes, and leave out their pods.

    Each claim that only a mount locates is kept, since nothing could bring it back once the others are gone.
    Their number is limited by the cluster's PersistentVolumes.
    """
    kinds: dict[tuple[bool, bool], list[LocalVolume]] = {}
    for volume in volumes:
        alike = kinds.setdefault((volume.is_directory, volume.lost), [])
        if len(alike) < MAX_VOLUMES or (volume.by_mount and not volume.is_lasting):
            alike.append(volume.model_copy(update={"pods": ()}))
    return tuple(volume for kind in sorted(kinds) for volume in kinds[kind])
