"""Status, notifications, metrics, the Web UI and the commands that wait agree on what needs a user."""

import asyncio
from datetime import UTC, datetime, timedelta

import pytest

from activities.metrics.series import OBSERVATIONS
from activities.reconcile.reconcile import reconcile
from activities.reconcile.tasks import Pass, PassTask
from starters.client.health import Facts, build_status
from starters.client.status_models import ClusterHealth, ClusterStatus
from starters.view.follow import is_over
from tests.workflows.recovery.helpers import start
from tests.world.access import SimulatedAccess
from tests.world.examples import example_config
from tests.world.existing import add_running_cluster
from tests.world.stage import ENOUGH_SECONDS, POLL_SECONDS, Stage
from tests.world.world import World
from wdrip import names
from wdrip.models.api.conditions import Reason
from wdrip.models.base.event_kind import EventKind
from wdrip.models.change_state.change import ChangePhase
from wdrip.models.cluster.progress import ChangeProgress, Progress
from wdrip.models.cluster.record import Phase
from wdrip.models.events.alerts import PATIENCE, Alerts
from wdrip.models.reconcile.decision import Act, Settled, Wait
from wdrip.models.reconcile.network_check import NetworkCheck
from wdrip.planning.events.messages import compose, describe_event
from wdrip.planning.pools.scale import plan_pool
from workflows.cluster.state import RECONCILE

NOW = datetime(2026, 1, 2, tzinfo=UTC)
RETRIED = [
    Reason.FAULT,
    Reason.JOIN_FAILED,
    Reason.TAGS_MISSING,
    Reason.COMMANDS_REFUSED,
    Reason.SIZES_NOT_WRITTEN,
    Reason.REQUEST_REFUSED,
]
STOPPED = [Reason.ROLLOUT_STOPPED, Reason.NODE_PAUSED, Reason.REFUSED]
HARMLESS = [Reason.WAITING_FOR_WORKLOADS, Reason.JOINING, "OfANewerVersion"]


def held(machine: str) -> Wait:
    message = f"{machine} has claim db/data of pod db/pg-0; run `kubectl annotate node {machine} consent`"
    return Wait(message=message, reason_code=Reason.MACHINE_HELD, subject=machine)


def waiting(reason: str, **more) -> Progress:
    return Progress(operation=RECONCILE, phase=Phase.RUNNING, condition=reason, waiting_for="why", **more)


class Cluster:
    """A simulated cluster with the empty pools `a`, `b` and `c`, and its views after a real pass."""

    def __init__(self) -> None:
        self.world, self.metrics = World(), {}
        add_running_cluster(self.world, example_config("k8s"))
        for name in "abc":
            self.world.cluster.apply_pool(name, 0)

    def run_pass(self) -> Pass:
        return reconcile(SimulatedAccess(self.world), PassTask(cluster=self.world.index["k8s"].key))

    def status(self, progress: Progress | None = None) -> ClusterStatus:
        stored = self.world.memories["k8s"]
        facts = Facts(self.world.index["k8s"], progress, observed_at=stored.at, memory=stored.memory)
        return build_status(facts, None, "test", stored.at)

    def put_metrics(self, _name, _uid, samples) -> None:
        self.metrics = {sample.metric: sample.value for sample in samples}


@pytest.fixture
def cluster(monkeypatch) -> Cluster:
    cluster = Cluster()
    monkeypatch.setattr(OBSERVATIONS, "enabled", True)
    monkeypatch.setattr(OBSERVATIONS, "put", cluster.put_metrics)
    return cluster


@pytest.fixture
def waits(monkeypatch) -> dict[str, Wait]:
    """What the planner decides for a pool, by its name. Other pools are planned as usual."""
    waits = {}
    monkeypatch.setattr(
        "wdrip.planning.pools.scale.plan_pool",
        lambda plane, pool, *more: (
            (waits[pool.name],) if pool.name in waits else plan_pool(plane, pool, *more)
        ),
    )
    return waits


@pytest.mark.parametrize("behind", [Wait, Act])
@pytest.mark.parametrize("reason", [*RETRIED, *STOPPED, Reason.MACHINE_HELD, *HARMLESS])
def test_all_views_agree_while_another_pool_is_chosen(cluster, waits, reason, behind):
    cluster.world.cluster.apply_pool("a", 1)
    waits["b"] = Wait(message="look at pool b", reason_code=reason)
    if behind is Wait:
        waits["a"] = Wait(message="a machine starts")
    result, status = cluster.run_pass(), cluster.status()
    assert isinstance(result.decision, behind)
    assert result.decision != waits["b"]
    views = [
        status.health is ClusterHealth.UNHEALTHY,
        "waits: look at pool b" in status.reasons,
        (EventKind.UNHEALTHY, reason) in [(problem.kind, problem.reason) for problem in result.problems],
        cluster.metrics[names.METRIC_ACTION_NEEDED],
    ]
    assert views == [reason not in HARMLESS] * 4

    waits.clear()
    assert not cluster.run_pass().problems
    assert cluster.status().health is not ClusterHealth.UNHEALTHY
    assert not cluster.metrics[names.METRIC_ACTION_NEEDED]


@pytest.mark.parametrize("reason", [*RETRIED, *STOPPED, *HARMLESS])
def test_commands_wait_as_long_as_wdrip_retries(cluster, reason):
    cluster.run_pass()
    with_deadline = waiting(reason, waiting_until=NOW)
    expected = ClusterHealth.PROGRESSING if reason in HARMLESS else ClusterHealth.UNHEALTHY
    assert cluster.status(with_deadline).health is expected
    assert not is_over(with_deadline)
    assert is_over(waiting(reason)) == (reason in STOPPED)


def test_a_change_is_followed_to_its_end_despite_a_stopped_rollout():
    change = ChangeProgress(id="1", summary="", phase=ChangePhase.STOPPING, description="", stages=[])
    assert not is_over(waiting(Reason.ROLLOUT_STOPPED, change=change))


def test_a_held_machine_hides_no_other_wait_and_leaves_the_cluster_settled(cluster, waits):
    waits["a"] = held("i-1")
    assert cluster.run_pass().decision == Settled()
    waits["b"] = Wait(message="a machine starts")
    assert cluster.run_pass().decision == waits["b"]


def test_a_held_master_leaves_the_masters_settled(cluster, monkeypatch):
    monkeypatch.setattr("wdrip.planning.reconcile.decide.plan_masters", lambda *_: [held("i-1")])
    result = cluster.run_pass()
    assert (result.decision, result.masters_settled) == (Settled(), True)
    assert EventKind.UNHEALTHY not in result.unknown
    assert cluster.world.statuses[-1].plan.masters.reason_code == Reason.MACHINE_HELD


def test_a_machine_stays_held_while_the_cluster_cannot_be_read(cluster, waits):
    waits["a"] = held("i-1")
    cluster.run_pass()
    waits.clear()
    cluster.world.cluster.set_unreachable()
    assert [action.subject for action in cluster.run_pass().actions_needed] == ["i-1"]


def test_each_held_machine_is_announced_at_once_in_full_and_only_once(cluster, waits):
    alerts = Alerts()

    def announce(after: timedelta) -> str:
        result = cluster.run_pass()
        events = alerts.observe(result.problems, result.unknown, NOW + after)
        items = [describe_event("k8s", event, "en", "") for event in events]
        return compose(items, "en").text if items else ""

    waits.update(a=Wait(message="bad spec", reason_code=Reason.REFUSED), b=held("i-1"), c=held("i-2"))
    first, second = announce(timedelta()), announce(PATIENCE)
    assert [wait.message in first for wait in waits.values()] == [False, True, True]
    assert [wait.message in second for wait in waits.values()] == [True, False, False]
    del waits["b"]
    assert announce(2 * PATIENCE).startswith("[wdrip] k8s: i-1 is no longer held\n")


def test_a_blocked_pod_network_is_announced_at_once_and_delays_no_step(cluster, monkeypatch):
    def run_pass(**state) -> Pass:
        check = NetworkCheck(
            requested=NOW, instance_id="i-1", between=("i-" + "1" * 20, "192.168.100.100"), **state
        )
        monkeypatch.setattr("wdrip.planning.facts.symptoms.update_network_check", lambda *_: check)
        return cluster.run_pass()

    assert run_pass(invocation="t-1").measures_load
    writes = len(cluster.world.statuses)
    result = run_pass(failures=2)
    assert (result.decision, cluster.status().health) == (Settled(), ClusterHealth.UNHEALTHY)
    assert len(cluster.world.statuses) == writes + 1
    (event,) = Alerts().observe(result.problems, result.unknown, NOW)
    assert event.reason == Reason.POD_NETWORK_BLOCKED
    for text in (describe_event("k8s", event, "zh", "").what, *cluster.status().reasons):
        assert "UDP port 4789" in text
        assert text.endswith("firewalls")
    assert not run_pass(passed=True).problems
    cluster.world.cluster.apply_pool("a", 1)
    assert isinstance(run_pass(failures=2).decision, Act)


async def test_the_web_ui_shows_a_held_machine_and_commands_finish(stage: Stage, waits):
    waits["blue"] = held("i-1")
    await start(stage, add_running_cluster(stage.world, example_config(stage.name), workers=1))
    await stage.until_seen("a pass", lambda: bool(stage.world.statuses))
    async with asyncio.timeout(ENOUGH_SECONDS):
        while not is_over(progress := await stage.progress()) or progress.settled is None:
            await asyncio.sleep(POLL_SECONDS)
    assert not progress.needs_user
    details = (await stage.handle.query("__temporal_workflow_metadata")).current_details
    assert f"your action is needed (MachineHeld): {waits['blue'].message}" in details.replace("\\", "")
