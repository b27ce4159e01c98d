"""What autoscaling adds to a pass, and how soon a pending pod gets a machine; part of `benchmarks.crowd`.

The baseline of the launch is the same worker without its cache. Every pass then lists all pods and Nodes, as
it does in wdrip 0.4.0.
"""

import asyncio
import statistics
import sys
import time
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any
from unittest.mock import patch

from temporalio import activity
from temporalio.testing import ActivityEnvironment

from activities.observation import cache
from activities.reconcile.reconcile import Reconcile
from activities.reconcile.tasks import Pass, PassTask
from activities.support.clients import Clients
from activities.tasks import StepResult, StepTask
from benchmarks.ratio import RUNS, Ratio
from tests.temporal_server import temporal_server
from tests.world.stage import Stage
from wdrip import names
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.models.api.resources import DEFAULT_NODE_POOL
from wdrip.models.backup.health import BackupHealth
from wdrip.models.cluster.record import ClusterKey, ClusterRecord
from wdrip.planning.pools.autoscaler.pool import PENDING_GRACE
from worker import activities, running_workers

LIMITS_FROM_PODS = 10_000
"""The limits apply from this size on. With fewer pods, a list takes little time in any case."""

_PASSES = 3
"""Idle passes for each side of a run. Their mean counts."""
_WAIT_SECONDS = 120
_QUIET_SECONDS = 1

_PODS = "/api/v1/namespaces/default/pods"
_POD_NAME = "pending"
_POD = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {"name": _POD_NAME},
    # It fits only on an empty Node.
    "spec": {"containers": [{"name": "main", "image": "main", "resources": {"requests": {"cpu": "3950m"}}}]},
}


class _Cluster:
    """Switches the pool between fixed and autoscaled. Its activities are real, except for the launch."""

    def __init__(self, cloud: Clients, api: ClusterApi, workers: int) -> None:
        self._api, self._workers, self._reconcile = api, workers, Reconcile(cloud).reconcile_pass
        self._real = {_name_of(method): method for method in activities(cloud)}
        self._task: PassTask | None = None
        self._edited = time.monotonic()
        self._idle_since: float | None = None
        self._launched: datetime | None = None

    def list_activities(self) -> list[Callable[..., Any]]:
        own = (self.reconcile_pass, self.set_desired, self.grow_pools, self.check_backups)
        return list((self._real | {_name_of(method): method for method in own}).values())

    @activity.defn
    def reconcile_pass(self, task: PassTask) -> Pass:
        began, self._idle_since, self._task = time.monotonic(), None, task
        result = self._reconcile(task)
        if result.decision.kind != "settled":
            print(f"  a pass of {time.monotonic() - began:.2f} s: {result.decision.reason}", flush=True)
        elif began > self._edited:
            self._idle_since = time.monotonic()
        return result

    @activity.defn
    def set_desired(self, task: StepTask) -> StepResult:
        self._real["set_desired"](task)
        # If wdrip remembered the write, it would take the reset for a GitOps tool's, and skip the next write.
        return StepResult(attempts=())

    @activity.defn
    def grow_pools(self, _: StepTask) -> StepResult:
        """Record the time. Instead of launching a machine, return to a fixed pool without a pending pod."""
        began = datetime.now(UTC)
        self._api.force_delete_pod("default", _POD_NAME)
        self._edit({"autoscaling": None, "infra": {"desiredCapacity": self._workers}})
        self._launched = began
        return StepResult(attempts=())

    @activity.defn
    def check_backups(self, _: ClusterKey) -> BackupHealth:
        return BackupHealth(ok=True, reason="BackupRecent", message="")

    async def enable_autoscaling(self, stage: Stage) -> None:
        await asyncio.to_thread(self._edit, {"autoscaling": {"min": self._workers, "max": self._workers + 1}})
        await self.await_idle(stage)

    async def await_idle(self, stage: Stage) -> None:
        """Wait until a pass after the last edit has found nothing to do, and no other pass follows it."""

        def is_idle() -> bool:
            since = self._idle_since
            return since is not None and time.monotonic() - since > _QUIET_SECONDS

        await stage.until_seen("idle", is_idle, _WAIT_SECONDS)

    def time_idle_pass(self) -> tuple[float, float]:
        """Return the seconds and the CPU seconds of a pass, without waiting for the workflow's timer."""
        assert self._task
        task = self._task.model_copy(update={"unreported": (), "events": (), "due": None})
        seconds, cpu = list[float](), list[float]()
        deadline = time.monotonic() + _WAIT_SECONDS
        while len(seconds) < _PASSES:
            idle_since, began, used = self._idle_since, time.monotonic(), time.process_time()
            result = ActivityEnvironment().run(self._reconcile, task)
            # A pass of the workflow at the same time would distort the measurement.
            if idle_since is not None and idle_since == self._idle_since:
                seconds.append(time.monotonic() - began)
                cpu.append(time.process_time() - used)
            if result.decision.kind != "settled" or began > deadline:
                raise RuntimeError(f"the cluster was not idle: {result.decision}")
        return statistics.mean(seconds), statistics.mean(cpu)

    async def time_launch(self, stage: Stage) -> float:
        """Return the seconds from the end of a pod's `PENDING_GRACE` until the launch begins."""
        self._launched = None
        # The watch's rate limit ends within the grace period, so earlier edits cause no delay.
        due = await asyncio.to_thread(self._create_pending_pod) + PENDING_GRACE
        await stage.until_seen("launched", lambda: self._launched is not None, _WAIT_SECONDS)
        await self.await_idle(stage)
        return self._seconds_until_launch(due)

    def _seconds_until_launch(self, since: datetime) -> float:
        assert self._launched
        return (self._launched - since).total_seconds()

    def _create_pending_pod(self) -> datetime:
        """Create a pod, mark it as the scheduler would, and return since when it is unschedulable."""
        self._api.apply(_POD)
        since = datetime.now(UTC).replace(microsecond=0) + timedelta(seconds=1)
        condition = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}
        condition["lastTransitionTime"] = f"{since:%Y-%m-%dT%H:%M:%SZ}"
        self._api.set_status(_PODS, _POD_NAME, {"conditions": [condition]})
        return since

    def _edit(self, spec: dict[str, Any]) -> None:
        self._edited, self._idle_since = time.monotonic(), None
        self._api.change_node_pool(DEFAULT_NODE_POOL, {"spec": spec})


async def measure(
    cloud: Clients, api: ClusterApi, record: ClusterRecord, workers: int, pods: int
) -> list[Ratio]:
    """Measure on a separate Temporal server. The pool has a fixed size before and afterwards."""
    cluster, seconds, cpu, launches = _Cluster(cloud, api, workers), [], [], []
    async with temporal_server() as temporal, running_workers(temporal.client, cluster.list_activities()):
        stage = Stage(temporal.client, name=record.name, queue=names.TASK_QUEUE)
        stage.world.index[record.name] = record.without_workers
        await stage.adopt()
        await cluster.await_idle(stage)
        for _ in range(RUNS.get()):
            fixed = await asyncio.to_thread(cluster.time_idle_pass)
            await cluster.enable_autoscaling(stage)
            autoscaled = await asyncio.to_thread(cluster.time_idle_pass)
            seconds.append(_log("pass, autoscaled and fixed", autoscaled[0], fixed[0]))
            cpu.append(_log("its CPU", autoscaled[1], fixed[1]))
            cached = await cluster.time_launch(stage)
            with patch.object(cache, "MIN_PODS", sys.maxsize):
                await cluster.enable_autoscaling(stage)
                listing = await cluster.time_launch(stage)
            launches.append(_log("launch, with and without the cache", cached, listing))
    pass_limit, launch_limit = (1.5, 1 / 3) if pods >= LIMITS_FROM_PODS else (None, None)
    return [
        Ratio.median("idle pass, autoscaled pool", "fixed pool", seconds, pass_limit),
        Ratio.median("the worker's CPU for that pass", "fixed pool", cpu, pass_limit),
        Ratio.median("pending pod until the launch", "listing all pods in each pass", launches, launch_limit),
    ]


def _log(name: str, measured: float, baseline: float) -> tuple[float, float]:
    print(f"{name}: {measured:.3f} s, {baseline:.3f} s, ratio {measured / baseline:.2f}", flush=True)
    return measured, baseline


def _name_of(method: Callable[..., Any]) -> str | None:
    return activity._Definition.must_from_callable(method).name
