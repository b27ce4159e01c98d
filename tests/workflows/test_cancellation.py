"""Cancelling a cluster's workflow in Temporal rolls a create back, and never leaves a cluster unmanaged."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest
from temporalio.client import WorkflowExecutionStatus, WorkflowFailureError

from tests.workflows.recovery.helpers import (
    failure_of,
    prepare,
    recovering,
    running,
    start,
    until_recovery_ends,
)
from tests.world.stage import ENOUGH_SECONDS, POLL_SECONDS, Stage
from tests.world.world import Fault
from wdrip.failures import CREATE_FAILED
from wdrip.models.reconcile.attempt import Outcome


async def cancel(stage: Stage) -> None:
    """Request it, and wait until the workflow has answered."""
    asked = sum(operation.what == "cancel" for operation in await stage.operations())
    await stage.handle.cancel()
    async with asyncio.timeout(ENOUGH_SECONDS):
        while sum(operation.what == "cancel" for operation in await stage.operations()) == asked:
            await asyncio.sleep(POLL_SECONDS)


async def status(stage: Stage) -> WorkflowExecutionStatus | None:
    return (await stage.handle.describe()).status


async def in_a_wait(stage: Stage) -> None:
    await running(stage)


async def in_an_observation(stage: Stage) -> None:
    stage.world.fail("observe", Fault.HANGS)
    await start(stage, prepare(stage))
    await stage.until_called("observe")


async def in_a_step(stage: Stage) -> None:
    state = prepare(stage)
    stage.world.fail("join_etcd", Fault.HANGS)
    stage.world.cluster.scale(2)
    await start(stage, state)
    await stage.until_called("join_etcd")


async def in_a_long_step(stage: Stage) -> None:
    state = prepare(stage)
    stage.world.fail("grow_pools", Fault.HANGS)
    stage.world.cluster.apply_pool("blue", 2)
    await start(stage, state)
    await stage.until_called("grow_pools")


async def in_a_recovery(stage: Stage) -> None:
    stage.world.fail("build_recovery_master", Fault.HANGS)
    await recovering(stage, prepare(stage))
    await stage.until_called("build_recovery_master")


MOMENTS = (in_a_wait, in_an_observation, in_a_step, in_a_long_step, in_a_recovery)
Moment = Callable[[Stage], Awaitable[None]]


@pytest.mark.parametrize("moment", MOMENTS)
async def test_cancel_is_rejected_and_running_work_continues(stage: Stage, moment: Moment) -> None:
    await moment(stage)
    await cancel(stage)
    # The server takes a second request of the same run for the first.
    await stage.handle.cancel()
    stage.world.lift_faults()

    assert (await until_recovery_ends(stage)).failure == ""
    await stage.scale(2)
    await stage.until_seen("2 masters", lambda: stage.world.cluster.voting() == 2)
    assert await status(stage) is WorkflowExecutionStatus.RUNNING
    assert stage.world.cluster.broken_rules == []
    # Nothing was interrupted and started again.
    calls = stage.world.calls
    assert calls.count("join_etcd") == 1
    assert max(calls.count("grow_pools"), calls.count("build_recovery_master")) <= 1
    done = await stage.operations()
    assert {item.what for item in done if item.outcome is Outcome.FAILED} == {"cancel"}


@pytest.mark.parametrize("moment", MOMENTS)
async def test_delete_after_a_cancel_deletes_everything(stage: Stage, moment: Moment) -> None:
    await moment(stage)
    await cancel(stage)
    await stage.delete()

    assert "deleted" in await stage.result()
    assert await status(stage) is WorkflowExecutionStatus.COMPLETED
    assert stage.world.billed() == []
    assert stage.world.index == {}


async def test_cancel_does_not_stop_a_delete(stage: Stage) -> None:
    await running(stage)
    stage.world.fail("delete_stack", Fault.HANGS)
    await stage.delete()
    await stage.until_called("delete_stack")
    await cancel(stage)
    stage.world.lift_faults()

    assert "deleted" in await stage.result()
    assert stage.world.calls.count("delete_stack") == 1
    assert stage.world.index == {}


async def test_web_ui_shows_that_the_cancel_was_rejected(stage: Stage) -> None:
    await running(stage)
    await cancel(stage)

    asked = next(operation for operation in await stage.operations() if operation.what == "cancel")
    assert asked.outcome is Outcome.FAILED
    assert f"`wdrip delete -n {stage.name}`" in asked.detail
    metadata = await stage.handle.query("__temporal_workflow_metadata")
    assert "is rejected" in metadata.current_details


async def test_cancel_is_rejected_after_continue_as_new(short_runs: Stage) -> None:
    stage = short_runs
    await running(stage)
    await cancel(stage)
    run = (await stage.handle.describe()).run_id
    async with asyncio.timeout(ENOUGH_SECONDS):
        while (await stage.handle.describe()).run_id == run:
            stage.world.cluster.tick()
            await asyncio.sleep(POLL_SECONDS)
    await cancel(stage)
    await stage.scale(2)
    await stage.until_called("launch_master")

    assert await status(stage) is WorkflowExecutionStatus.RUNNING


async def test_second_cancel_does_not_stop_the_rollback_of_a_create(stage: Stage) -> None:
    stage.world.fail("start_first_etcd", Fault.HANGS)
    await stage.create()
    await stage.until_called("start_first_etcd")
    stage.world.fail("delete_stack", Fault.HANGS)
    await stage.handle.cancel()
    await stage.until_called("delete_stack")
    await stage.handle.cancel()
    stage.world.lift_faults()
    with pytest.raises(WorkflowFailureError):
        await stage.result()

    assert await status(stage) is WorkflowExecutionStatus.CANCELED
    assert stage.world.billed() == []
    assert (stage.world.index, stage.world.secrets, stage.world.transit) == ({}, set(), set())


async def test_cancel_does_not_stop_the_rollback_of_a_failed_create(stage: Stage) -> None:
    stage.world.fail("start_first_etcd", Fault.REFUSED)
    stage.world.fail("delete_stack", Fault.HANGS)
    await stage.create()
    await stage.until_called("delete_stack")
    await cancel(stage)
    stage.world.lift_faults()

    assert (await failure_of(stage.result())).type == CREATE_FAILED
    assert stage.world.billed() == []
    assert stage.world.index == {}
