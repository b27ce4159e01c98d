"""Which of the host's directories have the data of pods.

Most clusters have agents that mount directories of every Node. If these counted, no machine could be removed.
A path that is not known to belong to the system or to such an agent is taken to have data.
"""

# ruff: noqa: S108

import re
from collections.abc import Iterable
from fnmatch import translate
from functools import lru_cache

from wdrip.models.observation.workload import PodState
from wdrip.models.reconcile.local_data import LocalVolume

_PARENTS = frozenset({"/", "/tmp", "/usr", "/usr/local", "/usr/share", "/var", "/var/lib", "/var/tmp"})
"""Agents mount these to inspect or set up the host. A directory below them can have data."""

_SYSTEM = (
    *("/bin", "/boot", "/dev", "/etc", "/lib", "/lib32", "/lib64", "/proc", "/run", "/sbin", "/sys"),
    *("/usr/bin", "/usr/include", "/usr/lib", "/usr/lib64", "/usr/libexec", "/usr/sbin", "/usr/src"),
    *("/usr/local/bin", "/usr/local/lib", "/usr/local/libexec", "/usr/local/sbin", "/usr/local/etc"),
    *("/usr/share/zoneinfo", "/usr/share/hwdata", "/usr/*share/ca-certificates"),
    *("/var/cache", "/var/crash", "/var/lock", "/var/log", "/var/run", "/var/lib/dbus", "/var/lib/systemd"),
    *("/var/lib/dpkg", "/var/lib/rpm", "*.sock", "*.socket", "*.lock", "*.pid"),
)
_CONTAINERS = (
    *("/var/lib/kubelet", "/var/lib/containerd", "/var/lib/container", "/var/lib/containers"),
    *("/var/lib/docker", "/var/lib/dockershim", "/var/lib/buildkit"),
)
_POD_NETWORKS = (
    *("/opt/cni", "/var/lib/cni", "/var/lib/calico", "/var/lib/cilium", "/var/lib/weave"),
    *("/var/lib/kube-router", "/var/lib/kube-proxy", "/var/lib/istio-*"),
)
_DRIVERS = (
    *("/var/lib/csi", "/var/lib/iscsi", "/var/lib/alibaba-cloud-csi-driver", "/var/addon"),
    *("/usr/local/nvidia", "/usr/local/vgpu", "/home/kubernetes", "/tmp/nvidia-mps"),
)
_COLLECTORS = (
    *("/var/lib/*logtail*", "/usr/local/ilogtail", "/var/lib/*loongcollector*", "/usr/local/loongcollector"),
    *("/var/lib/fluent*", "/var/fluent-bit", "/var/lib/vector", "/var/lib/promtail", "/var/lib/alloy"),
    *("/var/lib/*beat-data", "/var/lib/*beat-*-data", "/var/lib/elastic-agent*", "/var/lib/otelcol*"),
    *("/var/lib/node[-_]exporter", "/var/lib/datadog-agent", "/opt/datadog-agent", "/var/tmp/datadog-agent"),
)
"""Where the collectors of logs and metrics note how far they have read."""

_WITHOUT_DATA = re.compile(
    "|".join(
        translate(f"{path}/*") for path in (*_SYSTEM, *_CONTAINERS, *_POD_NETWORKS, *_DRIVERS, *_COLLECTORS)
    )
)
_DISKS = re.compile(r"/dev/(vd[a-z]|sd[a-z]|xvd[a-z]|nvme\d+n|md\d|disk/[^/]+/|mapper/(?!control$))")
"""Block devices, which a database or a storage system may use without a file system."""


@lru_cache(maxsize=1024)
def may_have_data(path: str, disks: tuple[str, ...] = ()) -> bool:
    """True if a pod that can write to this normalized path of its Node may keep data there.

    disks: where the Node's data disks are mounted. Every path on one counts.
    """
    if _DISKS.match(path) or any(f"{path}/".startswith(f"{disk}/") for disk in disks):
        return True
    return not (path in _PARENTS or _WITHOUT_DATA.match(f"{path}/"))


def is_job(pod: PodState) -> bool:
    """True for a pod of a Job, or of its like in Kubeflow, Argo or Tekton. It has data only while it runs."""
    return pod.owner.endswith("Job") or pod.owner in ("Workflow", "TaskRun")


def find_directories(
    pods: Iterable[PodState], remembered: Iterable[LocalVolume], disks: tuple[str, ...] = ()
) -> list[LocalVolume]:
    """Return a Node's directories with data: those that its pods can write to, and the remembered ones.

    That a pod is gone does not show that its data is. A remembered directory is dropped only if a pod of the
    same namespace declares it disposable.
    """
    found = {volume.name: volume for volume in remembered if volume.is_directory}
    writers: dict[str, list[str]] = {}
    for pod in pods:
        for path in pod.disposable_paths:
            if path in found and found[path].writer.startswith(f"{pod.namespace}/"):
                del found[path]
        # A pod of a workload also fails if the kubelet evicts it.
        if pod.phase != "Succeeded" and not (pod.phase == "Failed" and is_job(pod)):
            for path in (path for path in pod.host_paths if may_have_data(path, disks)):
                writers.setdefault(path, []).append(pod.full_name)
    for path, names in writers.items():
        found[path] = LocalVolume(name=path, pods=tuple(sorted(names)), by_mount=True, writer=min(names))
    return [found[path] for path in sorted(found)]
