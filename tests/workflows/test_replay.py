"""Workflows are deterministic: a worker that takes one over replays its history to the same state.

The messages in those histories are also checked against `wdrip schema api`.
"""

import asyncio
from collections.abc import Iterable
from contextlib import suppress

import pytest
from temporalio.client import WorkflowFailureError, WorkflowHistory
from temporalio.contrib.pydantic import pydantic_data_converter
from temporalio.worker import Replayer

from tests.objects.histories import play_objects
from tests.starters.api_schema import assert_history_matches
from tests.wdrip.backup_entries import entry
from tests.workflows.change import helpers as changes
from tests.world.change_activities import NEW
from tests.world.examples import example_config
from tests.world.existing import add_running_cluster
from tests.world.sandbox import sandbox
from tests.world.stage import Stage
from tests.world.stocked import PACKAGE
from tests.world.world import Fault
from wdrip.clients.temporal.sandbox import close_sandbox, request_dump
from wdrip.models.backup.index import Quality
from wdrip.models.change.rehearsal import RehearsalRequest
from wdrip.models.cluster.record import Phase
from wdrip.models.cluster.requests import StopRequest
from wdrip.models.sandbox.drill import FullDrillRequest
from wdrip.models.sandbox.dump import DumpRequest
from worker import WORKFLOWS


async def _created_and_deleted(stage: Stage) -> list[str]:
    await stage.create()
    await stage.until(Phase.RUNNING)
    uid = stage.world.index[stage.name].uid
    await stage.delete()
    await stage.result()
    return [
        stage.name,
        f"{stage.name}/infrastructure/{uid}",
        f"{stage.name}/first-master/{uid}",
    ]


async def _failed_and_undone(stage: Stage) -> list[str]:
    stage.world.fail("start_first_etcd", Fault.REFUSED)
    await stage.create()
    with suppress(WorkflowFailureError):
        await stage.result()
    return [stage.name]


async def _scaled(stage: Stage) -> list[str]:
    await stage.create()
    await stage.until(Phase.RUNNING)
    await stage.scale(2)
    await stage.until_masters(2)
    stage.world.fail("drain", Fault.REFUSED)
    stage.world.cluster.scale(1)
    await stage.until_called("drain")
    await stage.delete()
    await stage.result()
    return [stage.name]


async def _preempted(stage: Stage) -> list[str]:
    await stage.create()
    await stage.until(Phase.RUNNING)
    stage.world.fail("join_control_plane", Fault.HANGS)
    stage.world.cluster.scale(3)
    await stage.until_called("join_control_plane")
    stage.world.cluster.hurry(60)
    for host in stage.world.cluster.masters()[:2]:
        stage.world.cluster.lose(host.id)
    while not any("preempted" in operation.detail for operation in await stage.operations()):
        await asyncio.sleep(1)
    await stage.delete()
    await stage.result()
    return [stage.name]


async def _recovered(stage: Stage) -> list[str]:
    await stage.create()
    await stage.until(Phase.RUNNING)
    stage.world.store = [entry("20211002-1024", Quality.SOUND, name=stage.name)]
    await stage.recover()
    await stage.approve("20211002-1024")
    await stage.until_called("delete_previous_secrets")
    await stage.delete()
    await stage.result()
    return [stage.name, f"{stage.name}/recover"]


async def _sandboxed(stage: Stage) -> list[str]:
    ref = {"cluster": stage.name, "uid": "uid", "provider": "alibaba.test"}
    for date in ("", "", "20211002-1014"):
        await request_dump(stage.client, DumpRequest(date=date, **ref), stage.name)
    await close_sandbox(stage.client, stage.name)
    drill, request = f"{stage.name}/full-drill", FullDrillRequest(reason="by hand", **ref)
    await stage.client.execute_workflow("FullDrill", request, id=drill, task_queue=stage.name)
    return [f"{stage.name}/sandbox", drill]


async def _rehearsed(stage: Stage) -> list[str]:
    record = add_running_cluster(stage.world, example_config(stage.name)).record
    request = RehearsalRequest(cluster=stage.name, reason="by hand", package=PACKAGE, **dict(record.ref()))
    workflow_id = f"{stage.name}/rehearsal"
    await stage.client.execute_workflow("Rehearse", request, id=workflow_id, task_queue=stage.name)
    return [workflow_id]


async def _upgrade_stopped(stage: Stage) -> list[str]:
    await changes.running(stage)
    stage.world.fail("launch_master", Fault.HANGS)
    await changes.apply(stage, kubernetes=NEW.versions.kubernetes)
    await stage.until_called("launch_master")
    await stage.handle.execute_update("stop_change", StopRequest(**dict(await stage.ref())))
    stage.world.lift_faults()
    await changes.until_ended(stage)
    return [stage.name]


async def replay(histories: Iterable[WorkflowHistory]) -> None:
    replayer = Replayer(
        workflows=WORKFLOWS, data_converter=pydantic_data_converter, workflow_runner=sandbox()
    )
    for history in histories:
        await replayer.replay_workflow(history)
        assert_history_matches(history)


@pytest.mark.parametrize(
    "scenario",
    [
        _failed_and_undone,
        _created_and_deleted,
        _scaled,
        _preempted,
        _recovered,
        _sandboxed,
        _rehearsed,
        _upgrade_stopped,
    ],
)
async def test_the_histories_of_a_cluster_replay(stage: Stage, scenario) -> None:
    workflow_ids = await scenario(stage)

    await replay([await stage.client.get_workflow_handle(one).fetch_history() for one in workflow_ids])


@pytest.mark.slow
async def test_the_histories_of_a_search_a_comparison_and_a_restore_replay() -> None:
    await replay((await asyncio.to_thread(play_objects)).values())
