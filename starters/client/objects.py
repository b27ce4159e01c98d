"""Starts and follows the workflows that find, compare and restore a backup's objects."""

import asyncio
import hashlib
import uuid
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Generic, TypeVar

from pydantic import BaseModel
from temporalio.client import (
    WorkflowFailureError,
    WorkflowHandle,
    WorkflowQueryFailedError,
    WorkflowUpdateFailedError,
    WorkflowUpdateRPCTimeoutOrCancelledError,
)
from temporalio.common import WorkflowIDConflictPolicy
from temporalio.exceptions import CancelledError, TerminatedError
from temporalio.service import RPCError, RPCStatusCode

from starters.client.management import is_open, workflow_status
from starters.client.session import cluster_ref, load_config, open_bucket, require_record, require_running
from starters.client.temporal import (
    PREFLIGHT_SECONDS,
    connect_with_worker,
    retry_call,
    translate_application_error,
    translate_rpc_errors,
)
from starters.client.updates import SIGN_OF_LIFE
from starters.runtime.logging import log
from wdrip import names
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.backup.requests import OwnedRef
from wdrip.models.objects.reports import ObjectsState, RestorePlan, RestoreResult, StoredList
from wdrip.models.objects.requests import QUERY_STATE, DiffRequest, RestoreDecision, RestoreRequest
from wdrip.security.encryption import load_key
from wdrip.store.lists import Item, StoredLists

_POLL_SECONDS = 0.5

Result = TypeVar("Result", bound=BaseModel)
Found = TypeVar("Found")


class ObjectsSession:
    """The current context's bucket and Temporal server. Its methods block, so that a question can be asked
    between them, and interrupted."""

    def __init__(self, runner: asyncio.Runner) -> None:
        self._runner, self._config = runner, load_config()
        self.provider = self._config.provider()
        self.bucket = open_bucket(self.provider)
        # Before a machine is bought for an answer that could not be read.
        self._lists = StoredLists(self.bucket, load_key(self.provider))

    def read(self, stored: StoredList, model: type[Item]) -> list[Item]:
        return list(self._lists.read(stored, model))

    def start(
        self, workflow: str, verb: str, request: DiffRequest, result: type[Result], *, running: bool = True
    ) -> "Run[Result]":
        """Start a workflow for the request's cluster. Raises InvalidInput if there is no worker or no such
        cluster, or if it must be `running` and is not."""
        record = (require_running if running else require_record)(self.bucket, request.cluster)
        ref = cluster_ref(self.provider, record)
        client = self._runner.run(connect_with_worker(self._config))
        with translate_rpc_errors(request.cluster):
            managed_here = is_open(self._runner.run(workflow_status(client, record.name, record.uid)))
            owned = OwnedRef(**dict(ref), epoch=record.epoch if managed_here else 0)
            request = request.model_copy(update=dict(owned))
            workflow_id = f"{request.cluster}/{verb}/{_identify(request)}"
            start = partial(
                client.start_workflow,
                workflow,
                request,
                id=workflow_id,
                task_queue=names.TASK_QUEUE,
                id_conflict_policy=WorkflowIDConflictPolicy.USE_EXISTING,
                memo={names.MEMO_CLUSTER_UID: request.uid},
                static_summary=f"Objects of a backup: {verb} for {request.cluster}",
            )
            started = self._runner.run(
                retry_call(start, f"{workflow_id} may have started; if so, it continues")
            )
        handle = client.get_workflow_handle(workflow_id, run_id=started.result_run_id, result_type=result)
        with translate_rpc_errors():
            self._runner.run(_require_known(handle, workflow))
        return Run(self._runner, handle, owned)


@contextmanager
def open_session() -> Iterator[ObjectsSession]:
    with asyncio.Runner() as runner:
        yield ObjectsSession(runner)


@dataclass
class Run(Generic[Result]):
    """A started workflow. Its methods log what it waits for, and raise wdrip's errors."""

    runner: asyncio.Runner
    handle: WorkflowHandle[Any, Result]
    cluster: OwnedRef
    waiting_for: str = ""
    """As last logged."""

    def result(self) -> Result:
        return self._wait(self._follow(lambda _: None))

    def await_plan(self: "Run[RestoreResult]") -> RestorePlan:
        """Return the plan also if the restore has failed because of it, so that the user sees it."""
        try:
            found = self._wait(self._follow(lambda state: state.plan))
        except InvalidInput:
            plan = self._wait(self._query()).plan
            if plan is None:
                raise
            return plan
        return found.plan if isinstance(found, RestoreResult) else found

    def _wait(self, work: Coroutine[Any, Any, Found]) -> Found:
        with translate_rpc_errors():
            try:
                return self.runner.run(work)
            except WorkflowFailureError as error:
                if isinstance(error.cause, CancelledError | TerminatedError):
                    raise PermanentError(f"{self.handle.id} was stopped in Temporal") from error
                raise translate_application_error(error.cause) from error

    def decide(self, update: str, decision: RestoreDecision) -> None:
        """Send `approve` or `withdraw`. If the restore has ended meanwhile, its result says how."""
        with translate_rpc_errors():
            try:
                self.runner.run(retry_call(partial(self._send, update, decision), self._outcome))
            except WorkflowUpdateFailedError as error:
                raise translate_application_error(error.cause) from error
            except RPCError as error:
                if error.status is not RPCStatusCode.NOT_FOUND:
                    raise

    async def _send(self, update: str, decision: RestoreDecision) -> None:
        try:
            await self.handle.execute_update(update, decision)
        except WorkflowUpdateRPCTimeoutOrCancelledError:
            raise RPCError("the call timed out", RPCStatusCode.DEADLINE_EXCEEDED, b"") from None

    async def _follow(self, find: Callable[[ObjectsState], Found | None]) -> Result | Found:
        """Return the result, or earlier what `find` finds in the state.

        The workflow has deadlines of its own. They do not fire without a worker, but then a query fails.
        """
        while True:
            with suppress(RPCError, TimeoutError):
                return await asyncio.wait_for(self.handle.result(), _POLL_SECONDS)
            with suppress(WorkflowQueryFailedError):
                state = await self._query()
                if (found := find(state)) is not None:
                    return found
                if state.waiting_for != self.waiting_for:
                    self.waiting_for = state.waiting_for
                    log(f"waiting for {state.waiting_for}")

    async def _query(self) -> ObjectsState:
        query = partial(self.handle.query, QUERY_STATE, result_type=ObjectsState, rpc_timeout=SIGN_OF_LIFE)
        state: ObjectsState = await retry_call(query, self._outcome)
        return state

    @property
    def _outcome(self) -> str:
        return (
            f"{self.handle.id} continues while Temporal and a worker run; it is safe to repeat this command"
        )


async def _require_known(handle: WorkflowHandle[Any, Any], workflow: str) -> None:
    """Raise InvalidInput if the worker is too old for the workflow, which would otherwise run after an
    upgrade, when nobody expects it."""
    with suppress(RPCError, TimeoutError):
        async with asyncio.timeout(PREFLIGHT_SECONDS):
            async for event in handle.fetch_history_events(wait_new_event=True):
                if event.HasField("workflow_task_completed_event_attributes"):
                    return
                if "is not registered" in event.workflow_task_failed_event_attributes.failure.message:
                    await handle.terminate(reason="the worker does not have this workflow")
                    problem = f"the worker has no workflow {workflow}: it is older than this command"
                    raise InvalidInput("worker", problem, "upgrade it; see `wdrip rollout status`")


def _identify(request: DiffRequest) -> str:
    """A repeated `restore --yes` joins the one that runs. Whoever is asked gets a plan of their own."""
    if isinstance(request, RestoreRequest) and request.consented and not request.dry_run:
        return hashlib.sha256(request.model_dump_json(exclude={"requested_by"}).encode()).hexdigest()[:12]
    return uuid.uuid4().hex[:12]
