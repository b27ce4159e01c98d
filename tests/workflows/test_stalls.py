"""The workflow notifies users of a stall once, also while a step runs, and not of every retry."""

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

import pytest

from starters.view.follow import is_over
from tests.receivers import Hook, running_hook
from tests.workflows.receivers import notify
from tests.world.effects import Effects
from tests.world.examples import example_config
from tests.world.existing import add_running_cluster
from tests.world.stage import Stage
from tests.world.world import Fault
from wdrip.errors import Denial, PermanentError
from wdrip.models.api.conditions import Reason
from wdrip.models.backup.health import BackupHealth
from wdrip.models.base.refusal import Refusal, RefuserKind, with_refusal
from wdrip.models.events.alerts import PATIENCE
from wdrip.models.reconcile.step_kind import StepKind
from workflows.cluster.workflow import Cluster


@pytest.fixture
def hook() -> Iterator[Hook]:
    with running_hook() as running_one:
        yield running_one


def stalls(hook: Hook) -> list[tuple[str, bool]]:
    return [(item["subject"], item["resolved"]) for item in hook.events() if item["reason"] == "Stalled"]


async def test_a_stall_during_a_step_is_announced_and_the_step_continues(stage: Stage, hook: Hook) -> None:
    notify(stage, hook)
    await stage.start_running()
    world = stage.world
    world.fail("grow_pools", Fault.HANGS)
    world.cluster.in_stock = False
    world.cluster.apply_pool("blue", 1)
    await stage.until_called("grow_pools")
    world.cluster.advance(timedelta(minutes=31))
    await stage.until_seen("the stall", lambda: bool(stalls(hook)))
    observations = world.looks.count("observe")
    await stage.until_seen("another watch", lambda: world.looks.count("observe") > observations + 2)

    assert stalls(hook) == [("nodepool/blue", False)]
    assert world.calls.count("grow_pools") == 1
    assert "GrowPools" not in [operation.what for operation in await stage.operations()]
    assert not is_over(await stage.progress())


@pytest.mark.long
async def test_backups_that_fail_during_a_long_step_are_announced(stage: Stage, hook: Hook) -> None:
    notify(stage, hook)
    world = stage.world
    state = add_running_cluster(world, example_config(stage.name))
    state.reconcile.backups, state.reconcile.backups_seen = (
        world.backup_health,
        datetime.now(UTC) - timedelta(hours=1),
    )
    world.backup_health = BackupHealth(ok=False, reason=Reason.BACKUP_BAD, message="it is damaged")
    world.fail("grow_pools", Fault.HANGS)
    world.cluster.apply_pool("blue", 1)
    await stage.client.start_workflow(Cluster.run, state, id=stage.name, task_queue=stage.name)
    await stage.until_seen("the notification", lambda: bool(hook.events()), 200)

    assert [item["reason"] for item in hook.events()] == [Reason.BACKUP_BAD]
    assert (world.calls.count("grow_pools"), world.memories[stage.name].memory.is_healthy) == (1, False)


@pytest.mark.long
async def test_a_late_delta_that_arrives_pages_nobody(stage: Stage, hook: Hook) -> None:
    notify(stage, hook)
    world, good = stage.world, stage.world.backup_health
    world.backup_health = BackupHealth(ok=False, reason=Reason.RECORDING_BEHIND, message="no delta")
    await stage.start_running()

    def is_healthy() -> bool:
        return world.memories[stage.name].memory.is_healthy

    await stage.until_seen("the problem", lambda: not is_healthy())
    world.backup_health = good
    await stage.until_seen("its end", is_healthy, PATIENCE.total_seconds() - 30)
    assert hook.events() == []


async def test_the_cause_reaches_the_attempt_when_the_whole_activity_fails(stage: Stage, monkeypatch) -> None:
    refusal = Refusal(RefuserKind.QUOTA, "small", "no more pods")

    def deny(*_arguments) -> None:
        raise with_refusal(PermanentError("no money").denied(Denial.ACCOUNT), refusal)

    await stage.start_running()
    monkeypatch.setattr(Effects, "of", deny)
    stage.world.cluster.apply_pool("blue", 1)

    def list_attempts():
        return stage.world.memories[stage.name].memory.attempts

    await stage.until_seen("an attempt", lambda: bool(list_attempts()))
    assert (list_attempts()[0].detail, list_attempts()[0].cause.denial) == ("no money", Denial.ACCOUNT)
    assert list_attempts()[0].refusal == refusal


async def test_a_sold_out_pool_reports_its_first_failure_and_its_stall(stage: Stage, hook: Hook) -> None:
    notify(stage, hook)
    await stage.start_running()
    world = stage.world
    world.cluster.in_stock = False
    world.cluster.apply_pool("blue", 3)
    await stage.until_seen("a retry", lambda: world.calls.count("grow_pools") > 1)
    world.cluster.advance(timedelta(minutes=31))
    await stage.until_seen("the stall", lambda: bool(stalls(hook)))

    assert [item["reason"] for item in hook.events()] == ["GrowPools", "Stalled"]
    assert not is_over(await stage.progress())


async def test_a_join_that_keeps_failing_is_reported_once(stage: Stage, hook: Hook) -> None:
    notify(stage, hook)
    await stage.start_running()
    world = stage.world
    world.fail("join_worker", Fault.REFUSED)
    (host,) = world.cluster.start_workers("blue", 1)
    world.cluster.fast_forward(200)
    with world.cluster.changed:
        world.cluster.break_machine(host.id)
        host.fault = StepKind.DELETE_MACHINE

    def is_deleted() -> bool:
        world.cluster.tick()
        return host.id not in world.cluster.hosts

    await stage.until_seen("the deletion", is_deleted)
    world.cluster.fast_forward(0)
    # Messages are sent in order, so this one follows those about the joins.
    world.cluster.in_stock = False
    world.cluster.apply_pool("blue", 3)
    await stage.until_seen("the launch", lambda: "GrowPools" in [item["reason"] for item in hook.events()])

    assert world.calls.count("join_worker") == 3
    assert [item["reason"] for item in hook.events()].count("JoinWorker") == 1


async def test_the_end_of_a_stall_is_announced_while_a_paused_master_is_broken(
    stage: Stage, hook: Hook
) -> None:
    notify(stage, hook)
    await stage.start_running(3)
    cluster = stage.world.cluster
    master = cluster.masters()[1]
    cluster.nodes[master.node_name].paused, master.status = True, "Stopped"
    cluster.in_stock = False
    cluster.apply_pool("blue", 1)
    await stage.until_seen("a retry", lambda: stage.world.calls.count("grow_pools") > 1)
    cluster.advance(timedelta(minutes=31))
    await stage.until_seen("the stall", lambda: bool(stalls(hook)))
    cluster.apply_pool("blue", 0)
    await stage.until_seen("its end", lambda: len(stalls(hook)) > 1)

    assert stalls(hook) == [("nodepool/blue", False), ("nodepool/blue", True)]
