"""Worker nodes reconnect to the recovered control plane; one that fails does not delay the others."""

from datetime import UTC, datetime, timedelta
from time import monotonic

import pytest

from activities.recovery.workers import RecoveryWorkers
from activities.tasks import RecoverTask
from tests.activities.recovery.recoveries import Recovery
from tests.activities.scripted import node_item
from tests.world.addons import addon_item
from wdrip import names
from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.cluster.record import Versions

BEFORE = "2026-01-01T00:00:00.000000Z"
AHEAD = (datetime.now(UTC) + timedelta(hours=8)).isoformat()


@pytest.fixture
def workers(recovery: Recovery) -> RecoveryWorkers:
    """Two running workers, a stopped one and a master."""
    recovery.add("i-a", names.ROLE_WORKER)
    recovery.add("i-b", names.ROLE_WORKER)
    recovery.add("i-off", names.ROLE_WORKER, "Stopped")
    recovery.add("i-m", names.ROLE_MASTER)
    return RecoveryWorkers(recovery.cloud.clients())


@pytest.fixture
def in_place_task(recovery: Recovery) -> RecoverTask:
    return recovery.task(recovery.back_up())


def node(recovery: Recovery, instance_id: str) -> str:
    return names.node_name(recovery.cloud.machines.machines[instance_id].private_ip, instance_id)


def report_node(recovery: Recovery, instance_id: str, renewed: str, ready: str = "True") -> None:
    name = node(recovery, instance_id)
    recovery.cloud.api.node_items[name] = node_item(name, ready)
    recovery.cloud.api.leases[name] = renewed


def test_each_running_worker_is_restarted_and_failures_are_reported(
    recovery: Recovery, workers: RecoveryWorkers, in_place_task: RecoverTask
) -> None:
    recovery.cloud.machines.broken = {"i-b"}
    (problem,) = recovery.run(workers.restart_worker_services, in_place_task)
    assert problem.startswith("i-b: restart-services on i-b")
    assert sorted(recovery.operations()) == [("i-a", "restart-services"), ("i-b", "restart-services")]
    assert recovery.cloud.api.changes == [("delete pods", "kube-system", "k8s-app=kube-proxy")]


def test_hung_worker_does_not_delay_the_others(
    recovery: Recovery, workers: RecoveryWorkers, in_place_task: RecoverTask, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("activities.recovery.workers.DELIVERY_TIMEOUT", timedelta(seconds=0.1))
    recovery.cloud.machines.hung = {"i-b"}
    begun = monotonic()
    (problem,) = recovery.run(workers.restart_worker_services, in_place_task)
    assert "did not start" in problem
    assert monotonic() - begun < 30
    assert recovery.cloud.api.changes == [("delete pods", "kube-system", "k8s-app=kube-proxy")]


@pytest.mark.parametrize(("etcd", "restarted"), [("3.4.23", True), ("3.7.4", False)])
def test_coredns_is_restarted_only_if_etcd_cannot_bump_revisions(
    recovery: Recovery, workers: RecoveryWorkers, in_place_task: RecoverTask, etcd: str, restarted: bool
) -> None:
    has = Versions(kubernetes="1.20.2", etcd=etcd, runtime="1.6.20")
    record = recovery.record.model_copy(update={"actual": has})
    recovery.objects[names.cluster_key(record.name)] = record.model_dump_json(by_alias=True).encode()
    recovery.cloud.api.system["deployments"] = {"coredns": addon_item("coredns")}
    recovery.run(workers.restart_worker_services, in_place_task)
    template = recovery.cloud.api.system["deployments"]["coredns"]["spec"]["template"]
    assert ("metadata" in template) == restarted


def keep_renewing(recovery, instance_ids, hours_ahead=0):
    """Let these kubelets renew their leases before each read."""
    read = recovery.cloud.api.list_node_leases

    def renew_and_read():
        now = datetime.now(UTC) + timedelta(hours=hours_ahead)
        recovery.cloud.api.leases |= {node(recovery, one): now.isoformat() for one in instance_ids}
        return read()

    recovery.cloud.api.list_node_leases = renew_and_read


@pytest.mark.parametrize("hours_ahead", [0, -8, 8])
def test_workers_are_back_once_they_have_renewed_their_leases(recovery, workers, in_place_task, hours_ahead):
    report_node(recovery, "i-a", BEFORE)
    report_node(recovery, "i-b", BEFORE)
    keep_renewing(recovery, ("i-a", "i-b"), hours_ahead)
    recovery.cloud.api.down = 1
    assert recovery.run(workers.await_workers, in_place_task) == ""


@pytest.mark.parametrize(
    ("renewed", "ready"),
    [(BEFORE, "True"), (AHEAD, "True"), (BEFORE, "False")],
    ids=["silent since", "silent, and its clock was ahead", "not ready"],
)
def test_restored_node_status_alone_does_not_count_as_ready(
    recovery, run_late, workers, in_place_task, renewed, ready
):
    report_node(recovery, "i-a", BEFORE)
    report_node(recovery, "i-b", renewed, ready)
    keep_renewing(recovery, ("i-a",) if ready == "True" else ("i-a", "i-b"))
    late = run_late(workers.await_workers, in_place_task)
    assert f"not back: {node(recovery, 'i-b')};" in late


def test_kube_proxy_is_restarted_within_its_pods_when_new_pods_would_be_refused(
    recovery, workers, in_place_task
):
    def down(path, manifest):
        raise TemporaryError('failed calling webhook "guard.example.com": no endpoints available')

    recovery.cloud.api.admit = down
    assert recovery.run(workers.restart_worker_services, in_place_task) == ()
    assert recovery.cloud.api.changes == []
    assert {where for where, name in recovery.operations() if name == "restart-watchers"} == {"i-a", "i-b"}


def test_kube_proxy_keeps_its_pods_when_a_rule_admits_other_pods_but_not_them(
    recovery, workers, in_place_task
):
    def no_host_network(path, manifest):
        if manifest["spec"].get("hostNetwork"):
            raise PermanentError('violates PodSecurity "baseline:latest": host namespaces')

    proxy = addon_item("kube-proxy")
    proxy["spec"]["template"]["spec"]["hostNetwork"] = True
    recovery.cloud.api.system["daemonsets"] = {"kube-proxy": proxy}
    recovery.cloud.api.admit = no_host_network
    assert recovery.run(workers.restart_worker_services, in_place_task) == ()
    assert recovery.cloud.api.changes == []
    assert {where for where, name in recovery.operations() if name == "restart-watchers"} == {"i-a", "i-b"}


@pytest.mark.parametrize(("etcd", "restarted"), [("3.4.23", True), ("3.7.4", False)])
def test_coredns_containers_are_restarted_only_if_etcd_cannot_bump_revisions(
    recovery, workers, in_place_task, etcd, restarted
):
    def down(path, manifest):
        raise TemporaryError('failed calling webhook "guard.example.com": no endpoints available')

    has = Versions(kubernetes="1.20.2", etcd=etcd, runtime="1.6.20")
    record = recovery.record.model_copy(update={"actual": has})
    recovery.objects[names.cluster_key(record.name)] = record.model_dump_json(by_alias=True).encode()
    recovery.cloud.api.admit = down
    recovery.run(workers.restart_worker_services, in_place_task)
    assert ("coredns" in recovery.script("restart-watchers")) == restarted


def test_the_new_masters_kube_proxy_is_not_replaced(recovery, workers):
    task = recovery.task(recovery.back_up(), recovery.add("i-new", names.ROLE_MASTER))
    recovery.run(workers.restart_worker_services, task)
    spared = node(recovery, "i-new")
    assert recovery.cloud.api.changes == [("delete pods", "kube-system", "k8s-app=kube-proxy", spared)]
