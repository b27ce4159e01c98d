"""Requests of commands to a cluster's sandbox. They outlast a slow or restarting Temporal server."""

import asyncio

from temporalio.client import Client
from temporalio.service import RPCError

from starters.client.temporal import (
    PAUSE_SECONDS,
    is_transient,
    retry_call,
    translate_rpc_errors,
    warn_no_answer,
)
from wdrip import names
from wdrip.clients.temporal import sandbox
from wdrip.errors import PermanentError
from wdrip.models.sandbox.dump import DumpRequest, ObjectDump
from wdrip.models.sandbox.machine import MACHINE_LIFETIME
from wdrip.planning.backup.schedule import format_duration


async def request_dump(client: Client, request: DumpRequest) -> ObjectDump:
    """Return a dump of a backup's objects, from the cluster's open sandbox or a new one.

    Raises InvalidInput or PermanentError; the sandbox's machine is gone then.
    """
    seconds, warned = MACHINE_LIFETIME.total_seconds(), False
    try:
        async with asyncio.timeout(seconds):
            with translate_rpc_errors():
                # Not `retry_call`: a large backup takes longer to open than that waits for a server.
                while True:
                    try:
                        return await sandbox.request_dump(client, request, names.TASK_QUEUE)
                    except RPCError as error:
                        if not is_transient(error):
                            raise
                        if not warned:
                            warn_no_answer(error.message, seconds)
                        warned = True
                    await asyncio.sleep(PAUSE_SECONDS)
    except TimeoutError:
        raise PermanentError(
            f"the sandbox of {request.cluster} has not answered after {format_duration(MACHINE_LIFETIME)}; "
            "check that Temporal and a worker run, and repeat the command"
        ) from None


async def close_sandbox(client: Client, cluster: str) -> bool:
    """Close the cluster's sandbox, and wait until its machine is gone. Return False if none was open."""
    outcome = f"`wdrip status {cluster}` shows whether its sandbox still has a machine"
    with translate_rpc_errors():
        return await retry_call(lambda: sandbox.close_sandbox(client, cluster), outcome)
