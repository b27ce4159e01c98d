"""A full drill: a verdict only where the backup is to blame, and never a machine left."""

import pytest
from temporalio.client import WorkflowFailureError

from tests.workflows.sandbox.drills import RESTORE, assert_nothing_left
from tests.world.examples import example_config
from tests.world.existing import add_running_cluster
from tests.world.sandbox_activities import COUNTS, NEWEST
from tests.world.stage import Stage
from tests.world.world import Fault
from wdrip import names
from wdrip.models.backup.requests import BackupRequest
from wdrip.models.recovery import plan
from wdrip.models.recovery.stages import TRAITS, list_stages
from wdrip.models.sandbox.drill import FullDrillRequest, FullDrillResult
from workflows.backup.workflow import ScheduledBackup
from workflows.sandbox.drill import STAGES, FullDrill


async def start(stage: Stage, uid: str = "uid"):
    request = FullDrillRequest(cluster=stage.name, uid=uid, provider="alibaba.test", reason="by hand")
    workflow_id = names.full_drill_workflow_id(stage.name)
    return await stage.client.start_workflow(FullDrill.run, request, id=workflow_id, task_queue=stage.name)


def test_it_has_every_stage_before_the_switch_that_leaves_the_cluster_alone() -> None:
    stages = list_stages(in_place=True)
    before = stages[: stages.index(plan.Stage.SWITCH_ENDPOINT)]
    in_the_cluster = (plan.Stage.PAUSE_AUTOMATION, plan.Stage.STAGE_IDENTITY)
    assert tuple(one for one in before if not TRAITS[one].disruptive and one not in in_the_cluster) == STAGES


async def test_a_drill_that_passes_reports_its_time_and_what_it_read(stage: Stage) -> None:
    result = await (await start(stage)).result()

    assert (result.ok, result.date, result.read) == (True, NEWEST, COUNTS)
    assert result.restore_seconds > 0
    assert stage.world.calls[1:8] == [*(f"drill {one}" for one in STAGES), "read_drill_objects"]
    assert [report.result for report in stage.world.sandboxes.reports] == [None, result]
    assert_nothing_left(stage)


async def test_a_stage_that_fails_is_the_verdict(stage: Stage) -> None:
    await stage.start_running()
    stage.world.bad_backups.add(NEWEST)
    result = await (await start(stage, stage.world.index[stage.name].uid)).result()

    assert (result.ok, result.restore_seconds) == (False, None)
    assert result.reason.startswith("Restore etcd: ")
    assert stage.world.sandboxes.reports[-1].result == result
    (recorded,) = [one for one in await stage.operations() if one.what == "full-drill"]
    assert (recorded.outcome, recorded.detail) == ("failed", result.reason)
    assert_nothing_left(stage)


@pytest.mark.parametrize("trouble", ["the cloud refuses", "the machine is deleted", "cancelled"])
async def test_trouble_that_is_not_the_backups_gives_no_verdict(stage: Stage, trouble: str) -> None:
    world = stage.world
    if trouble == "the cloud refuses":
        world.fail(RESTORE, Fault.REFUSED)
        handle = await start(stage)
    else:
        world.fail(RESTORE, Fault.HANGS)
        handle = await start(stage)
        await stage.until_called(RESTORE)
        if trouble == "cancelled":
            await handle.cancel()
        else:
            world.sandboxes.machines.clear()
        world.lift_faults()
    with pytest.raises(WorkflowFailureError):
        await handle.result()

    assert [report.result for report in world.sandboxes.reports] == [None, None]
    assert world.sandboxes.reports[-1].problem
    assert_nothing_left(stage)


async def test_a_schedule_starts_one_only_if_its_policy_has_them(stage: Stage) -> None:
    record = add_running_cluster(stage.world, example_config(stage.name)).record

    async def run_schedule(full_drills: bool) -> None:
        request = BackupRequest(cluster=stage.name, reason="", full_drills=full_drills, **dict(record.ref()))
        await stage.client.execute_workflow(
            ScheduledBackup.run, request, id=stage.name, task_queue=stage.name
        )

    await run_schedule(False)
    assert "check_full_drill_due" not in stage.world.looks

    await run_schedule(True)
    handle = stage.client.get_workflow_handle(
        names.full_drill_workflow_id(stage.name), result_type=FullDrillResult
    )
    assert (await handle.result()).ok
