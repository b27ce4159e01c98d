"""Only an edit starts a pool's rollout: not an upgrade of wdrip, a lost memory, a new size or a recovery."""

from datetime import timedelta
from random import Random

import pytest

from starters.client.health import build_status
from tests.world.adversarial.changes import ChangeWorld, EditsPool, RecoversPool, TakesOver
from tests.world.adversarial.history import POOL, Event, Workers
from tests.world.adversarial.settings import SEEDS
from wdrip.models.cluster.digests import worker_tag

HISTORIES = 6
"""Of one seed."""


def start(workers: int) -> ChangeWorld:
    world = ChangeWorld(1, workers)
    for host in world.cluster.workers(POOL):
        host.spec = worker_tag(world.loop.record, world.cluster.pools[POOL].spec)
    world.loop.turn()
    return world


def worker_ids(world: ChangeWorld) -> set[str]:
    return {host.id for host in world.cluster.workers(POOL)}


def list_warnings(world: ChangeWorld) -> list[str]:
    status = build_status(world.loop.read_facts(), None, "test", world.cluster.now())
    return [warning for warning in status.warnings if "outdated" in warning]


def settle(world: ChangeWorld) -> None:
    """Reconcile for an hour, and require the state that was asked for."""
    end = world.cluster.now() + timedelta(hours=1)
    while world.cluster.now() < end:
        world.loop.turn()
    world.play([])


@pytest.mark.parametrize("takeovers", [[False], [True], [False, True]], ids=["upgrade", "adopt", "both"])
def test_pool_that_is_found_outdated_stays_and_says_so_until_it_is_edited(takeovers: list[bool]) -> None:
    world = start(2)
    old = worker_ids(world)
    EditsPool(0).happen(world)
    for loses_memory in takeovers:
        TakesOver(0, loses_memory).happen(world)
        settle(world)
    world.play([Workers(0, 3)])
    assert old < worker_ids(world)
    (warning,) = list_warnings(world)
    assert f"keeps 2 outdated machines; to start a rollout, run `kubectl patch nodepool {POOL}" in warning

    world.play([EditsPool(0)])
    assert (old & worker_ids(world), list_warnings(world)) == (set(), [])


@pytest.mark.parametrize("surge", [1, 2], ids=["default", "strategy"])
def test_recovery_of_an_older_spec_replaces_no_machine(surge: int) -> None:
    world = start(2)
    world.play([EditsPool(0, surge)])
    edited = worker_ids(world)
    RecoversPool(0).happen(world)
    settle(world)
    assert (worker_ids(world), len(list_warnings(world))) == (edited, 1)


@pytest.mark.parametrize("number", SEEDS)
def test_rollouts_follow_edits_and_nothing_else(number: int) -> None:
    random = Random(number)
    for _ in range(HISTORIES):
        world = start(random.randint(1, 3))
        for _ in range(5):
            events: list[Event] = [
                *(EditsPool(0), EditsPool(0), EditsPool(0, surge=2)),
                *(TakesOver(0), TakesOver(0, loses_memory=True), RecoversPool(0)),
                Workers(0, random.randint(1, 3)),
            ]
            random.choice(events).happen(world)
            for _ in range(random.choice([1, 2, 3, 12])):
                world.loop.turn()
        settle(world)
