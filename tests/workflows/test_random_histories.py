"""Random histories through the real workflows: users change sizes and cancel the workflow, steps hang,
replies are lost, and the worker dies again and again. The cluster ends as it was asked.

`tests/world/adversarial` plays many more against the planners alone. WDRIP_WORKFLOW_SEEDS has the first seed
and how many, e.g. `17:1` to play that of seed 17 again. `make test-long PART=histories` plays fifty.
"""

import asyncio
import os
from collections.abc import Callable
from datetime import timedelta
from random import Random

import pytest

from tests.world.cluster import SimulatedCluster
from tests.world.fast import connect
from tests.world.stage import Stage
from tests.world.world import Fault

pytestmark = pytest.mark.long

_FIRST, _COUNT = map(int, os.environ.get("WDRIP_WORKFLOW_SEEDS", "0:8").split(":"))
POOL = "a"
DEATHS = 3
AT_ONCE = 4
PATIENCE = 120.0
"""Seconds: Temporal notices a dead worker late."""
STEPS = ("launch_master", "join_etcd", "promote_member", "join_control_plane", "set_backends", "grow_pools")


def change_masters(stage: Stage, random: Random) -> str:
    replicas = random.choice([1, 3, 5])
    stage.world.cluster.scale(replicas)
    return f"{replicas} masters"


def change_workers(stage: Stage, random: Random) -> str:
    desired = random.randint(0, 4)
    stage.world.cluster.apply_pool(POOL, desired)
    return f"{desired} workers"


def inject_fault(stage: Stage, random: Random) -> str:
    step, fault = random.choice(STEPS), random.choice([Fault.REPLY_LOST, Fault.HANGS])
    stage.world.fail(step, fault)
    return f"{step}: {fault.name}"


EVENTS: tuple[Callable[[Stage, Random], str], ...] = (
    change_masters,
    change_workers,
    inject_fault,
)


@pytest.mark.timeout(300)
@pytest.mark.parametrize("first", range(_FIRST, _FIRST + _COUNT, AT_ONCE))
async def test_cluster_converges_however_often_its_worker_dies(temporal_address: str, first: int) -> None:
    client = await connect(temporal_address)
    seeds = range(first, min(first + AT_ONCE, _FIRST + _COUNT))
    # Together, because they mostly wait until Temporal notices a dead worker.
    await asyncio.gather(*(play(Stage(client), seed) for seed in seeds))


async def play(stage: Stage, seed: int) -> None:
    """One history. Raises AssertionError with all that happened."""
    random, happened = Random(seed), [f"seed {seed}"]
    world, cluster = stage.world, stage.world.cluster
    async with stage.worker():
        await stage.start_running()
        cluster.apply_pool(POOL, 1)
    # Temporal delivers one cancellation to a run. Every fourth history has none.
    cancelled = seed % (DEATHS + 1)
    for life in range(DEATHS):
        # What hung died with its worker.
        world.lift_faults()
        happened += [event(stage, random) for event in random.choices(EVENTS, k=2)]
        death = len(world.calls) + random.randint(1, 12)
        happened.append(f"the worker dies after {death} calls")

        def is_over(death: int = death) -> bool:
            return len(world.calls) >= death or world.is_hanging or has_converged(cluster)

        async with stage.worker(grace=timedelta()):
            await stage.until_seen(f"so far, after {happened}", is_over, PATIENCE)
            if life == cancelled:
                happened.append("just before that, the workflow is cancelled")
                await stage.handle.cancel()
    world.lift_faults()
    async with stage.worker():
        await stage.until_seen(f"as asked, after {happened}", lambda: has_converged(cluster), PATIENCE)
    assert (await stage.handle.describe()).close_time is None, happened
    assert cluster.broken_rules == [], happened
    assert len(world.machines) == len(cluster.hosts), happened


def has_converged(cluster: SimulatedCluster) -> bool:
    """Whether masters and workers are complete, and there is nothing else."""
    masters, workers = cluster.masters(), cluster.workers(POOL)
    return (
        cluster.master_set is not None
        and len(masters) == len(cluster.members) == cluster.voting() == cluster.master_set.replicas
        and set(cluster.backends) == {master.id for master in masters}
        and len(workers) == cluster.pools[POOL].desired
        and cluster.nodes.keys() == {item.node_name for item in (*masters, *workers)}
    )
