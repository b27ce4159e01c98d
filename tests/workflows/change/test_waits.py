"""A change that cannot go on: it stops at its deadline, and holds up no healing until then."""

from datetime import UTC, datetime, timedelta

import pytest

from tests.workflows.change.helpers import ARGUMENT, apply, config_of, record_of, running, until_ended
from tests.workflows.recovery.helpers import prepare, start, until_condition, until_waiting_for
from tests.workflows.visibility import current_details
from tests.world.access import SimulatedAccess
from tests.world.change_activities import NEW
from tests.world.stage import Stage
from tests.world.world import Fault
from wdrip.errors import RecordGoneError
from wdrip.models.api.conditions import Reason
from wdrip.models.change.transitions import begin_change, stop_change
from wdrip.models.change_state.change import Change, ChangePhase, ChangeStage, StageKind
from workflows.cluster.changes import STALL_LIMIT

pytestmark = pytest.mark.long

REHEARSE = ChangeStage(kind=StageKind.REHEARSE, title="Rehearse", package=NEW)


async def start_stalled(stage: Stage, stalled: timedelta, *stages: ChangeStage) -> None:
    state = prepare(stage)
    change = Change(id="1", summary="a change", started=datetime.now(UTC), stages=[*stages])
    state.record = stage.world.index[stage.name] = begin_change(state.record, change)
    state.reconcile.stalled_seconds = stalled.total_seconds()
    stage.world.fail("rehearse_versions", Fault.HANGS)
    await start(stage, state)


async def test_change_without_progress_stops_and_says_what_it_waited_for(stage: Stage):
    await start_stalled(stage, STALL_LIMIT, REHEARSE)
    change = await until_ended(stage)
    assert change.phase is ChangePhase.STOPPED
    assert change.message == "no progress for 24 hours: Rehearse: the rehearsal runs in a sandbox"


async def test_long_wait_names_its_deadline_and_a_pause_does_not_count(stage: Stage):
    await start_stalled(stage, STALL_LIMIT / 2, REHEARSE)
    await until_waiting_for(stage, "without progress, the change stops at")
    await stage.pause()
    await until_condition(stage, Reason.PAUSED)
    await stage.resume()
    assert "stops at" not in (await until_condition(stage, Reason.CHANGE_RUNNING)).waiting_for


async def test_unsaved_stage_holds_the_change_but_not_healing(stage: Stage, monkeypatch):
    read = SimulatedAccess.record

    def read_unless_stale(access, cluster):
        if (record := read(access, cluster)).updated < (cluster.as_of or record.updated):
            raise RecordGoneError("the stored record is older than what is known")
        return record

    await running(stage, workers=2)
    cluster = stage.world.cluster
    stage.world.fail("run_stage", Fault.HANGS)
    await apply(stage, config=config_of(stage, ARGUMENT))
    await stage.until_called("run_stage")
    monkeypatch.setattr(SimulatedAccess, "record", read_unless_stale)
    stage.world.fail("save_record", Fault.REFUSED)
    stage.world.fail("run_stage", Fault.REPLY_LOST)
    await until_condition(stage, Reason.RECORD_NOT_WRITTEN)
    runs = stage.world.calls.count("run_stage")

    next(host for host in cluster.hosts.values() if host.node_pool).status = "Stopped"
    cluster.fast_forward(60)
    cluster.tick()
    await stage.until_called("start_machine")
    assert record_of(stage).stage_kind is StageKind.WRITE_CONFIG
    assert stage.world.calls.count("run_stage") == runs and "launch_master" not in stage.world.calls
    stage.world.lift_faults()
    stage.world.fail("launch_master", Fault.HANGS)
    await stage.until_called("launch_master")
    assert record_of(stage).stage_kind is StageKind.ROLL_MASTERS


async def test_web_ui_says_the_next_day_why_a_change_has_stopped(stage: Stage):
    state, yesterday = prepare(stage), datetime.now(UTC) - timedelta(days=1)
    begun = begin_change(state.record, Change(id="1", summary="s", started=yesterday, stages=[REHEARSE]))
    state.record = stage.world.index[stage.name] = stop_change(begun, "the rehearsal failed", yesterday)
    await start(stage, state)
    await stage.pause()
    assert "the rehearsal failed" in await current_details(stage)
