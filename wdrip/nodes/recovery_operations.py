"""Operations that start a control plane on restored data, in the order in which they run.

Until `start_restored`, only a private API server runs: on loopback, without admission, controller manager or
scheduler. So nothing in the backup can refuse, change or delay the recovery's writes.
"""

from collections.abc import Sequence

from wdrip.models.config.network import Network
from wdrip.nodes.launcher import NodeOperation, render

_PRIVATE_API = ("snapshotter", "reasons", "private-api")


def prepare_restored(kubeadm_yaml: str, node_name: str, endpoint_name: str) -> NodeOperation:
    """Write the control plane's files, start the private API server, and register this machine's Node.

    Also writes the objects that joins need; the restored add-ons and kubelet settings stay unchanged.
    kubeadm_yaml: from `init_config`. Needs `restore_etcd`. Fails with NOT_IN_TIME.
    """
    return render(
        "prepare-restored",
        {"KUBEADM_YAML": kubeadm_yaml, "NODE_NAME": node_name, "ENDPOINT_NAME": endpoint_name},
        parts=(*_PRIVATE_API, "kubeadm", "init-config", "endpoint", "kubelet-certificate"),
        caches_success=False,
    )


def clean_after_restore(
    node_name: str,
    endpoint_name: str,
    network: Network,
    gone: Sequence[str] = (),
    *,
    all_others: bool = False,
    stopped: Sequence[str] = (),
    proxy_mode: str = "",
) -> NodeOperation:
    """Delete the restored Nodes whose machines are gone, and assign this Node a pod range.

    The Nodes' pods, leases and volume attachments are deleted too. So is every bootstrap token: one
    that was revoked after the backup would be valid again. If the cluster was ever rotated, the
    restored ConfigMaps get this machine's CAs, and the requests that its CA would sign are deleted.

    gone: the names of the Nodes to delete.
    all_others: delete every Node but `node_name`, and point kube-proxy to `endpoint_name`, for a recovery
        onto another cluster.
    stopped: Nodes that count as gone only if the cluster has no PersistentVolumes, and no user's pod with a
        `hostPath` on them. Otherwise they are cordoned, and only their pods without such volumes are deleted.
    proxy_mode: replaces the mode in kube-proxy's restored ConfigMap, unless it is empty.
    """
    return render(
        "clean-after-restore",
        {
            "NODE_NAME": node_name,
            "ENDPOINT_NAME": endpoint_name,
            "POD_CIDR": str(network.podcidr) if network.is_ours else "",
            "NODE_MASK": str(network.net_mask),
            "NODES": " ".join(gone),
            "STOPPED": " ".join(stopped),
            "ALL_OTHERS": "yes" if all_others else "no",
            "PROXY_MODE": proxy_mode,
        },
        parts=_PRIVATE_API,
        caches_success=False,
    )


def start_restored(node_name: str, endpoint_name: str, ip: str, *, own_network: bool) -> NodeOperation:
    """Wait until the Node is Ready, then replace the private API server with the real control plane.

    The restored admission rules apply from then on. Fails with NOT_IN_TIME.
    own_network: False for a custom pod network. The Node is then not Ready until that network's pods run.
    """
    return render(
        "start-restored",
        {
            "NODE_NAME": node_name,
            "ENDPOINT_NAME": endpoint_name,
            "IP": ip,
            "OWN_NETWORK": "yes" if own_network else "no",
        },
        parts=(*_PRIVATE_API, "endpoint"),
    )


def restart_watchers(containers: Sequence[str]) -> NodeOperation:
    """On a worker node: restart the containers with these names, without writing to the API."""
    settings = {"PROGRAMS": " ".join(containers)}
    return render("restart-watchers", settings, parts=("containers",), caches_success=False)
