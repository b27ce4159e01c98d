"""Backups: one at a time for each cluster, taken from what the index says now, and tidied up after."""

import asyncio
from datetime import UTC, datetime
from typing import Any
from urllib.parse import unquote

import pytest
from temporalio.client import WorkflowFailureError, WorkflowHandle
from temporalio.exceptions import ApplicationError, ChildWorkflowError

from starters.client.backup import request_backup
from starters.local.stack import cluster_list_url
from tests.workflows.backups import back_up, request, scheduled
from tests.workflows.visibility import attributes
from tests.world.examples import example_config
from tests.world.existing import add_running_cluster
from tests.world.stage import ENOUGH_SECONDS, POLL_SECONDS, Stage
from tests.world.world import Fault
from wdrip import names
from wdrip.failures import INVALID_INPUT, PERMANENT
from wdrip.models.backup.health import BackupDue, BackupHealth
from wdrip.models.backup.index import BackupEntry, BackupPurpose, Quality
from wdrip.models.backup.requests import VerifyRequest, VerifyResult
from workflows.backup.verify import VerifyBackup

DATE = "20211002-1014"


def unmanaged(stage: Stage) -> None:
    """Put a cluster into the world without its workflow, which a backup does not need."""
    add_running_cluster(stage.world, example_config(stage.name))


async def test_backup_is_taken_and_retention_is_applied(stage: Stage) -> None:
    await stage.start_running()
    entry = await back_up(stage)

    assert entry.name == stage.name
    assert [call for call in stage.world.calls if "backup" in call] == [
        "take_backup",
        "retain_backups",
    ]


async def test_a_requested_backup_does_not_join_a_scheduled_one(
    stage: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    unmanaged(stage)
    monkeypatch.setattr(names, "TASK_QUEUE", stage.name)
    stage.world.fail("take_backup", Fault.HANGS)
    on_schedule = asyncio.create_task(scheduled(stage))
    await stage.until_called("take_backup")
    running = await stage.client.get_workflow_handle(names.backup_workflow_id(stage.name)).describe()
    joined, describe = asyncio.Event(), WorkflowHandle.describe

    async def describe_joined(handle: WorkflowHandle, **options: Any) -> object:
        joined.set()
        return await describe(handle, **options)

    monkeypatch.setattr(WorkflowHandle, "describe", describe_joined)
    requested = asyncio.create_task(request_backup(stage.client, request(stage)))
    await asyncio.wait_for(joined.wait(), ENOUGH_SECONDS)
    stage.world.lift_faults()

    assert (await requested).purpose is BackupPurpose.REQUESTED
    await on_schedule
    first = stage.client.get_workflow_handle(running.id, run_id=running.run_id, result_type=BackupEntry)
    assert (await first.result()).purpose is BackupPurpose.ROUTINE


async def test_a_backup_does_not_wait_for_its_second_copy(stage: Stage) -> None:
    unmanaged(stage)
    stage.world.second_bucket = "wdrip-copies"
    stage.world.fail("copy_backup", Fault.HANGS)

    await back_up(stage)
    await stage.until_called("copy_backup")
    await back_up(stage)

    assert stage.world.calls.count("take_backup") == 2
    assert stage.world.calls.count("copy_backup") == 1


@pytest.mark.parametrize(
    ("due", "call", "recorded"),
    [(BackupDue.FIRST, "start_first_backup", []), (BackupDue.OVERDUE, "restart_backups", ["schedule"])],
)
async def test_the_loop_starts_a_backup_that_is_due_after_the_create(
    stage: Stage, due: BackupDue, call: str, recorded: list[str]
) -> None:
    stage.world.backup_health = BackupHealth(ok=True, reason="BackupExpected", message="", due=due)
    stage.world.fail(call, Fault.HANGS)
    await stage.create()
    await stage.until_called(call)
    assert (await stage.progress()).settled, "the create does not wait for it"

    stage.world.lift_faults()
    await stage.until_idle()
    assert [call for call in stage.world.calls if "backup" in call] == ["schedule_backups", call]
    assert [operation.what for operation in await stage.operations()] == ["create", *recorded]


async def test_the_first_backup_is_known_at_once(stage: Stage) -> None:
    stage.world.backup_health = BackupHealth(
        ok=True, reason="BackupExpected", message="no backup was due yet"
    )
    await stage.start_running()
    await stage.until_called("check_backups")
    await stage.until_idle()
    assert (await attributes(stage))[names.SEARCH_BACKUP] == "BackupExpected"

    now = datetime.now(UTC)
    stage.world.backup_health = BackupHealth(ok=True, reason="BackupRecent", message="", last_good=now)
    await back_up(stage)
    async with asyncio.timeout(ENOUGH_SECONDS):
        while (await attributes(stage))[names.SEARCH_BACKUP] != "BackupRecent":
            await asyncio.sleep(POLL_SECONDS)


async def test_a_backup_without_the_clusters_workflow_is_a_backup(stage: Stage) -> None:
    await stage.start_running()
    await stage.handle.terminate("as if it were lost")
    assert (await back_up(stage)).name == stage.name


async def test_the_link_that_up_prints_shows_clusters_without_their_backups(stage: Stage) -> None:
    await stage.start_running()
    await back_up(stage)
    own = f"{names.SEARCH_CLUSTER} = '{stage.name}'"
    link = unquote(cluster_list_url("http://127.0.0.1:8233").partition("?query=")[2])

    async def shown(query: str) -> set[str]:
        return {workflow.id async for workflow in stage.client.list_workflows(query)}

    async with asyncio.timeout(ENOUGH_SECONDS):
        while not {names.backup_workflow_id(stage.name), stage.handle.id} <= await shown(own):
            await asyncio.sleep(POLL_SECONDS)
    assert await shown(f"{link} AND {own}") == {names.cluster_workflow_id(stage.name)}


async def test_snapshots_that_are_gone_are_reported(stage: Stage) -> None:
    unmanaged(stage)
    stage.world.lost_backups.add(DATE)
    await back_up(stage)
    handle = stage.client.get_workflow_handle(names.backup_workflow_id(stage.name))
    metadata = await handle.query("__temporal_workflow_metadata")
    assert DATE in metadata.current_details.partition("missing")[2]


async def test_a_backup_counts_although_older_ones_cannot_be_removed(stage: Stage) -> None:
    unmanaged(stage)
    stage.world.fail("retain_backups", Fault.REFUSED)

    assert (await back_up(stage)).name == stage.name


async def test_a_backup_that_fails_says_why(stage: Stage) -> None:
    unmanaged(stage)
    stage.world.fail("take_backup", Fault.REFUSED)
    with pytest.raises(WorkflowFailureError) as failed:
        await back_up(stage)

    cause = failed.value.cause
    assert isinstance(cause, ApplicationError)
    assert cause.type == PERMANENT
    assert cause.message.startswith("take_backup")
    assert "retain_backups" not in stage.world.calls


async def test_backup_of_an_unknown_cluster_is_refused(stage: Stage) -> None:
    with pytest.raises(WorkflowFailureError) as failed:
        await back_up(stage)

    cause = failed.value.cause
    assert isinstance(cause, ApplicationError)
    assert cause.type == INVALID_INPUT
    field, problem, remedy = cause.details
    assert field == "name"
    assert stage.name in problem
    assert "wdrip get" in remedy


async def test_scheduled_backup_is_skipped_while_another_runs(stage: Stage) -> None:
    unmanaged(stage)
    stage.world.fail("take_backup", Fault.HANGS)
    first = asyncio.create_task(back_up(stage))
    await stage.until_called("take_backup")
    printed = await scheduled(stage)
    stage.world.lift_faults()

    assert "already running" in printed
    await first
    assert stage.world.calls.count("take_backup") == 1


async def test_scheduled_backup_fails_when_its_child_fails(stage: Stage) -> None:
    unmanaged(stage)
    stage.world.fail("take_backup", Fault.REFUSED)
    with pytest.raises(WorkflowFailureError) as failed:
        await scheduled(stage)

    assert isinstance(failed.value.cause, ChildWorkflowError)


async def verified(stage: Stage, date: str = "") -> VerifyResult:
    wanted = VerifyRequest(date=date, **dict(request(stage)))
    return await stage.client.execute_workflow(
        VerifyBackup.run, wanted, id=names.verify_workflow_id(stage.name), task_queue=stage.name
    )


async def drilled(stage: Stage) -> VerifyResult:
    """The outcome of the drill that was begun last."""
    handle: WorkflowHandle[VerifyBackup, VerifyResult] = stage.client.get_workflow_handle(
        names.verify_workflow_id(stage.name), result_type=VerifyResult
    )
    return await handle.result()


async def test_scheduled_backup_starts_a_drill_only_when_one_is_due_and_does_not_wait_for_it(
    stage: Stage,
) -> None:
    unmanaged(stage)
    await scheduled(stage)
    assert "verify_backup" not in stage.world.calls
    stage.world.due_drill = DATE
    stage.world.fail("verify_backup", Fault.HANGS)
    assert await scheduled(stage)
    await stage.until_called("verify_backup")
    # The next one finds the drill under way and leaves it alone.
    assert await scheduled(stage)
    stage.world.lift_faults()
    assert (await drilled(stage)).entry.date == DATE
    assert stage.world.calls.count("verify_backup") == 1


async def test_a_bad_backup_is_a_result_and_is_shown(stage: Stage) -> None:
    unmanaged(stage)
    stage.world.bad_backups.add(DATE)
    assert (await verified(stage, DATE)).entry.quality is Quality.BAD
    described = await stage.client.get_workflow_handle(names.verify_workflow_id(stage.name)).describe()
    assert described.search_attributes["WdripOperation"] == ["verify"]


async def test_a_drill_that_cannot_be_done_says_why(stage: Stage) -> None:
    unmanaged(stage)
    stage.world.fail("verify_backup", Fault.REFUSED)
    with pytest.raises(WorkflowFailureError) as failed:
        await verified(stage)

    cause = failed.value.cause
    assert isinstance(cause, ApplicationError)
    assert cause.type == PERMANENT
    assert cause.message.startswith("verify_backup")


async def test_delete_removes_the_schedule_and_retains_the_backups(stage: Stage) -> None:
    await stage.start_running()
    assert stage.world.schedules.keys() == {stage.name}
    await stage.delete()
    await stage.result()

    assert stage.world.schedules == {}
    assert "remove_backups" not in stage.world.calls
