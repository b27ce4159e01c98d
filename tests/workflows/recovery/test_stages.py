"""The `Recover` workflow alone: a failure, a lost reply or a cancellation at each of its stages.

test_failures.py shows what the cluster's workflow makes of each kind of result.
"""

from datetime import timedelta

import pytest
from temporalio.api.activity.v1 import ActivityOptions
from temporalio.api.common.v1 import WorkflowExecution
from temporalio.api.workflowservice.v1 import UpdateActivityOptionsRequest

from tests.workflows.recovery.helpers import OTHER, failure_of, lose_masters, prepare, start_stages
from tests.workflows.recovery.snapshots import AFTER_THE_SWITCH, snapshot
from tests.world.stage import Stage
from tests.world.world import Fault
from wdrip.failures import QUORUM_BACK, RECOVER_FAILED

BEFORE_THE_SWITCH = (
    "pause_backups",
    "stage_identity",
    "build_recovery_master",
    "run_restore_test",
    "restore_backup",
    "catch_up",
    "take_last_changes",
    "stop_old_machines",
    "start_restored_control_plane",
    "remove_stale_nodes",
    "check_restored_node",
    "adopt_identity",
    "switch_endpoint",
)


@pytest.mark.parametrize(
    ("activity", "source"),
    [
        *((activity, "") for activity in BEFORE_THE_SWITCH),
        ("stop_old_machines", OTHER),
        ("adopt_identity", OTHER),
    ],
)
async def test_failure_before_the_switch_is_rolled_back(stage: Stage, activity: str, source: str) -> None:
    prepare(stage, workers=1)
    before = snapshot(stage.world)
    stage.world.fail(activity, Fault.FAILED_HALFWAY)
    recovery = await start_stages(stage, source)
    error = await failure_of(recovery.result())

    assert error.type == RECOVER_FAILED
    assert activity in error.message
    assert snapshot(stage.world) == before


async def test_quorum_that_returns_after_the_preflight_check_ends_the_recovery(stage: Stage) -> None:
    """For example, the worker is down between the check and the next step."""
    prepare(stage, masters=3)
    before = snapshot(stage.world)
    bring_back = lose_masters(stage, left=1)
    stage.world.fail("confirm_quorum_lost", Fault.HANGS)
    recovery = await start_stages(stage, only_while_lost=True)
    await stage.until_seen("checked", lambda: stage.world.is_hanging)
    bring_back()
    stage.world.lift_faults()

    assert (await failure_of(recovery.result())).type == QUORUM_BACK
    assert "stop_old_machines" in stage.world.calls
    assert "start_restored_control_plane" not in stage.world.calls
    assert snapshot(stage.world) == before


async def test_a_lost_reply_at_every_stage_changes_nothing_in_the_end(stage: Stage) -> None:
    prepare(stage)
    (old,) = stage.world.machines
    activities = (*BEFORE_THE_SWITCH, *AFTER_THE_SWITCH)
    for activity in activities:
        stage.world.fail(activity, Fault.REPLY_LOST)
    result = await (await start_stages(stage)).result()

    assert [activity for activity in activities if stage.world.calls.count(activity) < 2] == []
    assert result.old == (old,)
    assert set(stage.world.machines) == {old, result.machine.instance_id}
    assert stage.world.cluster.broken_rules == []


@pytest.mark.parametrize(
    ("activity", "source", "then"),
    [
        ("bind_addons", OTHER, ["bind_pools", "write_sizes", "resume_backups"]),
        ("bind_pools", OTHER, ["write_sizes", "resume_backups"]),
        ("restart_worker_services", "", ["resume_backups"]),
        ("await_workers", "", ["resume_backups"]),
        ("resume_backups", "", []),
    ],
)
async def test_cancel_after_the_switch_skips_only_the_waits(
    stage: Stage, activity: str, source: str, then: list[str]
) -> None:
    prepare(stage, workers=2)
    stage.world.restored = (1, {"blue": 1})
    stage.world.fail(activity, Fault.HANGS)
    recovery = await start_stages(stage, source)
    await stage.until_called(activity)
    stage.world.looks.clear()
    await recovery.cancel()
    result = await recovery.result()

    calls = stage.world.calls
    assert [call for call in calls[calls.index(activity) :] if call != activity] == then
    assert stage.world.looks == []
    assert any("cancelled" in note for note in result.notes)
    assert result.unwritten is None
    assert stage.world.cluster.pools["blue"].desired == 2


async def test_a_cancelled_recovery_reports_the_sizes_that_it_could_not_write(stage: Stage) -> None:
    prepare(stage)
    stage.world.fail("write_sizes", Fault.REFUSED)
    stage.world.fail("restart_worker_services", Fault.HANGS)
    recovery = await start_stages(stage)
    await stage.until_called("restart_worker_services")
    await recovery.cancel()

    assert (await recovery.result()).unwritten is not None


async def test_a_stage_that_fails_for_good_is_named_and_not_left_to_be_retried(stage: Stage) -> None:
    prepare(stage)
    stage.world.log_tail = ": the backup is gone"
    stage.world.fail("bind_addons", Fault.REFUSED)
    result = await (await start_stages(stage)).result()

    assert any(stage.world.log_tail in note for note in result.notes)
    assert result.unfinished is None


async def test_hanging_add_on_check_times_out(stage: Stage) -> None:
    stage.world.fail("check_addons", Fault.HANGS)
    prepare(stage)
    recovery = await start_stages(stage)
    await stage.until_called("check_addons")
    (check,) = (await recovery.describe()).raw_description.pending_activities
    assert timedelta() < check.activity_options.schedule_to_close_timeout.ToTimedelta() < timedelta(minutes=1)
    # Let the deadline pass now.
    await stage.client.workflow_service.update_activity_options(
        UpdateActivityOptionsRequest(
            namespace=stage.client.namespace,
            execution=WorkflowExecution(workflow_id=recovery.id),
            id=check.activity_id,
            activity_options=ActivityOptions(schedule_to_close_timeout=timedelta(milliseconds=1)),
            update_mask={"paths": ["schedule_to_close_timeout"]},
        )
    )
    result = await recovery.result()

    assert result.addons is None
    assert "resume_backups" in stage.world.calls
