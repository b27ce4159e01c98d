"""Drains and replaces the spot instances that ECS reclaims, in parallel with the reconcile loop.

This is the only work that changes a cluster while a step runs. It has no state to carry into a new run: each
pass reports the notices that have no outcome yet, and the activities continue what an earlier run began.
"""

import asyncio
from collections.abc import Mapping
from datetime import datetime, timedelta
from itertools import islice

from temporalio import workflow
from temporalio.exceptions import FailureError

with workflow.unsafe.imports_passed_through():
    from activities.pools.reclaims import ReclaimSteps
    from activities.reconcile.tasks import Pass
    from activities.tasks import ReclaimTask
    from activities.watch.reclaims import ReclaimWatch
    from wdrip.models.reconcile.attempt import Attempt, Outcome, pool_group
    from wdrip.models.reconcile.cause import Cause
    from wdrip.models.reconcile.step_kind import StepKind
    from wdrip.names import Queue
from workflows.cluster.managed import ManagedCluster
from workflows.common.failures import describe_failure
from workflows.common.run_activity import ABANDON, run_activity, run_parallel

DRAIN_DEADLINE = timedelta(minutes=8)
"""The five minutes of the notice, and the time for volumes to be detached."""
REPLACE_DEADLINE = timedelta(minutes=20)
"""The same as for a step that grows a pool."""

_WATCH_DURATION = timedelta(hours=1)
_WATCH_RETRY = timedelta(seconds=10)

_BATCH_SIZE = 10
_MAX_BATCHES = 10


class Reclaims:
    """Watches for notices and handles them. For a cluster without spot instances, it does nothing."""

    def __init__(self, cluster: ManagedCluster) -> None:
        self._cluster = cluster
        self._task: asyncio.Task[None] | None = None
        self._uses_spot = False
        self._queued: dict[str, str] = {}
        """The pool of each machine that waits for a batch, by instance id."""
        self._batches: dict[tuple[str, ...], asyncio.Task[None]] = {}
        """The running batches, by their instance ids."""
        self.begun = 0
        """How many batches this run has begun."""

    @property
    def is_active(self) -> bool:
        return self._task is not None and not self._task.done()

    def observe_pass(self, result: Pass) -> None:
        """Queue the spot interruption notices of a reconcile pass, and start or end the watch for more."""
        self._uses_spot = result.uses_spot
        self._queue(result.reclaims)
        if not self.is_active and (self._uses_spot or self._queued):
            self._task = asyncio.create_task(self._run())

    async def stop(self) -> None:
        """Cancel all work, and wait until it has ended. The next pass starts it again."""
        if self._task is not None:
            self._task.cancel()
            await workflow.wait_condition(self._task.done)

    @property
    def _is_suspended(self) -> bool:
        """True during a pause, and while the NodePools still have the sizes of a restored backup."""
        return self._cluster.record.pause is not None or self._cluster.state.unwritten is not None

    @property
    def _is_needed(self) -> bool:
        return bool(self._uses_spot or self._queued or self._batches)

    def _queue(self, machines: Mapping[str, str]) -> None:
        """Queue these spot instances (pool by instance id), unless they are or were already handled."""
        handled = {
            attempt.subject for attempt in self._cluster.state.reconcile.attempts if attempt.is_reclaim
        }
        handled |= {instance_id for batch in self._batches for instance_id in batch}
        self._queued |= {machine: pool for machine, pool in machines.items() if machine not in handled}

    async def _run(self) -> None:
        """Watch for spot interruption notices and handle them. While suspended, cancel that work."""
        while self._is_needed:
            await workflow.wait_condition(lambda: not self._is_suspended)
            watch = asyncio.create_task(self._watch())
            try:
                await self._start_batches()
            except asyncio.CancelledError:
                # Not `finally`, which also runs when a stopped worker discards this coroutine.
                await self._cancel_all(watch)
                raise
            await self._cancel_all(watch)

    async def _cancel_all(self, watch: "asyncio.Task[None]") -> None:
        tasks = [watch, *self._batches.values()]
        self._batches, self._queued = {}, {}
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _start_batches(self) -> None:
        """Start a batch whenever machines are queued, until the work is suspended or no longer needed."""

        def is_over() -> bool:
            return self._is_suspended or not self._is_needed

        while True:
            await workflow.wait_condition(
                lambda: is_over() or (bool(self._queued) and len(self._batches) < _MAX_BATCHES)
            )
            if is_over():
                return
            batch_ids = list(islice(self._queued, _BATCH_SIZE))
            machines = {instance_id: self._queued.pop(instance_id) for instance_id in batch_ids}
            self._batches[tuple(machines)] = asyncio.create_task(self._handle(machines))
            self.begun += 1

    async def _watch(self) -> None:
        """Queue each spot instance that gets a new interruption notice, until this task is cancelled."""
        notices: dict[str, str] = {}
        summary = f"Watch the spot instances of {self._cluster.name}"
        while True:
            # The activity gets the known notices, and returns all of them once there is a new one.
            task = ReclaimTask(cluster=self._cluster.record.key, machines=notices)
            try:
                notices = await run_activity(
                    ReclaimWatch.await_reclaims, task, summary, _WATCH_DURATION, Queue.WATCHES, ABANDON
                )
            except FailureError as error:
                workflow.logger.warning("the watch of spot instances ended: %s", describe_failure(error))
                await workflow.sleep(_WATCH_RETRY)
            self._queue({machine: pool for machine, pool in notices.items() if machine not in task.machines})

    async def _handle(self, machines: dict[str, str]) -> None:
        """Drain and replace the machines, and record the outcome. A later pass retries a failed launch."""
        cluster, started = self._cluster, workflow.now()
        # Accept a stale copy of the record, because the loop may still be writing a newer one.
        task = ReclaimTask(cluster=cluster.record.key.any_copy, machines=machines)
        losses: dict[str, str] = {}
        launches: list[Attempt] = []
        errors: list[str] = []

        async def drain() -> None:
            try:
                summary = "Drain the spot instances that ECS reclaims"
                losses.update(await run_activity(ReclaimSteps.drain_reclaimed, task, summary, DRAIN_DEADLINE))
            except FailureError as error:
                errors.append(f"the drain failed: {describe_failure(error)}")

        async def replace() -> None:
            try:
                summary = "Replace the spot instances that ECS reclaims"
                deadline = REPLACE_DEADLINE + cluster.record.config.node_setup.extra_time
                result = await run_activity(ReclaimSteps.replace_reclaimed, task, summary, deadline)
                launches.extend(result.attempts)
            except FailureError as error:
                errors.append(f"the replacement failed: {describe_failure(error)}")

        await run_parallel(drain(), replace())
        drains = make_reclaim_attempts(machines, losses, started, workflow.now())
        cluster.state.reconcile.remember_attempts((*drains, *launches), workflow.now())
        for instance_id, pool in machines.items():
            replaced = [_describe_launch(launch) for launch in launches if launch.replaces == instance_id]
            note = "; ".join(filter(None, (*replaced, losses.get(instance_id), *errors)))
            why = f"ECS reclaims this spot instance of pool {pool}"
            cluster.log_operation("reclaim", instance_id, why, started, note=note, notify=False)
        self._batches.pop(tuple(machines), None)
        cluster.wakeup.wake()


def make_reclaim_attempts(
    machines: Mapping[str, str], losses: Mapping[str, str], started: datetime, finished: datetime
) -> list[Attempt]:
    """Return a completed drain attempt for each reclaimed spot instance, so that it is not handled again."""
    return [
        Attempt(
            subject=instance_id,
            group=pool_group(pool),
            step=StepKind.DRAIN,
            started=started,
            finished=finished,
            outcome=Outcome.DONE,
            detail=losses.get(instance_id, ""),
            cause=Cause(reclaimed=True),
        )
        for instance_id, pool in machines.items()
    ]


def _describe_launch(launch: Attempt) -> str:
    if launch.outcome is Outcome.DONE:
        return f"replaced by {launch.subject}"
    return launch.describe_failure("the replacement failed: ")
