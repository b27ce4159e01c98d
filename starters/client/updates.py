"""Sending an update to a cluster's workflow once, although Temporal may be slow or restart meanwhile."""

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
from temporalio.client import Client, WorkflowQueryFailedError, WorkflowUpdateRPCTimeoutOrCancelledError
from temporalio.service import RPCError, RPCStatusCode

from starters.client import waiting
from starters.client.temporal import no_worker
from wdrip import names
from wdrip.clients.temporal.workflow_service import describe_workflow

# A dead worker is listed for minutes, and the call's time-out does not end the SDK's own repetitions of it:
# after some time without an answer, a query shows whether a worker is alive.
UNANSWERED_SECONDS = 8.0
SIGN_OF_LIFE = timedelta(seconds=5)
_RECONNECT_SECONDS = 60.0
"""How long a worker may take to come back after the server did."""
# Started, first task scheduled, taken, failed: up to here nothing has been done. A first task that succeeds
# writes more than its own event.
_EVENTS_BEFORE_ANY_WORK = 4

_Answer = TypeVar("_Answer")


class Update(Generic[_Answer]):
    """One request. Every attempt has the same update ID, by which Temporal recognizes a repetition."""

    def __init__(
        self, client: Client, cluster: str, send: Callable[[str], Awaitable[_Answer]], answer: type[_Answer]
    ) -> None:
        """send: executes the update with the given ID."""
        self._client, self._cluster, self._send, self._answer = client, cluster, send, answer
        self._workflow_id = names.cluster_workflow_id(cluster)
        self._id = uuid.uuid4().hex
        self._accepted = False
        self._heard = monotonic()
        """When a worker last answered."""
        self._server_failed: float | None = None
        self._cause = "the worker does not answer"

    async def result(self) -> _Answer:
        """The workflow's answer.

        Raises InvalidInput if no worker is alive to accept the request, NoAnswerError if nothing answers
        for SILENCE_SECONDS, and the SDK's errors for a refusal.
        """
        before = await waiting.patiently(
            lambda: describe_workflow(self._client, self._workflow_id), "nothing was requested"
        )
        self._heard = monotonic()
        sending = asyncio.ensure_future(self._send_until_answered(before.execution.run_id if before else ""))
        try:
            while not (await asyncio.wait({sending}, timeout=UNANSWERED_SECONDS))[0]:
                may_answer = await self._may_be_answered()
                if sending.done():
                    break
                if not may_answer:
                    sending.cancel()
                    await self._end_unbegun()
                    raise no_worker(self._client)
                if monotonic() - self._heard > waiting.SILENCE_SECONDS:
                    raise waiting.gave_up(self._cause, self._outcome())
            return await sending
        finally:
            sending.cancel()
            await asyncio.gather(sending, return_exceptions=True)

    def _outcome(self) -> str:
        state = "was accepted and goes on" if self._accepted else "may have been accepted, and then goes on"
        return (
            f"the request {state} when they are back; see `wdrip watch {self._cluster}` before you repeat it"
        )

    async def _send_until_answered(self, run_before: str) -> _Answer:
        repeated = False
        while True:
            try:
                if repeated and (answer := await self._answer_of_closed_run(run_before)) is not None:
                    return answer
                return await self._send(self._id)
            except WorkflowUpdateRPCTimeoutOrCancelledError:
                # Also how the SDK reports that this task was cancelled.
                if (task := asyncio.current_task()) and task.cancelling():
                    raise
                self._note_failure("the call timed out")
            except RPCError as error:
                # FAILED_PRECONDITION is about the workflow here, and would be the answer again.
                if not waiting.is_transient(error) or error.status is RPCStatusCode.FAILED_PRECONDITION:
                    raise
                self._note_failure(error.message)
            repeated = True
            await asyncio.sleep(waiting.PAUSE_SECONDS)

    async def _answer_of_closed_run(self, run_before: str) -> _Answer | None:
        """An ID is known only to the run that accepted it. A later run would carry out a recovery again."""
        latest = await describe_workflow(self._client, self._workflow_id)
        if latest is None:
            return None
        for run in dict.fromkeys(filter(None, (run_before, latest.first_run_id, latest.execution.run_id))):
            if run == latest.execution.run_id and not latest.HasField("close_time"):
                continue
            if await self._is_accepted(run):
                handle = self._client.get_workflow_handle(self._workflow_id, run_id=run)
                answer: _Answer = await handle.get_update_handle(self._id, result_type=self._answer).result()
                return answer
        return None

    async def _may_be_answered(self) -> bool:
        """False if the server is well, and no worker has accepted the request or answers a query."""
        with suppress(RPCError):
            with suppress(WorkflowQueryFailedError):
                handle = self._client.get_workflow_handle(self._workflow_id)
                await handle.query(names.QUERY_PROGRESS, rpc_timeout=SIGN_OF_LIFE)
            self._heard = monotonic()
            return True
        try:
            self._accepted = await self._is_accepted() or self._accepted
        except RPCError as error:
            self._note_failure(error.message)
        failed = self._server_failed
        return self._accepted or (failed is not None and monotonic() - failed < _RECONNECT_SECONDS)

    async def _is_accepted(self, run: str = "") -> bool:
        execution = WorkflowExecution(workflow_id=self._workflow_id, run_id=run)
        request = PollWorkflowExecutionUpdateRequest(
            namespace=self._client.namespace,
            update_ref=UpdateRef(workflow_execution=execution, update_id=self._id),
        )
        try:
            found = await self._client.workflow_service.poll_workflow_execution_update(
                request, timeout=SIGN_OF_LIFE
            )
        except RPCError as error:
            if error.status is not RPCStatusCode.NOT_FOUND:
                raise
            return False
        return found.stage >= Stage.UPDATE_WORKFLOW_EXECUTION_LIFECYCLE_STAGE_ACCEPTED

    def _note_failure(self, cause: str) -> None:
        if self._server_failed is None:
            waiting.warn_of_silence(cause, waiting.SILENCE_SECONDS)
        self._server_failed, self._cause = monotonic(), cause

    async def _end_unbegun(self) -> None:
        """End a run that was started for this request, and that no worker has begun."""
        with suppress(RPCError):
            found = await self._client.get_workflow_handle(self._workflow_id).describe()
            if found.history_length <= _EVENTS_BEFORE_ANY_WORK:
                handle = self._client.get_workflow_handle(found.id, run_id=found.run_id)
                await handle.terminate(reason="no worker took the request that started this run")
