"""Calls a monitor's URL while the worker is healthy, so that the monitor can alert when the calls stop."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping

from temporalio.client import Client
from temporalio.service import RPCError

from wdrip.clients.notifications.send import DEADLINE_SECONDS, ping
from wdrip.clients.temporal.worker_deployment import live_workers
from wdrip.errors import WdripError
from wdrip.models.config.provider import WdripConfig

_RECHECK_SECONDS = 30
"""How often to check whether a heartbeat was added to the configuration."""

_FIRST_POLL_SECONDS = 3
"""Temporal lists a worker only after its first poll."""

_log = logging.getLogger("wdrip.heartbeat")


async def send_heartbeats(
    client: Client, environment: Mapping[str, str], sleep: Callable[[float], Awaitable[None]] = asyncio.sleep
) -> None:
    """Send heartbeats forever. Log a problem once when it starts, and once when it ends."""
    logged = ""
    await sleep(_FIRST_POLL_SECONDS)
    while True:
        seconds, problem = _RECHECK_SECONDS, ""
        try:
            # An unreadable configuration stops the heartbeats too, because the worker could not restart.
            if heartbeat := WdripConfig.load(environment).file.notifications.heartbeat:
                problem = await _check_worker(client)
                seconds = heartbeat.every_seconds
                if not problem:
                    await ping(heartbeat.url.get_secret_value())
        except WdripError as error:
            problem = str(error)
        if problem and problem != logged:
            _log.warning("no heartbeat was delivered: %s", problem)
        elif logged and not problem:
            _log.info("heartbeats are delivered again")
        logged = problem
        await sleep(seconds)


async def _check_worker(client: Client) -> str:
    """Return why this worker gets no tasks from Temporal; empty if the worker is polling."""
    try:
        workers = await asyncio.wait_for(live_workers(client), DEADLINE_SECONDS)
    except (RPCError, TimeoutError):
        return "Temporal does not answer"
    polls = any(worker.identity == client.identity for worker in workers)
    return "" if polls else "Temporal does not list this worker"
