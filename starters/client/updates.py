"""Sends an update to a cluster's workflow exactly once, even if Temporal is slow or restarts."""

import asyncio
import uuid
from collections.abc import Awaitable, Callable
from contextlib import suppress
from datetime import timedelta
from time import monotonic
from typing import Generic, TypeVar

from temporalio.api.common.v1 import WorkflowExecution
from temporalio.api.enums.v1 import UpdateWorkflowExecutionLifecycleStage as Stage
from temporalio.api.update.v1 import UpdateRef
from temporalio.api.workflowservice.v1 import PollWorkflowExecutionUpdateRequest
from temporalio.client import (
    Client,
    WorkflowQueryFailedError,
    WorkflowUpdateFailedError,
    WorkflowUpdateRPCTimeoutOrCancelledError,
)
from temporalio.exceptions import ApplicationError
from temporalio.service import RPCError, RPCStatusCode

from starters.client import temporal
from starters.client.temporal import no_worker_error
from wdrip import failures, names
from wdrip.clients.temporal.workflow_service import describe_workflow

# Temporal lists a dead worker for minutes, and the SDK retries a call beyond its timeout. So after this long
# without an answer, a query checks whether a worker is alive.
UNANSWERED_SECONDS = 8.0
SIGN_OF_LIFE = timedelta(seconds=5)
_RECONNECT_SECONDS = 60.0
"""How long a worker may take to reconnect after the server is back."""
# Workflow started; first task scheduled, started, failed. A successful first task adds more events.
_EVENTS_BEFORE_ANY_WORK = 4
# If an event arrives while a workflow continues as new, Temporal fails the workflow task and aborts the
# updates in it before they are accepted. Only this text tells that from a workflow that keeps failing.
_ABORTED = "unexpected workflow task failure"
_MAX_ABORTS = 3

_Answer = TypeVar("_Answer")


class Update(Generic[_Answer]):
    """One request. Attempts that may have had an effect share an update ID, so Temporal deduplicates them."""

    def __init__(
        self, client: Client, cluster: str, send: Callable[[str], Awaitable[_Answer]], answer: type[_Answer]
    ) -> None:
        """Prepare an update of the cluster's workflow. `send` takes an update ID and sends the update."""
        self._client, self._cluster, self._send = client, cluster, send
        self._answer_type = answer
        self._workflow_id = names.cluster_workflow_id(cluster)
        self._update_id = uuid.uuid4().hex
        self._accepted = False
        self._last_answer_at = monotonic()
        """When a worker last answered."""
        self._server_failed_at: float | None = None
        self._cause = "the worker does not answer"

    async def result(self) -> _Answer:
        """Return the workflow's answer.

        Raises InvalidInput if no worker is alive to accept the request, NoAnswerError if nothing answers for
        MAX_OUTAGE_SECONDS, and the SDK's errors if the request is rejected.
        """
        workflow = await temporal.retry_call(
            lambda: describe_workflow(self._client, self._workflow_id), "nothing was requested"
        )
        self._last_answer_at = monotonic()
        initial_run_id = workflow.execution.run_id if workflow else ""
        sending = asyncio.ensure_future(self._send_until_answered(initial_run_id))
        try:
            while True:
                finished, _ = await asyncio.wait({sending}, timeout=UNANSWERED_SECONDS)
                if finished:
                    break
                expects_answer = await self._can_expect_answer()
                # The answer may have arrived during that check.
                if sending.done():
                    break
                if not expects_answer:
                    sending.cancel()
                    await self._terminate_unstarted_run()
                    raise no_worker_error(self._client)
                if monotonic() - self._last_answer_at > temporal.MAX_OUTAGE_SECONDS:
                    raise temporal.no_answer_error(self._cause, self._describe_outcome())
            return await sending
        finally:
            sending.cancel()
            await asyncio.gather(sending, return_exceptions=True)

    def _describe_outcome(self) -> str:
        state = (
            "was accepted and continues" if self._accepted else "may have been accepted; if so, it continues"
        )
        return (
            f"the request {state} once Temporal and a worker are running; "
            f"check `wdrip watch {self._cluster}` before you repeat the command"
        )

    async def _send_until_answered(self, initial_run_id: str) -> _Answer:
        """Send the update and return its result. After a timeout or a transient error, send it again."""
        is_retry, aborts = False, 0
        while True:
            try:
                if is_retry and (answer := await self._answer_of_closed_run(initial_run_id)) is not None:
                    return answer
                return await self._send(self._update_id)
            except WorkflowUpdateRPCTimeoutOrCancelledError:
                # The SDK also raises this when the task itself is cancelled.
                if (task := asyncio.current_task()) and task.cancelling():
                    raise
                self._record_failure("the call timed out")
            except WorkflowUpdateFailedError as error:
                is_behind = isinstance(error.cause, ApplicationError) and error.cause.type == failures.BEHIND
                if not is_behind or aborts >= _MAX_ABORTS:
                    raise
                # The workflow has changed nothing, and takes the bucket's record in its next run.
                self._update_id, aborts = uuid.uuid4().hex, aborts + 1
            except RPCError as error:
                if _ABORTED in error.message and aborts < _MAX_ABORTS:
                    aborts += 1
                # Any other FAILED_PRECONDITION is about the workflow, so a retry would get it again.
                elif not temporal.is_transient(error) or error.status is RPCStatusCode.FAILED_PRECONDITION:
                    raise
                else:
                    self._record_failure(error.message)
            is_retry = True
            await asyncio.sleep(temporal.PAUSE_SECONDS)

    async def _answer_of_closed_run(self, initial_run_id: str) -> _Answer | None:
        """Return the update's result if a run that has since closed accepted it; otherwise None."""
        # Temporal deduplicates only within a run, so resending could start a recovery twice.
        latest = await describe_workflow(self._client, self._workflow_id)
        if latest is None:
            return None
        run_ids = (initial_run_id, latest.first_run_id, latest.execution.run_id)
        for run in dict.fromkeys(filter(None, run_ids)):
            is_open = run == latest.execution.run_id and not latest.HasField("close_time")
            if not is_open and await self._is_accepted(run):
                handle = self._client.get_workflow_handle(self._workflow_id, run_id=run)
                answer: _Answer = await handle.get_update_handle(
                    self._update_id, result_type=self._answer_type
                ).result()
                return answer
        return None

    async def _can_expect_answer(self) -> bool:
        """True if a worker is alive or has accepted the request, or if the server has recently failed."""
        # First query the workflow. An RPCError means that no worker has answered.
        with suppress(RPCError):
            # Even a failed query proves that a worker is alive.
            with suppress(WorkflowQueryFailedError):
                handle = self._client.get_workflow_handle(self._workflow_id)
                await handle.query(names.QUERY_PROGRESS, rpc_timeout=SIGN_OF_LIFE)
            self._last_answer_at = monotonic()
            return True
        try:
            self._accepted = await self._is_accepted() or self._accepted
        except RPCError as error:
            self._record_failure(error.message)
        failed_at = self._server_failed_at
        may_be_reconnecting = failed_at is not None and monotonic() - failed_at < _RECONNECT_SECONDS
        return self._accepted or may_be_reconnecting

    async def _is_accepted(self, run: str = "") -> bool:
        """True if the workflow run with this ID, by default the latest, has accepted the update."""
        execution = WorkflowExecution(workflow_id=self._workflow_id, run_id=run)
        request = PollWorkflowExecutionUpdateRequest(
            namespace=self._client.namespace,
            update_ref=UpdateRef(workflow_execution=execution, update_id=self._update_id),
        )
        try:
            response = await self._client.workflow_service.poll_workflow_execution_update(
                request, timeout=SIGN_OF_LIFE
            )
        except RPCError as error:
            if error.status is not RPCStatusCode.NOT_FOUND:
                raise
            return False
        return response.stage >= Stage.UPDATE_WORKFLOW_EXECUTION_LIFECYCLE_STAGE_ACCEPTED

    def _record_failure(self, cause: str) -> None:
        if self._server_failed_at is None:
            temporal.warn_no_answer(cause, temporal.MAX_OUTAGE_SECONDS)
        self._server_failed_at, self._cause = monotonic(), cause

    async def _terminate_unstarted_run(self) -> None:
        """Terminate a run that was started for this request if no worker has picked it up."""
        with suppress(RPCError):
            description = await self._client.get_workflow_handle(self._workflow_id).describe()
            if description.history_length <= _EVENTS_BEFORE_ANY_WORK:
                handle = self._client.get_workflow_handle(description.id, run_id=description.run_id)
                await handle.terminate(reason="no worker accepted the request that started this run")
