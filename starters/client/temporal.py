"""Connects commands to Temporal, retries while it is slow or restarting, and translates its errors."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from datetime import datetime
from typing import TYPE_CHECKING, TypeVar

from temporalio.exceptions import ApplicationError
from temporalio.service import RPCError, RPCStatusCode

from starters.client.session import current_up_command, no_such_cluster
from starters.runtime.logging import log
from wdrip import failures, names
from wdrip.clients.temporal.connection import connect
from wdrip.clients.temporal.worker_deployment import describe_queue, live_workers
from wdrip.errors import InvalidInput, PermanentError, WdripError
from wdrip.models.config.provider import WdripConfig

if TYPE_CHECKING:
    from temporalio.client import Client

_WORKER_SECONDS = 15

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


async def list_active_workers(client: "Client") -> list[str]:
    """Return the identities of recently polling workers that get new workflows: those of the current or the
    ramping version, or unversioned ones while there is no current version."""
    queue = await describe_queue(client)
    return [worker.identity for worker in queue.workers if worker.build_id in queue.accepting_builds]


async def list_unversioned_workers(client: "Client") -> dict[str, datetime]:
    """Return the workers of wdrip 0.2.0 or earlier, each with the time until which it counts as alive."""
    return {
        worker.identity: worker.until
        for worker in await live_workers(client)
        if not worker.build_id and names.is_default_identity(worker.identity)
    }


async def connect_with_worker(config: WdripConfig) -> "Client":
    """Connect to Temporal. Raises InvalidInput if it is unreachable or has no worker."""
    client = await connect(config)
    await require_worker(client)
    return client


async def require_worker(client: "Client") -> None:
    """Wait briefly for an active worker. Raises InvalidInput if the worker or the namespace is missing."""
    clock, deadline = asyncio.get_running_loop().time, None
    with translate_rpc_errors(), _translate_missing_namespace(client):
        while not await retry_read(lambda: list_active_workers(client)):
            # Count from the first answer: a server that has just restarted knows no workers yet.
            deadline = deadline or clock() + _WORKER_SECONDS
            if clock() > deadline:
                raise no_worker_error(client)
            await asyncio.sleep(0.5)


def translate_application_error(cause: BaseException | None) -> WdripError:
    """Return the error of wdrip that a failed workflow or update has raised."""
    if not isinstance(cause, ApplicationError):
        return PermanentError(str(cause))
    if cause.type == failures.INVALID_INPUT and len(cause.details) == 3:
        # The details are the field, the problem and the remedy.
        return InvalidInput(*map(str, cause.details))
    return PermanentError(cause.message)


def no_worker_error(client: "Client") -> InvalidInput:
    target = client.service_client.config.target_host
    return InvalidInput(
        "temporal.address",
        f"no worker polls task queue `{names.TASK_QUEUE}` at {target}",
        f"{advise_starting_worker()}, or use an address with a worker; "
        "`wdrip rollout status` shows which version is needed",
    )


def advise_starting_worker() -> str:
    return f"start one with `{current_up_command()}` (local stack) or `python -m worker`"


@contextmanager
def _translate_missing_namespace(client: "Client") -> Iterator[None]:
    try:
        yield
    except RPCError as error:
        if error.status == RPCStatusCode.NOT_FOUND:
            target = client.service_client.config.target_host
            problem = f"there is no namespace {client.namespace} at {target}"
            remedy = "correct this setting or TEMPORAL_NAMESPACE, or register the namespace"
            raise InvalidInput("temporal.namespace", problem, remedy) from error
        raise


@contextmanager
def translate_rpc_errors(cluster: str | None = None) -> Iterator[None]:
    """Turn RPC errors into wdrip's errors. With `cluster`, NOT_FOUND means that it does not exist."""
    try:
        yield
    except RPCError as error:
        if error.status == RPCStatusCode.NOT_FOUND and cluster is not None:
            raise no_such_cluster(cluster) from error
        if is_transient(error):
            remedy = "check that both are running, and repeat the command"
            raise PermanentError(
                f"no answer from Temporal or a worker ({error.message}); {remedy}"
            ) from error
        raise PermanentError(f"the Temporal server refused: {error.message}") from error


class NoAnswerError(PermanentError):
    """The command stopped waiting. The requested operation may still be running."""


def is_transient(error: RPCError) -> bool:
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
    """Return the timeout error. `outcome` says whether the operation continues, and how to follow it."""
    return NoAnswerError(
        f"no answer from Temporal or a worker for {MAX_OUTAGE_SECONDS / 60:.0f} minutes ({cause}); {outcome}"
    )


def warn_no_answer(cause: str, seconds: float) -> None:
    log(f"no answer from Temporal or a worker ({cause}); waiting for one, up to {seconds / 60:.0f} min")


async def _retry(call: Callable[[], Awaitable[_Answer]], seconds: float) -> _Answer:
    """Repeat `call` after transient errors for up to `seconds`, and then raise the last error."""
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
