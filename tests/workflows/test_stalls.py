"""The workflow notifies users of a stall once, also while a step runs, and not of every retry."""

from collections.abc import Iterator
from datetime import timedelta

import pytest

from starters.view.follow import is_over
from tests.receivers import Hook, running_hook
from tests.workflows.receivers import notify
from tests.world.stage import Stage
from tests.world.world import Fault


@pytest.fixture
def hook() -> Iterator[Hook]:
    with running_hook() as running_one:
        yield running_one


def stalls(hook: Hook) -> list[tuple[str, bool]]:
    return [(item["subject"], item["resolved"]) for item in hook.events() if item["reason"] == "Stalled"]


async def test_a_stall_during_a_step_is_announced_and_the_step_continues(stage: Stage, hook: Hook) -> None:
    notify(stage, hook)
    await stage.start_running()
    world = stage.world
    world.fail("grow_pools", Fault.HANGS)
    world.cluster.in_stock = False
    world.cluster.apply_pool("blue", 1)
    await stage.until_called("grow_pools")
    world.cluster.advance(timedelta(minutes=31))
    await stage.until_seen("the stall", lambda: bool(stalls(hook)))
    observations = world.looks.count("observe")
    await stage.until_seen("another watch", lambda: world.looks.count("observe") > observations + 2)

    assert stalls(hook) == [("nodepool/blue", False)]
    assert world.calls.count("grow_pools") == 1
    assert "GrowPools" not in [operation.what for operation in await stage.operations()]
    assert not is_over(await stage.progress())


async def test_a_sold_out_pool_reports_its_first_failure_and_its_stall(stage: Stage, hook: Hook) -> None:
    notify(stage, hook)
    await stage.start_running()
    world = stage.world
    world.cluster.in_stock = False
    world.cluster.apply_pool("blue", 3)
    await stage.until_seen("a retry", lambda: world.calls.count("grow_pools") > 1)
    world.cluster.advance(timedelta(minutes=31))
    await stage.until_seen("the stall", lambda: bool(stalls(hook)))

    assert [item["reason"] for item in hook.events()] == ["GrowPools", "Stalled"]
    assert not is_over(await stage.progress())
