"""A cluster whose owner brings the pod network: wdrip does not wait for it, and leaves its nodes alone."""

from collections.abc import Iterator

import pytest

from tests.e2e.conftest import ExampleConfig
from tests.e2e.leftovers import assert_nothing_left
from tests.e2e.live_cluster import LiveCluster, answered
from tests.e2e.stack import Stack
from wdrip import names

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(900)]

NAME = "own-network"
NETWORK = """
mkdir -p /etc/cni/net.d
cat >/etc/cni/net.d/10-own.conflist <<'CONF'
{"cniVersion": "0.4.0", "name": "own", "plugins": [{"type": "bridge", "bridge": "own0", "isGateway": true,
 "ipam": {"type": "host-local", "ranges": [[{"subnet": "172.16.0.0/25"}]]}}]}
CONF
"""
"""What a plugin's DaemonSet does on each node, in its smallest form."""


@pytest.fixture(scope="module")
def cluster(stack: Stack, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveCluster]:
    folder = tmp_path_factory.mktemp("own")
    config = ExampleConfig(stack, folder).write(NAME)
    config.write_text(config.read_text().replace("  mode: ipvs\n", "  mode: ipvs\n  plugin: none\n"))
    stack.wdrip("create", "--wait", "--config", str(config))
    kubeconfig = folder / "config.txt"
    stack.wdrip("get", "-r", "kubeconfig", "-n", NAME, "-w", str(kubeconfig))
    yield LiveCluster(stack, kubeconfig, NAME)
    stack.wdrip("delete", "-n", NAME, "--delete-backups", "--yes", "--wait")
    assert_nothing_left(stack, NAME)


def test_it_runs_without_a_network_and_there_is_nothing_to_heal(cluster: LiveCluster) -> None:
    stack = cluster.stack
    stack.until(lambda: bool(stack.progress(NAME)["settled"]), 120, "a pass that finds nothing to do")
    assert cluster.ready_nodes("") == []


def test_its_node_is_ready_once_the_owner_has_installed_one(cluster: LiveCluster) -> None:
    (master,) = cluster.machines(names.ROLE_MASTER)
    assert cluster.on(master.instance_id, NETWORK).exit_code == 0
    cluster.stack.until(answered(lambda: len(cluster.ready_nodes("")) == 1), 60, "a Ready node")
