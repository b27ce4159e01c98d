"""The workflow destroys local data only with consent, whoever sends the request, and saves the last state."""

import pytest
from temporalio.client import WorkflowUpdateFailedError

from tests.workflows.change.helpers import apply, plan, record_of, running
from tests.world.local_data import DATABASE
from tests.world.stage import Stage
from tests.world.world import Fault
from wdrip.models.cluster.local_data import LocalData, LocalDataRequest, ReleaseRequest
from wdrip.models.cluster.progress import StepStatus
from wdrip.models.cluster.record import Phase
from wdrip.models.cluster.requests import DeleteRequest
from wdrip.models.reconcile.local_data import LocalVolume, Mount, NodeData
from workflows.cluster.workflow import Cluster


async def delete(stage: Stage, **fields: object) -> None:
    request = DeleteRequest(requested_by="ann", **dict(await stage.ref()), **fields)
    await stage.handle.execute_update(Cluster.delete, request)


async def read(stage: Stage) -> LocalData:
    request = LocalDataRequest(**dict(await stage.ref()))
    return await stage.handle.execute_update(Cluster.read_local_data, request)


async def rejection(request) -> str:
    with pytest.raises(WorkflowUpdateFailedError) as rejected:
        await request
    return str(rejected.value.cause)


def released(stage: Stage) -> list[str]:
    return [host.id for host in stage.world.cluster.hosts.values() if host.released]


@pytest.mark.parametrize(
    ("data", "named"),
    [(DATABASE, "claim shop/data-db-0"), (NodeData(unknown="no API"), "cannot be ruled out (no API)")],
)
async def test_a_delete_without_consent_changes_nothing_even_with_force(stage: Stage, data, named) -> None:
    await stage.start_running(workers=1)
    *_, worker = stage.world.cluster.hosts.values()
    worker.local_data = data
    stage.world.calls.clear()

    message = await rejection(delete(stage, force=True))
    assert all(part in message for part in ("delete_local_volumes", worker.id, named))
    assert (stage.world.calls, (await stage.progress()).phase) == ([], Phase.RUNNING)

    await delete(stage, delete_local_volumes=True)
    await stage.result()
    (consent,) = (done for done in await stage.operations() if done.what == "release")
    assert (consent.by, named in consent.detail, stage.world.billed()) == ("ann", True, [])


async def test_a_delete_after_the_loss_of_the_workflow_needs_consent_too(stage: Stage) -> None:
    await stage.start_running()
    stage.world.cluster.masters()[0].local_data = DATABASE
    await stage.handle.terminate("the Temporal database is lost")
    stage.world.calls.clear()

    assert "shop/data-db-0" in await rejection(stage.delete(record=record_of(stage)))
    assert stage.world.calls == []
    await delete(stage, delete_local_volumes=True)
    await stage.result()
    assert stage.world.billed() == []


async def test_a_delete_needs_consent_if_not_even_the_machines_can_be_read(stage: Stage) -> None:
    await stage.start_running()
    stage.world.fail("read_local_data", Fault.REFUSED)
    assert "cannot be ruled out" in await rejection(delete(stage))
    await delete(stage, delete_local_volumes=True, premises=(await read(stage)).premises)
    assert "deleted" in await stage.result()


async def test_consent_to_a_delete_does_not_cover_data_that_appeared_since_it_was_shown(stage: Stage) -> None:
    await stage.start_running(workers=1)
    master, worker = stage.world.cluster.hosts.values()
    master.local_data = DATABASE
    shown = await read(stage)
    worker.local_data = DATABASE

    assert "has changed" in await rejection(delete(stage, delete_local_volumes=True, premises=shown.premises))
    await delete(stage, delete_local_volumes=True, premises=(await read(stage)).premises)
    assert "deleted" in await stage.result()


async def test_a_delete_backs_up_first_and_names_the_backup(stage: Stage) -> None:
    await stage.start_running()
    stage.world.fail("take_backup", Fault.HANGS)
    await delete(stage)
    await stage.until_seen("a last backup", lambda: stage.world.replaced == ["before the delete"])
    # The real activity refuses to begin in any other phase.
    assert record_of(stage).phase is Phase.RUNNING
    stage.world.lift_faults()

    await stage.result()
    date = (await stage.progress()).steps[0].title.removeprefix("Take a last backup: ")
    assert (await stage.operations())[-1].detail == f"the last backup is {date}"


async def test_a_last_backup_that_fails_is_reported_and_stops_no_delete(stage: Stage) -> None:
    await stage.start_running()
    stage.world.fail("take_backup", Fault.REFUSED)
    await delete(stage)

    assert "deleted" in await stage.result()
    step = (await stage.progress()).steps[0]
    assert (step.status, "was refused" in step.detail) == (StepStatus.FAILED, True)
    assert "no last backup could be taken: take_backup was refused" in (await stage.operations())[-1].detail


async def test_no_last_backup_is_taken_if_the_backups_are_deleted(stage: Stage) -> None:
    await stage.start_running()
    stage.world.calls.clear()
    await delete(stage, delete_backups=True)
    await stage.result()
    assert "take_backup" not in stage.world.calls


async def test_a_change_needs_consent_and_releases_only_the_machines_that_it_showed(stage: Stage) -> None:
    await running(stage, masters=3)
    await stage.pause()
    first, second, _ = stage.world.cluster.masters()
    first.local_data = DATABASE
    shown = await plan(stage, kubernetes="1.37.3")
    request = {"kubernetes": "1.37.3", "premises": shown.premises}

    assert "shop/data-db-0" in await rejection(apply(stage, **request, ignored_checks=["nodes"]))
    second.local_data = DATABASE
    assert "has changed" in await rejection(apply(stage, **request, delete_local_volumes=True))
    assert (record_of(stage).change, released(stage)) == (None, [])

    second.local_data = NodeData()
    await apply(stage, **request, delete_local_volumes=True)
    assert (record_of(stage).change.is_active, released(stage)) == (True, [first.id])


async def test_a_release_that_fails_is_an_error_and_is_in_the_history(stage: Stage) -> None:
    await stage.start_running()
    stage.world.fail("release_machines", Fault.REFUSED)
    request = ReleaseRequest(machines=list(stage.world.cluster.hosts), **dict(await stage.ref()))
    assert "was refused" in await rejection(stage.handle.execute_update(Cluster.release, request))
    done = (await stage.operations())[-1]
    assert (done.what, done.outcome) == ("release", "failed")


async def test_a_release_of_no_machine_is_rejected(stage: Stage) -> None:
    await stage.start_running()
    request = ReleaseRequest(**dict(await stage.ref()))
    assert "machines: is empty" in await rejection(stage.handle.execute_update(Cluster.release, request))


async def test_the_data_of_pods_that_came_and_went_during_a_step_is_remembered(stage: Stage) -> None:
    await stage.start_running(workers=1)
    *_, worker = stage.world.cluster.nodes
    stage.world.fail("launch_master", Fault.HANGS)
    stage.world.cluster.scale(3)
    await stage.until_called("launch_master")
    for path in ("/srv/a", "/srv/b"):
        stage.world.new_mounts.append(Mount(node=worker, volume=LocalVolume(name=path, writer="shop/db")))
        await stage.until_seen("reported", lambda: not stage.world.new_mounts)

    stage.world.lift_faults()

    def remembered():
        (stored,) = stage.world.memories.values()
        return [volume.name for volume in stored.memory.local_data.get(worker, ())]

    await stage.until_seen("remembered", lambda: remembered() == ["/srv/a", "/srv/b"])


@pytest.mark.parametrize("short_runs", [28], indirect=True)
async def test_a_new_run_remembers_what_the_last_watch_has_reported(short_runs: Stage) -> None:
    stage = short_runs
    await stage.start_running(workers=1)
    *_, worker = stage.world.cluster.nodes

    def remembered():
        (stored,) = stage.world.memories.values()
        return [volume.name for volume in stored.memory.local_data.get(worker, ())]

    # A run is idle with 13 events and then with 27, so every second report ends it.
    for path in ("/srv/a", "/srv/b", "/srv/c"):
        await stage.until_idle()
        stage.world.new_mounts.append(Mount(node=worker, volume=LocalVolume(name=path, writer="shop/db")))
        await stage.until_seen("remembered", lambda path=path: path in remembered())
