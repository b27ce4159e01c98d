"""Shows a child workflow's steps as steps of its parent."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from temporalio import workflow
from temporalio.exceptions import ApplicationError

with workflow.unsafe.imports_passed_through():
    from wdrip.models.cluster.progress import Progress
from workflows.common.progress import ProgressTracker, StepInfo, render_details

REPORT_SIGNAL = "report"
"""The parent's signal that receives a child's `Progress`."""


class ReportingTracker(ProgressTracker):
    """Tracks a child workflow's progress, and sends it to the parent as it changes.

    Reports run in parallel with the work, one at a time; a change during one is sent with the next.
    """

    def __init__(self, steps: tuple[StepInfo, ...]) -> None:
        self._unsent = False
        self._sender: asyncio.Task[None] | None = None
        super().__init__(Progress(steps=[info.as_pending() for info in steps]), self._publish)

    @asynccontextmanager
    async def reporting(self) -> AsyncIterator[None]:
        """Wrap the child's work, so that the parent has received every report when it ends."""
        try:
            yield
        except (Exception, asyncio.CancelledError):
            # Not `finally`, which also runs when a stopped worker discards this coroutine.
            await self._flush()
            raise
        await self._flush()

    async def _flush(self) -> None:
        if self._sender:
            await self._sender

    def _publish(self) -> None:
        """Show the progress in the Web UI, and send it to the parent workflow in the background."""
        workflow.set_current_details(render_details(self))
        self._unsent = True
        if workflow.info().parent and (self._sender is None or self._sender.done()):
            self._sender = asyncio.create_task(self._send())

    async def _send(self) -> None:
        parent = workflow.info().parent
        while parent and self._unsent:
            self._unsent = False
            handle = workflow.get_external_workflow_handle(parent.workflow_id, run_id=parent.run_id)
            try:
                await handle.signal(REPORT_SIGNAL, self.progress)
            except ApplicationError:
                # The parent is gone; its close policy will end this child.
                return
