"""Interrupts a running operation that a user cancelled or that timed out."""

import asyncio
from collections.abc import Coroutine
from typing import Any, TypeVar

from localcloud.core.errors import ApiError

_Result = TypeVar("_Result")


class Control:
    """Tells an operation to stop.

    stopping: start nothing more. aborting: also abort waits. Both are events; `reason` says why once
    `stopping` is set.
    """

    def __init__(self) -> None:
        self.stopping = asyncio.Event()
        self.aborting = asyncio.Event()
        self.reason = ""

    def stop(self, reason: str, *, abort: bool) -> None:
        """Stop; with `abort` also abort waits. The first reason is preserved."""
        self.reason = self.reason or reason
        self.stopping.set()
        if abort:
            self.aborting.set()

    async def unless_aborted(self, work: Coroutine[Any, Any, _Result]) -> _Result:
        """Return the result of `work`. Raises ApiError if it is aborted."""
        task = asyncio.create_task(work)
        aborted = asyncio.create_task(self.aborting.wait())
        try:
            await asyncio.wait({task, aborted}, return_when=asyncio.FIRST_COMPLETED)
            if not task.done():
                raise ApiError(400, "OperationInterrupted", self.reason)
            return task.result()
        finally:
            aborted.cancel()
            task.cancel()
            await asyncio.gather(task, aborted, return_exceptions=True)
