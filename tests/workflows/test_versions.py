"""Two builds of wdrip manage the same clusters, one after the other: forward, and back."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import AsyncExitStack, ExitStack
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from temporalio.api.enums.v1 import EventType
from temporalio.api.history.v1 import HistoryEvent
from temporalio.client import Client
from temporalio.service import RPCError
from temporalio.worker import Worker

from tests.temporal_server import temporal_server
from tests.wdrip.backup_entries import entry
from tests.worker_versions import QUEUES, until, until_registered, until_routed
from tests.world.fast import connect
from tests.world.sandbox import sandbox
from tests.world.stage import ENOUGH_SECONDS, POLL_SECONDS, Stage
from tests.world.workers import copy_code, serving, worker_process
from tests.world.world import Fault
from wdrip import names
from wdrip.build_id import build_id
from wdrip.clients.temporal.worker_deployment import (
    describe_deployment,
    set_current_version,
    set_ramping_version,
)
from wdrip.models.backup.index import Quality
from wdrip.models.cluster.record import Phase
from wdrip.models.reconcile.attempt import Outcome
from worker import WORKFLOWS, deployment_config

pytestmark = pytest.mark.slow

OLD, NEW = "0.3.0-old", "0.3.1-new"

_BROKEN = (
    EventType.EVENT_TYPE_WORKFLOW_TASK_FAILED,
    EventType.EVENT_TYPE_WORKFLOW_TASK_TIMED_OUT,
    EventType.EVENT_TYPE_ACTIVITY_TASK_TIMED_OUT,
    EventType.EVENT_TYPE_ACTIVITY_TASK_FAILED,
)


@dataclass
class Versions:
    """Clusters, each with a world and a queue of its own, and workers of two builds for all of them."""

    client: Client
    stages: list[Stage]
    _workers: dict[str, AsyncExitStack] = field(default_factory=dict)

    async def start(self, build: str) -> None:
        """Start this build's workers, one for each queue."""
        self._workers[build] = AsyncExitStack()
        for stage in self.stages:
            await self._workers[build].enter_async_context(stage.worker(build))
        await until_registered(self.client, build, QUEUES * len(self.stages))

    async def start_process(self, code: Path, sockets: Path) -> str:
        """Start a worker from this copy of the code, in a process of its own; returns its build id."""
        running = AsyncExitStack()
        build = (await running.enter_async_context(worker_process(self.stages, sockets, code=code))).identity
        self._workers.setdefault(build, AsyncExitStack()).push_async_exit(running)
        await until_registered(self.client, build, QUEUES * len(self.stages))
        return build

    async def stop(self, build: str) -> None:
        """Stop this build's workers."""
        await self._workers.pop(build).aclose()

    async def stop_all(self) -> None:
        """Stop every worker, also one with a step under way."""
        for stage in self.stages:
            stage.world.lift_faults()
        for build in list(self._workers):
            await self.stop(build)

    async def promote(self, build: str, wake: bool = True) -> None:
        """Make the version current. wake: let idle clusters go over to it at once."""

        async def is_current() -> bool:
            deployment = await describe_deployment(self.client)
            if deployment.current != build:
                await set_current_version(self.client, deployment, build)
            return deployment.current == build

        await until(is_current)
        await until_routed(self.client)
        if wake:
            await self.go_over()

    async def ramp(self, build: str, percentage: float) -> None:
        """Give the version a share; none: end the ramp."""

        async def is_ramping() -> bool:
            deployment = await describe_deployment(self.client)
            if deployment.ramping != build:
                await set_ramping_version(self.client, deployment, build, percentage)
            return deployment.ramping == build

        await until(is_ramping)
        await until_routed(self.client)
        await self.go_over()

    async def go_over(self) -> None:
        """As `wdrip rollout` does."""
        for stage in self.stages:
            if stage.world.index:
                await stage.handle.signal("go_over")


@pytest.fixture
async def versions(request: pytest.FixtureRequest) -> AsyncIterator[Versions]:
    """One cluster, or as many as the test's parameter says."""
    # Each task queue registers with an update, and only ten may be in flight by default.
    async with temporal_server("history.maxInFlightUpdates=100") as environment:
        client = await connect(environment.client.service_client.config.target_host)
        found = Versions(client, [Stage(client) for _ in range(getattr(request, "param", 1))])
        yield found
        await found.stop_all()


@pytest.fixture
def sockets(versions: Versions, tmp_path: Path) -> Iterator[Path]:
    """Where workers in other processes reach the clusters."""
    with ExitStack() as served:
        for stage in versions.stages:
            served.enter_context(serving(stage, tmp_path))
        yield tmp_path


def with_pools_first(code: Path) -> Path:
    """Change a planner in this copy of the code: pools grow before masters."""
    planner = code / "wdrip/planning/reconcile/findings.py"
    lines = planner.read_text(encoding="utf-8").splitlines(keepends=True)
    (masters,) = (number for number, line in enumerate(lines) if line.strip() == "SCALE_MASTERS = auto()")
    (pools,) = (number for number, line in enumerate(lines) if line.strip() == "POOLS = auto()")
    lines.insert(masters, lines.pop(pools))
    planner.write_text("".join(lines), encoding="utf-8")
    return code


async def read_version(stage: Stage) -> str:
    """The version that the cluster's workflow is pinned to."""
    info = (await stage.handle.describe()).raw_description.workflow_execution_info
    return info.versioning_info.deployment_version.build_id


async def until_managed_by(stage: Stage, build: str) -> None:
    async with asyncio.timeout(ENOUGH_SECONDS):
        while await read_version(stage) != build:
            await asyncio.sleep(POLL_SECONDS)


async def until_masters(stage: Stage, count: int) -> None:
    """Wait until so many masters vote and are behind the load balancer, whatever workers there are."""
    cluster = stage.world.cluster
    await stage.until_seen(
        f"{count} masters", lambda: cluster.voting() == len(cluster.backends) == count, 3 * ENOUGH_SECONDS
    )


async def runs(stage: Stage) -> list[list[HistoryEvent]]:
    """The events of each run of the cluster's workflow, oldest run first."""
    found = list[list[HistoryEvent]]()
    run_id: str | None = (await stage.handle.describe()).run_id
    while run_id:
        handle = stage.client.get_workflow_handle(stage.name, run_id=run_id)
        events = list((await handle.fetch_history()).events)
        found.insert(0, events)
        run_id = events[0].workflow_execution_started_event_attributes.continued_execution_run_id
    return found


def builds(events: Iterable[HistoryEvent]) -> set[str]:
    """Return the builds whose workers ran a run's workflow tasks and activities."""
    return {
        found
        for event in events
        for found in (
            event.workflow_task_completed_event_attributes.identity,
            event.activity_task_started_event_attributes.identity,
        )
        if found
    }


def broken(events: Iterable[HistoryEvent]) -> list[str]:
    return [EventType.Name(event.event_type) for event in events if event.event_type in _BROKEN]


@pytest.mark.timeout(600)
@pytest.mark.parametrize("versions", [2], indirect=True)
async def test_clusters_roll_forward_and_back_between_builds_with_different_planners(
    versions: Versions, sockets: Path, tmp_path: Path
) -> None:
    stages = versions.stages
    busy, idle = stages
    old = build_id({})
    await versions.start(old)
    await versions.promote(old)
    for stage in stages:
        await stage.start_running()

    # Forward, while one cluster has a step under way and one has nothing to do.
    busy.world.fail("launch_master", Fault.HANGS)
    busy.world.cluster.scale(3)
    busy.world.cluster.apply_pool("blue", 2)
    await busy.until_called("launch_master")
    new = await versions.start_process(with_pools_first(copy_code(tmp_path / "new")), sockets)
    assert new != old
    await versions.promote(new)
    await until_managed_by(idle, new)
    assert await read_version(busy) == old
    busy.world.lift_faults()
    await until_managed_by(busy, new)

    # The new planner grows the pool first; what was under way has ended and is not begun again.
    await busy.until_seen("pool grown", lambda: len(busy.world.cluster.workers("blue")) == 2)
    await until_masters(busy, 3)

    # Back, again with a step under way.
    busy.world.fail("grow_pools", Fault.HANGS)
    busy.world.calls.clear()
    busy.world.cluster.apply_pool("green", 1)
    await busy.until_called("grow_pools")
    await versions.promote(old)
    await until_managed_by(idle, old)
    assert await read_version(busy) == new
    busy.world.lift_faults()
    await until_managed_by(busy, old)
    await versions.stop(new)
    idle.world.cluster.scale(3)
    idle.world.cluster.apply_pool("blue", 2)
    await idle.until_seen("pool grown", lambda: len(idle.world.cluster.workers("blue")) == 2)
    for stage in stages:
        await until_masters(stage, 3)
        await stage.until_idle()

    for stage in stages:
        histories = await runs(stage)
        assert [builds(history) for history in histories] == [{old}, {new}, {old}]
        assert [broken(history) for history in histories] == [[], [], []]
        assert stage.world.cluster.broken_rules == []
        done = await stage.operations()
        assert {item.outcome for item in done} == {Outcome.DONE}
        assert Counter(item.what for item in done)["LaunchMaster"] == 1
        assert len(stage.world.machines) == 3 + sum(
            len(stage.world.cluster.workers(pool)) for pool in stage.world.cluster.pools
        )
    order = [operation.what for operation in await busy.operations()]
    assert order[:2] == ["LaunchMaster", "GrowPools"]
    order = [operation.what for operation in await idle.operations()]
    assert order[:2] == ["LaunchMaster", "BackUp"], "the old planner decides again"


async def test_idle_cluster_follows_a_ramp_and_its_end_and_a_promotion_without_a_signal(
    versions: Versions,
) -> None:
    (stage,) = versions.stages
    await versions.start(OLD)
    await versions.promote(OLD)
    await stage.start_running()
    await versions.start(NEW)

    for ramping, percentage, expected in ((NEW, 100, NEW), ("", 0, OLD)):
        await versions.ramp(ramping, percentage)
        await until_managed_by(stage, expected)
        await stage.until_idle()
    assert [builds(run) for run in await runs(stage)] == [{OLD}, {NEW}, {OLD}]

    await versions.promote(NEW, wake=False)
    stage.world.looks.clear()
    stage.world.cluster.tick()
    await until_managed_by(stage, NEW)
    *_, before, after = await runs(stage)
    assert builds(before) == {OLD}
    assert stage.world.looks.count("observe") <= 1, "without a signal, it moves at its next pass"
    assert broken([*before, *after]) == []


async def test_child_workflows_and_an_approved_recovery_stay_on_their_version(versions: Versions) -> None:
    (stage,) = versions.stages
    await versions.start(OLD)
    await versions.promote(OLD)
    stage.world.fail("start_first_etcd", Fault.HANGS)
    await stage.create()
    await stage.until_called("start_first_etcd")
    await versions.start(NEW)
    await versions.promote(NEW)
    stage.world.lift_faults()
    await stage.until(Phase.RUNNING)
    await until_managed_by(stage, NEW)

    uid = next(iter(stage.world.index.values())).uid
    for child in ("infrastructure", "first-master"):
        history = await stage.client.get_workflow_handle(f"{stage.name}/{child}/{uid}").fetch_history()
        assert builds(history.events) == {OLD}, f"{child} must end on the version that started it"
    assert stage.world.calls.count("start_first_etcd") == 1

    await stage.until_idle()
    stage.world.store = [entry("20211002-1024", Quality.SOUND, name=stage.name)]
    stage.world.fail("grow_pools", Fault.HANGS)
    stage.world.calls.clear()
    stage.world.cluster.apply_pool("blue", 1)
    await stage.until_called("grow_pools")
    await stage.recover(consented=True)
    await versions.promote(OLD)
    stage.world.lift_faults()
    await until_managed_by(stage, OLD)
    await stage.until_called("bind_addons")

    # Another version may not know a part of the plan, and would not do what was approved.
    recovery = await stage.client.get_workflow_handle(names.recovery_workflow_id(stage.name)).fetch_history()
    assert builds(recovery.events) == {NEW}, "a recovery must run on the version that planned it"


async def test_rollback_accepts_a_version_with_fewer_task_queues(versions: Versions) -> None:
    stage = versions.stages[0]
    former = Worker(
        versions.client,
        task_queue=stage.name,
        workflows=WORKFLOWS,
        workflow_runner=sandbox(),
        deployment_config=deployment_config(OLD),
    )
    async with former:
        await until_registered(versions.client, OLD, 1)
        await versions.start(NEW)
        await versions.promote(NEW)
        await stage.start_running()
        with pytest.raises(RPCError, match="missing active task queues"):
            await set_current_version(versions.client, await describe_deployment(versions.client), OLD)
        await set_current_version(
            versions.client, await describe_deployment(versions.client), OLD, rollback=True
        )
        assert (await describe_deployment(versions.client)).current == OLD
