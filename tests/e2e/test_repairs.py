"""A cluster with encrypted Secrets is repaired and recovered, and masters join it afterwards.

One cluster goes through all of it; every test leaves it healthy.
"""

import json
import logging
import time
from collections.abc import Iterator
from datetime import UTC, datetime

import pytest

from tests.e2e.live_cluster import JOINED_SECONDS, POOL, LiveCluster, answered
from tests.e2e.serving import back_up, serving_cluster
from tests.e2e.stack import Stack
from wdrip import names

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(1500)]

NAME = "repaired"


@pytest.fixture(scope="module")
def cluster(stack: Stack, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveCluster]:
    folder = tmp_path_factory.mktemp(NAME)
    with serving_cluster(stack, folder, NAME) as found:
        found.kubectl("create", "secret", "generic", "hidden", "--from-literal=word=value")
        yield found


def test_missing_controllers_are_restored_and_an_unreachable_worker_is_healed(cluster: LiveCluster) -> None:
    since, (master,), (worker,) = datetime.now(UTC), cluster.masters(), cluster.machines(names.ROLE_WORKER)
    cluster.succeed(
        master.instance_id,
        "cd /etc/kubernetes/manifests && mv kube-controller-manager.yaml kube-scheduler.yaml /root",
    )
    cluster.succeed(worker.instance_id, "systemctl stop kubelet")
    cluster.stack.until(lambda: "RestartControllers" in cluster.steps(since), 300, "RestartControllers")
    cluster.await_step(worker.instance_id, "RestartServices", since)

    cluster.await_status(0)
    assert len(cluster.succeed(master.instance_id, "ls /etc/kubernetes/manifests").split()) == 3
    assert set(cluster.steps(since)) == {"RestartControllers", "RestartServices"}


def test_what_joins_need_is_repaired_before_a_machine_is_given_up(cluster: LiveCluster) -> None:
    since, (worker,) = datetime.now(UTC), cluster.machines(names.ROLE_WORKER)
    cluster.kubectl("-n", "kube-system", "delete", "configmap", "kubeadm-config")
    cluster.kubectl("delete", "clusterrolebinding", "kubeadm:node-autoapprove-bootstrap")
    cluster.kubectl("delete", "node", names.node_name(worker.private_ip, worker.instance_id))
    cluster.stack.until(lambda: "GrowPools" in cluster.steps(since), JOINED_SECONDS, "another machine")
    cluster.await_pool(POOL, 1, JOINED_SECONDS)

    assert cluster.steps(since)[0] == "RepairJoins"
    assert cluster.steps(since).count("GrowPools") == 1
    cluster.scale_pool(0)
    cluster.await_pool(POOL, 0, JOINED_SECONDS)


def test_a_backup_from_before_a_rotation_of_the_key_is_recovered(cluster: LiveCluster) -> None:
    date, copy = back_up(cluster), str(cluster.kubeconfig.with_name("saved.key"))
    cluster.stack.wdrip("key", "rotate")
    cluster.stack.wdrip("key", "export", copy)
    cluster.stack.wdrip("key", "verify", copy)
    (master,) = cluster.masters()
    cluster.ecs.delete_instance(master.instance_id)
    cluster.stack.wdrip("recover", NAME, "--yes", "--backup", date)
    assert cluster.get("secret", "hidden")["data"] == {"word": "dmFsdWU="}


def test_masters_that_join_read_encrypted_secrets(cluster: LiveCluster) -> None:
    cluster.scale_masters(3)
    cluster.await_masters(3, 2 * JOINED_SECONDS)
    read = "kubectl --kubeconfig /etc/kubernetes/admin.conf get secret hidden --output json"
    for master in cluster.masters():
        assert json.loads(cluster.succeed(master.instance_id, read))["data"] == {"word": "dmFsdWU="}


def test_a_master_that_is_cut_off_from_etcd_leaves_the_load_balancer(cluster: LiveCluster) -> None:
    """With --log-cli-level=INFO it shows how long that takes."""
    cluster.await_status(0)
    oldest = cluster.masters()[0].instance_id
    rules = [
        f"{chain} ! {side} lo -p tcp -m multiport --ports 2379,2380 -j DROP"
        for chain, side in (("INPUT", "-i"), ("OUTPUT", "-o"))
    ]
    updates = len(cluster.stack.admin.calls("ros", "UpdateStack"))
    cluster.succeed(oldest, "; ".join(f"iptables -I {rule}" for rule in rules))
    began = time.monotonic()
    cluster.stack.until(
        lambda: len(cluster.stack.admin.calls("ros", "UpdateStack")) > updates, 120, "SetBackends"
    )
    logging.getLogger("faults").info("out of the load balancer after %.0f s", time.monotonic() - began)
    cluster.succeed(oldest, "; ".join(f"iptables -D {rule}" for rule in rules))
    cluster.await_healthy(3)


def test_a_shrink_does_not_doubt_that_the_machines_which_it_deleted_are_gone(cluster: LiveCluster) -> None:
    reasons = set()

    def shrunk() -> bool:
        reasons.add(cluster.stack.progress(NAME)["condition"])
        return len(cluster.get("nodes")["items"]) == 1

    cluster.scale_masters(1)
    cluster.stack.until(answered(shrunk), JOINED_SECONDS, "one Node")
    cluster.await_masters(1, JOINED_SECONDS)
    assert "MachinesUnclear" not in reasons


def test_the_only_master_is_replaced_after_it_lost_its_controllers_and_its_node(cluster: LiveCluster) -> None:
    since, (master,) = datetime.now(UTC), cluster.masters()
    cluster.succeed(
        master.instance_id,
        "cd /etc/kubernetes/manifests && rm kube-controller-manager.yaml kube-scheduler.yaml",
    )
    cluster.kubectl("delete", "node", names.node_name(master.private_ip, master.instance_id))
    cluster.stack.until(lambda: "RestartControllers" in cluster.steps(since), 600, "RestartControllers")
    cluster.stack.until(lambda: "DeleteMachine" in cluster.steps(since), JOINED_SECONDS, "the replacement")
    cluster.await_masters(1, JOINED_SECONDS)

    assert cluster.masters()[0].instance_id != master.instance_id
    assert cluster.get("secret", "hidden")["data"] == {"word": "dmFsdWU="}
