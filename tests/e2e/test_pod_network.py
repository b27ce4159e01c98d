"""On real machines, pods get their network on any image and after faults, and a blocked port is reported."""

import json
import os
from datetime import UTC, datetime

import pytest

from localcloud.images import default_cache
from localcloud.images.store import rootfs
from tests.e2e.bare import TOKEN, BareMachine, bring_up, hand_over_secrets
from tests.e2e.leftovers import assert_nothing_left
from tests.e2e.live_cluster import JOINED_SECONDS, POOL, LiveCluster
from tests.wdrip.nodes.pod_network.lab import CONFIGURATION, wait_for
from wdrip.nodes.operations import check_pod
from wdrip.package import NEWEST_VERSION, OLDEST_VERSION
from wdrip.package.build import build_package
from wdrip.security.bundle import SecretsBundle

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(900)]


@pytest.fixture
def machine(tmp_path):
    return BareMachine(tmp_path / "machine", "192.168.0.77", "i-bp12a2wcmbrd4383cai1")


@pytest.fixture
def run(machine):
    def run_script(script):
        done = machine.run("bash", "-ec", script)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    return run_script


@pytest.mark.parametrize("version", [OLDEST_VERSION, NEWEST_VERSION])
def test_pods_are_reconnected_without_an_api_server(version, machine, run):
    def log():
        return run("journalctl --unit wdrip-pod-network --output cat")

    with machine.booted(rootfs(), f"switch{os.getpid()}"):
        hand_over_secrets(machine, SecretsBundle.new(TOKEN))
        bring_up(machine, build_package(default_cache(), version, print))
        dns = ("--namespace=kube-system", "--selector=k8s-app=kube-dns", "--output=jsonpath={..podIP}")
        wait_for(lambda: bool(machine.kubectl("get", "pods", *dns)))
        health = f"http://{machine.kubectl('get', 'pods', *dns).split()[0]}:8080/health"

        def answers():
            return machine.run("curl", "--silent", "--max-time", "1", health).stdout == "OK"

        wait_for(answers)
        configuration = run(f"cat {CONFIGURATION}")
        run(
            "systemctl stop kubelet etcd wdrip-pod-network; ip link delete cni0; ip link delete wdrip0; "
            f"sysctl net.ipv4.ip_forward=0; truncate --size 0 {CONFIGURATION}"
        )
        assert not answers()
        run("systemctl start wdrip-pod-network")
        wait_for(answers, log=log)
        wait_for(lambda: run(f"cat {CONFIGURATION}"), configuration, log=log)
        assert run("sysctl --values net.ipv4.ip_forward") == "1\n"
        assert "cni0 was missing" in log()
        assert "FAILED" not in log()


@pytest.mark.parametrize("version", [OLDEST_VERSION, NEWEST_VERSION])
def test_pods_reach_services_on_a_machine_without_iptables_and_systemd_resolved(version, machine, run):
    with machine.booted(rootfs(), f"switch{os.getpid()}"):
        run("dpkg --purge iptables libip6tc2 libnftnl11 conntrack socat ethtool; ! command -v iptables")
        hand_over_secrets(machine, SecretsBundle.new(TOKEN))
        bring_up(machine, build_package(default_cache(), version, print))
        # What a machine downloads from a cluster whose first master has systemd-resolved.
        run("echo resolvConf: /run/systemd/resolve/resolv.conf >>/var/lib/kubelet/config.yaml")
        run("systemctl restart kubelet")
        machine.succeed(check_pod("cluster.domain"))

        image = run("ctr --namespace k8s.io images list --quiet | grep ^wdrip.local/pause:").strip()
        container = {"name": "port", "image": image, "ports": [{"containerPort": 80, "hostPort": 8099}]}
        pod = {"apiVersion": "v1", "spec": {"nodeName": machine.node.name, "containers": [container]}}
        machine.kubectl("run", "port", f"--image={image}", f"--overrides={json.dumps(pod)}")
        # Of the kubelet, the CNI plugin portmap, and wdrip.
        rules = ("KUBE-KUBELET-CANARY", "--dport 8099 -j DNAT", "wdrip-pod-network -j MASQUERADE")
        wait_for(lambda: [rule for rule in rules if rule not in run("iptables-save")], [])


@pytest.fixture
def cluster(stack, webhook, example_config, name, tmp_path):
    stack.wdrip("create", "--wait", "--config", str(example_config.write(name)), seconds=JOINED_SECONDS)
    stack.wdrip("get", "-r", "kubeconfig", "-n", name, "-w", str(tmp_path / "config.txt"))
    yield LiveCluster(stack, tmp_path / "config.txt", name)
    stack.wdrip("delete", "-n", name, "--delete-backups", "--yes", "--wait")
    assert_nothing_left(stack, name)


@pytest.mark.timeout(1500)
def test_a_blocked_port_is_reported_until_it_is_opened(stack, cluster, webhook):
    def notified():
        return [event["resolved"] for event in webhook.events() if event["reason"] == "PodNetworkBlocked"]

    (master,), began = cluster.masters(), datetime.now(UTC)
    rule = "INPUT -p udp --dport 4789 -j DROP"
    cluster.succeed(master.instance_id, f"iptables -w -I {rule}")
    cluster.scale_pool(1)
    cluster.await_pool(POOL, 1, JOINED_SECONDS)
    stack.until(lambda: notified() == [False], 300, "the notification")
    assert any(b"allow UDP port 4789" in request.body for request in webhook.requests)
    assert cluster.condition("PodNetworkConnected")["status"] == "False"

    stack.kill("worker")
    stack.wdrip("up")
    assert "allow UDP port 4789" in stack.wdrip("status", cluster.name, fails=1).out

    cluster.succeed(master.instance_id, f"iptables -w -D {rule}")
    stack.until(lambda: notified() == [False, True], 400, "the end of the report")
    cluster.await_status(0)
    assert not cluster.condition("PodNetworkConnected")
    assert not {"RestartServices", "Reboot", "ReplaceSystemDisk", "DeleteMachine"} & set(cluster.steps(began))
