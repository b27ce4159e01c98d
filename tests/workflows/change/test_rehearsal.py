"""A rehearsal takes a backup, has one machine at a time, tests the rollback, and leaves nothing."""

import asyncio

import pytest
from temporalio.client import WorkflowFailureError

from starters.client.backup import read_last_rehearsal, read_rehearsals
from tests.workflows.sandbox.drills import RESTORE, assert_nothing_left
from tests.world.examples import example_config
from tests.world.existing import add_running_cluster
from tests.world.stage import Stage
from tests.world.stocked import PACKAGE
from tests.world.world import Fault
from wdrip import names
from wdrip.models.backup.requests import BackupRequest
from wdrip.models.change.rehearsal import RehearsalRequest
from workflows.change.rehearsal import Rehearse


def reference(stage: Stage) -> dict:
    if stage.name not in stage.world.index:
        add_running_cluster(stage.world, example_config(stage.name))
    return {"cluster": stage.name, "reason": "by hand", **dict(stage.world.index[stage.name].ref())}


async def start(stage: Stage, **fields):
    request = RehearsalRequest(package=PACKAGE, **reference(stage), **fields)
    return await stage.client.start_workflow(
        Rehearse.run,
        request,
        id=names.rehearsal_workflow_id(stage.name),
        task_queue=stage.name,
        memo={names.MEMO_CLUSTER_UID: request.uid},
    )


async def test_it_passes_on_a_new_backup_and_then_recovers_that_with_the_old_version(stage: Stage) -> None:
    report = await (await start(stage)).result()

    assert (report.passed, report.not_rehearsed) == (True, ())
    assert report.recovery_seconds > 0
    steps = ("take_backup", "launch_sandbox", "rehearse_versions", "release_sandbox")
    assert [call for call in stage.world.calls if call in steps] == [*steps, steps[1], steps[3]]
    assert stage.world.sandboxes.reports[-1].result.date == report.date
    assert_nothing_left(stage)
    assert await read_last_rehearsal(stage.client, stage.name, reference(stage)["uid"]) == report
    assert await read_last_rehearsal(stage.client, stage.name, "an earlier cluster's") is None


async def test_a_failure_is_a_result_and_a_line_of_the_history(stage: Stage) -> None:
    await stage.start_running()
    stage.world.sandboxes.rehearsal_failure = "kube-apiserver does not start"
    report = await (await start(stage, requested_by="ops")).result()

    assert report.failure == "kube-apiserver does not start"
    assert stage.world.sandboxes.reports == []
    (recorded,) = [one for one in await stage.operations() if one.what == "rehearsal"]
    assert (recorded.outcome, recorded.detail, recorded.by) == ("failed", report.failure, "ops")
    assert_nothing_left(stage)


@pytest.mark.long
@pytest.mark.parametrize("verdict", [True, False])
async def test_the_rollback_fails_it_only_with_a_verdict(stage: Stage, verdict: bool) -> None:
    stage.world.fail("rehearse_versions", Fault.HANGS)
    handle = await start(stage)
    await stage.until_called("rehearse_versions")
    stage.world.lift_faults()
    if verdict:
        stage.world.bad_backups.update(hold.split()[1] for hold in stage.world.sandboxes.bucket)
    else:
        stage.world.fail(RESTORE, Fault.REFUSED)
    report = await handle.result()

    (finding,) = report.failures if verdict else report.not_rehearsed
    assert (report.passed, report.recovery_seconds) == (not verdict, None)
    assert finding.startswith("the rollback")
    assert_nothing_left(stage)


@pytest.mark.parametrize("step", ["take_backup", "launch_sandbox", "rehearse_versions"])
async def test_a_refused_step_gives_no_verdict(stage: Stage, step: str) -> None:
    stage.world.fail(step, Fault.REFUSED)
    with pytest.raises(WorkflowFailureError):
        await (await start(stage)).result()
    assert_nothing_left(stage)
    assert await read_last_rehearsal(stage.client, stage.name, reference(stage)["uid"]) is None


@pytest.mark.long
@pytest.mark.parametrize("step", ["rehearse_versions", RESTORE])
async def test_a_cancellation_leaves_no_machine(stage: Stage, step: str) -> None:
    stage.world.fail(step, Fault.HANGS)
    handle = await start(stage)
    await stage.until_called(step)
    await handle.cancel()
    with pytest.raises(WorkflowFailureError):
        await handle.result()
    assert_nothing_left(stage)


@pytest.mark.long
async def test_it_takes_its_own_backup_after_one_that_is_running(stage: Stage) -> None:
    stage.world.fail("take_backup", Fault.HANGS)
    await stage.client.start_workflow(
        "Backup",
        BackupRequest(**reference(stage)),
        id=names.backup_workflow_id(stage.name),
        task_queue=stage.name,
    )
    await stage.until_called("take_backup")
    handle = await start(stage)
    async for event in handle.fetch_history_events(wait_new_event=True):
        if event.HasField("start_child_workflow_execution_failed_event_attributes"):
            break
    stage.world.lift_faults()
    assert (await handle.result()).passed


async def test_a_misspelled_field_is_rejected_before_anything_happens(stage: Stage) -> None:
    with pytest.raises(WorkflowFailureError) as failed:
        await (await start(stage, configuration={})).result()
    assert "configuration" in str(failed.value.cause)
    assert stage.world.calls == []


async def test_reports_of_a_chain_are_read_in_order_although_its_last_has_no_verdict(stage: Stage) -> None:
    reports = [await (await start(stage)).result() for _ in range(2)]
    stage.world.fail("take_backup", Fault.REFUSED)
    with pytest.raises(WorkflowFailureError):
        await (await start(stage)).result()
    for _ in range(150):
        if len(found := await read_rehearsals(stage.client, stage.name, reference(stage)["uid"], 3)) == 2:
            break
        await asyncio.sleep(0.2)
    assert found == reports
