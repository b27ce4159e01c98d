"""Retries calls while the Temporal server is slow or restarting."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import TypeVar

from temporalio.service import RPCError, RPCStatusCode

from starters.runtime.logging import log
from wdrip.errors import PermanentError

MAX_OUTAGE_SECONDS = 600.0
"""How long a command waits for an unreachable Temporal server or worker (a restart, a reboot)."""

PREFLIGHT_SECONDS = 60.0
"""The same limit for reads, before anything was requested."""

PAUSE_SECONDS = 1.0

_TRANSIENT = (
    RPCStatusCode.UNAVAILABLE,
    RPCStatusCode.DEADLINE_EXCEEDED,
    RPCStatusCode.CANCELLED,
    RPCStatusCode.RESOURCE_EXHAUSTED,
    RPCStatusCode.ABORTED,
    # A connection that breaks during a call, or a failure of the server's database.
    RPCStatusCode.UNKNOWN,
    RPCStatusCode.INTERNAL,
    # No worker polls for a query.
    RPCStatusCode.FAILED_PRECONDITION,
)

_Answer = TypeVar("_Answer")


class NoAnswerError(PermanentError):
    """The command stopped waiting. The requested operation may still be running."""


def is_transient(error: RPCError) -> bool:
    """True if the same call may succeed later."""
    return error.status in _TRANSIENT


async def retry_read(call: Callable[[], Awaitable[_Answer]]) -> _Answer:
    """Return the result of a read, retried for PREFLIGHT_SECONDS. Raises the last RPCError."""
    return await _retry(call, PREFLIGHT_SECONDS)


async def retry_call(call: Callable[[], Awaitable[_Answer]], outcome: str) -> _Answer:
    """Return the result of an idempotent call, retried for MAX_OUTAGE_SECONDS.

    Raises NoAnswerError with `outcome` at the deadline, RPCError if the server refuses the call.
    """
    try:
        return await _retry(call, MAX_OUTAGE_SECONDS)
    except RPCError as error:
        if not is_transient(error):
            raise
        raise no_answer_error(error.message, outcome) from error


def no_answer_error(cause: str, outcome: str) -> NoAnswerError:
    """Return the error for a timeout. `outcome` says whether the operation continues, and how to follow
    it."""
    return NoAnswerError(
        f"no answer from Temporal or a worker for {MAX_OUTAGE_SECONDS / 60:.0f} minutes ({cause}); {outcome}"
    )


def warn_no_answer(cause: str, seconds: float) -> None:
    log(f"no answer from Temporal or a worker ({cause}); waiting for one, up to {seconds / 60:.0f} min")


async def _retry(call: Callable[[], Awaitable[_Answer]], seconds: float) -> _Answer:
    last: RPCError | None = None
    try:
        async with asyncio.timeout(seconds):
            while True:
                try:
                    return await call()
                except RPCError as error:
                    if not is_transient(error):
                        raise
                    if last is None:
                        warn_no_answer(error.message, seconds)
                    last = error
                await asyncio.sleep(PAUSE_SECONDS)
    except TimeoutError:
        raise last or RPCError("the call timed out", RPCStatusCode.DEADLINE_EXCEEDED, b"") from None
