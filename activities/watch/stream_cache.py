"""Streams that outlive a watch: after a change, the next watch reuses them."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager

from activities.watch.streams import ClusterStreams, Connect
from wdrip.security.bundle import SecretsBundle

IDLE_SECONDS = 30.0
"""How long streams wait for the next watch, which may also start on another Temporal worker."""

MAX_AGE_SECONDS = 3600.0
"""Older streams are not cached, because a session's certificate expires after a day."""


class StreamCache:
    """Reuses open streams between watches, which saves 20 ms and a list of all Nodes after each change."""

    def __init__(self) -> None:
        self._cache = dict[tuple[str, str], tuple[ClusterStreams, float, asyncio.TimerHandle]]()
        """By cluster: the streams, when they were opened, and the timer that closes them."""

    @asynccontextmanager
    async def follow(
        self, server: str, bundle: SecretsBundle, connect: Connect
    ) -> AsyncIterator[ClusterStreams]:
        """Yield the streams for that server and CA. They are cached afterwards, unless an error is raised."""
        key, loop = (server, bundle.cluster_ca.certificate), asyncio.get_running_loop()
        async with AsyncExitStack() as stack:
            if cached := self._cache.pop(key, None):
                cluster, opened, timer = cached
                timer.cancel()
                stack.push_async_exit(cluster)
            else:
                cluster, opened = await stack.enter_async_context(ClusterStreams(connect)), loop.time()
            yield cluster
            if key not in self._cache and loop.time() - opened < MAX_AGE_SECONDS:
                stack.pop_all()
                self._cache[key] = cluster, opened, loop.call_later(IDLE_SECONDS, self._close, key)

    def _close(self, key: tuple[str, str]) -> None:
        self._cache.pop(key)[0].stop()
