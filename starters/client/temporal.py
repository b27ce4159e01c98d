"""The Temporal client that starters use, and plain words for what can go wrong with it."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime

from temporalio.client import Client
from temporalio.service import RPCError, RPCStatusCode

from starters.client.waiting import is_transient, preflight
from wdrip import names
from wdrip.clients.temporal.worker_deployment import describe_queue, live_workers
from wdrip.errors import InvalidInput, PermanentError

_WORKER_SECONDS = 15


async def takers(client: Client) -> list[str]:
    """Identities of the workers that lately asked for tasks and that are given new workflows: those of the
    current or the ramping version, or unversioned ones while there is no current version."""
    queue = await describe_queue(client)
    return [each.identity for each in queue.workers if each.build_id in queue.accepting_builds]


async def former_workers(client: Client) -> dict[str, datetime]:
    """Workers of wdrip 0.2.0 or earlier that may still run, and until when each may without having asked."""
    return {
        each.identity: each.until
        for each in await live_workers(client)
        if not each.build_id and names.is_legacy_worker(each.identity)
    }


async def require_worker(client: Client) -> None:
    """Wait a little for a worker that is given new workflows; InvalidInput with the remedy when none is, or
    when the server has no such namespace."""
    clock, deadline = asyncio.get_running_loop().time, None
    with rpc_errors_in_words(), _namespace_in_words(client):
        while not await preflight(lambda: takers(client)):
            # From the first answer: a server that has just restarted knows no workers yet.
            deadline = deadline or clock() + _WORKER_SECONDS
            if clock() > deadline:
                raise no_worker(client)
            await asyncio.sleep(0.5)


def no_worker(client: Client) -> InvalidInput:
    """The error that says that no worker takes wdrip's tasks."""
    target = client.service_client.config.target_host
    return InvalidInput(
        "temporal.address",
        f"no worker takes tasks from queue `{names.TASK_QUEUE}` at {target}",
        "start one with `wdrip up` (local stack) or `python -m worker`, or write the address that has one; "
        "`wdrip rollout status` shows of which version",
    )


@contextmanager
def _namespace_in_words(client: Client) -> Iterator[None]:
    try:
        yield
    except RPCError as error:
        if error.status == RPCStatusCode.NOT_FOUND:
            target = client.service_client.config.target_host
            problem = f"there is no namespace {client.namespace} at {target}"
            remedy = "correct it there or in TEMPORAL_NAMESPACE, or register the namespace"
            raise InvalidInput("temporal.namespace", problem, remedy) from error
        raise


@contextmanager
def rpc_errors_in_words(cluster: str | None = None) -> Iterator[None]:
    """Turn the server's refusals into wdrip's errors; `cluster` names whose workflow is asked."""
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


def no_such_cluster(name: str) -> InvalidInput:
    """The error for an unknown cluster."""
    return InvalidInput("--name", f"there is no cluster `{name}`", "list the clusters with `wdrip get`")
