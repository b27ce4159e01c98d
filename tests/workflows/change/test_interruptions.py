"""What happens to a change when something comes in between."""

from datetime import timedelta

import pytest

from tests.workflows.change.helpers import (
    ARGUMENT,
    apply,
    config_of,
    outdated_masters,
    record_of,
    running,
    until_ended,
)
from tests.workflows.recovery.helpers import forget_worker, until_condition, until_logged
from tests.workflows.visibility import current_details
from tests.world.change_activities import NEW, OLD
from tests.world.fast import connect
from tests.world.stage import Stage
from tests.world.world import Fault
from wdrip.models.api.conditions import Reason
from wdrip.models.change_state.change import ChangePhase, StageKind
from wdrip.models.cluster.digests import master_digest
from wdrip.models.cluster.requests import StopRequest
from workflows.cluster.workflow import Cluster

pytestmark = pytest.mark.long

UPGRADE = {"kubernetes": NEW.versions.kubernetes}


async def test_paused_change_is_continued_by_a_workflow_that_adopts_the_cluster(stage: Stage):
    await running(stage)
    stage.world.fail("join_etcd", Fault.HANGS)
    await apply(stage, config=config_of(stage, ARGUMENT))
    await stage.until_called("join_etcd")
    await stage.pause()
    stage.world.lift_faults()
    assert (await until_condition(stage, Reason.PAUSED)).change.is_active

    await stage.handle.terminate("Temporal's database is lost")
    await stage.adopt()
    await until_condition(stage, Reason.PAUSED)
    assert "promote_member" not in stage.world.calls
    await stage.resume()
    assert (await until_ended(stage)).phase is ChangePhase.DONE
    assert stage.world.calls.count("launch_master") == 1 and not outdated_masters(stage)


async def test_cluster_is_healed_during_a_rehearsal_which_a_delete_cancels(stage: Stage):
    await running(stage, workers=2)
    cluster = stage.world.cluster
    stage.world.fail("rehearse_versions", Fault.HANGS)
    await apply(stage, **UPGRADE)
    await stage.until_called("rehearse_versions")
    next(host for host in cluster.hosts.values() if host.node_pool).status = "Stopped"
    cluster.fast_forward(60)
    cluster.tick()
    await stage.until_called("start_machine")
    assert record_of(stage).stage_kind is StageKind.REHEARSE
    await stage.delete()
    assert "deleted" in await stage.result()
    await stage.until_seen("no sandbox", lambda: not stage.world.sandboxes.machines)


async def test_healing_continues_if_the_bucket_refuses_writes_when_a_rehearsal_ends(stage: Stage):
    await running(stage, workers=2)
    cluster = stage.world.cluster
    stage.world.fail("rehearse_versions", Fault.HANGS)
    await apply(stage, **UPGRADE)
    await stage.until_called("rehearse_versions")
    stage.world.fail("save_record", Fault.REFUSED)
    saves = stage.world.calls.count("save_record")
    stage.world.fail("rehearse_versions", Fault.REPLY_LOST)
    await stage.until_seen("a refused write", lambda: stage.world.calls.count("save_record") > saves)
    next(host for host in cluster.hosts.values() if host.node_pool).status = "Stopped"
    cluster.fast_forward(60)
    cluster.tick()
    await stage.until_called("start_machine")
    stage.world.lift_faults()
    await stage.until_seen("the next stage", lambda: record_of(stage).stage_kind is not StageKind.REHEARSE)


async def test_healing_preempts_a_stage_which_then_runs_again(stage: Stage):
    await running(stage, workers=2)
    cluster = stage.world.cluster
    stage.world.fail("run_stage", Fault.HANGS)
    await apply(stage, rehearse=False, **UPGRADE)
    await stage.until_called("run_stage")
    next(host for host in cluster.hosts.values() if host.node_pool).status = "Stopped"
    cluster.fast_forward(60)
    assert (await until_logged(stage, "RunStage")).detail.startswith("preempted")
    await stage.until_called("start_machine")
    assert record_of(stage).stage_kind is StageKind.LOAD_IMAGES
    stage.world.lift_faults()
    await stage.until_seen("the next stage", lambda: record_of(stage).software == NEW)


async def test_user_stops_an_upgrade_and_the_new_master_leaves(stage: Stage):
    await running(stage)
    before = record_of(stage)
    stage.world.fail("promote_member", Fault.HANGS)
    await apply(stage, rehearse=False, **UPGRADE)
    await stage.until_called("promote_member")
    request = StopRequest(requested_by="ana", **dict(before.ref()))
    await stage.handle.execute_update(Cluster.stop_change, request)
    assert "about to stop" in await current_details(stage)
    stage.world.lift_faults()
    assert "requested by ana" in (await until_ended(stage)).message
    assert (record_of(stage).software, record_of(stage).worker_software) == (OLD, None)
    assert master_digest(before).startswith(stage.world.cluster.joinable)
    await stage.until_masters(1)
    assert [host.id for host in stage.world.cluster.masters()] == [before.machines[0].instance_id]


async def test_rollback_replaces_an_upgrade_whose_last_old_master_is_being_drained(stage: Stage):
    await running(stage, workers=1)
    cluster, before = stage.world.cluster, record_of(stage)
    old = set(cluster.hosts)
    stage.world.fail("drain", Fault.HANGS)
    await apply(stage, rehearse=False, **UPGRADE)
    await stage.until_called("drain")
    await apply(stage, back=True)
    assert len(outdated_masters(stage)) == 1
    stage.world.lift_faults()
    change = await until_ended(stage)
    assert change.phase is ChangePhase.DONE and change.summary.startswith("Roll back")
    assert record_of(stage).template == before.template and not outdated_masters(stage)
    assert set(cluster.hosts) == old

    await apply(stage, finalize=True)
    assert record_of(stage).way_back is None


async def test_upgrade_survives_the_end_of_its_worker_in_every_stage(temporal_address: str):
    """Each worker starts without a cache, and abandons its activities when it ends."""
    stage = Stage(await connect(temporal_address))
    async with stage.worker(grace=timedelta()):
        await running(stage, workers=1)
        old = set(stage.world.cluster.hosts)
        await stage.pause()
        await apply(stage, **UPGRADE)
        stage.world.fail("read_record", Fault.HANGS)
        await stage.resume()
        await forget_worker(stage)
    stage.world.lift_faults()
    stops = []
    while (change := record_of(stage).change).is_active:
        stops.append(change.index)
        stage.world.fail("read_record", Fault.HANGS, lambda: record_of(stage).change.index > stops[-1])
        async with stage.worker(grace=timedelta()):
            await stage.until_seen("the next stage", lambda: stage.world.is_hanging)
            await forget_worker(stage)
        stage.world.lift_faults()
    assert change.phase is ChangePhase.DONE and stops == [*range(len(change.stages))]
    assert not old & set(stage.world.cluster.hosts) and not stage.world.cluster.broken_rules
    assert len(stage.world.cluster.hosts) == 2 and stage.world.calls.count("launch_master") <= 2


async def test_change_passes_from_run_to_run(short_runs: Stage):
    await running(short_runs)
    first = (await short_runs.handle.describe()).run_id
    await apply(short_runs, **UPGRADE)
    await short_runs.until_seen("new software", lambda: record_of(short_runs).software == NEW)
    assert (await short_runs.handle.describe()).run_id != first
    assert short_runs.world.calls.count("rehearse_versions") == 1


async def test_accepted_change_is_stored_by_one_write_at_a_time(stage: Stage):
    await running(stage)
    await apply(stage, config=config_of(stage, ARGUMENT))
    await until_ended(stage)
    writing, most = set(), 0
    async for event in stage.handle.fetch_history_events():
        if event.activity_task_scheduled_event_attributes.activity_type.name == "save_record":
            writing.add(event.event_id)
        writing.discard(event.activity_task_completed_event_attributes.scheduled_event_id)
        most = max(most, len(writing))
    assert most == 1
