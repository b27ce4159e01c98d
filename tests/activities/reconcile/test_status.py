"""Writing statuses, finalizers and Events, on an in-memory cloud."""

from dataclasses import replace
from functools import partial
from typing import Any

import pytest

from activities.reconcile.status import StatusTask, write_status
from tests.activities.conftest import Run
from tests.activities.observation.observed_cluster import cloud, observe_once, record  # noqa: F401 - fixtures
from tests.activities.scripted import ScriptedCloud, budget_item, node_item, pod_item
from tests.activities.step_helpers import tags
from tests.world.planners import settled_plan
from wdrip import names
from wdrip.models.api.resources import POOL_FINALIZER
from wdrip.models.backup.health import BackupHealth
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.reconcile.attempt import MASTERS, Attempt, Outcome, pool_group
from wdrip.models.reconcile.decision import Wait
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.create.addons import report_healthy, report_unhealthy

# ruff: noqa: F811 - the imported fixtures are arguments


def test_status_is_written_once_and_the_finalizer_is_added(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    seen = observe_once(cloud, run, record)
    hold = Wait(message="waits for a test", reason_code="Testing")
    done = Attempt(
        subject="i-m2",
        group="masters",
        step=StepKind.PROMOTE_MEMBER,
        started=seen.observation.at,
        finished=seen.observation.at,
        outcome=Outcome.FAILED,
        detail="too slow",
    )
    task = StatusTask(
        record=record, observed=seen, memory=Memory(), plan=settled_plan(masters=hold), done=(done,)
    )
    for _ in range(2):
        run(partial(write_status, cloud.clients(), task))
    kinds = [change[0] for change in cloud.api.changes]
    assert sorted(kinds) == ["event", "event", "finalizers", "status", "status"]
    events = [change for change in cloud.api.changes if change[0] == "event"]
    assert events[0] == events[1]
    assert events[0][2:] == ("Warning", "PromoteMember i-m2 failed: too slow")
    assert cloud.api.pools["p"]["metadata"]["finalizers"] == [POOL_FINALIZER]
    assert cloud.api.masters is not None
    status = cloud.api.masters["status"]
    assert (status["replicas"], status["readyReplicas"], status["phase"]) == (2, 1, "Waiting")
    assert (status["observedGeneration"], status["message"]) == (2, "waits for a test")
    ready = next(condition for condition in status["conditions"] if condition["type"] == "Ready")
    assert (ready["status"], ready["reason"]) == ("False", "Testing")


@pytest.mark.parametrize("change", [{"future": 1}, {"reason": None}, {"status": "Perhaps"}])
def test_unparsable_condition_does_not_fail_the_pass(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, change: dict[str, Any]
) -> None:
    """By a newer version, or by another writer: the CRD does not even require a reason."""
    seen = observe_once(cloud, run, record)
    task = StatusTask(record=record, observed=seen, memory=Memory(), plan=settled_plan())
    written = {"type": "Other", "status": "True", "reason": "Because", **change}
    assert cloud.api.masters is not None
    for item in (cloud.api.masters, cloud.api.pools["p"]):
        item["status"] = {"conditions": [written]}
    run(partial(write_status, cloud.clients(), task))
    for entry in (cloud.api.masters, cloud.api.pools["p"]):
        assert "Ready" in {condition["type"] for condition in entry["status"]["conditions"]}


def test_events_carry_the_uid_that_kubectl_describe_needs(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    seen = observe_once(cloud, run, record)
    attempts = tuple(
        Attempt(
            subject="i-1",
            group=group,
            step=StepKind.REBOOT,
            started=seen.observation.at,
            finished=seen.observation.at,
            outcome=Outcome.DONE,
        )
        for group in (MASTERS, pool_group("p"), pool_group("gone"))
    )
    task = StatusTask(record=record, observed=seen, memory=Memory(), plan=settled_plan(), done=attempts)
    run(partial(write_status, cloud.clients(), task))
    assert [(item["kind"], item["name"], item.get("uid")) for item in cloud.api.involved] == [
        ("MasterSet", "masterset", "uid-masters"),
        ("NodePool", "p", "uid-p"),
        ("NodePool", "gone", None),
    ]


def test_status_reports_the_backup_health(cloud: ScriptedCloud, run: Run, record: ClusterRecord) -> None:
    seen = observe_once(cloud, run, record)
    health = BackupHealth(ok=False, reason="BackupTooOld", message="7 missed")
    task = StatusTask(record=record, observed=seen, memory=Memory(), plan=settled_plan(), backups=health)
    run(partial(write_status, cloud.clients(), task))
    assert cloud.api.masters is not None
    found = next(
        condition
        for condition in cloud.api.masters["status"]["conditions"]
        if condition["type"] == "BackedUp"
    )
    assert (found["status"], found["reason"], found["message"]) == ("False", "BackupTooOld", "7 missed")


def test_status_names_the_add_ons_that_a_recovery_left_unhealthy(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    seen = observe_once(cloud, run, record)
    task = StatusTask(record=record, observed=seen, memory=Memory(), plan=settled_plan())
    for health, status in (
        (report_unhealthy(["DaemonSet kube-proxy: does not exist"]), "False"),
        (report_healthy(), "True"),
    ):
        run(partial(write_status, cloud.clients(), replace(task, addons=health)))
        assert cloud.api.masters is not None
        conditions = {condition["type"]: condition for condition in cloud.api.masters["status"]["conditions"]}
        found = conditions["AddOnsRecovered"]
        assert (found["status"], found["reason"], found["message"]) == (status, health.reason, health.message)


def test_status_has_no_add_on_condition_without_a_recovery(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    task = StatusTask(
        record=record, observed=observe_once(cloud, run, record), memory=Memory(), plan=settled_plan()
    )
    run(partial(write_status, cloud.clients(), task))
    assert cloud.api.masters is not None
    assert "AddOnsRecovered" not in {
        condition["type"] for condition in cloud.api.masters["status"]["conditions"]
    }


def test_blocking_budget_is_reported_during_a_drain(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    machine = cloud.machines.add("i-w", tags(record), names.ROLE_WORKER, "p")
    node = names.node_name(machine.private_ip, "i-w")
    cloud.api.node_items[node] = node_item(node)
    cloud.api.pods = [pod_item("web", node, app="web")]
    cloud.api.budgets = [budget_item("stays", 0, app="web")]
    seen = observe_once(cloud, run, record)
    task = StatusTask(record=record, observed=seen, memory=Memory(), plan=settled_plan())
    run(partial(write_status, cloud.clients(), task))
    assert cloud.api.pools["p"]["status"]["blockingBudget"] == ""
    run(partial(write_status, cloud.clients(), replace(task, draining=("i-w",))))
    status = cloud.api.pools["p"]["status"]
    assert status["blockingBudget"] == "default/stays"
    assert "PodDisruptionBudget default/stays blocks default/web" in status["message"]


def test_terminating_pool_does_not_get_the_finalizer_again(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    cloud.api.pools["p"]["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
    seen = observe_once(cloud, run, record)
    task = StatusTask(record=record, observed=seen, memory=Memory(), plan=settled_plan())
    run(partial(write_status, cloud.clients(), task))
    assert "finalizers" not in [change[0] for change in cloud.api.changes]
    assert cloud.api.pools["p"]["status"]["phase"] == "Deleting"
