"""What wdrip does and reports while a failing source hides a part of the cluster."""

from datetime import timedelta

import pytest

from tests.world.adversarial.changes import Applies, ChangeWorld, EditsPool
from tests.world.adversarial.history import (
    CutOff,
    Fails,
    Hangs,
    Loops,
    Masters,
    NodeDeleted,
    NoStock,
    OtherWorker,
    PoolDeleted,
    Released,
    Stage,
    Workers,
    ZoneDown,
)
from tests.world.adversarial.neighbours.history import (
    ControllersGone,
    Failure,
    ListFails,
    SharedStage,
    autoscaled,
)
from tests.world.adversarial.sources import Lie, Source

pytestmark = pytest.mark.long


def announced(stage):
    return [(event.reason, event.subject) for event in stage.loop.stalls.events if not event.resolved]


@pytest.mark.parametrize("lie", [Lie.LOSES, Lie.LAGS])
def test_a_master_that_ecs_does_not_list_yet_is_not_bought_again(lie):
    stage = Stage(1, 0)
    stage.play([Fails(0, Source.TAGS, lie, 2, 600), Masters(0, 3)])
    assert sum("LaunchMaster" in line for line in stage.loop.judge.log) == 1


def test_unreadable_pools_are_a_stall_of_their_own_while_a_master_is_missing():
    with SharedStage(3, 1) as stage:
        stage.cluster.in_stock = False
        stage.happen([ListFails(0, "nodepools", Failure.THROTTLED), Released(0, 0)])
        stage.run(timedelta(minutes=45))
        stalls = {one.subject: one.message for one in stage.loop.stalls.events if one.reason == "Stalled"}
        assert "cannot list the node pools" in stalls["cluster"]
        assert "masterset" in stalls


def test_a_pool_stalls_while_ecs_lists_its_deleted_machine():
    stage = ChangeWorld(1, 1)
    stage.play([EditsPool(0, surge=0), Fails(0, Source.TAGS, Lie.LAGS, 1, 2500)])
    assert announced(stage) == [("Stalled", "nodepool/a")]


def test_a_stall_does_not_end_because_ecs_confirms_again_that_a_machine_is_gone():
    stage = Stage(1, 2)
    stage.play([Released(0, 1), Fails(60, Source.IDS, Lie.SILENT, 1, 2500), PoolDeleted(0)])
    (ended,) = [one for one in stage.loop.stalls.events if one.reason == "Stalled" and one.resolved]
    last_removal = [line for line in stage.loop.judge.log if "ShrinkPool" in line][-1]
    assert f"{ended.at:%H:%M:%S}" >= last_removal.split()[0]


def test_the_failed_join_of_a_surplus_machine_is_no_progress():
    with SharedStage(3, 1, manifest=autoscaled(1, 1, most=4)) as stage:
        budgets = ListFails(0, "poddisruptionbudgets", Failure.THROTTLED)
        stage.happen([budgets, ControllersGone(0), Workers(5, 3), PoolDeleted(150)])
        stage.run(timedelta(minutes=31))
        assert len(stage.cluster.workers("a")) == 3
        assert ("Stalled", "nodepool/a") in announced(stage)


def test_a_successful_launch_ends_a_stall_although_the_machines_of_failed_ones_are_left():
    world = ChangeWorld(1, 2)
    world.play([EditsPool(0, 0, 0, False), Fails(20, Source.IDS, Lie.SILENT, 1, 2500), NoStock(0, 100)])
    assert announced(world).count(("Stalled", "nodepool/a")) == 1


def test_a_repair_is_progress_if_an_outage_has_hidden_that_the_size_was_lowered():
    stage = Stage(3, 1)
    stage.play([Hangs(0, 0), ZoneDown(0, 0, 2500), Hangs(150, 0), Released(0, 1), Workers(0, 0)])
    assert ("Stalled", "nodepool/a") not in announced(stage)


def test_masters_stall_while_the_api_server_hides_their_state():
    stage = Stage(1, 0)
    stage.play([Masters(0, 3), Fails(0, Source.API, Lie.SILENT, 1, 2500), Hangs(20, 0), Loops(1500, 0, 17)])
    assert ("Stalled", "masterset") in announced(stage)


def test_a_worker_that_starts_without_the_bucket_announces_that_it_sees_nothing():
    stage = Stage(1, 2)
    stage.play([Hangs(0, 1), Fails(0, Source.BUCKET, Lie.SILENT, 1, 2500), Hangs(150, 2), OtherWorker(0, 0)])
    assert ("NotSeen", "") in announced(stage)


def test_a_stage_of_a_change_does_not_turn_a_pools_partial_repair_into_progress():
    ChangeWorld(1, 3).play(
        [Applies(400, 0, None), OtherWorker(150, -5), CutOff(0, 0, 30), Hangs(0, 5), Hangs(150, 3)]
    )


def test_a_pool_is_not_settled_while_a_failed_machine_is_left():
    world = ChangeWorld(1, 0)
    world.play([EditsPool(0, 0, 0, False), Workers(0, 1), Fails(0, Source.IDS, Lie.SILENT, 1, 250)])


def test_a_surplus_machine_that_ecs_omits_stalls_its_pool_only_from_when_it_is_listed_again():
    omissions = [Fails(0, Source.TAGS, Lie.LOSES, 1, 250), Fails(0, Source.IDS, Lie.LOSES, 2, 2500)]
    Stage(1, 2).play([Hangs(0, 2), *omissions])


def delete_pool_while_ecs_omits_its_machine(seconds, *before):
    stage = Stage(1, 1)
    omissions = [Fails(0, source, Lie.LOSES, 1, seconds) for source in (Source.TAGS, Source.IDS)]
    stage.play([Hangs(0, 1), *before, PoolDeleted(0), *omissions])
    return [event for event in stage.loop.stalls.events if "does not exist" in event.message]


@pytest.mark.parametrize("before", [[], [NodeDeleted(0, 1)]], ids=["with a Node", "without a Node"])
def test_a_deleted_pool_waits_for_a_machine_that_ecs_omits_briefly(before):
    assert not delete_pool_while_ecs_omits_its_machine(15, *before)


def test_a_machine_that_outlives_its_pool_is_reported_and_removed_as_advised():
    assert delete_pool_while_ecs_omits_its_machine(250)
