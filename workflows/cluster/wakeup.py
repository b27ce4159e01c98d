"""The wait between two passes. A change in the cluster, a request or a timer ends it."""

from collections.abc import Callable
from contextlib import suppress
from datetime import datetime, timedelta

from temporalio import workflow
from temporalio.exceptions import FailureError
from temporalio.workflow import ActivityHandle

with workflow.unsafe.imports_passed_through():
    from activities.tasks import WatchResult, WatchTask
    from activities.watch.watch import Watch
    from wdrip.models.cluster.record import ClusterKey
    from wdrip.models.reconcile.local_data import MAX_NEW_MOUNTS
    from wdrip.names import Queue
from workflows.cluster.state import ReconcileState
from workflows.common.failures import describe_failure
from workflows.common.run_activity import ABANDON, RETRY, get_task_queue, ignore_result, run_activity

IDLE = timedelta(minutes=5)
"""The time between passes when nothing happens. They find what no Node shows, e.g. a failed etcd member."""

_BACKOFF_SECONDS = (1, 2, 4, 8, 16, 32, 60)
"""The time between passes during a wait: a quick change is noticed soon, and a long wait costs few passes."""

_WATCH_DURATION = timedelta(hours=1)
"""One watch spans many passes, because each new watch must list the cluster's objects first."""
_WATCH_GRACE = timedelta(minutes=2)

_WATCH_HEARTBEAT_TIMEOUT = timedelta(seconds=48)
"""Another worker takes over the watches of a killed one within a minute. No change is missed meanwhile,
because a watch compares with the previous observation."""

_RESTART_PAUSE = timedelta(seconds=15)
"""The least time between two watches during a step. The worker keeps the streams open for longer."""


class Wakeup:
    """Watches the cluster in the background, and waits for a reason to run the next pass."""

    def __init__(self, state: ReconcileState) -> None:
        self._state = state
        self._watch: ActivityHandle[WatchResult] | None = None
        self._woken = False
        self._due: datetime | None = None

    def wake(self) -> None:
        """End the current or the next wait at once."""
        self._woken = True

    async def ensure_watch(self, cluster: ClusterKey) -> None:
        """Start a watch unless one is running. Call it before a pass, so that no change is missed."""
        if self._watch is not None and self._watch.done():
            watch, self._watch = self._watch, None
            if (error := watch.exception()) is not None:
                # Skip one iteration. A watch that always fails would otherwise cause a busy loop of passes.
                workflow.logger.warning("the watch ended: %s", describe_failure(error))
                return
            self._remember(watch.result())
        if not self._state.seen:
            await self._read_baseline(cluster)
        if self._watch is None:
            self._watch = workflow.start_activity_method(
                Watch.await_change,
                WatchTask(cluster=cluster, seen=self._state.seen, until=workflow.now() + _WATCH_DURATION),
                task_queue=get_task_queue(Queue.WATCHES),
                summary=f"Watch {cluster.name} for a change",
                schedule_to_close_timeout=_WATCH_DURATION + _WATCH_GRACE,
                heartbeat_timeout=_WATCH_HEARTBEAT_TIMEOUT,
                retry_policy=RETRY,
                cancellation_type=ABANDON,
            )

    async def keep_watching(self, cluster: ClusterKey, has_ended: Callable[[], bool]) -> None:
        """Restart the watch until a step has ended, so that it notes the pods that start meanwhile."""
        while True:
            await workflow.wait_condition(lambda: has_ended() or bool(self._watch and self._watch.done()))
            if has_ended() or not self._state.seen:
                return
            await self.ensure_watch(cluster)
            with suppress(TimeoutError):
                await workflow.wait_condition(
                    has_ended, timeout=_RESTART_PAUSE, timeout_summary="Pause before the next watch"
                )

    def _remember(self, result: WatchResult) -> None:
        state = self._state
        state.seen = result.seen
        state.mounts = [*state.mounts, *result.mounts][:MAX_NEW_MOUNTS]
        if result.changed:
            state.quiet = 0  # Resets the backoff between passes.

    def stop_watch(self) -> None:
        """Stop the watch. If it has ended, remember its result, because it reports each mount only once."""
        watch, self._watch = self._watch, None
        if watch is None:
            return
        if watch.done() and watch.exception() is None:
            self._remember(watch.result())
        watch.cancel()
        ignore_result(watch)

    async def wait(
        self,
        until: datetime | None,
        settled: bool,
        interrupted: Callable[[], bool],
        latest: datetime | None = None,
    ) -> None:
        """Wait until the next reconcile pass is due: after a change, a request or a timeout.

        until: shortens the backoff, so that the next pass runs by this time.
        settled: the last pass found nothing to wait for, so wait for IDLE if the cluster is watched.
        latest: the latest end of the wait, even if `settled` is True.
        """
        watch = self._watch
        timeout = IDLE if settled and watch is not None else self._get_backoff(until)
        if latest is not None:
            timeout = min(timeout, max(latest - workflow.now(), timedelta(seconds=_BACKOFF_SECONDS[0])))
        self._state.quiet += 1  # Each wait without a change or a request lengthens the backoff.
        self._due = workflow.now() + timeout
        try:
            await workflow.wait_condition(
                lambda: self._woken or interrupted() or (watch is not None and watch.done()),
                timeout=timeout,
                timeout_summary="Next pass at the latest",
            )
        except TimeoutError:
            return
        self._due = None
        if self._woken:
            self._woken, self._state.quiet = False, 0

    def pop_due_time(self) -> datetime | None:
        """Return when this pass was due, if the timer ended the last wait."""
        due, self._due = self._due, None
        return due

    def _get_backoff(self, until: datetime | None) -> timedelta:
        """Return the delay before the next pass. It grows while nothing happens, but ends by `until`."""
        backoff = timedelta(seconds=_BACKOFF_SECONDS[min(self._state.quiet, len(_BACKOFF_SECONDS) - 1)])
        if until is None:
            return backoff
        return max(timedelta(seconds=_BACKOFF_SECONDS[0]), min(backoff, until - workflow.now()))

    async def _read_baseline(self, cluster: ClusterKey) -> None:
        """Read the digest with which the watch compares the cluster.

        This must precede the pass: the watch's own first read could come after the pass, and miss a change.
        """
        task, summary = WatchTask(cluster=cluster, until=workflow.now()), "Read the baseline for the watch"
        try:
            change = await run_activity(
                Watch.await_change, task, summary, _WATCH_HEARTBEAT_TIMEOUT, Queue.WATCHES, ABANDON
            )
            self._remember(change)
        except FailureError as error:
            workflow.logger.warning("the watch could not be started: %s", describe_failure(error))
