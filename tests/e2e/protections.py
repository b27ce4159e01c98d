"""Checks on real machines that a cluster has the safe defaults."""

import json

from tests.e2e.live_cluster import LiveCluster
from tests.e2e.rotating import assert_secret_is_readable, assert_secrets_have_key, request_with_token
from wdrip import names
from wdrip.nodes.api_server import AUDIT_LOG

UNAUTHORIZED = 401


def read_kubelet_configuration(cluster: LiveCluster, node: str) -> dict:
    return json.loads(cluster.kubectl("get", "--raw", f"/api/v1/nodes/{node}/proxy/configz"))["kubeletconfig"]


def assert_no_token(cluster: LiveCluster, file_token: str) -> None:
    """The file's token is rejected, and the one that kubeadm created is gone."""
    assert request_with_token(cluster, file_token) == UNAUTHORIZED
    tokens = ("-n", "kube-system", "secrets", "--field-selector", "type=bootstrap.kubernetes.io/token")
    cluster.stack.until(lambda: not cluster.get(*tokens)["items"], 60, "the last bootstrap token to go")


def assert_protected(cluster: LiveCluster, secret: str) -> None:
    """secret: one that `create_secret` has created."""
    assert_secret_is_readable(cluster, secret)
    assert_secrets_have_key(cluster, "key1")

    (master,) = cluster.masters()
    line = cluster.succeed(master.instance_id, f"grep '/default/secrets/{secret}' {AUDIT_LOG} | tail -n 1")
    event = json.loads(line)
    assert (event["level"], event["verb"]) == ("Metadata", "get")
    assert "responseObject" not in event

    for machine in (master, *cluster.machines(names.ROLE_WORKER)):
        assert {disk.encrypted for disk in cluster.ecs.own_disks(machine.instance_id)} == {True}
        node = names.node_name(machine.private_ip, machine.instance_id)
        assert read_kubelet_configuration(cluster, node)["kubeReserved"].keys() == {"cpu", "memory"}

    assert json.loads(cluster.stack.wdrip("status", cluster.name, "--wait", "-o", "json").out)["lacks"] == {}
