"""Which of a cluster's events a receiver gets now, and when a message that failed is tried again."""

from dataclasses import dataclass
from datetime import datetime, timedelta

from wdrip.models.base.event_kind import EventKind
from wdrip.models.config.notifications import Receiver
from wdrip.models.events.event import Event
from wdrip.models.events.stream import Delivery, Notice, PublishTask

STORM_MESSAGES = 3
STORM_WINDOW = timedelta(minutes=15)
"""After STORM_MESSAGES messages about operations within this time, further ones are sent as a summary."""

GIVE_UP_AFTER = timedelta(hours=24)

_FIRST_RETRY = timedelta(seconds=5)
_MAX_RETRY = timedelta(minutes=5)


@dataclass(frozen=True)
class PlannedMessage:
    """What to do for one receiver."""

    events: tuple[Event, ...]
    """To send now, as one message. May be empty."""
    before: Delivery
    last: int
    """The number of the newest notice that was considered."""
    held_until: datetime | None = None
    """Set if there are events for the receiver that must wait."""

    def succeeded(self, now: datetime) -> Delivery:
        """Return the receiver's state after `events`, if any, were sent."""
        if self.held_until:  # The events were postponed, so nothing was sent.
            return self.before
        # Remember when messages about operations were sent, so that a burst of them can be detected.
        send_times = [time for time in self.before.recent if time > now - STORM_WINDOW]
        if any(event.kind.is_operation for event in self.events):
            send_times.append(now)
        return Delivery(sent=max(self.last, self.before.sent), recent=tuple(send_times[-STORM_MESSAGES:]))

    def failed(self, now: datetime) -> Delivery:
        """Return the receiver's state after a failed attempt, with the time of the next one."""
        failures = self.before.failures + 1
        changes = {"tried": self.last, "failures": failures, "retry_at": now + retry_delay(failures)}
        return self.before.model_copy(update=changes)


def retry_delay(failures: int) -> timedelta:
    doublings = min(failures - 1, 10)
    return min(_FIRST_RETRY * (1 << doublings), _MAX_RETRY)


def plan_message(receiver: Receiver, task: PublishTask, now: datetime) -> PlannedMessage:
    """Choose the unsent events that the receiver subscribes to, and decide whether to send them now."""
    delivery = task.deliveries.get(receiver.name, Delivery())
    newest_number = task.unsent[-1].number if task.unsent else 0
    notices = [
        notice
        for notice in task.unsent
        if notice.number > delivery.sent
        and _is_subscribed(notice.event.kind, receiver)
        and notice.event.at > now - GIVE_UP_AFTER
        and not _is_superseded(notice, task)
    ]
    if not notices or not receiver.covers(task.cluster.name):
        return PlannedMessage((), delivery, newest_number)
    # `task.last` means that the workflow is about to end, so it cannot send a summary later.
    due = _find_due_time(notices, delivery, is_final=task.last)
    if due is not None and due > now:
        return PlannedMessage((), delivery, newest_number, due)
    return PlannedMessage(tuple(notice.event for notice in notices), delivery, newest_number)


def _is_subscribed(kind: EventKind, receiver: Receiver) -> bool:
    """True if the receiver subscribes to the kind. A subscription to Unhealthy includes ApprovalNeeded."""
    is_approval = kind is EventKind.APPROVAL_NEEDED
    return kind in receiver.events or (is_approval and EventKind.UNHEALTHY in receiver.events)


def _is_superseded(notice: Notice, task: PublishTask) -> bool:
    """True if a later event concerns the same problem, e.g. because a request for approval has expired."""
    event = notice.event
    return not event.kind.is_operation and any(
        later.number > notice.number
        and (later.event.kind, later.event.subject) == (event.kind, event.subject)
        for later in task.unsent
    )


def _find_due_time(notices: list[Notice], delivery: Delivery, *, is_final: bool) -> datetime | None:
    """Return when the notices may be sent; None means now.

    They wait for the retry after a failed message, or for the end of a burst of messages.

    is_final: the workflow is about to end, so it cannot send them later.
    """
    if delivery.retry_at is not None:
        # An urgent notice skips the backoff, but only for its first attempt.
        untried = (notice.event for notice in notices if notice.number > delivery.tried)
        is_urgent = any(event.kind is EventKind.APPROVAL_NEEDED or is_final for event in untried)
        return None if is_urgent else delivery.retry_at
    only_operations = all(notice.event.kind.is_operation for notice in notices)
    is_storm = len(delivery.recent) >= STORM_MESSAGES and only_operations
    # After a burst of messages about operations, further ones wait and are sent as one summary.
    return delivery.recent[0] + STORM_WINDOW if is_storm and not is_final else None
