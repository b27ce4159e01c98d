"""`wdrip backup verify --full`, and what `wdrip status` shows of full drills and sandboxes."""

import json
from datetime import timedelta

import pytest
from rich.console import Console
from rich.tree import Tree

from starters import backup
from starters.client.status_models import ClusterHealth
from starters.view.status import add_sandboxes
from tests.starters.backups import NEWEST, cluster, user, worker  # noqa: F401 - fixtures
from tests.starters.statuses import NOW, facts, status_of
from wdrip.models.sandbox.drill import FullDrillResult, FullDrills, ObjectCounts
from wdrip.models.sandbox.machine import MACHINE_LIFETIME, Purpose, SandboxMachine

PASSED = FullDrillResult(
    date=NEWEST, finished_at=NOW, ok=True, restore_seconds=41.2, read=ObjectCounts(objects=300, secrets=7)
)
FAILED = FullDrillResult(date=NEWEST, finished_at=NOW, ok=False, reason="Restore etcd: [red]\x1b[2J")


def shown(**changes):
    status, tree = status_of(facts(**changes)), Tree("")
    add_sandboxes(tree, status, NOW)
    console = Console(width=300)
    with console.capture() as captured:
        console.print(tree)
    return status.health, captured.get()


def drills(result, problem=""):
    return FullDrills(cluster_uid="u1", last_started=NOW, result=result, problem=problem)


@pytest.mark.parametrize(
    ("latest", "health", "text"),
    [
        (None, ClusterHealth.HEALTHY, "last full drill: none"),
        (drills(PASSED), ClusterHealth.HEALTHY, f"passed with backup {NEWEST}: restored in 41 s"),
        (drills(PASSED, "no stock"), ClusterHealth.HEALTHY, "the latest attempt had no verdict: no stock"),
        (drills(FAILED), ClusterHealth.UNHEALTHY, r"Restore etcd: [red]\x1b[2J"),
    ],
)
def test_status_shows_the_verdict_and_only_a_failure_is_unhealthy(latest, health, text):
    found, printed = shown(full_drills=latest)
    assert found is health
    assert text in printed


def test_status_shows_a_sandbox_with_its_cost_and_stays_healthy():
    since = NOW - timedelta(minutes=3)
    machine = SandboxMachine(
        cluster_uid="u1",
        purpose=Purpose.OBJECTS,
        instance_type="ecs.c6.xlarge",
        instance_id="i-9",
        since=since,
        release_at=since + MACHINE_LIFETIME,
    )
    health, printed = shown(sandboxes=[machine])
    assert health is ClusterHealth.HEALTHY
    assert "i-9 (ecs.c6.xlarge), billed for 3 min, released in 1 h 57 min at the latest" in printed


@pytest.mark.usefixtures("worker")
def test_the_exit_code_is_the_verdict(user, cluster, capsys):  # noqa: F811
    assert backup.main(["verify", cluster, "--full"]) == 0
    assert f"the full drill passed with backup {NEWEST}: restored in" in capsys.readouterr().out

    user.world.bad_backups.add(NEWEST)
    assert backup.main(["verify", cluster, "--full", "-o", "json"]) == 1
    captured = capsys.readouterr()
    assert json.loads(captured.out)["ok"] is False
    assert f"failed with backup {NEWEST}: Restore etcd: it does not restore" in captured.err


def test_a_policy_of_less_than_an_hour_is_rejected(cluster, worker, capsys):  # noqa: F811
    assert backup.main(["policy", cluster, "--set", "fullDrillEverySeconds=60"]) == 2
    assert "is less than an hour" in capsys.readouterr().err
