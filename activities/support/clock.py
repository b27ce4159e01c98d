"""One clock for all workers: Temporal's.

What one worker remembers, another one compares with its own time, and with the times of the workflow. A
worker whose clock is minutes apart would repeat remedies, or skip what the others wait for.
"""

from contextvars import ContextVar
from datetime import UTC, datetime, timedelta

TOLERANCE = timedelta(seconds=5)
"""A smaller difference may be the time that it took to deliver the activity."""

_ahead: ContextVar[timedelta] = ContextVar("ahead", default=timedelta())


def now() -> datetime:
    """The present time, within `TOLERANCE` of Temporal's."""
    return datetime.now(UTC) - _ahead.get()


def synchronize(started: datetime) -> None:
    """Compare this worker's clock with Temporal's, for the activity that begins. started: by Temporal."""
    ahead = datetime.now(UTC) - started
    _ahead.set(ahead if abs(ahead) > TOLERANCE else timedelta())
