"""Polls the outside world, with a deadline, a readable status and support for cancellation."""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Self, TypeVar

from pydantic import BaseModel, Field
from temporalio import activity
from temporalio.exceptions import CancelledError

from wdrip.errors import Denial, PermanentError, UnresponsiveError, WdripError, find_denial
from wdrip.models.base.refusal import Refusal, extract_refusal, with_refusal

FIRST_INTERVAL = 0.3
SHORT_INTERVAL = 0.1
"""The first pause, from which the pauses grow to FIRST_INTERVAL within a second. Most commands are quick."""
MAX_INTERVAL = 5.0
SHARE_OF_ELAPSED = 0.05
"""The pause between probes is a twentieth of the time already waited. A quick change is noticed at once, and
a long wait costs few calls."""
MARGIN = timedelta(seconds=10)
"""A wait gives up this long before the activity's timeout, so that it can still report why."""

Result = TypeVar("Result")


class WaitHeartbeat(BaseModel):
    """The heartbeat details of a waiting activity, which the Web UI shows."""

    waiting_for: str
    since: datetime
    until: datetime
    seen: str = ""
    """What the last probe returned."""


class Pending(BaseModel):
    """What a probe returns while the wait must continue. `seen` says what it observed."""

    seen: str
    unresponsive: bool = Field(default=False, exclude=True)
    """True while a machine does not start, or takes no commands."""
    denial: Denial | None = Field(default=None, exclude=True)
    refusal: Refusal | None = Field(default=None, exclude=True)

    @classmethod
    def after(cls, error: WdripError) -> Self:
        """Continue the wait although the probe has failed."""
        return cls(seen=str(error), denial=find_denial(error), refusal=extract_refusal(error))


def deadline() -> datetime:
    """Return when the activity must give up: its timeout over all attempts, minus `MARGIN`."""
    info = activity.info()
    limit = info.schedule_to_close_timeout or info.start_to_close_timeout or timedelta(minutes=1)
    return info.scheduled_time + limit - min(MARGIN, limit / 10)


def check_deadline(what: str, pending: Pending, remedy: str) -> None:
    """Raise PermanentError if the activity's deadline has passed. See `wait_for` for the arguments."""
    now = datetime.now(UTC)
    if now >= deadline():
        waited = timedelta(seconds=int((now - activity.info().scheduled_time).total_seconds()))
        error = UnresponsiveError if pending.unresponsive else PermanentError
        message = f"waited {waited} for {what}; last seen: {pending.seen}; {remedy}"
        raise with_refusal(error(message).denied(pending.denial), pending.refusal)


def wait_for(what: str, probe: Callable[[], Result | Pending], remedy: str) -> Result:
    """Call `probe` until it returns something other than `Pending`, and return that.

    `what` names the awaited state. `remedy` tells the user what to do if the deadline passes. Raises
    PermanentError at the deadline, CancelledError on cancellation, and whatever the probe raises.
    """
    since = datetime.now(UTC)
    while True:
        result = probe()
        if not isinstance(result, Pending):
            return result
        check_deadline(what, result, remedy)
        activity.heartbeat(WaitHeartbeat(waiting_for=what, since=since, until=deadline(), seen=result.seen))
        elapsed = (datetime.now(UTC) - since).total_seconds()
        pause(min(MAX_INTERVAL, max(quick_interval(elapsed), elapsed * SHARE_OF_ELAPSED)))


def quick_interval(elapsed: float) -> float:
    """Return the pause before the next probe of a short wait that has lasted for `elapsed` seconds."""
    return min(FIRST_INTERVAL, SHORT_INTERVAL + elapsed / 5)


def pause(seconds: float) -> None:
    """Sleep inside an activity. A cancellation ends the sleep and raises CancelledError."""
    activity.wait_for_cancelled_sync(seconds)
    raise_if_cancelled()


def raise_if_cancelled() -> None:
    if activity.is_cancelled():
        raise CancelledError("cancelled while it waited")
