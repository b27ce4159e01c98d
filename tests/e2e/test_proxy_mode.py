"""`wdrip apply` changes kube-proxy's mode. One cluster of a master and a worker node goes through all of it.

The file asks for ipvs. A container's kernel has no IP_VS here, so the create falls back to nftables.
"""

import json
import sys
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pytest
import yaml

from tests.e2e.live_cluster import JOINED_SECONDS, LiveCluster
from tests.e2e.proxy_modes import (
    assert_no_temporary_objects,
    assert_only_mode,
    connecting,
    list_instances,
)
from tests.e2e.proxy_rules import IPTABLES, IPVS, OTHERS, SHARED, add_rules, run_isolated
from tests.e2e.serving import back_up, reach_by_name, serving_cluster
from wdrip import names

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(1800)]

NAME = "proxied"
CONFIG_MAP = ("-n", "kube-system", "configmap", "kube-proxy")
EDIT = "masqueradeAll: true # ours"
MAX_GAP_SECONDS = 5


@dataclass
class Run:
    cluster: LiveCluster
    file: Path
    backup_before: str
    backup_during: str = ""

    def apply(self, mode, *flags, **options):
        config = yaml.safe_load(self.file.read_text())
        config["network"]["mode"] = mode
        self.file.write_text(yaml.safe_dump(config))
        return self.cluster.stack.wdrip("apply", "--config", str(self.file), *flags, **options)

    def record(self):
        return json.loads(self.cluster.stack.wdrip("get", "-n", NAME, "-o", "json").out)

    def await_phase(self, phase):
        self.cluster.stack.until(lambda: self.record()["change"]["phase"] == phase, 300, f"the phase {phase}")

    def switch_only_the_worker(self, mode):
        """Start a change that waits before the master's turn, because that Node is paused."""
        cluster = self.cluster
        self.pause_master("=true")
        self.apply(mode, "--yes", "--no-wait")
        labelled = ("nodes", "-l", names.LABEL_NEXT_PROXY)

        def has_had_its_turn():
            annotations = [node["metadata"]["annotations"] for node in cluster.get(*labelled)["items"]]
            return any(item[names.ANNOTATION_PROXY_TURN] != names.PROXY_TURN_BEGUN for item in annotations)

        cluster.stack.until(has_had_its_turn, 120, "the worker node's turn")

    def pause_master(self, suffix):
        selector = "node-role.kubernetes.io/control-plane"
        self.cluster.kubectl("annotate", "node", "-l", selector, names.ANNOTATION_PAUSED + suffix)

    def assert_settled(self, mode):
        for instance_id in list_instances(self.cluster):
            assert_only_mode(self.cluster, instance_id, mode)
        assert_no_temporary_objects(self.cluster)
        config = self.cluster.get(*CONFIG_MAP)["data"]["config.conf"]
        assert f"\nmode: {mode}\n" in config and EDIT in config


@pytest.fixture(scope="module")
def run(stack, tmp_path_factory):
    folder = tmp_path_factory.mktemp(NAME)
    with serving_cluster(stack, folder, NAME) as cluster:
        reach_by_name(cluster)
        text = cluster.get(*CONFIG_MAP)["data"]["config.conf"].replace("masqueradeAll: false", EDIT)
        cluster.kubectl("patch", *CONFIG_MAP, "--patch", json.dumps({"data": {"config.conf": text}}))
        yield Run(cluster, folder / f"{NAME}.yaml", back_up(cluster))


def test_unchanged_file_is_no_difference_although_the_create_fell_back(run):
    assert "Nothing to change" in run.apply("ipvs", "--plan").out
    run.assert_settled("nftables")


@pytest.mark.parametrize("tool", ["iptables-nft", "iptables-legacy"])
@pytest.mark.parametrize("mode", ["ipvs", "iptables", "nftables"])
def test_only_the_chains_of_other_modes_are_removed(run, tool, mode):
    isolated = partial(run_isolated, run.cluster, list_instances(run.cluster)[-1])
    kept = {"ipvs": SHARED + IPVS, "iptables": SHARED + IPTABLES, "nftables": ""}[mode]
    remove, save = f"remove_iptables_except {mode}", f"{tool}-save | grep -E '^(-A|:KUBE|:WDRIP)' | sort"
    left = isolated(add_rules(tool, OTHERS + SHARED + IPVS + IPTABLES), remove, remove, save)
    assert left == isolated(add_rules(tool, OTHERS + kept), save)


def test_sets_of_ipvs_are_removed_and_those_of_network_policies_stay(run):
    sets = "KUBE-CLUSTER-IP KUBE-6-NODE-PORT-TCP KUBE-IPVS-IPS KUBE-SRC-ABC ours"
    create = f"for name in {sets}; do in_proxy ipset create $name hash:ip; done"
    worker = list_instances(run.cluster)[-1]
    left = run_isolated(run.cluster, worker, create, "remove_ipsets", "in_proxy ipset list -name")
    assert left == ["KUBE-SRC-ABC", "ours"]


def test_cleanup_of_ipvs_does_not_touch_the_rules_of_the_other_modes(run):
    left = run_isolated(
        run.cluster,
        list_instances(run.cluster)[-1],
        "fail() { echo $2; }",
        "ip link add kube-ipvs0 type dummy 2>/dev/null || ip link add kube-ipvs0 type bridge",
        "in_proxy nft add table ip kube-proxy; iptables -t nat -N KUBE-SERVICES",
        "remove_ipvs 172.19.0.1 /proc/$pid/exe >/dev/null",
        "in_proxy nft list table ip kube-proxy | head -1; iptables -t nat -S KUBE-SERVICES",
    )
    assert left == ["table ip kube-proxy {", "-N KUBE-SERVICES"]


def test_stopped_change_is_rolled_back_to_the_mode_that_ran(run):
    master, worker = list_instances(run.cluster)
    with connecting(run.cluster, [master, worker]) as gaps:
        run.switch_only_the_worker("iptables")
        assert_only_mode(run.cluster, worker, "iptables")
        run.cluster.stack.wdrip("apply", NAME, "--stop", "--no-wait")
        run.await_phase("Stopped")
    sys.stdout.write(f"seconds without a connection: {gaps}\n")
    run.pause_master("-")
    run.assert_settled("nftables")
    assert "Nothing to change" in run.apply("ipvs", "--plan").out
    assert max(gaps.values()) <= MAX_GAP_SECONDS, gaps


def test_each_node_keeps_its_mode_until_its_turn_and_services_keep_answering(run):
    cluster, (master, worker) = run.cluster, list_instances(run.cluster)
    assert "may be reset" in " ".join(run.apply("iptables", "--plan").out.split())
    with connecting(cluster, [master, worker]) as gaps:
        run.switch_only_the_worker("iptables")
        cluster.kubectl("delete", "pods", "-n", "kube-system", "-l", "k8s-app=kube-proxy")
        assert_only_mode(cluster, master, "nftables")
        assert_only_mode(cluster, worker, "iptables")
        run.backup_during = back_up(cluster)
        run.pause_master("-")
        run.await_phase("Done")
    sys.stdout.write(f"seconds without a connection: {gaps}\n")
    run.assert_settled("iptables")
    assert max(gaps.values()) <= MAX_GAP_SECONDS, gaps


def test_mode_that_the_kernel_lacks_is_rejected(run):
    assert "this kernel has no IP_VS" in " ".join(run.apply("ipvs", "--yes", fails=2).err.split())


@pytest.mark.parametrize("backup", ["backup_during", "backup_before"])
def test_recovery_of_an_older_backup_leaves_only_the_present_mode(run, backup):
    cluster, last_change = run.cluster, run.record()["change"]["id"]
    cluster.stack.wdrip(
        "recover", "-n", NAME, "--yes", "--backup", getattr(run, backup), seconds=JOINED_SECONDS
    )
    assert run.record()["change"]["id"] != last_change
    run.await_phase("Done")
    run.assert_settled("iptables")
    assert "Nothing to change" in run.apply("iptables", "--plan").out
    reach_by_name(cluster)
