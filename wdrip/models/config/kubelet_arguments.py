"""The kubelet flags that a node pool may set.

With other flags, such as `--pod-manifest-path`, any user who can edit a NodePool could run anything as root
on its machines, or prevent the kubelet from joining. Source: the kubelet's flag reference.
"""

from collections.abc import Iterable, Mapping
from types import MappingProxyType

_RESOURCES = (
    *("max-pods", "pods-per-core", "pod-max-pids", "kube-reserved", "system-reserved", "reserved-cpus"),
    *("reserved-memory", "cpu-cfs-quota", "cpu-cfs-quota-period", "cpu-manager-policy"),
    *("cpu-manager-reconcile-period", "memory-manager-policy", "topology-manager-policy"),
    *("topology-manager-scope", "allowed-unsafe-sysctls"),
)
_EVICTION = (
    *("eviction-hard", "eviction-soft", "eviction-soft-grace-period", "eviction-minimum-reclaim"),
    *("eviction-max-pod-grace-period", "eviction-pressure-transition-period"),
)
_IMAGES_AND_LOGS = (
    *("image-gc-high-threshold", "image-gc-low-threshold", "minimum-image-ttl-duration"),
    *("serialize-image-pulls", "registry-qps", "registry-burst", "container-log-max-size"),
    *("container-log-max-files", "max-open-files"),
)
_OPERATION = (
    *("v", "feature-gates", "cloud-provider", "event-qps", "event-burst", "kube-api-qps", "kube-api-burst"),
    *("node-status-update-frequency", "node-status-max-images", "sync-frequency"),
    *("volume-stats-agg-period", "runtime-request-timeout", "streaming-connection-idle-timeout"),
    *("protect-kernel-defaults", "make-iptables-util-chains", "seccomp-default"),
)

POOL_ARGUMENTS = frozenset((*_RESOURCES, *_EVICTION, *_IMAGES_AND_LOGS, *_OPERATION))
"""Without the leading hyphens."""

SINCE: Mapping[str, tuple[int, int]] = MappingProxyType(
    {"memory-manager-policy": (1, 21), "reserved-memory": (1, 21), "seccomp-default": (1, 22)}
)
"""The first Kubernetes version with each flag that 1.20 lacks. A kubelet does not start with an unknown
flag."""


def find_disallowed_flags(names: Iterable[str]) -> list[str]:
    """Return the given flags that no pool may set."""
    return [name for name in names if name not in POOL_ARGUMENTS]
