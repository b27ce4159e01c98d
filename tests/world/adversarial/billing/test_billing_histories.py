"""Reclaims and conversions: single histories, and random ones whose seeds WDRIP_WORLD_SEEDS chooses."""

from dataclasses import replace
from datetime import timedelta
from random import Random

import pytest

from tests.world.adversarial import history as happens
from tests.world.adversarial.billing.history import BillingStage, Converts, Reclaims, SpotSoldOut
from tests.world.adversarial.history import POOL, Event
from tests.world.adversarial.neighbours.pods import Storage, Workload
from tests.world.adversarial.rules import RuleBroken
from tests.world.adversarial.settings import SEEDS
from tests.world.adversarial.workloads.history import EditsPool, MisEdits, Mistake, SoldOut, WorkerDies
from wdrip.models.api.conditions import Reason
from wdrip.models.reconcile.step_kind import StepKind

WEB = Workload("web", POOL, 3, max_unavailable=1)
DATABASE = Workload("db", POOL, 1, storage=Storage.ZONAL)
A_WHILE = timedelta(minutes=8)
HISTORIES = 4
"""Of one seed."""


def settle(stage: BillingStage, *events: Event) -> None:
    stage.happen(events)
    stage.run(A_WHILE)


def held(stage: BillingStage) -> list[str]:
    return [
        action.subject for action in stage.loop.memory.actions_needed if "pay-as-you-go" in action.message
    ]


@pytest.mark.parametrize("mishaps", [(), (WorkerDies(0, 8),)])
def test_whole_pool_is_drained_and_replaced_once_and_nobody_is_notified(mishaps: tuple[Event, ...]) -> None:
    with BillingStage(1, 3, workloads=(WEB,), spot={}) as stage:
        settle(stage, *mishaps, Reclaims(10, 3))
        assert (stage.cut_off, stage.loop.problems, stage.unfinished()) == ([], [], "")
        assert [host.spot for host in stage.cluster.bought] == [True] * 3
        assert not any("GrowPools" in line for line in stage.judge.log)


def test_autoscaler_adds_no_machine_for_the_pods_that_wait_for_a_replacement() -> None:
    with BillingStage(1, 2, workloads=(Workload("large", POOL, 2, millicores=3000),), spot={}) as stage:
        stage.patch_pool({"autoscaling": {"min": 1, "max": 5}})
        settle(stage, Reclaims(10))
        assert (len(stage.cluster.bought), len(stage.cluster.serving("large"))) == (1, 2)


@pytest.mark.parametrize("fallback", [True, False])
def test_sold_out_pool_buys_pay_as_you_go_only_if_it_falls_back(fallback: bool) -> None:
    with BillingStage(1, 2, workloads=(WEB,), spot={"fallback": fallback}) as stage:
        settle(stage, SpotSoldOut(0), Reclaims(10))
        assert [host.spot for host in stage.cluster.bought] == ([False] if fallback else [])
        assert stage.cut_off == []


def test_pool_that_is_reclaimed_during_a_pause_is_replaced_right_after_it() -> None:
    with BillingStage(1, 3, workloads=(WEB,), spot={}) as stage:
        settle(stage, happens.Paused(0, 500), Reclaims(10, 3))
        assert (len(stage.cut_off), stage.loop.problems, stage.unfinished()) == (3, [], "")


def test_subscription_is_removed_last_and_only_after_it_is_converted_back() -> None:
    with BillingStage(1, 3) as stage:
        first = stage.cluster.workers(POOL)[0]
        settle(stage, Converts(0, 1), happens.Workers(100, 1))
        assert (stage.cluster.workers(POOL), stage.loop.problems) == ([first], [])
        assert f"{first.id} (until 2026-03-31)" in stage.shown()
        settle(stage, happens.PoolDeleted(0))
        assert held(stage) == [first.id]
        stage.finish()


def test_lower_size_deletes_no_local_volume_in_place_of_a_subscription() -> None:
    with BillingStage(1, 2, workloads=(Workload("db", POOL, 1, storage=Storage.LOCAL),)) as stage:
        workers = stage.cluster.workers(POOL)
        (empty,) = (host for host in workers if not stage.cluster.data_on(host.node_name))
        settle(stage, Converts(0, 1 + workers.index(empty)), happens.Workers(100, 1))
        assert (stage.cluster.workers(POOL), held(stage)) == (workers, [empty.id])


def test_rollout_buys_no_replacement_for_a_subscription() -> None:
    with BillingStage(1, 2, workloads=(WEB,)) as stage:
        first = stage.cluster.workers(POOL)[0]
        settle(stage, Converts(0, 1), EditsPool(100))
        assert (stage.outdated(), held(stage), len(stage.cluster.bought)) == ([first], [first.id], 1)


def test_default_rollout_leaves_a_subscription_alone_until_it_is_converted() -> None:
    with BillingStage(1, 2, workloads=(WEB,)) as stage:
        stage.names_strategy = False
        first = stage.cluster.workers(POOL)[0]
        stage.loop.stalls.outdated = lambda: [one.id for one in stage.outdated() if not one.subscribed_until]
        settle(stage, Converts(0, 1), EditsPool(100))
        assert (stage.outdated(), held(stage), len(stage.cluster.bought)) == ([first], [], 1)
        (warning,) = (one for one in stage.loop.memory.problems if "outdated" in one.message)
        assert (warning.reason, warning.is_unhealthy) == (Reason.SUBSCRIBED, False)
        assert first.id in warning.message
        first.subscribed_until = None
        stage.run(2 * A_WHILE)
        assert (stage.outdated(), len(stage.cluster.bought)) == ([], 2)


@pytest.mark.parametrize("which", [0, 3])
def test_broken_subscription_is_replaced_and_held(which: int) -> None:
    with BillingStage(3, 1) as stage:
        broken = Converts(0, which).of(stage)
        stage.happen([Converts(0, which), happens.Breaks(100, which, StepKind.DELETE_MACHINE)])
        stage.run(timedelta(hours=2), until=lambda: held(stage))
        stage.run(A_WHILE)
        assert (len(stage.sound()), len(stage.sound(POOL)), held(stage)) == (3, 1, [broken.id])
        assert stage.cluster.member_of(broken) is None
        stage.finish()


@pytest.mark.parametrize(("converted", "left"), [((2,), 1), ((1, 2), 3)])
def test_masters_scale_down_to_an_odd_number_that_keeps_the_subscriptions(
    converted: tuple[int, ...], left: int
) -> None:
    with BillingStage(3, 1) as stage:
        ids = [stage.cluster.masters()[which].id for which in converted]
        settle(stage, *(Converts(0, which) for which in converted), happens.Masters(100, 1))
        assert set(ids) <= set(stage.cluster.backends)
        assert (len(stage.sound()), held(stage)) == (left, ids if left > 1 else [])
        stage.finish()


def test_users_are_notified_in_the_week_before_a_subscription_expires() -> None:
    with BillingStage(1, 1) as stage:
        settle(stage, Converts(0, 0, days=6), Converts(0, 1, days=8))
        found = {(problem.reason, problem.subject) for problem in stage.loop.problems}
        assert found == {(Reason.SUBSCRIPTION_EXPIRING, stage.cluster.masters()[0].id)}


def test_pool_that_is_created_again_with_a_mistake_gets_machines_only_after_the_correction() -> None:
    with BillingStage(1, 1, workloads=(Workload("web", POOL, 1),)) as stage:
        stage.happen([MisEdits(0, Mistake.LABEL), happens.PoolDeleted(5), happens.Workers(400, 1)])
        stage.require_pods(A_WHILE)
        stage.run(A_WHILE)
        assert not stage.cluster.bought
        stage.finish()


def test_machines_from_the_last_accepted_spec_are_replaced_once_a_refused_edit_is_corrected() -> None:
    with BillingStage(1, 2, spot={}) as stage:
        settle(stage, MisEdits(60, Mistake.LABEL), Reclaims(10, 2, missed=True), EditsPool(0))
        stage.finish()
        assert len(stage.cluster.bought) == 4


@pytest.mark.parametrize("mistake", [Mistake.SIZE, Mistake.LABEL, Mistake.UNPARSABLE])
def test_refused_pool_uncordons_the_node_of_an_interrupted_scale_down(mistake: Mistake) -> None:
    with BillingStage(3, 3, workloads=(WEB,), spot={}) as stage:
        edits = MisEdits(5, mistake), EditsPool(25, surge=2)
        settle(stage, happens.Workers(0, 1), Reclaims(5), *edits, Reclaims(150))
        assert (len(stage.cluster.workers(POOL)), len(stage.cluster.serving("web"))) == (1, 3)


def test_a_requested_scale_down_continues_after_a_reclaim_in_its_middle():
    with BillingStage(1, 3, workloads=(WEB, replace(DATABASE, replicas=2)), spot={}) as stage:
        edits = happens.Workers(60, 1), MisEdits(5, Mistake.DECIMALS)
        stage.play([Reclaims(20), *edits, Reclaims(5), SoldOut(0, 0, None), Reclaims(60)])
        assert len(stage.cluster.workers(POOL)) == 1


def draw_event(random: Random, masters: int, *, spot: bool) -> Event:
    pick, after = random.choice, random.choice((0, 5, 20, 60, 150, 400))
    conversion = Converts(after, random.randrange(masters + 3))
    return pick(
        [
            *[Reclaims(after, pick([1, 1, 2, 9]), missed=pick([False, False, True])) if spot else conversion]
            * 5,
            conversion,
            SpotSoldOut(after) if spot else happens.Masters(after, pick([1, 3])),
            *[happens.Workers(after, random.randrange(5))] * 2,
            *[EditsPool(after, *pick([(1, 0), (0, 1), (2, 0)]))] * 2,
            pick([happens.PoolDeleted(after), happens.Paused(after, pick([100, 600]))]),
            WorkerDies(after, random.randint(1, 8)),
            *[SoldOut(after, random.randrange(3), pick([None, 360]))] * 2,
            *[MisEdits(after, pick(list(Mistake)))] * 2,
        ]
    )


@pytest.mark.timeout(900)
@pytest.mark.parametrize("number", SEEDS)
@pytest.mark.long
def test_reclaims_and_conversions_waste_no_machine_and_trip_no_circuit_breaker(number: int) -> None:
    random = Random(number)
    for _ in range(HISTORIES):
        masters, spot = random.choice([1, 1, 3]), random.choice([None, {}, {"fallback": True}])
        events = [draw_event(random, masters, spot=spot is not None) for _ in range(random.randint(3, 6))]
        workers, database = random.choice([1, 2, 3, 3]), replace(DATABASE, replicas=random.randrange(3))
        with BillingStage(masters, workers, workloads=(WEB, database), spot=spot) as stage:
            try:
                stage.play(events)
            except RuleBroken as error:
                history = f"{masters} masters, {workers} workers, spot {spot}, {database}, {events}"
                pytest.fail(f"{history}\n{error}", pytrace=False)
            assert Reason.CIRCUIT_BREAKER not in {problem.reason for problem in stage.loop.problems}, events
