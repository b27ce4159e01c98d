"""A recovery is cancelled or terminated, its cluster is deleted, or its worker or workflow is lost."""

from datetime import timedelta

import pytest

from tests.workflows.recovery.helpers import (
    NEWEST,
    OTHER,
    child,
    failure_of,
    forget_worker,
    is_recovered_from,
    lose_masters,
    prepare,
    recovering,
    running,
    until_recovery_ends,
)
from tests.world.fast import connect
from tests.world.stage import Stage
from tests.world.world import Fault
from wdrip.failures import RECOVER_FAILED


async def hung_at(stage: Stage, activity: str, source: str = "") -> None:
    """Recover a cluster with two workers from a backup that has one, until this activity hangs."""
    stage.world.restored = (1, {"blue": 1})
    stage.world.fail(activity, Fault.HANGS)
    await recovering(stage, prepare(stage, workers=2), source)
    await stage.until_called(activity)


@pytest.mark.parametrize("activity", ["build_recovery_master", "start_restored_control_plane"])
async def test_delete_during_a_recovery_leaves_nothing(stage: Stage, activity: str) -> None:
    await hung_at(stage, activity)
    await stage.delete()
    await stage.result()

    assert stage.world.billed() == []
    assert stage.world.index == {}


async def test_second_cancel_does_not_stop_the_rollback_of_a_recovery(stage: Stage) -> None:
    await hung_at(stage, "start_restored_control_plane")
    machines = set(stage.world.machines)
    stage.world.fail("restart_old_machines", Fault.HANGS)
    await child(stage).cancel()
    await stage.until_called("restart_old_machines")
    await child(stage).cancel()
    stage.world.lift_faults()

    assert "cancelled" in (await until_recovery_ends(stage)).failure
    assert (await failure_of(child(stage).result())).type == RECOVER_FAILED
    assert {host.status for host in stage.world.cluster.hosts.values()} == {"Running"}
    assert "release_recovery_master" in stage.world.calls
    assert machines - set(stage.world.machines)
    assert {"write_sizes", "shrink_pool"} & set(stage.world.calls) == set()


async def test_a_recovery_that_has_switched_stays_when_it_is_cancelled(stage: Stage) -> None:
    await hung_at(stage, "bind_addons")
    await child(stage).cancel()
    assert (await until_recovery_ends(stage)).failure == ""
    await stage.until_called("delete_previous_secrets")

    calls = set(stage.world.calls)
    assert {"write_sizes", "restart_worker_services", "resume_backups"} <= calls
    assert calls.isdisjoint({"await_workers", "release_recovery_master", "shrink_pool"})
    assert is_recovered_from(stage, NEWEST)
    assert any("cancelled" in note for note in stage.world.index[stage.name].notes)
    assert stage.world.cluster.pools["blue"].desired == 2


@pytest.mark.parametrize("source", ["", OTHER])
async def test_a_recovery_terminated_after_the_switch_takes_no_worker_away(stage: Stage, source: str) -> None:
    await hung_at(stage, "bind_addons", source)
    await child(stage).terminate("terminated by a user")
    await until_recovery_ends(stage)
    stage.world.lift_faults()
    await stage.until_seen("looked", lambda: stage.world.looks.count("observe") > 1)

    assert stage.world.cluster.pools["blue"].desired == 2
    assert "shrink_pool" not in stage.world.calls


async def test_a_recovery_that_was_lost_with_its_workflow_takes_no_worker_away(stage: Stage) -> None:
    """The loop runs again while the user reads the new offer."""
    await hung_at(stage, "bind_addons")
    await stage.handle.terminate("the Temporal database is lost")
    await stage.recover(record=stage.world.index[stage.name])
    await stage.until_called("observe")
    stage.world.lift_faults()

    assert stage.world.cluster.pools["blue"].desired == 2
    assert "shrink_pool" not in stage.world.calls


async def test_a_cluster_whose_workflow_is_gone_is_recovered_with_the_sizes_in_the_bucket(
    stage: Stage,
) -> None:
    await running(stage, workers=2)
    copy = stage.world.kept_objects
    await stage.until_seen("kept", lambda: copy[stage.name].desired.get("blue") == 2)
    record = stage.world.index[stage.name]
    await stage.handle.terminate("the Temporal database is lost")
    lose_masters(stage)
    stage.world.restored = (1, {})
    await stage.recover(consented=True, record=record)

    assert (await until_recovery_ends(stage)).failure == ""
    assert len(stage.world.cluster.masters()) == 1
    assert stage.world.cluster.pools["blue"].desired == 2


async def test_new_temporal_workers_continue_interrupted_work(temporal_address: str) -> None:
    """The worker is replaced before, during and after the switch."""
    stage = Stage(await connect(temporal_address))
    await recovering(stage, prepare(stage))
    for activity in ("run_restore_test", "switch_endpoint", "await_workers"):
        stage.world.fail(activity, Fault.HANGS)
        async with stage.worker(grace=timedelta()):
            await stage.until_called(activity)
            await forget_worker(stage, child(stage))
        stage.world.lift_faults()
    async with stage.worker():
        assert (await until_recovery_ends(stage)).failure == ""
        await stage.until_called("delete_previous_secrets")

    assert stage.world.cluster.broken_rules == []
    assert len(stage.world.machines) == 1
