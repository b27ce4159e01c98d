"""Temporal's database is put back to an earlier moment, while the bucket and the cloud have gone on."""

from collections.abc import AsyncIterator
from datetime import timedelta
from pathlib import Path

import pytest

from starters.client.updates import Update
from tests.receivers import running_hook
from tests.workflows.change import helpers as change
from tests.workflows.receivers import notify
from tests.workflows.reconciled import assert_is_reconciled
from tests.workflows.recovery.helpers import (
    NEWEST,
    failure_of,
    is_recovered_from,
    prepare,
    recovering,
    start,
    until_logged,
    until_recovery_ends,
)
from tests.world.change_activities import NEW
from tests.world.database import Database, restorable_database
from tests.world.examples import example_config
from tests.world.existing import add_running_cluster
from tests.world.stage import Stage
from tests.world.world import Fault
from wdrip.failures import BEHIND
from wdrip.models.change_state.change import ChangePhase
from wdrip.models.cluster.pause import PauseRequest
from wdrip.models.cluster.record import ClusterRecord, Phase
from wdrip.models.cluster.requests import Accepted, DeleteRequest
from wdrip.models.cluster.settings import Settings
from workflows.cluster.workflow import Cluster

pytestmark = pytest.mark.slow

ADOPTION = ["take_cluster"]


@pytest.fixture
async def database(tmp_path: Path) -> AsyncIterator[Database]:
    async with restorable_database(tmp_path) as running:
        yield running


def stored(stage: Stage) -> ClusterRecord:
    return stage.world.index[stage.name]


def content(record: ClusterRecord, *ignored: str) -> dict[str, object]:
    return record.model_dump(exclude={"epoch", "revision", "updated", *ignored})


async def protect(stage: Stage) -> None:
    await stage.configure(Settings(deletion_protection=True))
    await stage.until_seen("protected", lambda: stored(stage).config.deletion_protection)
    await stage.until_idle()


async def assert_only_adopts(database: Database) -> None:
    """Restore the database. The workflow must take the bucket's record, and change nothing."""
    stage, world = database.stage, database.stage.world
    await stage.until_idle()
    record, machines = stored(stage), {host.id: host.status for host in world.cluster.hosts.values()}
    await database.restore()
    world.cluster.tick()
    await until_logged(stage, "adopt")
    await stage.until_idle()

    assert world.calls == ADOPTION
    assert {host.id: host.status for host in world.cluster.hosts.values()} == machines
    assert content(stored(stage)) == content(record)
    assert await stage.handle.query(Cluster.record) == stored(stage).without_workers


# --- requests -------------------------------------------------------------------------------------------


async def test_cluster_that_was_protected_since_is_not_deleted(database: Database) -> None:
    stage = database.stage
    await stage.start_running()
    await database.back_up()
    await protect(stage)

    with running_hook() as hook:
        notify(stage, hook)
        await database.restore()
        assert (await failure_of(stage.delete())).type == BEHIND
        assert "protected" in (await failure_of(stage.delete())).message
        await stage.until_seen("told", lambda: bool(hook.events("OperationFailed")))
    assert stage.world.calls == ADOPTION
    (event,) = (event for event in stage.world.history.values() if event.reason == "continue")
    assert "restored from a backup" in event.message
    await assert_is_reconciled(stage)


@pytest.mark.long
async def test_pause_after_an_upgrade_changes_only_the_pause(database: Database) -> None:
    stage = database.stage
    await change.running(stage)
    await database.back_up()
    await change.apply(stage, kubernetes=NEW.versions.kubernetes)
    await change.until_ended(stage)
    await stage.until_idle()
    upgraded = stored(stage)
    await database.restore()

    request = PauseRequest(seconds=600, **dict(upgraded.ref()))

    async def send(update_id: str) -> Accepted:
        return await stage.handle.execute_update(Cluster.pause, request, id=update_id)

    # The command sends the request again by itself.
    await Update(stage.client, stage.name, send, Accepted).result()
    assert stored(stage).pause is not None
    assert stored(stage).software == NEW
    assert content(stored(stage)) | {"pause": None} == content(upgraded)


@pytest.mark.long
async def test_request_that_cannot_be_checked_replaces_no_newer_record(database: Database) -> None:
    """The old workflow's write has the same number as the one that it does not know."""
    stage = database.stage
    await stage.start_running()
    await database.back_up()
    await protect(stage)
    await database.restore()
    stage.world.without_bucket = {"check_record"}

    assert (await failure_of(stage.pause())).type == BEHIND
    await until_logged(stage, "adopt")
    assert stored(stage).config.deletion_protection and stored(stage).pause is None


@pytest.mark.long
async def test_delete_that_cannot_be_checked_deletes_no_protected_cluster(database: Database) -> None:
    stage = database.stage
    await stage.start_running()
    await database.back_up()
    await protect(stage)
    await database.restore()
    stage.world.without_bucket = {"check_record", "read_local_data"}

    request = DeleteRequest(delete_local_volumes=True, **dict(stored(stage).ref()))
    await stage.handle.execute_update(Cluster.delete, request)
    await until_logged(stage, "adopt")
    assert stage.world.calls == ADOPTION and stored(stage).phase is Phase.RUNNING


@pytest.mark.long
async def test_scale_that_was_written_since_is_not_written_again(database: Database) -> None:
    stage = database.stage
    await stage.start_running(masters=3)
    stage.world.fail("set_replicas", Fault.HANGS)
    await stage.scale(3)
    await stage.until_called("set_replicas")
    await database.back_up()
    stage.world.lift_faults()
    await until_logged(stage, "scale")
    # As kubectl does it, so that the workflow gets no request.
    stage.world.cluster.scale(1)
    await stage.until_masters(1)
    await assert_only_adopts(database)


# --- operations that have ended since -------------------------------------------------------------------


async def test_recovery_that_has_ended_is_neither_resumed_nor_rolled_back(database: Database) -> None:
    await assert_recovery_is_not_resumed(database, "build_recovery_master")


@pytest.mark.long
@pytest.mark.parametrize("activity", ["save_record", "stop_old_machines", "switch_endpoint", "write_sizes"])
async def test_recovery_is_not_resumed_from_any_stage(database: Database, activity: str) -> None:
    await assert_recovery_is_not_resumed(database, activity)


async def assert_recovery_is_not_resumed(database: Database, activity: str) -> None:
    stage = database.stage
    stage.world.fail(activity, Fault.HANGS)
    await recovering(stage, prepare(stage, workers=1))
    await stage.until_called(activity)
    await database.back_up()
    stage.world.lift_faults()
    await until_logged(stage, "retire")
    assert is_recovered_from(stage, NEWEST)
    await assert_only_adopts(database)


@pytest.mark.long
async def test_recovery_that_has_switched_since_is_not_rolled_back(database: Database) -> None:
    stage = database.stage
    stage.world.fail("restore_backup", Fault.HANGS)
    await recovering(stage, prepare(stage))
    await stage.until_called("restore_backup")
    await database.back_up()
    revision = stored(stage).revision
    stage.world.lift_faults()
    stage.world.fail("write_sizes", Fault.HANGS)
    await stage.until_called("write_sizes")
    await stage.until_seen("the switch recorded", lambda: stored(stage).revision != revision)
    await database.restore()

    assert f"it is Recovering; `wdrip status {stage.name}`" in await stage.result()
    assert stage.world.calls == ADOPTION
    assert "Recovering" in next(
        event.detail for event in stage.world.history.values() if event.reason == "adopt"
    )
    await stage.recover(consented=True, record=stored(stage))
    assert not (await until_recovery_ends(stage)).failure


async def test_change_that_has_ended_is_not_resumed(database: Database) -> None:
    stage = database.stage
    await change.running(stage)
    stage.world.fail("join_etcd", Fault.HANGS)
    await change.apply(stage, config=change.config_of(stage, change.ARGUMENT))
    await stage.until_called("join_etcd")
    await database.back_up()
    stage.world.lift_faults()
    await change.until_ended(stage)
    await assert_only_adopts(database)


@pytest.mark.long
async def test_change_that_only_the_bucket_knows_is_continued(database: Database) -> None:
    stage = database.stage
    await change.running(stage)
    await database.back_up()
    stage.world.fail("join_etcd", Fault.HANGS)
    await change.apply(stage, config=change.config_of(stage, change.ARGUMENT))
    await stage.until_called("join_etcd")
    await database.restore()
    stage.world.cluster.tick()

    assert (await change.until_ended(stage)).phase is ChangePhase.DONE
    assert not change.outdated_masters(stage) and "launch_master" not in stage.world.calls


@pytest.mark.long
@pytest.mark.parametrize(
    "activity", ["claim_name", "create_stack", "init_control_plane", "create_default_objects"]
)
async def test_create_that_has_ended_is_neither_resumed_nor_rolled_back(
    database: Database, activity: str
) -> None:
    stage = database.stage
    stage.world.fail(activity, Fault.HANGS)
    await stage.create()
    await stage.until_called(activity)
    await database.back_up()
    stage.world.lift_faults()
    await stage.until(Phase.RUNNING)
    await assert_only_adopts(database)


@pytest.mark.long
async def test_step_that_deletes_a_machine_is_not_resumed(database: Database) -> None:
    stage = database.stage
    await stage.start_running(workers=2)
    stage.world.fail("shrink_pool", Fault.HANGS)
    stage.world.cluster.apply_pool("blue", 1)
    await stage.until_called("shrink_pool")
    await database.back_up()
    stage.world.lift_faults()
    await until_logged(stage, "ShrinkPool")
    await assert_only_adopts(database)


# --- deleted clusters -----------------------------------------------------------------------------------


async def test_delete_that_has_ended_leaves_the_next_cluster_of_that_name_alone(database: Database) -> None:
    stage, world = database.stage, database.stage.world
    await stage.start_running()
    world.fail("delete_machines", Fault.HANGS)
    await stage.delete()
    await stage.until_called("delete_machines")
    await database.back_up()
    world.lift_faults()
    await stage.result()
    successor, billed = add_running_cluster(world, example_config(stage.name)).record, world.billed()
    await database.restore()

    assert "is deleted" in await stage.result()
    assert world.calls == ["unschedule_backups"]
    assert (stored(stage), world.billed()) == (successor, billed)


@pytest.mark.long
async def test_cluster_that_was_deleted_since_does_not_come_back(database: Database) -> None:
    stage = database.stage
    await stage.start_running()
    await database.back_up()
    await stage.delete()
    await stage.result()
    history = dict(stage.world.history)

    with running_hook() as hook:
        notify(stage, hook)
        await database.restore()
        stage.world.cluster.tick()
        assert "is deleted" in await stage.result()
        assert [event["reason"] for event in hook.events()] == ["continue"]
    assert (stage.world.index, stage.world.billed(), stage.world.history) == ({}, [], history)


# --- ownership ------------------------------------------------------------------------------------------


@pytest.mark.long
async def test_same_backup_can_be_restored_twice(database: Database) -> None:
    await database.stage.start_running()
    await database.back_up()
    await protect(database.stage)
    await assert_only_adopts(database)
    await assert_only_adopts(database)


@pytest.mark.long
async def test_two_copies_of_a_database_do_not_take_a_cluster_from_each_other_forever(
    database: Database,
) -> None:
    stage, world = database.stage, database.stage.world
    await stage.start_running()
    await database.back_up()
    await protect(stage)
    await assert_only_adopts(database)
    record, advance = stored(stage), {"epoch": stored(stage).epoch + 1}
    world.index[stage.name] = record.model_copy(update=advance)
    world.owners[record.uid] = world.owners[record.uid].model_copy(update=advance)
    world.cluster.tick()
    assert "another workflow manages" in await stage.result()


async def test_workflow_that_is_not_behind_goes_on_after_a_restore(database: Database) -> None:
    stage = database.stage
    await stage.start_running()
    await protect(stage)
    await database.back_up()
    await database.restore()
    await stage.pause()
    await stage.resume()
    await assert_is_reconciled(stage)
    assert "take_cluster" not in stage.world.calls


@pytest.mark.parametrize("is_behind", [True, False])
async def test_state_without_a_revision_is_compared_by_time_and_content(
    stage: Stage, is_behind: bool
) -> None:
    """0.6.0 hands over such a state, and has written such a record. A pass changes only the time."""
    state = prepare(stage)
    config = state.record.config.model_copy(update={"deletion_protection": is_behind})
    later = {"config": config, "updated": state.record.updated + timedelta(seconds=1)}
    stage.world.index[stage.name] = state.record.model_copy(update=later)
    await start(stage, state)
    await stage.until_idle()

    assert stage.world.calls == (ADOPTION if is_behind else [])
    assert (await stage.handle.query(Cluster.record)).config == config
