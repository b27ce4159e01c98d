"""Following a cluster through streams that are opened again whenever they end."""

import asyncio
import random
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, aclosing
from datetime import UTC, datetime
from typing import Self

from activities.watch.fingerprint import Fingerprint
from activities.watch.liveness import LivenessMonitor
from wdrip.clients.kubernetes.stream import (
    MASTER_SETS,
    NODE_POOLS,
    NODES,
    UNASSIGNED_PODS,
    ClusterStream,
    Kind,
    StreamError,
    StreamProblem,
)

Connect = Callable[[], AbstractAsyncContextManager[ClusterStream]]
"""Opens a session with the cluster's API server."""

PROBE_SECONDS = 10.0
"""Pause between two checks of the server and its etcd: an idle stream does not show their health."""

FIRST_PAUSE_SECONDS, MAX_PAUSE_SECONDS = 0.5, 10.0
"""Before a stream is opened again; doubled with each failure, and spread: streams that broke together do not
come back together. A server that asks for a longer one must not look as if it were away."""

MAX_EVENTS = 1000
"""Of one kind in a second: above, its objects are listed from time to time instead."""

_ANSWERS = (StreamProblem.THROTTLED, StreamProblem.FLOODED, StreamProblem.NOT_SERVED, StreamProblem.EXPIRED)
"""Troubles that show that the API server is there."""


class ClusterStreams:
    """What matters of one cluster, kept current while the context lasts."""

    def __init__(self, connect: Connect) -> None:
        self.fingerprint = Fingerprint()
        self._pulse = LivenessMonitor(self.wake)
        self.answered = datetime.now(UTC)
        """When the API server last answered; at first when the context was made."""
        self.reported: list[datetime] = []
        """When the latest changes ended a watch."""
        self._connect = connect
        self._troubles: dict[Kind | None, StreamError] = {}
        """By kind; None: of the API server as a whole."""
        self._changed = asyncio.Event()
        self._pods = asyncio.Event()
        """Set once pods without a Node matter."""

    async def __aenter__(self) -> Self:
        self._task = asyncio.create_task(self._follow())
        self._task.add_done_callback(lambda _: self.wake())
        return self

    async def __aexit__(self, *error: object) -> None:
        self.stop()
        await asyncio.gather(self._task, return_exceptions=True)

    def stop(self) -> None:
        """Close the streams soon."""
        self._task.cancel()

    @property
    def trouble(self) -> str:
        """Why not everything is followed now, e.g. `Throttled: …`; empty when it is."""
        return "; ".join(dict.fromkeys(str(each) for each in self._troubles.values()))

    def digest(self, now: datetime) -> str:
        """Equal as long as nothing changes that matters; empty while not everything is known."""
        objects = self.fingerprint.digest(now, self._troubles)
        return objects and objects + self._pulse.mark

    async def wait(self, seconds: float) -> None:
        """Return when anything has changed since the last call, trouble included, or when the time is up."""
        try:
            async with asyncio.timeout(seconds):
                await self._changed.wait()
        except TimeoutError:
            return
        self._changed.clear()
        if self._task.done():
            # Only a fault ends it.
            self._task.result()

    def wake(self) -> None:
        """End the present `change`, or the next one."""
        self._changed.set()

    async def _follow(self) -> None:
        failures = 0
        while True:
            try:
                async with self._connect() as stream:
                    await stream.check_health()
                    failures = 0
                    self.fingerprint.forget()
                    self._note(None, None)
                    await self._follow_all(stream)
            except StreamError as error:
                self._note(None, error)
                failures += 1
                await _pause(failures, error.retry_after)

    async def _follow_all(self, stream: ClusterStream) -> None:
        """Raises StreamError when the API server is not well any more."""
        kinds = (MASTER_SETS, NODE_POOLS, NODES, UNASSIGNED_PODS)
        tasks = [asyncio.create_task(self._follow_kind(stream, each)) for each in kinds]
        tasks.append(asyncio.create_task(self._probe(stream)))
        tasks.append(asyncio.create_task(self._pulse.follow(stream)))
        try:
            ended, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for each in ended:
                each.result()
        finally:
            for each in tasks:
                each.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
            self._troubles.clear()

    async def _probe(self, stream: ClusterStream) -> None:
        """Raises StreamError when the API server is not well twice in a row."""
        while True:
            await asyncio.sleep(PROBE_SECONDS)
            try:
                await _reach(stream)
            except StreamError:
                # Over a new connection, which may lead to another master.
                await _reach(stream)
            self.answered = datetime.now(UTC)

    async def _follow_kind(self, stream: ClusterStream, kind: Kind) -> None:
        failures = 0
        while True:
            if kind is UNASSIGNED_PODS:
                await self._pods.wait()
            try:
                found, version = await stream.read(kind)
                self.fingerprint.replace(kind, found)
                self._note(kind, None)
                while True:
                    version = await self._watch(stream, kind, version)
                    failures = 0
                    await _pause(1)
            except StreamError as error:
                if error.problem is StreamProblem.NOT_SERVED:
                    self.fingerprint.replace(kind, ())
                failures += 1
                # A server forgets versions all the time, but not the one that it has just sent.
                usual = error.problem is StreamProblem.EXPIRED and failures == 1
                self._note(kind, None if usual else error)
                await _pause(failures, error.retry_after)

    async def _watch(self, stream: ClusterStream, kind: Kind, version: str) -> str:
        """One watch, until the server ends it; the version from which to go on."""
        second, events = 0, 0
        async with aclosing(stream.watch(kind, version)) as changes:
            async for each in changes:
                version = each if isinstance(each, str) else each.version
                if not isinstance(each, str) and self.fingerprint.take(kind, each):
                    self._see_change()
                now = int(asyncio.get_running_loop().time())
                second, events = now, events + 1 if now == second else 1
                if events > MAX_EVENTS:
                    words = f"over {MAX_EVENTS} events in a second"
                    raise StreamError(StreamProblem.FLOODED, words, MAX_PAUSE_SECONDS)
        return version

    def _note(self, kind: Kind | None, trouble: StreamError | None) -> None:
        """What came of a try."""
        if trouble is None or trouble.problem in _ANSWERS:
            self.answered = datetime.now(UTC)
        if trouble is None or trouble.problem is StreamProblem.NOT_SERVED:
            self._troubles.pop(kind, None)
        else:
            self._troubles[kind] = trouble
        self._see_change()

    def _see_change(self) -> None:
        if self.fingerprint.with_pods:
            self._pods.set()
        self._changed.set()


async def _reach(stream: ClusterStream) -> None:
    """A server that asks for a pause is there: to open all streams again would add to its load."""
    try:
        await stream.check_health()
    except StreamError as error:
        if error.problem is not StreamProblem.THROTTLED:
            raise


async def _pause(failures: int, wanted: float | None = None) -> None:
    """wanted: the seconds that the server asks for."""
    seconds = min(MAX_PAUSE_SECONDS, max(FIRST_PAUSE_SECONDS * 2 ** min(failures - 1, 10), wanted or 0))
    # No secret depends on it.
    await asyncio.sleep(seconds * random.uniform(1.0, 1.5))  # noqa: S311
