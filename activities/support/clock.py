"""One clock for all workers: Temporal's.

Workers compare timestamps that other workers and the workflow have stored. A worker whose clock is off by
minutes would repeat remediations, or cut short a wait that the others observe.
"""

from contextvars import ContextVar
from datetime import UTC, datetime, timedelta

TOLERANCE = timedelta(seconds=5)
"""A smaller difference may just be the time that it took to deliver the activity."""

_ahead: ContextVar[timedelta] = ContextVar("ahead", default=timedelta())


def now() -> datetime:
    """Return the current time, within `TOLERANCE` of Temporal's."""
    return datetime.now(UTC) - _ahead.get()


def synchronize(started: datetime) -> None:
    """Correct `now` for the current activity. `started` is its start time by Temporal's clock."""
    ahead = datetime.now(UTC) - started
    _ahead.set(ahead if abs(ahead) > TOLERANCE else timedelta())
