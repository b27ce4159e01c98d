"""A file and a sysctl from `nodeSetup` are on every Node: after a create, a rollout and a recovery."""

import base64
import json

import pytest

from tests.e2e.conftest import ExampleConfig
from tests.e2e.leftovers import assert_nothing_left
from tests.e2e.live_cluster import JOINED_SECONDS, POOL, LiveCluster
from tests.e2e.serving import lose_and_recover
from tests.world.examples import with_version
from wdrip import names
from wdrip.package import NEWEST_VERSION

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(2400)]

NAME, SECRET = "own-setup", "swordfish"
TEXT = f'it\'s "{SECRET}"\n监控：$HOME\n'
# This one belongs to the machine's network namespace, so the host's value stays.
SYSCTL = "/proc/sys/net/ipv4/tcp_keepalive_time"


def section(seconds: int, pool_command: str = "touch /etc/company/pool") -> str:
    everywhere = {
        "files": [{"path": "/etc/company/agent", "content": TEXT}],
        "preKubeadmCommands": ["test ! -e /etc/kubernetes/kubelet.conf", f"echo {seconds} >{SYSCTL}"],
        "postKubeadmCommands": ["test -e /etc/kubernetes/kubelet.conf", "touch /etc/company/joined"],
    }
    setups = {"all": everywhere, "named": {"web": {"postKubeadmCommands": [pool_command]}}}
    return f"nodeSetup: {json.dumps(setups)}\n"


def assert_set_up(cluster: LiveCluster, seconds: int) -> None:
    (master,), (worker,) = cluster.masters(), cluster.machines(names.ROLE_WORKER, POOL)
    expected = [str(seconds), base64.b64encode(TEXT.encode()).decode(), "agent", "joined"]
    script = f"cat {SYSCTL}; base64 /etc/company/agent; ls /etc/company"
    assert cluster.succeed(master.instance_id, script).split() == expected
    assert cluster.succeed(worker.instance_id, script).split() == [*expected, "pool"]


def test_every_node_has_the_setup_and_a_failing_one_stops_the_rollout(stack, tmp_path):
    kubectl, kubeconfig = tmp_path / "kubectl", tmp_path / "config.txt"
    build = ("build", "--kubernetes", NEWEST_VERSION, "--upload", "--extract", "kubectl", str(kubectl))
    stack.wdrip(*build, seconds=1800)
    config = ExampleConfig(stack, tmp_path).write(NAME)
    text = with_version(config.read_text(), NEWEST_VERSION)
    config.write_text(text + section(601))
    stack.wdrip("create", "--wait", "--config", str(config))
    stack.wdrip("get", "-r", "kubeconfig", "-n", NAME, "-w", str(kubeconfig))
    cluster = LiveCluster(stack, kubeconfig, NAME, kubectl)
    spec = {"setup": "web", "strategy": {"maxSurge": 1}, "infra": {"desiredCapacity": 1}}
    cluster.kubectl("patch", "nodepool", POOL, "--type", "merge", "-p", json.dumps({"spec": spec}))
    cluster.await_pool(POOL, 1, JOINED_SECONDS)
    stack.until(lambda: stack.progress(NAME)["settled"] is not None, 120, "the end of the join")
    assert_set_up(cluster, 601)

    apply = ("apply", "--config", str(config), "--yes", "--wait")
    assert "Nothing to change" in stack.wdrip(*apply).out
    config.write_text(text + section(602))
    stack.wdrip(*apply, seconds=1200)
    assert_set_up(cluster, 602)

    config.write_text(text + section(602, f"echo {SECRET}; false"))
    assert SECRET not in "".join(stack.wdrip(*apply, fails=1, seconds=900))
    assert SECRET in stack.wdrip("logs", NAME, "post-kubeadm-commands").out
    assert SECRET not in json.dumps(cluster.operations())

    lose_and_recover(cluster)
    assert_set_up(cluster, 602)
    stack.wdrip("delete", "-n", NAME, "--delete-backups", "--yes", "--wait")
    assert_nothing_left(stack, NAME)
