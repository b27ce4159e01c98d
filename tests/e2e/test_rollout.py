"""`wdrip apply` replaces the only master and a pool's machine, while a client writes continuously.

The pool has no `strategy`. The last tests edit it, and give it a machine that must not be replaced.
"""

import json
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime

import pytest
import yaml

from tests.e2e.database import Database
from tests.e2e.live_cluster import JOINED_SECONDS, POOL, LiveCluster, answered
from tests.e2e.serving import busybox_image, reach_by_name, serving_cluster
from tests.e2e.stack import Stack
from tests.e2e.writer import Writer
from wdrip import names

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(1800)]

NAME = "changed"
SAN = "api.example.com"

_KUBELET = "grep -o 'containerLogMaxSize: 51Mi' /var/lib/kubelet/config.yaml"
_API_SERVER = f"""
grep -o -e '--max-requests-inflight=801' /etc/kubernetes/manifests/kube-apiserver.yaml
openssl s_client -connect 127.0.0.1:6443 </dev/null 2>/dev/null | openssl x509 -noout -text | grep -o {SAN}
"""


@dataclass(frozen=True)
class Changed:
    """A cluster after the change."""

    cluster: LiveCluster
    began: datetime
    old_master: str
    old_worker: str
    writer: Writer


@pytest.fixture(scope="module")
def changed(stack: Stack, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Changed]:
    folder = tmp_path_factory.mktemp(NAME)
    with serving_cluster(stack, folder, NAME) as cluster:
        (master,), (worker,) = cluster.masters(), cluster.machines(names.ROLE_WORKER)
        patch = json.dumps({"spec": {"labels": {"tier": "web"}}})
        cluster.kubectl("patch", "nodepool", POOL, "--type", "merge", "--patch", patch)
        stack.until(lambda: bool(cluster.ready_nodes("tier=web")), 60, "the pool's new label on its Node")
        assert cluster.ready_nodes("tier=web") == [names.node_name(worker.private_ip, worker.instance_id)]
        cluster.kubectl("label", "nodes", "--all", "example.com/by-hand=yes")
        file = folder / f"{NAME}.yaml"
        config = yaml.safe_load(file.read_text())
        config["sans"].append(SAN)
        config["kubernetes"]["apiServer"] = {"extraArgs": {"max-requests-inflight": 801}}
        config["kubernetes"]["kubelet"] = {"containerLogMaxSize": "51Mi"}
        file.write_text(yaml.safe_dump(config))
        began = datetime.now(UTC)
        try:
            with Writer(cluster.kubeconfig) as writer:
                stack.wdrip("apply", "--config", str(file), "--yes", seconds=2 * JOINED_SECONDS)
        finally:
            sys.stdout.write(stack.wdrip("get", "-r", "operations", "-n", NAME).out)
            sys.stdout.write(f"the longest silence of the API was {writer.longest_silence():.1f} s\n")
        yield Changed(cluster, began, master.instance_id, worker.instance_id, writer)


def test_no_acknowledged_write_is_lost(changed: Changed) -> None:
    assert changed.writer.acknowledged > 100
    assert changed.writer.lost() == []


def test_new_machines_have_the_new_configuration(changed: Changed) -> None:
    cluster = changed.cluster
    cluster.await_masters(1, 60)
    cluster.await_pool(POOL, 1, 60)
    (master,), (worker,) = cluster.masters(), cluster.machines(names.ROLE_WORKER)
    assert not {master.instance_id, worker.instance_id} & {changed.old_master, changed.old_worker}
    assert cluster.succeed(master.instance_id, _API_SERVER).split() == ["--max-requests-inflight=801", SAN]
    for machine in (master, worker):
        assert "51Mi" in cluster.succeed(machine.instance_id, _KUBELET)
    assert len(reach_by_name(cluster)) == 2


def test_new_master_is_checked_before_the_old_one_leaves(changed: Changed) -> None:
    order = ["CheckMaster", "Drain", "MoveLeader", "RemoveMember", "GrowPools", "ShrinkPool"]
    assert [step for step in changed.cluster.steps(changed.began) if step in order] == order


def test_labels_that_a_user_set_move_to_the_new_nodes(changed: Changed) -> None:
    assert len(changed.cluster.ready_nodes("example.com/by-hand=yes")) == 2


def test_everything_is_up_to_date_and_the_same_file_changes_nothing(changed: Changed) -> None:
    cluster = changed.cluster
    for kind, name in (("masterset", "masterset"), ("nodepool", POOL)):
        assert cluster.get(kind, name)["status"]["upToDateReplicas"] == 1
    file = cluster.kubeconfig.with_name(f"{NAME}.yaml")
    plan = json.loads(cluster.stack.wdrip("apply", "--config", str(file), "--plan", "-o", "json").out)
    assert (plan["differences"], plan["stages"]) == ([], [])


def test_edit_of_the_pools_kubelet_arguments_arrives(changed: Changed) -> None:
    cluster = changed.cluster
    assert "strategy" not in cluster.get("nodepool", POOL)["spec"]
    patch = json.dumps({"spec": {"kubeletArguments": {"max-pods": "64"}}})
    cluster.kubectl("patch", "nodepool", POOL, "--type", "merge", "--patch", patch)

    def has_arrived() -> bool:
        nodes = cluster.get("nodes", "-l", f"{names.TAG_NODE_POOL}={POOL}")["items"]
        return [node["status"].get("capacity", {}).get("pods") for node in nodes] == ["64"]

    cluster.stack.until(answered(has_arrived), JOINED_SECONDS, "the pool's only Node to have the argument")
    cluster.await_pool(POOL, 1, JOINED_SECONDS)
    assert cluster.get("nodepool", POOL)["status"]["upToDateReplicas"] == 1
    assert len(reach_by_name(cluster)) == 2


def test_local_volume_survives_a_pool_edit_and_a_broken_kubelet_until_a_user_consents(
    changed: Changed,
) -> None:
    cluster = changed.cluster
    database = Database.start(cluster, "orders", POOL, busybox_image())
    patch = json.dumps({"spec": {"kubeletArguments": {"max-pods": "42"}}})
    cluster.kubectl("patch", "nodepool", POOL, "--type", "merge", "--patch", patch)
    database.await_report()
    database.assert_undisturbed()

    database.break_kubelet()
    database.await_machine_beside()
    assert {"RestartServices", "Reboot"} <= set(cluster.steps(database.started))
    database.await_report()
    database.assert_data_is_intact()

    database.give_up()
    (node,) = cluster.ready_nodes(f"{names.TAG_NODE_POOL}={POOL}")
    assert cluster.get("node", node)["status"]["capacity"]["pods"] == "42"
