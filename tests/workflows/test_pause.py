"""The updates `pause` and `resume`."""

from datetime import UTC, datetime, timedelta

import pytest

from tests.workflows.recovery.helpers import (
    NEWEST,
    lose_masters,
    prepare,
    refusal_of,
    running,
    start,
    until_condition,
    until_logged,
    until_progress,
    until_recovery_ends,
)
from tests.world import recovery_activities
from tests.world.stage import Stage
from tests.world.world import Fault
from wdrip import names
from wdrip.models.api.conditions import Reason
from wdrip.models.cluster.settings import Settings
from wdrip.models.config.maintenance import MaintenanceWindow
from wdrip.models.reconcile.pause import Pause
from wdrip.planning.recovery.approval import AutoApproval
from workflows.cluster.state import MachinesToRetire


def paused_state(stage, seconds=7200, **sizes):
    state, now = prepare(stage, **sizes), datetime.now(UTC)
    state.record.pause = Pause(since=now, until=now + timedelta(seconds=seconds))
    return state


async def until_passes(stage, count=2):
    seen = stage.world.looks.count("observe")
    for number in range(1, count + 1):
        stage.world.cluster.tick()
        await stage.until_seen("a pass", lambda: stage.world.looks.count("observe") >= seen + number)  # noqa: B023


async def test_pause_holds_a_step_until_resume(stage: Stage):
    await running(stage)
    assert "is not paused" in await refusal_of(stage.resume(), "name")
    for seconds in (0, -1, 8 * 86_400, 10**30):
        await refusal_of(stage.pause(seconds), "seconds")
    await stage.pause(reason="a new\ndisk")
    assert stage.world.index[stage.name].pause.reason == "a new disk"
    assert "paused until" in " ".join((await stage.scale(3)).notes)
    first = (await until_condition(stage, Reason.PAUSED)).pause
    assert "launch_master" not in stage.world.calls
    shown = {pair.key.name: pair.value for pair in (await stage.handle.describe()).typed_search_attributes}
    assert shown[names.SEARCH_OPERATION] == "Paused"

    await stage.pause(60 * 60 * 5)
    longer = (await stage.progress()).pause
    assert (longer.since, longer.reason) == (first.since, first.reason)
    assert longer.until > first.until + timedelta(hours=2)

    await stage.resume()
    await stage.until_called("launch_master")
    assert stage.world.index[stage.name].pause is None
    asked = [(done.what, done.by) for done in await stage.operations() if done.what in ("pause", "resume")]
    assert asked == [("pause", "a test"), ("pause", "a test"), ("resume", "a test")]


async def test_pause_of_an_idle_cluster_ends_by_itself(stage: Stage):
    await running(stage)
    await stage.pause(1)
    assert "expired" in (await until_logged(stage, "resume")).why
    await stage.until_seen("the end in the index", lambda: stage.world.index[stage.name].pause is None)


async def test_pause_begins_and_ends_while_the_record_cannot_be_written(stage: Stage):
    await running(stage)
    stage.world.fail("save_record", Fault.REFUSED)
    assert "not saved in the bucket yet" in " ".join((await stage.pause()).notes)
    stage.world.cluster.scale(3)
    await until_condition(stage, Reason.PAUSED)
    stage.world.fail("save_record", Fault.REFUSED)
    await stage.resume()
    await stage.until_called("launch_master")


async def test_step_that_was_decided_before_the_pause_does_not_begin(stage: Stage):
    await running(stage)
    stage.world.looks.clear()
    stage.world.fail("observe", Fault.HANGS)
    stage.world.cluster.scale(3)
    await stage.until_seen("a pass", lambda: "observe" in stage.world.looks)
    await stage.pause()
    stage.world.lift_faults()
    await until_condition(stage, Reason.PAUSED)
    assert "launch_master" not in stage.world.calls


@pytest.mark.long
async def test_running_join_ends_and_no_other_step_follows(stage: Stage):
    await running(stage)
    stage.world.fail("join_etcd", Fault.HANGS)
    stage.world.cluster.scale(3)
    await stage.until_called("join_etcd")
    assert "still running: Add" in " ".join((await stage.pause()).notes)
    assert stage.world.index[stage.name].pause is not None
    stage.world.lift_faults()
    await until_condition(stage, Reason.PAUSED)
    assert (await until_logged(stage, "JoinEtcd")).outcome == "done"
    assert "promote_member" not in stage.world.calls


async def test_pause_cancels_a_removal_that_is_still_draining(stage: Stage):
    await running(stage, workers=2)
    stage.world.fail("shrink_pool", Fault.HANGS)
    stage.world.cluster.apply_pool("blue", 1)
    await stage.until_called("shrink_pool")
    await stage.pause()
    assert (await until_logged(stage, "ShrinkPool")).detail == "preempted: the cluster was paused"


async def test_no_policy_recovers_a_paused_cluster_but_a_user_can(
    stage: Stage, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(recovery_activities, "decide_auto_approval", lambda *_, **__: AutoApproval("policy"))
    state = paused_state(stage)
    lose_masters(stage)
    stage.world.cluster.fast_forward(600)
    await start(stage, state)
    assert "paused" in (await until_condition(stage, Reason.APPROVAL_NEEDED)).waiting_for
    await stage.approve(NEWEST)
    recovered = await until_recovery_ends(stage)
    assert (recovered.failure, recovered.pause) == ("", state.record.pause)
    await stage.delete()
    assert "deleted" in await stage.result()


async def test_machines_that_a_recovery_stopped_are_deleted_only_after_the_pause(stage: Stage):
    state = paused_state(stage)
    state.retiring = MachinesToRetire(attempt_id="attempt", instance_ids=("i-old",))
    await start(stage, state)
    await until_progress(stage, lambda progress: progress.settled is not None)
    await until_passes(stage)
    assert "retire_old_machines" not in stage.world.calls
    await stage.resume()
    await stage.until_called("retire_old_machines")


async def test_window_whose_zone_has_the_opposite_sign_is_rejected(stage: Stage):
    await running(stage)
    window = MaintenanceWindow(schedule="0 2 * * 6", time_zone="Etc/GMT+8")
    update = stage.configure(Settings(maintenance_windows=[window]))
    assert "Asia/Shanghai" in await refusal_of(update, "maintenanceWindows.timeZone")


async def test_pause_and_windows_outlast_the_workflow(stage: Stage):
    await running(stage)
    window = MaintenanceWindow(schedule="0 2 * * 6", time_zone="America/Nuuk")
    await stage.configure(Settings(maintenance_windows=[window]))
    await stage.pause()
    await stage.handle.terminate("the Temporal database is lost")
    stage.world.cluster.scale(3)
    await stage.adopt()
    await until_condition(stage, Reason.PAUSED)
    assert stage.world.index[stage.name].config.maintenance_windows == [window]


@pytest.mark.long
async def test_pause_passes_to_the_next_run(short_runs: Stage):
    stage = short_runs
    await running(stage)
    await stage.pause()
    run_id = (await stage.handle.describe()).run_id
    stage.world.cluster.scale(3)
    while (await stage.handle.describe()).run_id == run_id:
        await until_passes(stage, 1)
    await until_condition(stage, Reason.PAUSED)
    assert "launch_master" not in stage.world.calls
