"""Deferring planned work until a maintenance window opens. Healing is never deferred."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime

from wdrip.models.api.conditions import Reason
from wdrip.models.config.maintenance import MaintenanceWindow
from wdrip.models.reconcile.decision import Act, Decision, Settled
from wdrip.models.reconcile.problem import Problem


def closed_until(windows: Sequence[MaintenanceWindow], now: datetime) -> datetime | None:
    """Return when the next window opens; None if one is open, or there are none."""
    opens = min((window.opens(now) for window in windows), default=now)
    return opens if opens > now else None


def describe_windows(windows: Sequence[MaintenanceWindow], now: datetime) -> str:
    """Say whether a window is open, or when the next one opens; empty if there are none."""
    if opens := closed_until(windows, now):
        return f"opens at {opens:%Y-%m-%d %H:%M} UTC"
    return "open" if windows else ""


@dataclass
class Maintenance:
    """Applies the cluster's windows to the planned work of one decision."""

    windows: Sequence[MaintenanceWindow]
    at: datetime
    deferred: list[Problem] = field(default_factory=list)
    """The work that waits for a window. This is not a `Wait`, because the cluster counts as idle."""

    def admit(self, planned: Decision, urgent: Decision | None = None) -> Decision:
        """Return the planned step, or defer it if it needs a maintenance window and none is open.

        urgent: the decision about work that cannot wait. If it is a step, it replaces a deferred step.
        """
        if not isinstance(planned, Act) or not planned.step.traits.can_wait:
            return planned
        opens = closed_until(self.windows, self.at)
        if opens is None:
            return planned
        if isinstance(urgent, Act):
            return urgent
        step = " of ".join(filter(None, (planned.step.value, planned.target.subject)))
        message = f"{step} waits for the maintenance window at {opens:%Y-%m-%d %H:%M} UTC: {planned.reason}"
        self.deferred.append(Problem(reason=Reason.OUTSIDE_WINDOW, message=message))
        return Settled()
