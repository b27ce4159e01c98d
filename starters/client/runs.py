"""Starts or joins the workflow of a backup, a drill, a rehearsal or a restore, and waits for its result.

Workflows are addressed by name, not by class: importing the class would load every cloud SDK.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from time import monotonic
from typing import Any, Generic, TypeVar

from temporalio.client import Client, WorkflowExecutionStatus, WorkflowFailureError, WorkflowHandle
from temporalio.common import WorkflowIDConflictPolicy
from temporalio.exceptions import CancelledError, TerminatedError
from temporalio.service import RPCError

from starters.client.management import is_open, workflow_status
from starters.client.session import cluster_ref
from starters.client.temporal import (
    PREFLIGHT_SECONDS,
    retry_call,
    translate_application_error,
    translate_rpc_errors,
)
from wdrip import names
from wdrip.errors import PermanentError
from wdrip.models.backup.requests import OwnedRef
from wdrip.models.base.times import describe_duration
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.provider import Provider

_POLL_SECONDS = 0.5
_LONG_POLL_SECONDS = 60.0

Result = TypeVar("Result")
Found = TypeVar("Found")


async def read_owned_ref(client: Client, provider: Provider, record: ClusterRecord) -> OwnedRef:
    """Return the cluster's reference for a request, with its epoch if this installation manages it."""
    # If its workflow runs here, this installation manages the cluster, even if the server's address changed.
    with translate_rpc_errors(record.name):
        managed_here = is_open(await workflow_status(client, record.name, record.uid))
    return OwnedRef(**dict(cluster_ref(provider, record)), epoch=record.epoch if managed_here else 0)


@dataclass(frozen=True)
class Job(Generic[Result]):
    """A workflow that a command runs."""

    workflow: str
    id: str
    summary: str
    result_type: type[Result]
    subject: str
    """What messages call it, e.g. `the backup`."""
    advice: str
    """What the user can do if the command stops waiting."""
    timeout: timedelta | None = None

    async def start_or_join(self, client: Client, request: OwnedRef) -> "Run[Result]":
        """Start the workflow, or join the running one with the same ID."""
        start = partial(
            client.start_workflow,
            self.workflow,
            request,
            id=self.id,
            task_queue=names.TASK_QUEUE,
            id_conflict_policy=WorkflowIDConflictPolicy.USE_EXISTING,
            memo={names.MEMO_CLUSTER_UID: request.uid},
            static_summary=self.summary,
        )
        outcome = self.describe("may have started; if so, it continues")
        run_id = (await retry_call(start, outcome)).result_run_id
        return Run(self, client.get_workflow_handle(self.id, run_id=run_id, result_type=self.result_type))

    def describe(self, state: str = "continues") -> str:
        """Tell the user what becomes of the workflow after the command has stopped waiting."""
        return f"{self.subject} {state} while Temporal and a worker run; {self.advice}"

    @contextmanager
    def translate_errors(self) -> Iterator[None]:
        """Turn a failure of the workflow, or of a call to Temporal, into one of wdrip's errors."""
        try:
            with translate_rpc_errors():
                yield
        except WorkflowFailureError as error:
            if isinstance(error.cause, CancelledError | TerminatedError):
                raise PermanentError(f"{self.id} was stopped in Temporal") from error
            raise translate_application_error(error.cause) from error


@dataclass(frozen=True)
class Run(Generic[Result]):
    """A started job. Call its methods inside `Job.translate_errors`."""

    job: Job[Result]
    handle: WorkflowHandle[Any, Result]

    async def retry(self, call: Callable[[], Awaitable[Found]]) -> Found:
        return await retry_call(call, self.job.describe())

    async def result(self) -> Result:
        return await self.wait(None)

    async def wait(self, poll: Callable[[], Awaitable[Found | None]] | None) -> Result | Found:
        """Return the workflow's result, or stop early with the first value that `poll` returns.

        Raises PermanentError after the timeout.
        """
        job, began, picked_up = self.job, monotonic(), False
        while True:
            # A timeout here may mean a slow run or an unreachable server. `describe` below tells them apart.
            with suppress(RPCError, TimeoutError):
                seconds = _LONG_POLL_SECONDS if picked_up and not poll else _POLL_SECONDS
                return await asyncio.wait_for(self.handle.result(), seconds)
            if (await self.retry(self.handle.describe)).status is not WorkflowExecutionStatus.RUNNING:
                return await self.retry(self.handle.result)
            picked_up = picked_up or await self.retry(self._is_picked_up)
            waited = monotonic() - began
            if job.timeout is not None and waited > job.timeout.total_seconds():
                raise PermanentError(
                    f"{job.id} has not ended after {describe_duration(job.timeout)}; {job.describe()}"
                )
            # After PREFLIGHT_SECONDS, poll even without a worker, so that the query's timeout ends the wait.
            may_poll = picked_up or waited > PREFLIGHT_SECONDS
            if poll and may_poll and (early_result := await poll()) is not None:
                return early_result
            await asyncio.sleep(_POLL_SECONDS)

    async def _is_picked_up(self) -> bool:
        """True once a worker has picked up the run."""
        async for event in self.handle.fetch_history_events():
            if event.HasField("workflow_task_completed_event_attributes"):
                return True
        return False
