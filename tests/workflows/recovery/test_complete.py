"""Recoveries from the request to the end: the cluster comes back, and nothing old goes before that."""

from tests.workflows.recovery.helpers import (
    NEWEST,
    OLDER,
    OTHER,
    is_recovered_from,
    lose_masters,
    prepare,
    recovering,
    running,
    start,
    until_condition,
    until_logged,
    until_recovery_ends,
)
from tests.world.stage import Stage
from tests.world.world import Fault
from wdrip.models.api.conditions import Reason
from wdrip.models.cluster.record import Phase
from wdrip.models.reconcile.attempt import Outcome


async def test_a_lost_cluster_comes_back_with_the_masters_and_workers_that_it_had_last(stage: Stage) -> None:
    cluster = stage.world.cluster
    await running(stage, masters=2, workers=2)
    cluster.apply_pool("since", 1)
    await stage.until_seen("kept", lambda: stage.world.kept_objects[stage.name].desired.get("since") == 1)
    await stage.until_seen("grown", lambda: len(cluster.workers("since")) == 1)
    workers = {worker.id for pool in ("blue", "since") for worker in cluster.workers(pool)}
    stage.world.restored = (1, {"blue": 1, "gone-since": 4})
    lose_masters(stage)
    offered = await stage.recover(consented=True)
    assert offered.offer
    assert offered.offer.plan.backup.date == NEWEST
    assert offered.offer.plan.wanted_masters == 2
    assert "cannot be read from any master" in offered.notes[0], "the note says why no last backup was taken"
    progress = await until_recovery_ends(stage)

    assert (progress.phase, progress.failure) == (Phase.RUNNING, "")
    await stage.until_seen("grown again", lambda: cluster.voting() == 2)
    sizes = {name: pool.desired for name, pool in cluster.pools.items()}
    assert sizes == {"blue": 2, "default-nodepool": 0, "since": 1}
    assert {worker.id for pool in ("blue", "since") for worker in cluster.workers(pool)} == workers
    assert "shrink_pool" not in stage.world.calls
    assert cluster.workers("gone-since") == []
    assert cluster.broken_rules == []
    assert stage.name in stage.world.schedules
    assert stage.world.index[stage.name].phase is Phase.RUNNING
    assert is_recovered_from(stage, NEWEST)
    done = await until_logged(stage, "recover")
    assert (done.outcome, done.why) == (Outcome.DONE, "approved by a test")
    await stage.until_called("delete_previous_secrets")
    calls = stage.world.calls
    assert calls[calls.index("retire_old_machines") - 1] == "take_backup", "although no old master was left"


async def test_after_a_quorum_loss_the_old_masters_are_deleted_only_when_the_new_ones_are_complete(
    stage: Stage,
) -> None:
    await running(stage, masters=3)
    stage.world.cluster.fast_forward(90)
    lose_masters(stage, left=1)
    progress = await until_condition(stage, Reason.APPROVAL_NEEDED)
    assert "wdrip approve" in progress.waiting_for
    assert progress.needs_user
    assert progress.then == "nothing happens automatically"
    assert len(stage.world.machines) == 1
    before = len(stage.world.calls)
    stage.world.fail("build_recovery_master", Fault.HANGS)
    await stage.approve(NEWEST)
    await stage.until_called("build_recovery_master")
    stage.world.cluster.reset_clock()
    stage.world.lift_faults()
    assert (await until_recovery_ends(stage)).failure == ""
    assert "confirm_quorum_lost" in stage.world.looks, "it checks that the quorum is still lost"
    await stage.until_seen("retired", lambda: not any("/" in secret for secret in set(stage.world.secrets)))

    assert stage.world.cluster.broken_rules == []
    calls = stage.world.calls[before:]
    retired = calls.index("retire_old_machines")
    assert calls.index("stop_old_machines") < retired
    assert calls[:retired].count("join_control_plane") == 2
    assert calls[:retired][-1] == "take_backup"
    assert len(stage.world.machines) == 3


async def test_onto_another_cluster_its_state_is_saved_its_machines_are_replaced_and_nothing_shrinks(
    stage: Stage,
) -> None:
    world = stage.world
    await running(stage, masters=2, workers=1)
    world.restored = (1, {"blue": 2, "of-the-other": 1})
    first = list(world.machines)
    world.fail("set_replicas", Fault.REFUSED)
    await stage.scale(3)
    await stage.recover(source=OTHER, consented=True)
    assert (await until_recovery_ends(stage)).failure == ""
    world.lift_faults()
    await stage.until_called("delete_previous_secrets")

    calls = world.calls
    assert calls.index("take_backup") < calls.index("build_recovery_master")
    assert world.replaced == [f"before {OTHER} is recovered onto it"]
    switch = calls.index("switch_endpoint")
    assert calls.index("stop_old_machines") < switch
    assert calls[switch + 1 : switch + 4] == ["bind_addons", "bind_pools", "write_sizes"]
    assert world.identity == {stage.name: OTHER}
    assert is_recovered_from(stage, NEWEST, OTHER)
    assert set(world.machines).isdisjoint(first)
    assert "set_replicas" not in calls[switch:], "the waiting scale was not meant for the restored cluster"
    assert any("3 masters were requested" in note for note in world.index[stage.name].notes)
    assert world.cluster.voting() == 2
    sizes = {name: pool.desired for name, pool in world.cluster.pools.items()}
    assert sizes == {"blue": 2, "of-the-other": 1, "default-nodepool": 0}
    assert world.cluster.broken_rules == []


async def test_an_earlier_cluster_of_the_name_replaces_this_one(stage: Stage) -> None:
    stage.world.bad_backups = {NEWEST}
    await recovering(stage, prepare(stage), source=stage.name, date=NEWEST)
    assert (await until_recovery_ends(stage)).failure
    # The next offer is still of the earlier cluster, whose name alone would mean this one.
    await stage.approve(OLDER)

    assert (await until_recovery_ends(stage)).failure == ""
    assert is_recovered_from(stage, OLDER)
    assert "bind_pools" in stage.world.calls
    assert "restart_worker_services" not in stage.world.calls
    assert stage.world.cluster.broken_rules == []


async def test_recovery_waits_for_the_running_step(stage: Stage) -> None:
    state = prepare(stage)
    stage.world.fail("join_etcd", Fault.HANGS)
    stage.world.cluster.scale(2)
    await start(stage, state)
    await stage.until_called("join_etcd")
    await stage.recover(consented=True)
    progress = await stage.progress()
    assert (progress.operation, progress.phase) == ("recover", Phase.RECOVERING)
    assert [step.status for step in progress.steps] == ["Running"]
    assert "pause_backups" not in stage.world.calls
    stage.world.lift_faults()
    assert (await until_recovery_ends(stage)).failure == ""
    await stage.until_masters(2)
