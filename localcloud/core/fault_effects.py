"""The effects of active faults on a call of any protocol."""

import asyncio

from aiohttp import web

from localcloud.core.faults import Fault

# How often a hanging call checks whether its caller has gone, in seconds.
_LOOK = 0.1


async def apply_delays(request: web.Request, latency: Fault | None, hang: Fault | None) -> None:
    """Wait as the faults require: the seconds of `latency`, or for `hang` until the caller disconnects."""
    if latency is not None:
        await asyncio.sleep(latency.seconds)
    # A handler learns of a closed connection only by this state: there is no event to await.
    while hang is not None and not is_caller_gone(request):  # noqa: ASYNC110
        await asyncio.sleep(_LOOK)


def is_caller_gone(request: web.Request) -> bool:
    return request.transport is None or request.transport.is_closing()


def drop_connection(request: web.Request) -> None:
    """Close the connection without an answer."""
    if request.transport is not None:
        request.transport.abort()
