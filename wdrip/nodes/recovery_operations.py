"""The operations that start a control plane on restored data, in their order.

Until `start_restored`, the only API server is a private one: without admission, on loopback, and with no
controller manager or scheduler. So nothing in the backup can refuse, change or delay the recovery's writes.
"""

from collections.abc import Sequence

from wdrip.models.config.cluster import Network
from wdrip.nodes.operations import NodeOperation, render

_PRIVATE_API = ("snapshotter", "reasons", "private-api")


def prepare_restored(kubeadm_yaml: str, node_name: str, endpoint_name: str) -> NodeOperation:
    """Write the control plane's files, start the private API server, write what joins need and register this
    machine's Node. The restored add-ons and the kubelets' settings stay unchanged.

    kubeadm_yaml: `wdrip.nodes.kubeadm.init_config`. Needs `restore_etcd`. Fails with NOT_IN_TIME.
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
) -> NodeOperation:
    """Remove a restored cluster's objects of machines that are gone, and give this Node a pod range.

    gone: Nodes whose machines no longer exist (the old masters). all_others: every Node but `node_name`,
    after a recovery onto another cluster; then kube-proxy is pointed to `endpoint_name`, too. With the Nodes
    go their pods, leases and volume attachments. So does every bootstrap token but this machine's: one that
    was revoked after the backup would be valid again.
    """
    return render(
        "clean-after-restore",
        {
            "NODE_NAME": node_name,
            "ENDPOINT_NAME": endpoint_name,
            "POD_CIDR": str(network.podcidr) if network.is_ours else "",
            "NODE_MASK": str(network.net_mask),
            "NODES": " ".join(gone),
            "ALL_OTHERS": "yes" if all_others else "no",
        },
        parts=_PRIVATE_API,
        caches_success=False,
    )


def start_restored(node_name: str, endpoint_name: str, ip: str, *, own_network: bool) -> NodeOperation:
    """Wait until the Node is Ready, end the private API server, and start the control plane with the restored
    admission rules in force.

    own_network: False if the pod network is not wdrip's; the Node is then not Ready before its pods run.
    Fails with NOT_IN_TIME.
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


def restart_watchers(programs: Sequence[str]) -> NodeOperation:
    """On a worker: restart the containers of these names, which needs no write to the API."""
    settings = {"PROGRAMS": " ".join(programs)}
    return render("restart-watchers", settings, parts=("containers",), caches_success=False)
