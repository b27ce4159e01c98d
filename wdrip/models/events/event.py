"""An event: one thing that happened to a cluster.

The history in the bucket, Kubernetes Events, notifications and the worker's log all show these records.
"""

import hashlib
import logging
from typing import Self

from pydantic import AwareDatetime, ConfigDict, Field

from wdrip.models.base.event_kind import EventKind
from wdrip.models.base.stored import Stored
from wdrip.models.base.text import Text
from wdrip.models.cluster.operation import Operation
from wdrip.models.reconcile.attempt import Attempt, Outcome

PREEMPTED = "preempted: "
"""The start of the `detail` of a step that was stopped for more urgent work."""

_log = logging.getLogger("wdrip.events")


class Event(Stored):
    """An operation has ended, or a problem has begun, persists or is resolved."""

    model_config = ConfigDict(frozen=True)

    kind: EventKind
    at: AwareDatetime
    since: AwareDatetime
    """When the operation started, or the problem was first observed."""
    reason: Text
    """The operation's name, or the problem's reason code."""
    subject: Text = Field("", exclude_if=lambda subject: not subject)
    """What it concerns, e.g. an instance; empty for the cluster."""
    message: Text = ""
    """Why the operation ran, or what the problem is."""
    detail: Text = Field("", exclude_if=lambda detail: not detail)
    """Why the operation failed, or what it could not do; what a recovery would restore and lose."""
    by: Text = Field("", exclude_if=lambda by: not by)
    """Who requested or approved it; empty if wdrip decided on it."""
    until: AwareDatetime | None = Field(None, exclude_if=lambda until: until is None)
    """When the automatic recovery or the cloud's maintenance begins."""
    resolved: bool = Field(False, exclude_if=lambda resolved: not resolved)
    reminder: bool = Field(False, exclude_if=lambda reminder: not reminder)
    """True if it repeats an earlier event, because the problem persists."""

    @classmethod
    def of_operation(cls, operation: Operation) -> Self:
        return cls(
            kind=_KINDS[operation.outcome],
            at=operation.finished,
            since=operation.started,
            reason=operation.what,
            subject=operation.subject,
            message=operation.why,
            detail=operation.detail,
            by=operation.by,
        )

    @classmethod
    def of_attempt(cls, attempt: Attempt) -> Self:
        return cls(
            kind=_KINDS[attempt.outcome],
            at=attempt.finished,
            since=attempt.started,
            reason=attempt.step.value,
            subject=attempt.subject,
            detail=attempt.detail,
        )

    def as_operation(self) -> Operation:
        """Convert the event back to an operation; see `of_operation`."""
        return Operation(
            what=self.reason,
            subject=self.subject,
            why=self.message,
            started=self.since,
            finished=self.at,
            outcome=Outcome.DONE if self.is_good else Outcome.FAILED,
            detail=self.detail,
            by=self.by,
        )

    @property
    def id(self) -> str:
        """An id that every copy of this event shares, so that a reader can drop duplicates."""
        parts = (
            str(self.kind),
            self.reason,
            self.subject,
            self.since.timestamp(),
            self.at.timestamp(),
            self.resolved,
        )
        return hashlib.sha256(repr(parts).encode()).hexdigest()[:16]

    @property
    def is_good(self) -> bool:
        return self.resolved or self.kind is EventKind.OPERATION_DONE

    @property
    def summary(self) -> str:
        """The event as one line, e.g. `Reboot i-1 done: it is NotReady`."""
        head: tuple[str, ...]
        if self.kind.is_operation:
            head = (self.reason, self.subject, "done" if self.is_good else "failed")
        else:
            head = (self.kind, self.subject, "resolved" if self.resolved else "", self.by and f"by {self.by}")
        parts = (" ".join(filter(None, head)), self.message, self.detail)
        return " ".join(": ".join(filter(None, parts)).split())  # Turns line breaks into spaces.


_KINDS = {Outcome.DONE: EventKind.OPERATION_DONE, Outcome.FAILED: EventKind.OPERATION_FAILED}


def log_event(cluster: str, event: Event) -> None:
    """Log one line. The JSON format also shows the event's fields."""
    seconds = round((event.at - event.since).total_seconds())
    fields = {"id": event.id, **event.model_dump(mode="json"), "seconds": seconds}
    _log.log(
        logging.INFO if event.is_good else logging.WARNING,
        "%s: %s%s",
        cluster,
        event.summary,
        f" ({seconds} s)" if event.kind.is_operation or event.resolved else "",
        extra={"fields": {"cluster": cluster, "event": fields}},
    )
