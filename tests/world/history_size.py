"""A cluster of some size on the stage, and what a pass or a long step adds to its workflow's history."""

import asyncio
from dataclasses import dataclass
from datetime import timedelta
from threading import Event
from unittest.mock import patch

from temporalio.api.history.v1 import HistoryEvent

from tests.world import reconcile_activities
from tests.world.stage import Stage
from tests.world.world import Fault
from wdrip import names
from wdrip.models.api.node_pool import MAX_DRAIN_SECONDS, NodePoolSpec
from workflows.backup.workflow import BACKED_UP
from workflows.cluster.state import MAX_ATTEMPTS

MAX_HISTORY_BYTES = 50 * 1024 * 1024
MAX_HISTORY_EVENTS = 50 * 1024
MAX_SIGNALS = 10_000
"""Temporal's limits for one run."""

LONGEST_DRAIN = timedelta(seconds=MAX_DRAIN_SECONDS)

_PASSES = 5
_STALL_EVENTS = 20
"""Announcing the drain's stall takes two activities: one publishes it, and one is the next watch."""
_SECONDS = 240.0
_UNHEALTHY_SINCE = timedelta(minutes=2)
"""Longer than the first remediation waits."""
_REMEDIATIONS = ("restart_services", "drain", "reboot", "replace_system_disk", "delete_machine")


@dataclass(frozen=True)
class Size:
    """How large the cluster is, and the most bytes that a pass may add."""

    title: str
    nodes: int
    pools: int
    ill: int
    most: int


SIZES = (
    Size("10 Nodes, 1 pool", nodes=10, pools=1, ill=0, most=4_000),
    Size("1,000 Nodes, 50 pools", nodes=1000, pools=50, ill=0, most=20_000),
    Size("the same, a third NotReady", nodes=1000, pools=50, ill=333, most=60_000),
)


async def pass_bytes(stage: Stage, size: Size, worst: bool = False) -> list[int]:
    """Bytes of all events of each pass: inputs and results, the step that it decided on, and the wait.

    worst: where Nodes are NotReady, continue until the workflow carries as many failed attempts as it can,
    and then let a remediation take so long that the cluster is watched during it.
    """
    await stage.start_running()
    world, before = stage.world, len(await _passes(stage))
    # Each failure is recorded, and passed to later passes.
    world.log_tail = "x" * 1000
    _fail_remediations(stage, Fault.REFUSED)
    if size.ill:
        # Back, not ahead: failures are recorded by the workflow's clock.
        world.cluster.advance(-_UNHEALTHY_SINCE)
    fill(stage, size)
    await _further_passes(stage, _PASSES)
    if size.ill:
        world.cluster.reset_clock()
        world.cluster.tick()
        failures = MAX_ATTEMPTS + 1 if worst else 1
        await stage.until_seen(
            "failed", lambda: sum(map(world.calls.count, _REMEDIATIONS)) >= failures, _SECONDS + 5 * failures
        )
        if worst:
            _fail_remediations(stage, Fault.HANGS)
            await stage.until_seen("hanging", lambda: world.is_hanging)
            looks = world.looks.count("observe")
            await stage.until_seen("watched", lambda: world.looks.count("observe") > looks, _SECONDS)
            _fail_remediations(stage, Fault.REFUSED)
        await _further_passes(stage, 1)
    # The last one may not have ended.
    return (await _passes(stage))[before:-1]


def _fail_remediations(stage: Stage, fault: Fault) -> None:
    for remediation in _REMEDIATIONS:
        stage.world.fail(remediation, fault)


async def _further_passes(stage: Stage, count: int) -> None:
    """Wait until so many have ended."""
    before, looks = len(await _passes(stage)), stage.world.looks
    observations = looks.count("observe") + count
    async with asyncio.timeout(_SECONDS):
        # Reading the history costs as much as a pass, so it is read only once there may be enough.
        while looks.count("observe") < observations or len(await _passes(stage)) <= before + count:
            stage.world.cluster.tick()
            await asyncio.sleep(0.1)


async def longest_drain(stage: Stage, pause: timedelta, backups: int) -> list[HistoryEvent]:
    """Block a drain in a running cluster for a day by the cluster's clock; returns the events that the day
    added to the history. The drain ends when the world's faults are lifted.

    pause: the least time between two observations. backups: how many are taken in that day.
    """
    cluster, watching, begun, over = stage.world.cluster, Event(), Event(), Event()
    cluster.apply_pool("blue", 2)
    await stage.until_seen("grown", lambda: len(cluster.workers("blue")) == 2)
    left, wait = LONGEST_DRAIN, reconcile_activities.wait

    def skip(seconds: float) -> None:
        nonlocal left
        watching.set()
        while not begun.is_set():
            wait(0.02)
        if left > timedelta():
            skipped = max(pause, timedelta(seconds=seconds))
            cluster.advance(skipped)
            left -= skipped
            # Each has a whole observation: a day of them would take gigabytes.
            del stage.world.statuses[:-1]
            wait(0)
        else:
            over.set()
            wait(seconds)

    stage.world.fail("shrink_pool", Fault.HANGS)
    spec = {"infra": {"desiredCapacity": 1}, "drain": {"timeoutSeconds": MAX_DRAIN_SECONDS}}
    with patch.object(reconcile_activities, "wait", skip):
        with cluster.changed:
            cluster.apply_pool("blue", 1)
            cluster.pools["blue"] = cluster.pools["blue"].model_copy(update={"spec": NodePoolSpec.read(spec)})
        await stage.until_called("shrink_pool")
        await stage.until_seen("watched", watching.is_set)
        await stage.until_idle("shrink_pool", "watch_step")
        first = len((await stage.handle.fetch_history()).events)
        begun.set()
        await stage.until_seen("a day", over.is_set, _SECONDS + LONGEST_DRAIN / pause)
    await stage.until_idle("shrink_pool", "watch_step")
    before = len((await stage.handle.fetch_history()).events)
    assert before - first <= _STALL_EVENTS, "observations add nothing"
    for _ in range(backups):
        await stage.handle.signal(BACKED_UP)
        # Each gets a workflow task of its own, as when they are minutes apart.
        await stage.progress()
    return list((await stage.handle.fetch_history()).events[before:])


def fill(stage: Stage, size: Size) -> None:
    """So many workers, of which some have lost their kubelets."""
    cluster = stage.world.cluster
    with cluster.changed:
        for number in range(size.nodes):
            pool = f"pool-{number % size.pools}"
            host = cluster.add_host(f"w{number}", "cn-hangzhou-k", names.ROLE_WORKER, pool)
            cluster.add_node(host.id, ready=True)
            if number < size.ill:
                cluster.break_machine(host.id)
        for number in range(size.pools):
            cluster.apply_pool(f"pool-{number}", len(cluster.workers(f"pool-{number}")))


async def _passes(stage: Stage) -> list[int]:
    """Bytes of the history from the beginning of each pass to that of the next."""
    found: list[int] = []
    for event in (await stage.handle.fetch_history()).events:
        if event.activity_task_scheduled_event_attributes.activity_type.name == "reconcile_pass":
            found.append(0)
        if found:
            found[-1] += event.ByteSize()
    return found
