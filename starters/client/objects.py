"""Starts and follows the workflows that find, compare and restore a backup's objects."""

import asyncio
import hashlib
import uuid
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Generic

from temporalio.client import (
    WorkflowQueryFailedError,
    WorkflowUpdateFailedError,
    WorkflowUpdateRPCTimeoutOrCancelledError,
)
from temporalio.service import RPCError, RPCStatusCode

from starters.client.runs import Found, Job, Result, Run, read_owned_ref
from starters.client.session import load_config, open_bucket, require_record, require_running
from starters.client.temporal import (
    connect_with_worker,
    translate_application_error,
    translate_rpc_errors,
)
from starters.client.updates import SIGN_OF_LIFE
from starters.runtime.logging import log
from wdrip.errors import InvalidInput
from wdrip.models.backup.requests import OwnedRef
from wdrip.models.objects.reports import ObjectsState, RestorePlan, RestoreResult, StoredList
from wdrip.models.objects.requests import QUERY_STATE, DiffRequest, RestoreDecision, RestoreRequest
from wdrip.security.encryption import load_key
from wdrip.store.lists import Item, StoredLists


class ObjectsSession:
    """Runs workflows in the current context. Methods are synchronous, so Ctrl-C works at prompts."""

    def __init__(self, runner: asyncio.Runner) -> None:
        self._runner, self._config = runner, load_config()
        self.provider = self._config.provider()
        self.bucket = open_bucket(self.provider)
        # Load the key now, so that a missing key fails before a sandbox machine is launched.
        self._lists = StoredLists(self.bucket, load_key(self.provider))

    def read(self, stored: StoredList, model: type[Item]) -> list[Item]:
        return list(self._lists.read(stored, model))

    def start(
        self, workflow: str, verb: str, request: DiffRequest, result: type[Result], *, running: bool = True
    ) -> "ObjectsRun[Result]":
        """Start a workflow for the request's cluster.

        Raises InvalidInput if the worker or cluster is missing. With `running`, the cluster must be Running.
        """
        read_record = require_running if running else require_record
        record = read_record(self.bucket, request.cluster)
        client = self._runner.run(connect_with_worker(self._config))
        owned = self._runner.run(read_owned_ref(client, self.provider, record))
        request = request.model_copy(update=dict(owned))
        workflow_id = f"{request.cluster}/{verb}/{_id_suffix(request)}"
        summary = f"Objects of a backup: {verb} for {request.cluster}"
        job = Job(
            workflow,
            workflow_id,
            summary,
            result,
            subject=workflow_id,
            advice="it is safe to repeat this command",
        )
        with job.translate_errors():
            return ObjectsRun(self._runner, self._runner.run(job.start_or_join(client, request)), owned)


@contextmanager
def open_session() -> Iterator[ObjectsSession]:
    with asyncio.Runner() as runner:
        yield ObjectsSession(runner)


@dataclass
class ObjectsRun(Generic[Result]):
    """A started workflow. Its methods log what it waits for, and raise wdrip's errors."""

    runner: asyncio.Runner
    started: Run[Result]
    cluster: OwnedRef
    waiting_for: str = ""
    """The wait that was logged last."""

    def result(self) -> Result:
        """Return the workflow's result. Until it ends, log what it is waiting for."""
        return self._wait(self.started.wait(lambda: self._poll(find=lambda _: None)))

    def await_plan(self: "ObjectsRun[RestoreResult]") -> RestorePlan:
        """Wait for the restore plan. A rejected plan is returned too, so that the user can see it."""
        try:
            answer: RestoreResult | RestorePlan = self._wait(
                self.started.wait(lambda: self._poll(lambda state: state.plan))
            )
        except InvalidInput:
            # The workflow has failed. If it rejected its own plan, a query still returns that plan.
            plan = self._wait(self._query()).plan
            if plan is None:
                raise
            return plan
        return answer.plan if isinstance(answer, RestoreResult) else answer

    def _wait(self, work: Coroutine[Any, Any, Found]) -> Found:
        with self.started.job.translate_errors():
            return self.runner.run(work)

    def decide(self, update: str, decision: RestoreDecision) -> None:
        """Send `approve` or `withdraw`. Does nothing if the restore has already ended."""
        with translate_rpc_errors():
            try:
                self.runner.run(self.started.retry(partial(self._send, update, decision)))
            except WorkflowUpdateFailedError as error:
                raise translate_application_error(error.cause) from error
            except RPCError as error:
                if error.status is not RPCStatusCode.NOT_FOUND:
                    raise

    async def _send(self, update: str, decision: RestoreDecision) -> None:
        try:
            await self.started.handle.execute_update(update, decision)
        except WorkflowUpdateRPCTimeoutOrCancelledError:
            # `Run.retry` retries only an RPCError.
            raise RPCError("the call timed out", RPCStatusCode.DEADLINE_EXCEEDED, b"") from None

    async def _poll(self, find: Callable[[ObjectsState], Found | None]) -> Found | None:
        """Query the workflow's state and apply `find` to it. If that returns None, log the current wait."""
        # A failed query must not end the wait: the workflow may still succeed.
        with suppress(WorkflowQueryFailedError):
            state = await self._query()
            if (found := find(state)) is not None:
                return found
            if state.waiting_for != self.waiting_for:
                self.waiting_for = state.waiting_for
                log(f"waiting for {state.waiting_for}")
        return None

    async def _query(self) -> ObjectsState:
        query = partial(
            self.started.handle.query, QUERY_STATE, result_type=ObjectsState, rpc_timeout=SIGN_OF_LIFE
        )
        state: ObjectsState = await self.started.retry(query)
        return state


def _id_suffix(request: DiffRequest) -> str:
    """Return the suffix of the workflow ID, which is normally random.

    For `restore --yes` it is a hash of the request, so that a repeated command joins the running restore.
    """
    if isinstance(request, RestoreRequest) and request.consented and not request.dry_run:
        return hashlib.sha256(request.model_dump_json(exclude={"requested_by"}).encode()).hexdigest()[:12]
    return uuid.uuid4().hex[:12]
