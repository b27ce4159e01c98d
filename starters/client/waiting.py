"""Waiting for a Temporal server that is slow or restarting."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import TypeVar

from temporalio.service import RPCError, RPCStatusCode

from starters.log import log
from wdrip.errors import PermanentError

SILENCE_SECONDS = 600.0
"""How long Temporal or the worker may be away (a restart, a reboot) while a command waits."""

PREFLIGHT_SECONDS = 60.0
"""The same before anything was requested."""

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
    """A command has stopped waiting. What it requested may still go on."""


def is_transient(error: RPCError) -> bool:
    """True if the same call may succeed later."""
    return error.status in _TRANSIENT


async def preflight(call: Callable[[], Awaitable[_Answer]]) -> _Answer:
    """The answer of a read, retried for PREFLIGHT_SECONDS. Raises the last RPCError."""
    return await _retried(call, PREFLIGHT_SECONDS)


async def patiently(call: Callable[[], Awaitable[_Answer]], outcome: str) -> _Answer:
    """The answer of a call that is safe to repeat, retried for SILENCE_SECONDS.

    outcome: for `gave_up`. Raises NoAnswerError at the deadline, RPCError if the server refuses the call.
    """
    try:
        return await _retried(call, SILENCE_SECONDS)
    except RPCError as error:
        if not is_transient(error):
            raise
        raise gave_up(error.message, outcome) from error


def gave_up(cause: str, outcome: str) -> NoAnswerError:
    """The error after SILENCE_SECONDS. outcome: whether the operation goes on, and how to follow it."""
    return NoAnswerError(
        f"no answer from Temporal or a worker for {SILENCE_SECONDS / 60:.0f} minutes ({cause}); {outcome}"
    )


def warn_of_silence(cause: str, seconds: float) -> None:
    """Say on stderr why the command is still waiting."""
    log(f"no answer from Temporal or a worker ({cause}); waiting for one, up to {seconds / 60:.0f} min")


async def _retried(call: Callable[[], Awaitable[_Answer]], seconds: float) -> _Answer:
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
                        warn_of_silence(error.message, seconds)
                    last = error
                await asyncio.sleep(PAUSE_SECONDS)
    except TimeoutError:
        raise last or RPCError("the call timed out", RPCStatusCode.DEADLINE_EXCEEDED, b"") from None
