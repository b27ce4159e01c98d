"""Operations that repair the control plane on a running master."""

import re
from collections.abc import Sequence

from wdrip.models.base.version import minor
from wdrip.nodes.launcher import NodeOperation, render

KUBEADM_CONFIG = "kubeadm-config"

_UNVERSIONED_KUBELET_CONFIG = (1, 24)
_ADMIN_GROUP_SINCE = (1, 29)


def kubelet_config_map_name(version: str) -> str:
    """Return the name of the kubelet's ConfigMap in a Kubernetes version such as `v1.37.3`."""
    release = minor(version)
    return "kubelet-config" if release >= _UNVERSIONED_KUBELET_CONFIG else f"kubelet-config-1.{release[1]}"


def find_unelected() -> NodeOperation:
    """Print the components whose leader election a user has turned off or moved to another lease."""
    return render("find-unelected", {}, caches_success=False)


def parse_unelected(output: str) -> frozenset[str]:
    """Parse the component names from the output of `find_unelected`."""
    return frozenset(re.findall(r"^wdrip-unelected (\S+)$", output, re.MULTILINE))


def restart_controllers(kubeadm_yaml: str, components: Sequence[str]) -> NodeOperation:
    """Get `kube-controller-manager` or `kube-scheduler` running, and wait until its lease is renewed.

    kubeadm_yaml: from `init_config` for this master. Fails with NOT_IN_TIME and the component's own error.
    """
    parameters = {"KUBEADM_YAML": kubeadm_yaml, "PROGRAMS": " ".join(components)}
    return render("restart-controllers", parameters, parts=("containers", "kubeadm"), caches_success=False)


def repair_joins(kubeadm_yaml: str, version: str, ip: str, damaged: Sequence[str]) -> NodeOperation:
    """Rewrite the `damaged` ConfigMaps, and grant joining machines the permissions that they lack.

    kubeadm_yaml: from `init_config` for this master, whose API server is at `ip`.
    """
    parameters = {
        "KUBEADM_YAML": kubeadm_yaml,
        "IP": ip,
        "DAMAGED": " ".join(damaged),
        "KUBELET_CONFIG": kubelet_config_map_name(version),
        "ADMIN_GROUP": "kubeadm:cluster-admins" if minor(version) >= _ADMIN_GROUP_SINCE else "",
    }
    return render("repair-joins", parameters, parts=("kubeadm", "init-config"), caches_success=False)


def parse_replaced_paths(output: str) -> tuple[str, ...]:
    """Parse the paths where `restart_controllers` or `repair_joins` saved the files that they replaced."""
    return tuple(re.findall(r"^wdrip-replaced (\S+)$", output, re.MULTILINE))
