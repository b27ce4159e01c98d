"""`delete`: everything that costs goes, in whatever state the cluster is."""

import pytest
from temporalio.client import WorkflowFailureError, WorkflowUpdateFailedError
from temporalio.exceptions import ApplicationError

from tests.world.stage import Stage
from tests.world.world import Fault
from wdrip.failures import DELETE_FAILED, INVALID_INPUT
from wdrip.models.cluster.progress import StepStatus
from wdrip.models.cluster.record import Phase

ACTIVITIES_OF_A_DELETE = (
    "take_backup",
    "save_record",
    "unschedule_backups",
    "delete_machines",
    "delete_stack",
    "remove_secrets",
    "confirm_gone",
    "remove_record",
)


async def test_a_delete_removes_everything_and_ends_the_workflow(stage: Stage) -> None:
    await stage.start_running()
    stage.world.calls.clear()
    await stage.delete()

    assert "deleted" in await stage.result()
    assert tuple(stage.world.calls) == ACTIVITIES_OF_A_DELETE
    assert stage.world.billed() == []
    assert (stage.world.index, stage.world.secrets) == ({}, set())
    progress = await stage.progress()
    assert progress.phase is Phase.DELETED
    assert {step.status for step in progress.steps} == {StepStatus.DONE}


async def test_a_delete_finds_the_cluster_when_its_workflow_is_gone(stage: Stage) -> None:
    await stage.start_running()
    await stage.handle.terminate("the Temporal database is lost")
    await stage.delete(record=stage.world.index[stage.name])

    await stage.result()
    assert stage.world.billed() == []
    assert stage.world.index == {}


async def test_a_second_delete_attaches_to_the_first(stage: Stage) -> None:
    await stage.start_running()
    stage.world.fail("delete_stack", Fault.HANGS)
    await stage.delete()
    await stage.until_called("delete_stack")
    again = await stage.delete()
    stage.world.lift_faults()

    assert ["already" in note for note in again.notes] == [True]
    await stage.result()
    assert stage.world.calls.count("delete_stack") == 1


async def test_a_lost_reply_at_every_step_of_a_delete_changes_nothing_in_the_end(stage: Stage) -> None:
    await stage.start_running()
    for activity in ACTIVITIES_OF_A_DELETE:
        stage.world.fail(activity, Fault.REPLY_LOST)
    await stage.delete()

    await stage.result()
    assert [activity for activity in ACTIVITIES_OF_A_DELETE if stage.world.calls.count(activity) < 2] == []
    assert stage.world.billed() == []
    assert (stage.world.index, stage.world.secrets) == ({}, set())


async def test_a_delete_that_cannot_finish_keeps_the_entry_and_can_be_asked_for_again(stage: Stage) -> None:
    await stage.start_running()
    stage.world.fail("delete_stack", Fault.REFUSED)
    await stage.delete()
    with pytest.raises(WorkflowFailureError) as failed:
        await stage.result()

    cause = failed.value.cause
    assert isinstance(cause, ApplicationError)
    assert cause.type == DELETE_FAILED
    assert "delete_stack was refused" in cause.message
    entry = stage.world.index[stage.name]
    assert entry.phase is Phase.FAILED

    stage.world.lift_faults()
    await stage.delete(record=entry)
    await stage.result()
    assert stage.world.billed() == []
    assert stage.world.index == {}


async def test_delete_during_a_create_needs_force(stage: Stage) -> None:
    stage.world.fail("await_stack", Fault.HANGS)
    await stage.create()
    await stage.until_called("await_stack")
    with pytest.raises(WorkflowUpdateFailedError) as refused:
        await stage.delete()

    cause = refused.value.cause
    assert isinstance(cause, ApplicationError)
    assert cause.type == INVALID_INPUT
    assert "--force" in cause.message
    assert stage.world.billed() != []


@pytest.mark.parametrize("activity", ["claim_name", "issue_secrets", "await_stack", "start_first_etcd"])
async def test_a_forced_delete_cancels_the_create_and_leaves_nothing(stage: Stage, activity: str) -> None:
    stage.world.fail(activity, Fault.HANGS)
    await stage.create()
    await stage.until_called(activity)
    accepted = await stage.delete(force=True)

    assert ["cancelled" in note for note in accepted.notes] == [True]
    assert "deleted" in await stage.result()
    assert stage.world.billed() == []
    assert (stage.world.index, stage.world.secrets, stage.world.transit) == ({}, set(), set())


async def test_forced_delete_overrides_keep_on_failure(stage: Stage) -> None:
    stage.world.fail("await_machine", Fault.HANGS)
    await stage.create(stage.request(keep_on_failure=True))
    await stage.until_called("await_machine")
    await stage.delete(force=True)

    await stage.result()
    assert stage.world.billed() == []


async def test_there_is_nothing_to_delete_without_a_cluster(stage: Stage) -> None:
    with pytest.raises(WorkflowUpdateFailedError) as refused:
        await stage.delete()

    cause = refused.value.cause
    assert isinstance(cause, ApplicationError)
    assert (cause.type, cause.details[0]) == (INVALID_INPUT, "name")
    await stage.handle.terminate()
