"""Checks of a pool's disks that its schema cannot express."""

from collections.abc import Iterator, Sequence
from pathlib import PurePosixPath

from wdrip.models.api.node_pool import DataDisk, PoolInfrastructure
from wdrip.models.change_state.findings import Finding

_SIZES = {
    "cloud_essd": (1, 65536),
    "cloud_auto": (1, 65536),
    "cloud_efficiency": (20, 32768),
    "cloud_ssd": (20, 32768),
    "cloud_essd_entry": (10, 32768),
    "cloud": (5, 2000),
}
"""The smallest and largest data disk of each category, in GiB (RunInstances, `DataDisk.N.Size`)."""

_CONTAINER_GIGABYTES = 20
"""The smallest disk for images and pods. It equals the smallest system disk."""

_CONTAINER_PATHS = ("/var/lib/containerd", "/var/lib/kubelet")
_SYSTEM_PATHS = (
    *("/bin", "/boot", "/dev", "/etc", "/lib", "/lib64", "/proc", "/root", "/run", "/sbin", "/sys", "/usr"),
    *("/tmp", "/opt/cni", "/var/run", "/var/log/journal"),  # noqa: S108 - nothing is written there
    *("/var/lib/cloud", "/var/lib/cni", "/var/lib/etcd", "/var/lib/systemd", "/var/lib/wdrip"),
)
"""A disk may not be mounted at, above or below these paths."""


def find_disk_problems(infra: PoolInfrastructure) -> Iterator[Finding]:
    """Yield the problems of the pool's system disk and data disks."""
    for field, disk in infra.disks_by_field.items():
        if error := disk.find_problem():
            yield Finding(error.problem, error.remedy, field=f"{field}.{error.field}")
    for index, data in enumerate(infra.data_disks):
        field = f"spec.infra.dataDisks[{index}]"
        yield from _check_size(data, field)
        yield from _check_use(data, infra.data_disks[:index], field)


def _check_size(disk: DataDisk, field: str) -> Iterator[Finding]:
    if disk.type not in _SIZES:
        problem = f"ECS does not offer data disks of the category {disk.type}"
        yield Finding(problem, "choose a category such as cloud_essd", field=f"{field}.type")
        return
    least, most = _SIZES[disk.type]
    if disk.container_storage:
        least = _CONTAINER_GIGABYTES
    if not least <= disk.gigabytes <= most:
        problem = f"{disk.gigabytes}G is out of range for this disk"
        yield Finding(problem, f"choose {least}G to {most}G", field=f"{field}.size")


def _check_use(disk: DataDisk, earlier: Sequence[DataDisk], field: str) -> Iterator[Finding]:
    """Check that the disk is either the only container disk, or has a mount path without conflicts."""
    path, remedy = disk.mount_path, "choose a path of its own, such as /mnt/data"
    if bool(path) == disk.container_storage:
        yield Finding(
            "must be either mounted or used for containers",
            "set either mountPath or containerStorage: true",
            field=field,
        )
        return
    if not path:
        if any(other.container_storage for other in earlier):
            problem = "another disk is already used for containers"
            yield Finding(problem, "give this disk a mountPath", field=f"{field}.containerStorage")
        return
    taken = [other.mount_path for other in earlier if other.mount_path]
    if path.startswith("//") or ".." in path.split("/"):
        problem = f"{path} is not a plain absolute path"
    elif _find_overlap(path, _SYSTEM_PATHS):
        problem = f"a disk at {path} would hide files that the machine needs"
    elif _find_overlap(path, _CONTAINER_PATHS):
        problem, remedy = f"{path} belongs to containerd or the kubelet", "set containerStorage: true instead"
    elif overlap := _find_overlap(path, taken):
        problem = f"{path} overlaps the disk at {overlap}"
    else:
        return
    yield Finding(problem, remedy, field=f"{field}.mountPath")


def _find_overlap(path: str, others: Sequence[str]) -> str:
    """Return the first of `others` that is at, above or below the path; empty if there is none."""
    for other in others:
        if PurePosixPath(path).is_relative_to(other) or PurePosixPath(other).is_relative_to(path):
            return other
    return ""
