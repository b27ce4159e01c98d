"""A running step, which may be preempted for something more urgent."""

import asyncio
from collections.abc import Coroutine
from typing import Any

from temporalio import workflow

with workflow.unsafe.imports_passed_through():
    from activities.tasks import StepResult


class Preempted(Exception):
    """The step was preempted; the message is the reason."""


class RunningStep:
    """One step, from before its start to its end."""

    def __init__(self) -> None:
        self._task: asyncio.Task[StepResult] | None = None
        self._reason = ""

    @property
    def ended(self) -> bool:
        """Whether it has ended: done, failed or preempted."""
        return self._task is not None and self._task.done()

    def preempt(self, reason: str) -> None:
        """End the step, if it runs; the next pass observes what it started on a machine."""
        if self._task is not None and not self._task.done():
            self._reason = reason
            self._task.cancel()

    async def run(self, work: Coroutine[Any, Any, StepResult]) -> StepResult:
        """The step's result. Raises Preempted, or what the work raises."""
        task = self._task = asyncio.create_task(work)
        try:
            # Not the task itself: a cancellation of the caller must not be mistaken for one of the step.
            await workflow.wait_condition(task.done)
        except asyncio.CancelledError:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
            raise
        if task.cancelled():
            raise Preempted(self._reason)
        return task.result()
