"""Streams that outlive a watch: after a change, the next watch goes on with them."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager

from activities.watch.streams import ClusterStreams, Connect
from wdrip.security.bundle import SecretsBundle

KEPT_SECONDS = 30.0
"""How long streams wait for the next watch, which may also begin on another worker."""

RENEWED_SECONDS = 3600.0
"""Older streams are not kept: the certificate of a session expires after a day."""


class StreamCache:
    """By cluster. To open streams takes 20 ms of the worker and a list of every Node, at each change."""

    def __init__(self) -> None:
        self._kept = dict[tuple[str, str], tuple[ClusterStreams, float, asyncio.TimerHandle]]()
        """With the time at which they were opened, and what ends them."""

    @asynccontextmanager
    async def follow(
        self, server: str, bundle: SecretsBundle, connect: Connect
    ) -> AsyncIterator[ClusterStreams]:
        """The streams of the cluster of that authority; kept unless an error ends the context."""
        key, loop = (server, bundle.cluster_ca.certificate), asyncio.get_running_loop()
        async with AsyncExitStack() as ends:
            if kept := self._kept.pop(key, None):
                cluster, opened, end = kept
                end.cancel()
                ends.push_async_exit(cluster)
            else:
                cluster, opened = await ends.enter_async_context(ClusterStreams(connect)), loop.time()
            yield cluster
            if key not in self._kept and loop.time() - opened < RENEWED_SECONDS:
                ends.pop_all()
                self._kept[key] = cluster, opened, loop.call_later(KEPT_SECONDS, self._end, key)

    def _end(self, key: tuple[str, str]) -> None:
        self._kept.pop(key)[0].stop()
