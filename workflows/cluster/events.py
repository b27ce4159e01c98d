"""A cluster's stream of events: records what happens, and publishes it in the background."""

import asyncio
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from datetime import datetime, timedelta

from temporalio import workflow
from temporalio.common import RetryPolicy
from temporalio.exceptions import FailureError

with workflow.unsafe.imports_passed_through():
    from activities.events.publish import Events
    from activities.reconcile.tasks import Pass, PassTask
    from wdrip.models.api.conditions import Reason
    from wdrip.models.base.event_kind import EventKind
    from wdrip.models.cluster.operation import Operation
    from wdrip.models.events.event import Event, log_event
    from wdrip.models.events.stream import Published, PublishTask
    from wdrip.models.reconcile.decision import Decision, Wait
    from wdrip.models.reconcile.problem import Problem
    from wdrip.models.reconcile.step_kind import StepKind
    from wdrip.names import Queue
from workflows.cluster.state import ClusterState
from workflows.common.failures import describe_failure
from workflows.common.run_activity import ABANDON, HEARTBEAT_TIMEOUT, get_task_queue

_ATTEMPT_DEADLINE = timedelta(seconds=45)
_MIN_PAUSE = timedelta(seconds=1)
_RETRY_SECONDS = (2, 5, 15, 30, 60, 120)
"""The backoff after the history could not be written, or the activity failed."""
_LAST_RETRIES_WITHIN = timedelta(seconds=20)
"""When the workflow is about to end, a failed attempt is repeated only within this time."""

_STEPS = frozenset(kind.value for kind in StepKind)


class EventPublisher:
    """Queues events without blocking, and publishes them. It uses no timer or activity while idle."""

    def __init__(self, state: ClusterState) -> None:
        self._state = state
        self._stream = state.events
        self._task: asyncio.Task[None] | None = None
        self._changed = False
        """Wakes `_run`, so that it computes its next time again."""
        self._due: datetime | None = None
        """When to publish next; None if nothing is queued."""
        self._failures = 0
        self._end: datetime | None = None
        """When to stop retrying; None until `finish` is called."""
        self._erase = False
        self._is_muted = False
        self.is_sending = False
        """True while a notification may be in flight. Continuing as new then would send it twice."""

    def start(self) -> None:
        """Start publishing in the background, beginning with what the previous run left queued."""
        stream = self._stream
        self._due = workflow.now() if stream.unstored or stream.unsent else None
        self._task = asyncio.create_task(self._run())

    async def finish(self, *, erase: bool = False) -> None:
        """Publish what is queued, because the workflow is about to end. erase: delete the history."""
        if self._task is not None:
            self._end, self._erase = workflow.now() + _LAST_RETRIES_WITHIN, erase
            self._due, self._changed = workflow.now(), True
            await workflow.wait_condition(self._task.done)

    def mute(self) -> None:
        """Publish nothing more in this run."""
        self._is_muted = True

    def record_operation(self, operation: Operation, *, notify: bool = True) -> None:
        self._state.reconcile.remember(operation)
        self._record([Event.of_operation(operation)], notify=notify)

    def _observe(
        self,
        problems: Iterable[Problem],
        unknown: Collection[EventKind],
        decision: Decision,
        *,
        checked_parts: bool = False,
    ) -> None:
        """Open and close alerts to match the current problems, and queue the resulting events.

        unknown: the kinds of problem that could not be checked. Their announced alerts stay open.
        checked_parts: see `Alerts.observe`.
        """
        alerts, current = self._stream.alerts, list(problems)
        self._close_approval_if_over()
        if approval := self._find_approval(decision, current):
            current.append(approval)
        if current or alerts.open:
            due_before = alerts.next_due()
            # Only `close_approval` may resolve a request for approval.
            kinds_left_open = (*unknown, EventKind.APPROVAL_NEEDED)
            self._record(
                alerts.observe(current, kinds_left_open, workflow.now(), checked_parts=checked_parts)
            )
            if alerts.next_due() != due_before:
                self._changed = True  # Wake the publishing loop, so that it resets its timer.

    def observe_pass(self, task: PassTask, result: Pass, decision: Decision) -> None:
        """Record which problems have begun or ended. decision: the result of `QuorumLossHandler.handle`."""
        if result.reported:
            self._stream.confirm_reported(task.events)
        self._observe(result.problems, result.unknown, decision, checked_parts=result.checked_parts)

    def observe_during_step(self, problems: Sequence[Problem]) -> None:
        """Record which problems have begun or ended while a step runs. See `Problem.is_watched`."""
        self._record(self._stream.alerts.observe_during_step(problems, workflow.now()))
        self._changed = True  # A problem that is not urgent needs the publishing loop's timer.

    def observe_failure(self, message: str, reason: Reason) -> Wait:
        """Record a failed pass as a problem, keep the other problems open, and return a wait."""
        wait = Wait(message=message, reason_code=reason)
        # The pass checked nothing, so every kind of problem is unknown. `_observe` then keeps the alerts open
        # that users were told about. The others stay open only if their problems are passed again.
        unannounced = [alert.problem for alert in self._stream.alerts.open if not alert.announced]
        failure = Problem(kind=EventKind.UNHEALTHY, reason=reason, message=message)
        self._observe([*unannounced, failure], unknown=tuple(EventKind), decision=wait)
        return wait

    def _find_approval(self, decision: Decision, problems: Sequence[Problem]) -> Problem | None:
        """Return a problem if a recovery from a lost quorum needs approval. Other offers need no
        notification, because the user who requested one sees it."""
        offer = self._state.offer
        lost = next((problem for problem in problems if problem.reason == Reason.QUORUM_LOST), None)
        if offer is None or offer.approved_by or lost is None or not isinstance(decision, Wait):
            return None
        return Problem(
            kind=EventKind.APPROVAL_NEEDED,
            reason=Reason.QUORUM_LOST,
            message=lost.message,
            detail=offer.plan.describe_risk(),
            until=decision.until if decision.reason_code == Reason.APPROVAL_NEEDED else None,
            urgent=True,
        )

    def _is_approval_over(self) -> bool:
        """True if users were asked to approve a recovery, and that is no longer needed."""
        # An offer that a user requested remains after the quorum returns, so check both.
        offer = self._state.offer
        is_lost = self._state.lost_since is not None
        still_needed = is_lost and offer is not None and not offer.approved_by
        return self._stream.alerts.awaits_approval and not still_needed

    def close_approval(self, by: str) -> None:
        """Resolve the request for approval. by: who approved; empty if the offer was withdrawn or expired."""
        self._record(self._stream.alerts.close_approval(by, workflow.now()))

    def _close_approval_if_over(self) -> None:
        if self._is_approval_over():
            self.close_approval(self._state.offer.approved_by if self._state.offer else "")

    def _record(self, events: Iterable[Event], *, notify: bool = True) -> None:
        """Log the events, queue them, and wake the publishing loop. If `notify` is False, notify nobody."""
        for event in events:
            # A step gets its Kubernetes Events from its attempts, so it is not reported again.
            dropped = self._stream.add(event, report=event.reason not in _STEPS, notify=notify)
            if not workflow.unsafe.is_replaying():
                log_event(self._state.cluster, event)
            for old in dropped:
                workflow.logger.warning("too many events are queued; dropped: %s", old.summary)
            self._due, self._changed = workflow.now(), True

    async def _run(self) -> None:
        """Publish queued events whenever they are due, until `finish` ends the loop.

        `_due` is the time of the next attempt, or None if nothing is queued. `_end` is the deadline for the
        last attempt, or None until `finish` is called.
        """
        alerts = self._stream.alerts
        while True:
            self._close_approval_if_over()
            if self._state.delete is not None:
                alerts.open.clear()  # The problems of a cluster that is being deleted no longer matter.
            if self._end is None:
                self._record(alerts.announce_due(workflow.now()))
            self._changed = False
            if self._due is not None and self._due <= workflow.now():
                await self._publish()
            elif self._end is not None and (self._due is None or self._due > self._end):
                return  # Nothing is queued, or the next retry would come after the deadline of `finish`.
            else:
                await self._wait(min(filter(None, (self._due, alerts.next_due())), default=None))

    async def _wait(self, until: datetime | None) -> None:
        """Sleep until that time, or until the queue or the alerts change, or an approval request ends."""
        timeout = None if until is None else max(until - workflow.now(), _MIN_PAUSE)
        with suppress(TimeoutError):
            await workflow.wait_condition(
                lambda: self._changed or self._is_approval_over(),
                timeout=timeout,
                timeout_summary="Next notification",
            )

    async def _publish(self) -> None:
        """Store and send the queued events, and set the time of the next attempt."""
        record, stream = self._state.record, self._stream
        # Clear the time of the next attempt now, because an event recorded during this one sets it again.
        self._due = None
        if record is None or self._is_muted or not (stream.unstored or stream.unsent or self._erase):
            return
        paused_until = record.pause.until if record.pause else None
        task = stream.make_task(record.key, paused_until, last=self._end is not None, erase=self._erase)
        # While this is set, continuing as new could send a notification twice.
        self.is_sending = any(notice.event.kind is not EventKind.OPERATION_DONE for notice in task.unsent)
        try:
            result = await _run_publish(task)
            stream.confirm(task, result)
        except FailureError as error:
            errors = (f"events were not published: {describe_failure(error)}",)
            result = Published(stored=False, errors=errors)
        self.is_sending = False
        stream.errors = result.errors
        self._failures = 0 if result.stored else self._failures + 1
        self._due = self._next_due(result)
        is_out_of_time = self._end is not None and workflow.now() > self._end
        # Stop retrying after the deadline that `finish` has set, but only if this attempt began after the
        # call of `finish` (`task.last`).
        if is_out_of_time and task.last:
            self._due = None

    def _next_due(self, result: Published) -> datetime | None:
        """Return when to publish again after this result; None if nothing is left."""
        times = [self._due] if self._due else []
        if result.next_at:
            # The worker's clock may be behind, and must not cause a busy loop.
            times.append(max(result.next_at, workflow.now() + _MIN_PAUSE))
        if self._failures:
            pause = _RETRY_SECONDS[min(self._failures, len(_RETRY_SECONDS)) - 1]
            times.append(workflow.now() + timedelta(seconds=pause))
        elif self._stream.unstored:
            times.append(workflow.now())
        return min(times, default=None)


async def _run_publish(task: PublishTask) -> Published:
    return await workflow.execute_activity_method(
        Events.publish_events,
        task,
        task_queue=get_task_queue(Queue.WATCHES),
        summary=f"Publish the events of {task.cluster.name}",
        schedule_to_close_timeout=_ATTEMPT_DEADLINE,
        heartbeat_timeout=HEARTBEAT_TIMEOUT,
        # The workflow retries, with the events that have been added meanwhile.
        retry_policy=RetryPolicy(maximum_attempts=1),
        cancellation_type=ABANDON,
    )
