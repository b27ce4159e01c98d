"""What ends the wait for the next pass: a change in the cluster, a request, or the time."""

from collections.abc import Callable
from datetime import datetime, timedelta

from temporalio import workflow
from temporalio.exceptions import FailureError
from temporalio.workflow import ActivityCancellationType, ActivityHandle

with workflow.unsafe.imports_passed_through():
    from activities.tasks import Change, WatchTask
    from activities.watch.watch import Watch
    from wdrip.models.cluster.record import ClusterKey
    from wdrip.names import Queue
from workflows.cluster.state import ReconcileState
from workflows.common.failures import reason
from workflows.common.run_activity import RETRY, run_activity, task_queue

IDLE = timedelta(minutes=5)
"""How often a pass runs when nothing happens: for what no Node shows, e.g. an etcd member."""

PACES = (1, 2, 4, 8, 16, 32, 60)
"""Seconds until the next pass during a wait: a machine that has booted or a learner that has caught up is
noticed quickly, and a long wait costs one pass a minute."""

_WATCH = timedelta(hours=1)
"""How long one watch lasts, over many passes: each one lists the cluster's objects before it follows them."""

SILENCE = timedelta(seconds=48)
"""Without a heartbeat for this long, a watch counts as dead, and another worker starts it again: within a
minute after a worker was killed, its clusters are kept again. A change meanwhile is not missed, since a watch
compares with the previous observation."""

_LATE = timedelta(minutes=2)
"""How much later than requested a watch may return."""


class Wakeup:
    """Watches the cluster in parallel with everything else, and waits."""

    def __init__(self, state: ReconcileState) -> None:
        self._state = state
        self._watch: ActivityHandle[Change] | None = None
        self._woken = False
        self._broken = False
        self._due: datetime | None = None
        """When the last wait ended, if the time ended it."""

    def wake(self) -> None:
        """A request arrived: the next wait ends at once."""
        self._woken = True

    async def set(self, cluster: ClusterKey) -> None:
        """Make sure that a watch runs and has something to compare with. Call it before a pass, so that no
        change is missed."""
        self._collect()
        if self._broken:
            # One turn without: a watch that always fails must not make passes follow each other at once.
            self._broken = False
            return
        if not self._state.seen:
            await self._begin(cluster)
        if self._watch is None:
            self._watch = self._start(WatchTask(cluster=cluster, seen=self._state.seen, until=_in(_WATCH)))

    async def wait(self, until: datetime | None, settled: bool, interrupted: Callable[[], bool]) -> None:
        """Wait until something changed or was requested, or the time is up. settled: nothing is waited
        for."""
        watch = self._watch
        timeout = IDLE if settled and watch is not None else self._pace(until)
        self._state.quiet += 1
        self._due = _in(timeout)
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

    def take_due(self) -> datetime | None:
        """For when the next pass was planned; None: for now."""
        due, self._due = self._due, None
        return due

    def unset(self) -> None:
        """Stop watching."""
        if self._watch is not None:
            self._watch.cancel()
            # Nothing awaits it any more; its cancellation is expected.
            self._watch.add_done_callback(lambda ended: ended.cancelled() or ended.exception())
            self._watch = None

    def _pace(self, until: datetime | None) -> timedelta:
        pace = timedelta(seconds=PACES[min(self._state.quiet, len(PACES) - 1)])
        if until is None:
            return pace
        return max(timedelta(seconds=PACES[0]), min(pace, until - workflow.now()))

    def _collect(self) -> None:
        """Take over the result of a watch that has ended."""
        if self._watch is None or not self._watch.done():
            return
        watch, self._watch = self._watch, None
        error = watch.exception()
        if error is not None:
            workflow.logger.warning("the watch ended: %s", reason(error))
            self._broken = True
            return
        change = watch.result()
        self._state.seen = change.seen
        if change.changed:
            self._state.quiet = 0

    async def _begin(self, cluster: ClusterKey) -> None:
        """Read the present state: without it, a watch would compare with its own first look."""
        try:
            change = await run_activity(
                Watch.await_change,
                WatchTask(cluster=cluster, until=workflow.now()),
                summary="Read the state that a watch compares with",
                deadline=SILENCE,
                queue=Queue.WATCHES,
                cancellation=ActivityCancellationType.TRY_CANCEL,
            )
        except FailureError as error:
            workflow.logger.warning("no watch yet: %s", reason(error))
            return
        self._state.seen = change.seen

    def _start(self, task: WatchTask) -> ActivityHandle[Change]:
        return workflow.start_activity_method(
            Watch.await_change,
            task,
            task_queue=task_queue(Queue.WATCHES),
            summary=f"Watch {task.cluster.name} for a change",
            schedule_to_close_timeout=_WATCH + _LATE,
            heartbeat_timeout=SILENCE,
            retry_policy=RETRY,
            cancellation_type=ActivityCancellationType.TRY_CANCEL,
        )


def _in(duration: timedelta) -> datetime:
    return workflow.now() + duration
