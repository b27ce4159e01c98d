"""A virtual worker node runs kube-proxy in the mode ipvs, and `wdrip apply` changes that to nftables.

The cluster's file asks for ipvs, but the create fell back to nftables: the master's kernel has no IP_VS. So
kube-proxy is kept off the master meanwhile, which keeps the rules that it has.
"""

import json
import sys
from pathlib import Path

import yaml

from tests.e2e.live_cluster import LiveCluster
from tests.e2e.proxy_modes import assert_no_temporary_objects, assert_only_mode, connecting
from tests.e2e.virtual_node import VirtualNode
from wdrip import names
from wdrip.nodes.launcher import launch
from wdrip.nodes.proxy_operations import parse_proxy_probe, probe_proxy_mode

_RESTART_SECONDS = 240
_MASTERS = ("node", "-l", "node-role.kubernetes.io/control-plane")
_NO_PROXY = "example.com/no-proxy"

_FOREIGN_RANGE = "192.0.2.0/24"
_FOREIGN_SERVER = "TCP  C0000201:0050"
"""192.0.2.1:80, as /proc/net/ip_vs lists it."""
# The machine has no ipvsadm. This is IP_VS_SO_SET_ADD with a `struct ip_vs_service_user`.
_ADD_FOREIGN_SERVER = """
python3 - <<'END'
import socket, struct
address, port = socket.inet_aton("192.0.2.1"), struct.pack("!H", 80)
service = struct.pack("H2x4s2s2xI16sIII", socket.IPPROTO_TCP, address, port, 0, b"rr", 0, 0, 0xFFFFFFFF)
control = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW)
control.setsockopt(socket.IPPROTO_IP, 1154, service)
END
"""

# Under emulation, a process for each connection would take the CPU from kube-proxy.
_CLIENT = """#!/usr/bin/python3 -u
import socket, sys, time
print(time.time())
while True:
    time.sleep(0.5)
    try:
        with socket.create_connection((sys.argv[1], 80), 0.5) as connection:
            connection.settimeout(2)
            connection.sendall(b"GET / HTTP/1.0\\r\\n\\r\\n")
            if b" 200 " in connection.recv(64):
                print(time.time())
    except OSError:
        pass
"""


def leave_ipvs(node: VirtualNode, file: Path) -> None:
    """Take the Node to ipvs by hand, and back to nftables with `wdrip apply` of the cluster's file."""
    cluster = node.cluster
    probed = cluster.succeed(node.instance_id, "".join(launch(probe_proxy_mode("ipvs"), 50)))
    assert parse_proxy_probe(probed) == "", probed

    node.run(_ADD_FOREIGN_SERVER)
    _run_ipvs_on_worker_nodes(cluster)
    state = assert_only_mode(cluster, node.instance_id, "ipvs", _RESTART_SECONDS)
    address = cluster.get("service", "web")["spec"]["clusterIP"]
    own_server = f"TCP  {bytes(map(int, address.split('.'))).hex().upper()}:0050"
    for trace in (own_server, _FOREIGN_SERVER, "kube-ipvs0", "ipset KUBE-CLUSTER-IP", ":KUBE-IPVS-FILTER"):
        assert trace in state, state
    node.run(f"curl --silent --show-error --fail --max-time 20 http://{address}/")

    config = yaml.safe_load(file.read_text())
    config["network"]["mode"] = "nftables"
    file.write_text(yaml.safe_dump(config))
    # A paused Node does not get its turn.
    cluster.kubectl("annotate", "node", node.name, f"{names.ANNOTATION_PAUSED}-")
    try:
        with connecting(cluster, [node.instance_id], _CLIENT) as gaps:
            applied = cluster.stack.wdrip("apply", "--config", str(file), "--yes", seconds=900)
    finally:
        cluster.kubectl("annotate", "node", node.name, f"{names.ANNOTATION_PAUSED}=true")
    sys.stdout.write(f"seconds without a connection, from ipvs to nftables under emulation: {gaps}\n")

    state = assert_only_mode(cluster, node.instance_id, "nftables", _RESTART_SECONDS)
    assert _FOREIGN_SERVER not in state and _FOREIGN_RANGE in applied.out + applied.err, applied
    assert_no_temporary_objects(cluster)
    cluster.kubectl("label", *_MASTERS, f"{_NO_PROXY}-")
    node.await_service_by_name()
    assert_only_mode(cluster, cluster.masters()[0].instance_id, "nftables")


def _run_ipvs_on_worker_nodes(cluster: LiveCluster) -> None:
    """Set the mode in the ConfigMap. The DaemonSet's new node affinity then restarts its pods."""
    config = yaml.safe_load(
        cluster.get("configmap", "-n", "kube-system", "kube-proxy")["data"]["config.conf"]
    )
    config |= {"mode": "ipvs", "ipvs": {**config.get("ipvs", {}), "excludeCIDRs": [_FOREIGN_RANGE]}}
    term = {"matchExpressions": [{"key": _NO_PROXY, "operator": "DoesNotExist"}]}
    required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}
    cluster.kubectl("label", *_MASTERS, f"{_NO_PROXY}=true")
    for kind, patch in (
        ("configmap", {"data": {"config.conf": yaml.safe_dump(config)}}),
        ("daemonset", {"spec": {"template": {"spec": {"affinity": {"nodeAffinity": required}}}}}),
    ):
        cluster.kubectl("patch", kind, "-n", "kube-system", "kube-proxy", "--patch", json.dumps(patch))
