"""When a recovery fences the old masters, and that every rollback undoes it.

test_stages.py has the failures and the lost replies of these stages.
"""

from datetime import timedelta

import pytest

from tests.workflows.recovery.helpers import (
    NEWEST,
    OTHER,
    child,
    failure_of,
    forget_worker,
    prepare,
    recovering,
    start_stages,
    until_recovery_ends,
)
from tests.workflows.recovery.snapshots import snapshot
from tests.world.fast import connect
from tests.world.stage import Stage
from tests.world.world import Fault
from wdrip.failures import RECOVER_FAILED, RECOVER_NOT_UNDONE


async def test_the_last_changes_are_taken_just_before_the_old_masters_stop(stage: Stage) -> None:
    prepare(stage, masters=3)
    result = await (await start_stages(stage)).result()

    calls = stage.world.calls
    first = calls.index("restore_backup")
    assert calls[first + 1 : first + 4] == ["catch_up", "take_last_changes", "stop_old_machines"]
    revision = stage.world.store[0].revision + 2
    assert [note for note in result.notes if f"up to revision {revision} at " in note]


@pytest.mark.parametrize(("source", "date"), [("", NEWEST), (OTHER, None)], ids=["--backup", "-f"])
async def test_a_chosen_state_gets_no_later_change(stage: Stage, source: str, date: str | None) -> None:
    await recovering(stage, prepare(stage), source, date)

    assert (await until_recovery_ends(stage)).failure == ""
    assert {"catch_up", "take_last_changes"}.isdisjoint(stage.world.calls)


@pytest.mark.parametrize(
    "activity", ["catch_up", "take_last_changes", "stop_old_machines", "switch_endpoint"]
)
async def test_a_cancel_leaves_no_master_fenced(stage: Stage, activity: str) -> None:
    prepare(stage, masters=3)
    before = snapshot(stage.world)
    stage.world.fail(activity, Fault.HANGS)
    stage.world.fail("unfence_old_masters", Fault.REPLY_LOST)
    recovery = await start_stages(stage)
    await stage.until_called(activity)
    assert len(stage.world.cluster.fenced) == (0 if activity == "catch_up" else 3)
    await recovery.cancel()

    assert (await failure_of(recovery.result())).type == RECOVER_FAILED
    assert snapshot(stage.world) == before


async def test_a_fence_that_cannot_be_undone_is_reported(stage: Stage) -> None:
    prepare(stage)
    stage.world.fail("take_last_changes", Fault.FAILED_HALFWAY)
    stage.world.fail("unfence_old_masters", Fault.REFUSED)
    error = await failure_of((await start_stages(stage)).result())

    assert error.type == RECOVER_NOT_UNDONE
    assert "Start the old API servers again" in error.message


async def test_a_new_worker_undoes_the_fence_of_one_that_has_crashed(temporal_address: str) -> None:
    stage = Stage(await connect(temporal_address))
    await recovering(stage, prepare(stage))
    stage.world.fail("take_last_changes", Fault.HANGS)
    async with stage.worker(grace=timedelta()):
        await stage.until_called("take_last_changes")
        await forget_worker(stage, child(stage))
    assert stage.world.cluster.fenced
    stage.world.lift_faults()
    stage.world.fail("take_last_changes", Fault.REFUSED)
    async with stage.worker():
        assert "take_last_changes" in (await until_recovery_ends(stage)).failure

    assert stage.world.cluster.fenced == set()
