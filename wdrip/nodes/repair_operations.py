"""Operations that repair the control plane on a master that runs; see `wdrip.nodes.operations`."""

import re
from collections.abc import Sequence

from wdrip.models.base.version import minor
from wdrip.nodes.operations import NodeOperation, render

KUBEADM_CONFIG = "kubeadm-config"

_UNVERSIONED_KUBELET_CONFIG = (1, 24)
_ADMIN_GROUP_SINCE = (1, 29)


def kubelet_config_map_name(version: str) -> str:
    """The name of the ConfigMap with the kubelets' settings. version: of Kubernetes, e.g. `v1.37.3`."""
    found = minor(version)
    return "kubelet-config" if found >= _UNVERSIONED_KUBELET_CONFIG else f"kubelet-config-1.{found[1]}"


def find_unelected() -> NodeOperation:
    """Print the programs that run without their usual leader lease; `parse_unelected` reads them."""
    return render("find-unelected", {}, caches_success=False)


def parse_unelected(output: str) -> frozenset[str]:
    """The programs in the output of `find_unelected`."""
    return frozenset(re.findall(r"^wdrip-unelected (\S+)$", output, re.MULTILINE))


def restart_controllers(kubeadm_yaml: str, programs: Sequence[str]) -> NodeOperation:
    """Make `kube-controller-manager` or `kube-scheduler` run, until some master renews their leader leases.

    kubeadm_yaml: `wdrip.nodes.kubeadm.init_config` for this master. Fails with NOT_IN_TIME and the program's
    own reason.
    """
    parameters = {"KUBEADM_YAML": kubeadm_yaml, "PROGRAMS": " ".join(programs)}
    return render("restart-controllers", parameters, parts=("containers", "kubeadm"), caches_success=False)


def repair_joins(kubeadm_yaml: str, version: str, ip: str, damaged: Sequence[str]) -> NodeOperation:
    """Write the `damaged` ConfigMaps again, and grant joining machines the permissions that they lack.

    kubeadm_yaml: `wdrip.nodes.kubeadm.init_config` for this master, whose API server is at `ip`.
    """
    parameters = {
        "KUBEADM_YAML": kubeadm_yaml,
        "IP": ip,
        "DAMAGED": " ".join(damaged),
        "KUBELET_CONFIG": kubelet_config_map_name(version),
        "ADMIN_GROUP": "kubeadm:cluster-admins" if minor(version) >= _ADMIN_GROUP_SINCE else "",
    }
    return render("repair-joins", parameters, parts=("kubeadm",), caches_success=False)


def parse_replaced_paths(output: str) -> tuple[str, ...]:
    """The paths at which `restart_controllers` or `repair_joins` saved what they replaced."""
    return tuple(re.findall(r"^wdrip-replaced (\S+)$", output, re.MULTILINE))
