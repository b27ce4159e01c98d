"""Turns the problems that each pass reports into events: one when a problem begins, and one when it ends."""

from collections.abc import Collection, Sequence
from datetime import datetime, timedelta

from pydantic import AwareDatetime, BaseModel, ConfigDict, Field

from wdrip.models.api.conditions import Reason
from wdrip.models.base.event_kind import EventKind
from wdrip.models.events.event import Event
from wdrip.models.reconcile.problem import Problem

PATIENCE = timedelta(minutes=5)
"""A problem that is not urgent is announced once it has lasted this long. Healing fixes most sooner."""

REMIND_EVERY = timedelta(minutes=30)
"""The interval between reminders of a pending approval."""

MAX_ALERTS = 20

_CONFIRM_WITHIN = timedelta(seconds=90)
"""How long an announcement waits for a pass to confirm the problem. No pass runs during a long step."""

_CONSEQUENCES_OF_QUORUM_LOSS = (EventKind.UNHEALTHY, EventKind.BACKUPS_FAILING, EventKind.CIRCUIT_BREAKER)

_DEGRADED = (Reason.MASTER_UNHEALTHY, Reason.DATA_DIFFERS)
_DOWN = (
    Reason.QUORUM_LOST,
    Reason.API_UNREACHABLE,
    Reason.API_UNKNOWN,
    Reason.NOT_SEEN,
    Reason.RECORD_NOT_WRITTEN,
    Reason.ETCD_SPLIT,
    Reason.ETCD_CORRUPT,
    Reason.ETCD_FULL,
)
_BACKUPS_INCOMPLETE = (
    Reason.RECORDING_BEHIND,
    Reason.RECORDING_GAP,
    Reason.RECORDING_BAD,
    Reason.BACKUP_NOT_COPIED,
)
_NO_BACKUPS = (
    Reason.BACKUPS_UNSCHEDULED,
    Reason.BACKUPS_PAUSED,
    Reason.BACKUP_BAD,
    Reason.BACKUP_TOO_OLD,
    Reason.BACKUP_FAILED,
    Reason.BACKUP_MISSED,
    Reason.BACKUPS_UNKNOWN,
)


def rate_severity(reason: str) -> int:
    """Return 2 if the cluster or its backups are or may be down, 1 if a part has failed, and otherwise 0."""
    if reason in (*_DOWN, *_NO_BACKUPS):
        return 2
    return 1 if reason in (*_DEGRADED, *_BACKUPS_INCOMPLETE) else 0


class Alert(BaseModel):
    """A problem that has been observed and is not resolved yet."""

    model_config = ConfigDict(extra="ignore")

    problem: Problem
    since: AwareDatetime
    announced: AwareDatetime | None = None
    """When the problem was last announced as an event."""
    announced_reason: str = ""
    severity: int = 0
    """The lowest severity since the announcement, so that a lasting minor problem hides no later outage."""
    worse_since: AwareDatetime | None = None
    """Since when the problem has been more severe than `severity`."""

    def update_severity(self, severity: int, now: datetime) -> None:
        """Record when an announced alert gets worse, so that it can be announced again.

        It counts as worse while `severity` exceeds the lowest severity since the announcement.
        """
        if self.problem.kind not in (EventKind.UNHEALTHY, EventKind.BACKUPS_FAILING):
            return
        is_worse = self.announced is not None and severity > self.severity
        self.worse_since = (self.worse_since or now) if is_worse else None
        self.severity = min(self.severity, severity)

    def mark_announced(self, at: datetime) -> None:
        self.announced, self.announced_reason = at, self.problem.reason
        self.severity, self.worse_since = rate_severity(self.problem.reason), None

    def to_event(self, now: datetime, **changes: object) -> Event:
        fields = self.problem.model_dump(exclude={"urgent", "denied"})
        return Event.model_validate({**fields, "at": now, "since": self.since, **changes})


class Alerts(BaseModel):
    """The open problems of one cluster. Every method returns the events that it has caused."""

    model_config = ConfigDict(extra="ignore")

    open: list[Alert] = Field(default_factory=list)

    @property
    def awaits_approval(self) -> bool:
        return any(alert.problem.kind is EventKind.APPROVAL_NEEDED for alert in self.open)

    @property
    def watched(self) -> tuple[str, ...]:
        """The labels of the open problems that may also end during a step. See `Problem.is_watched`."""
        return tuple(alert.problem.label for alert in self.open if alert.problem.is_watched)

    def observe(
        self,
        problems: Sequence[Problem],
        unknown: Collection[EventKind],
        now: datetime,
        *,
        checked_parts: bool = False,
    ) -> list[Event]:
        """Open and resolve alerts from the problems of a reconcile pass, and return the events to publish.

        unknown: the kinds of problem that the pass could not check.
        checked_parts: the pass has checked the UNHEALTHY problems that have a subject, such as stalls and
        held machines, even if the health of the cluster as a whole is unknown.
        """

        def is_unknown(problem: Problem) -> bool:
            is_about_part = problem.kind is EventKind.UNHEALTHY and bool(problem.subject)
            return problem.kind in unknown and not (checked_parts and is_about_part)

        unmatched = {(problem.kind, problem.subject): problem for problem in problems}
        remaining, events = list[Alert](), list[Event]()
        for alert in self.open:
            if problem := unmatched.pop((alert.problem.kind, alert.problem.subject), None):
                alert.problem = problem
                alert.update_severity(rate_severity(problem.reason), now)
                remaining.append(alert)
            elif alert.announced and is_unknown(alert.problem):
                # The problem is not known to be resolved, but it no longer counts as getting worse.
                alert.update_severity(0, now)
                remaining.append(alert)
            elif alert.announced:
                events.append(alert.to_event(now, resolved=True, message="", detail="", until=None))
        added = [Alert(problem=problem, since=now) for problem in unmatched.values()]
        # Only MAX_ALERTS are kept: first the cluster's problems, then stalls, held machines, maintenance.
        ordered = sorted(
            [*remaining, *added],
            key=lambda alert: (
                bool(alert.problem.subject),
                alert.problem.kind is EventKind.MAINTENANCE_PLANNED,
                bool(alert.problem.subject) and alert.problem.reason != Reason.STALLED,
            ),
        )
        self.open = ordered[:MAX_ALERTS]
        return [*events, *self._announce(now, grace=timedelta())]

    def observe_during_step(self, problems: Sequence[Problem], now: datetime) -> list[Event]:
        """Like `observe`, but only for the problems that also begin and end while a long step runs."""
        own = Alerts(open=[alert for alert in self.open if alert.problem.is_watched])
        others = [alert for alert in self.open if not alert.problem.is_watched]
        events = own.observe(problems, (), now)
        self.open = [*others, *own.open]
        return events

    def close_approval(self, by: str, now: datetime) -> list[Event]:
        """Resolve the alert that requests approval, and return its event.

        by: who approved; empty if the offer was withdrawn or expired.
        """
        closed = [alert for alert in self.open if alert.problem.kind is EventKind.APPROVAL_NEEDED]
        self.open = [alert for alert in self.open if alert not in closed]
        if by:
            # Drop the problems that were not announced yet: the approved recovery supersedes them.
            self.open = [alert for alert in self.open if alert.announced]
        return [
            alert.to_event(now, resolved=True, by=by, message="", detail="", until=None) for alert in closed
        ]

    def announce_due(self, now: datetime) -> list[Event]:
        """Announce the problems that have become due since the last pass."""
        return self._announce(now, _CONFIRM_WITHIN)

    def next_due(self) -> datetime | None:
        """Return when `announce_due` has something to announce."""
        times = (self._due(alert, _CONFIRM_WITHIN) for alert in self.open)
        return min(filter(None, times), default=None)

    def _announce(self, now: datetime, grace: timedelta) -> list[Event]:
        """Mark the alerts that are due as announced, and return their events."""
        events = []
        for alert in self.open:
            if self.awaits_approval and alert.problem.kind is EventKind.UNHEALTHY:
                # The request for approval has already reported the outage, so send no second event. Mark the
                # alert anyway, because only an announced alert gets an event when it is resolved.
                alert.mark_announced(alert.announced or now)
            elif (due := self._due(alert, grace)) and due <= now:
                is_reminder = alert.announced_reason == alert.problem.reason and not alert.worse_since
                events.append(alert.to_event(now, reminder=is_reminder))
                alert.mark_announced(now)
        return events

    def _due(self, alert: Alert, grace: timedelta) -> datetime | None:
        """Return when the alert must be announced next; None if no announcement is pending.

        grace: extra time for a reconcile pass to confirm a problem that is not urgent.
        """
        problem = alert.problem
        if self.awaits_approval and problem.kind in _CONSEQUENCES_OF_QUORUM_LOSS:
            return None
        if problem.urgent and alert.announced_reason != problem.reason:
            return alert.since
        if alert.announced is None:
            return alert.since + PATIENCE + grace
        if problem.kind is EventKind.APPROVAL_NEEDED:
            return alert.announced + REMIND_EVERY
        return alert.worse_since + PATIENCE + grace if alert.worse_since else None
