"""A file and a sysctl from `nodeSetup` are on every Node: after a create, a rollout and a recovery.

A set-up may also reboot its machine, or configure containerd.
"""

import base64
import json
from pathlib import Path

import pytest

from tests.e2e.conftest import ExampleConfig
from tests.e2e.leftovers import assert_nothing_left
from tests.e2e.live_cluster import JOINED_SECONDS, POOL, LiveCluster
from tests.e2e.serving import lose_and_recover
from tests.e2e.stack import Stack
from tests.world.examples import with_version
from wdrip import names
from wdrip.clients.ecs import Instance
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


def create(stack: Stack, folder: Path, name: str, setups: str) -> tuple[LiveCluster, Path]:
    """Create a cluster with this section `nodeSetup`. Return it, and its configuration file."""
    kubectl, kubeconfig = folder / "kubectl", folder / "config.txt"
    build = ("build", "--kubernetes", NEWEST_VERSION, "--upload", "--extract", "kubectl", str(kubectl))
    stack.wdrip(*build, seconds=1800)
    config = ExampleConfig(stack, folder).write(name)
    config.write_text(with_version(config.read_text(), NEWEST_VERSION) + setups)
    stack.wdrip("create", "--wait", "--config", str(config), seconds=JOINED_SECONDS)
    stack.wdrip("get", "-r", "kubeconfig", "-n", name, "-w", str(kubeconfig))
    return LiveCluster(stack, kubeconfig, name, kubectl), config


def test_every_node_has_the_setup_and_a_failing_one_stops_the_rollout(stack, tmp_path):
    cluster, config = create(stack, tmp_path, NAME, section(601))
    text = config.read_text().removesuffix(section(601))
    spec = {"setup": "web", "infra": {"desiredCapacity": 1}}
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


# Like a driver, this file takes effect only at a boot.
REBOOTING = {
    "files": [{"path": "/etc/tmpfiles.d/driver.conf", "content": "f /run/driver-loaded\n"}],
    "preKubeadmCommands": [
        "test ! -e /run/driver-loaded; echo install >>/etc/order; reboot",
        "test -e /run/driver-loaded; echo verify >>/etc/order",
    ],
    "postKubeadmCommands": ["echo joined >>/etc/order"],
}
# The proxy is on the machine's loopback. It notes each request, and forwards none.
PROXY = "socat TCP-LISTEN:3128,bind=127.0.0.1,fork,reuseaddr 'SYSTEM:head -n 1 >>/run/proxied'"
PROXIED = {
    "files": [
        {
            "path": "/etc/systemd/system/containerd.service.d/proxy.conf",
            "content": "[Service]\nEnvironment=HTTPS_PROXY=http://127.0.0.1:3128\n",
        }
    ],
    "preKubeadmCommands": [f"systemd-run --unit proxy {PROXY}"],
}
# A command that waits for the shutdown never ends by itself.
LOOPING = {"preKubeadmCommands": ["reboot; sleep 600"]}


def assert_rebooted_once(cluster: LiveCluster, machine: Instance) -> None:
    order = cluster.succeed(machine.instance_id, "test -e /run/driver-loaded && cat /etc/order")
    assert order.split() == ["install", "verify", "joined"]


def test_a_setup_reboots_its_machine_once_or_gives_containerd_a_proxy(stack, tmp_path):
    setups = {"named": {"rebooting": REBOOTING, "proxied": PROXIED, "looping": LOOPING}}
    cluster, _ = create(stack, tmp_path, "named-setups", f"nodeSetup: {json.dumps(setups)}\n")

    def launch(setup: str) -> None:
        cluster.scale_pool(0)
        cluster.await_pool(POOL, 0, JOINED_SECONDS)
        spec = {"setup": setup, "infra": {"desiredCapacity": 1}}
        cluster.kubectl("patch", "nodepool", POOL, "--type", "merge", "-p", json.dumps({"spec": spec}))

    def join(setup: str) -> Instance:
        launch(setup)
        cluster.await_pool(POOL, 1, JOINED_SECONDS)
        stack.until(lambda: stack.progress(cluster.name)["settled"] is not None, 120, "the end of the join")
        (worker,) = cluster.machines(names.ROLE_WORKER, POOL)
        return worker

    assert_rebooted_once(cluster, join("rebooting"))

    worker = join("proxied")
    node = {"spec": {"nodeName": names.node_name(worker.private_ip, worker.instance_id)}}
    cluster.kubectl("run", "pulled", "--image=registry.test/app:1", f"--overrides={json.dumps(node)}")
    stack.until(
        lambda: "CONNECT registry.test:443" in cluster.on(worker.instance_id, "cat /run/proxied").output,
        120,
        "a pull through the proxy",
    )
    cluster.kubectl("delete", "pod", "pulled")
    assert [done for done in cluster.operations() if done["outcome"] == "failed"] == []

    launch("looping")
    stack.until(
        lambda: "only once" in json.dumps(cluster.operations()), JOINED_SECONDS, "the end of the loop"
    )
    stack.wdrip("delete", "-n", cluster.name, "--delete-backups", "--yes", "--wait")
    assert_nothing_left(stack, cluster.name)


def test_the_setup_of_a_master_reboots_it_in_a_create_and_in_a_recovery(stack, tmp_path):
    cluster, _ = create(stack, tmp_path, "rebooting", f"nodeSetup: {json.dumps({'all': REBOOTING})}\n")
    assert_rebooted_once(cluster, *cluster.masters())
    lose_and_recover(cluster)
    cluster.await_healthy(1)
    assert_rebooted_once(cluster, *cluster.masters())
    stack.wdrip("delete", "-n", cluster.name, "--delete-backups", "--yes", "--wait")
    assert_nothing_left(stack, cluster.name)
