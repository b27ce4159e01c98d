"""The one type that says that something is wrong with a cluster."""

from pydantic import AwareDatetime

from wdrip.models.api.conditions import NEEDS_USER, Reason
from wdrip.models.base.event_kind import EventKind
from wdrip.models.base.text import Text
from wdrip.models.base.workflow_state import Compact

_UNHEALTHY_KINDS = (EventKind.UNHEALTHY, EventKind.BACKUPS_FAILING, EventKind.CIRCUIT_BREAKER)


class Problem(Compact):
    """Something that is wrong with a cluster now. For most fields, see `Event`."""

    kind: EventKind | None = None
    """The kind of its notification. None for a warning, which only the status shows."""
    reason: str
    """A `Reason`, of this or another version."""
    message: Text
    subject: Text = ""
    """Problems of the same kind and subject share a notification."""
    detail: Text = ""
    until: AwareDatetime | None = None
    urgent: bool = False
    """True to announce the problem at once, and again whenever its reason changes."""
    denied: bool = False
    """True if a webhook or policy denied a write outright, so that a retry cannot hang."""

    @property
    def is_unhealthy(self) -> bool:
        """True if it makes the cluster Unhealthy."""
        return self.kind in _UNHEALTHY_KINDS

    @property
    def needs_user(self) -> bool:
        """True if wdrip waits for something that only a user can do."""
        return self.is_unhealthy and self.reason in NEEDS_USER

    @property
    def is_watched(self) -> bool:
        """True if it is announced and resolved even while a long step runs."""
        return self.reason == Reason.STALLED or self.kind is EventKind.BACKUPS_FAILING

    @property
    def label(self) -> str:
        """Tells watched problems apart. Those of the backups have no subject."""
        return self.subject or self.reason

    def describe(self) -> str:
        """Return the cause and the remedy in one line."""
        if self.kind is EventKind.BACKUPS_FAILING:
            return f"{self.reason}: {self.message}"
        return "; ".join(filter(None, (self.message, self.detail)))
