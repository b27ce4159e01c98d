"""Watching a cluster's objects through streams that are reopened whenever they end."""

import asyncio
import itertools
import random
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, suppress
from datetime import UTC, datetime
from hashlib import sha256
from typing import Self

from activities.watch.fingerprint import Fingerprint
from activities.watch.new_mounts import NewMounts
from wdrip.clients.kubernetes.stream import (
    MASTER_SETS,
    NODE_POOLS,
    NODES,
    PENDING_PODS,
    ClusterStream,
    Connect,
    Kind,
    StreamError,
    StreamProblem,
    reject_malformed,
)
from wdrip.models.observation.cluster import LEADER_LEASES
from wdrip.security.bundle import SecretsBundle

PROBE_SECONDS = 10.0
"""The interval between checks of the server and its etcd: an idle stream does not show their health."""

FIRST_PAUSE_SECONDS, MAX_PAUSE_SECONDS = 0.5, 10.0
"""The backoff before a stream is reopened, with jitter so that streams do not all reconnect at once. The
maximum also caps Retry-After, so that a server that throttles does not seem to be down."""

MAX_EVENTS = 1000
"""Per kind and second. Above this rate the objects are listed periodically instead."""

_RESPONSES = (StreamProblem.THROTTLED, StreamProblem.FLOODED, StreamProblem.NOT_SERVED, StreamProblem.EXPIRED)
"""Problems that prove that the API server responds."""

IDLE_SECONDS = 30.0
"""How long streams wait for the next watch, which may also start on another Temporal worker."""

MAX_AGE_SECONDS = 3600.0
"""Older streams are not cached, because a session's certificate expires after a day."""

API_SERVERS = "/api/v1/namespaces/default/endpoints/kubernetes"
"""Kubernetes removes an API server from these Endpoints if it has not written to etcd for 15 s."""
LEADERS = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases"

ROUND_SECONDS = 5.0
"""The interval at which the Endpoints are read if there are several API servers."""
SLOW_ROUNDS = 12
"""Leases, and a single server's Endpoints, are read once in this many rounds, in which a lease expires."""


class LivenessMonitor:
    """Notices a failed API server or a stalled leader lease sooner than the Nodes would show it.

    It polls instead of watching: a stream may be connected to the very API server that has lost etcd, and the
    leader leases change every two seconds.
    """

    def __init__(self, on_change: Callable[[], None]) -> None:
        self._on_change = on_change
        self._servers = frozenset[str]()
        self._lost = frozenset[str]()
        """Addresses of the API servers that dropped out last, until they are back."""
        self._renewed: dict[str, object] = {}
        self._stalled = set[str]()

    @property
    def digest(self) -> str:
        """A digest of lost API servers and stalled leases. Empty if there are none, as in a new watch."""
        failures = sorted(self._lost | self._stalled)
        return sha256(repr(failures).encode()).hexdigest()[:8] if failures else ""

    async def follow(self, stream: ClusterStream) -> None:
        """Poll the API servers and leader leases until cancelled. Report changes; ignore failed reads."""
        self._renewed.clear()
        for number in itertools.count():
            await asyncio.sleep(ROUND_SECONDS)
            before = self.digest
            is_full_check = number % SLOW_ROUNDS == 0
            if is_full_check or len(self._servers) > 1:
                await self._read_servers(stream)
            if is_full_check:
                for name in LEADER_LEASES:
                    await self._read_leader(stream, name)
            if self.digest != before:
                self._on_change()

    async def _read_servers(self, stream: ClusterStream) -> None:
        """Read the Endpoints of the Service `kubernetes`, and record which API servers have dropped out."""
        # After a failure the second try has a new connection, which may lead to another master.
        for _ in range(2):
            try:
                result = await stream.get(API_SERVERS)
                with reject_malformed():
                    subsets = result.get("subsets") or ()
                    servers = frozenset(
                        str(address["ip"]) for subset in subsets for address in subset.get("addresses") or ()
                    )
            except StreamError as error:
                if error.problem is StreamProblem.THROTTLED:
                    return
                continue
            newly_lost, still_lost = self._servers - servers, self._lost - servers
            self._lost = newly_lost or still_lost  # Only the latest loss is remembered.
            self._servers = servers
            return

    async def _read_leader(self, stream: ClusterStream, name: str) -> None:
        """Mark the lease as stalled if it has not been renewed since the previous read."""
        with suppress(StreamError):
            result = await stream.get(f"{LEADERS}/{name}")
            with reject_malformed():
                renewed = result["spec"].get("renewTime")
            if name in self._renewed and self._renewed[name] == renewed:
                self._stalled.add(name)
            elif name in self._renewed:
                self._stalled.discard(name)
            self._renewed[name] = renewed


class ClusterStreams:
    """Updates one cluster's fingerprint for as long as the context is open."""

    def __init__(self, connect: Connect) -> None:
        self.fingerprint = Fingerprint()
        self.mounts = NewMounts()
        self._liveness = LivenessMonitor(self.wake)
        self.last_response = datetime.now(UTC)
        """When the API server last responded; initially the time of creation."""
        self.reported: list[datetime] = []
        """The recent times at which a change was reported to the cluster's workflow."""
        self._connect = connect
        self._problems: dict[Kind | None, StreamError] = {}
        """By kind; the key None stands for the API server as a whole."""
        self._changed = asyncio.Event()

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
    def problem(self) -> str:
        """What is wrong with the streams, e.g. `Throttled: …`; empty if all work."""
        return "; ".join(dict.fromkeys(map(str, self._problems.values())))

    def digest(self, now: datetime) -> str:
        """Return a digest of the watched objects and control plane failures; empty until they are read."""
        objects_digest = self.fingerprint.digest(now, self._problems)
        return objects_digest + self._liveness.digest if objects_digest else ""

    async def wait(self, seconds: float) -> None:
        """Return when anything has changed since the last call, problems included, or when the time is up."""
        try:
            async with asyncio.timeout(seconds):
                await self._changed.wait()
        except TimeoutError:
            return
        self._changed.clear()
        if self._task.done():
            # Only a bug ends the task.
            self._task.result()

    def wake(self) -> None:
        """End the current `wait`, or the next one."""
        self._changed.set()

    async def _follow(self) -> None:
        """Connect and watch all kinds until cancelled. After an error, back off and reconnect."""
        failures = 0
        while True:
            try:
                async with self._connect() as stream:
                    await stream.check_health()
                    failures = 0
                    self.fingerprint.clear()
                    self._record_outcome(kind=None, problem=None)
                    await self._follow_all(stream)
            except StreamError as error:
                self._record_outcome(kind=None, problem=error)
                failures += 1
                await _back_off(failures, error.retry_after)

    async def _follow_all(self, stream: ClusterStream) -> None:
        """Watch all kinds until the API server becomes unhealthy, then raise StreamError."""
        kinds = (MASTER_SETS, NODE_POOLS, NODES, PENDING_PODS)
        tasks = [asyncio.create_task(self._follow_kind(stream, kind)) for kind in kinds]
        tasks.append(asyncio.create_task(self._probe(stream)))
        tasks.append(asyncio.create_task(self._liveness.follow(stream)))
        try:
            ended, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in ended:
                task.result()
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
            self._problems.clear()

    async def _probe(self, stream: ClusterStream) -> None:
        """Run until two health checks in a row fail, then raise StreamError."""
        while True:
            await asyncio.sleep(PROBE_SECONDS)
            try:
                await _check_health(stream)
            except StreamError:
                # Over a new connection, which may lead to another master.
                await _check_health(stream)
            self.last_response = datetime.now(UTC)

    async def _follow_kind(self, stream: ClusterStream, kind: Kind) -> None:
        """List and watch one kind until cancelled. After an error, back off and list it again."""
        failures = 0
        while True:
            try:
                items, version = await stream.read(kind)
                self.fingerprint.replace(kind, items)
                for item in items:
                    self.mounts.note(kind, item, is_event=False)
                self._record_outcome(kind, None)
                while True:
                    version = await self._watch(stream, kind, version)
                    failures = 0
                    # A server that ends each watch at once must not cause a busy loop.
                    await _back_off(1)
            except StreamError as error:
                if error.problem is StreamProblem.NOT_SERVED:
                    self.fingerprint.replace(kind, ())
                failures += 1
                # It is normal for a resource version to expire. It is a problem only if that repeats, because
                # the version then came from a new list.
                is_routine = error.problem is StreamProblem.EXPIRED and failures == 1
                self._record_outcome(kind, problem=None if is_routine else error)
                await _back_off(failures, error.retry_after)

    async def _watch(self, stream: ClusterStream, kind: Kind, version: str) -> str:
        """Watch until the server ends the request, and return the resource version from which to resume."""
        second, events_in_second = 0, 0
        async with aclosing(stream.watch(kind, version)) as changes:
            async for event in changes:
                # A string is a bookmark: a resource version without a change.
                version = event if isinstance(event, str) else event.version
                if not isinstance(event, str):
                    has_new_mounts = self.mounts.note(kind, event, is_event=True)
                    if self.fingerprint.update(kind, event) or has_new_mounts:
                        self.wake()
                now = int(asyncio.get_running_loop().time())
                events_in_second = events_in_second + 1 if now == second else 1
                second = now
                if events_in_second > MAX_EVENTS:
                    message = f"over {MAX_EVENTS} events in a second"
                    raise StreamError(StreamProblem.FLOODED, message, MAX_PAUSE_SECONDS)
        return version

    def _record_outcome(self, kind: Kind | None, problem: StreamError | None) -> None:
        """Record a request's error, or None for success. kind: None for the API server as a whole."""
        if problem is None or problem.problem in _RESPONSES:
            self.last_response = datetime.now(UTC)
        if problem is None or problem.problem is StreamProblem.NOT_SERVED:
            self._problems.pop(kind, None)
        else:
            self._problems[kind] = problem
        self.wake()


async def _check_health(stream: ClusterStream) -> None:
    """Check the server's health. Throttling counts as healthy: reopening the streams would add load."""
    try:
        await stream.check_health()
    except StreamError as error:
        if error.problem is not StreamProblem.THROTTLED:
            raise


async def _back_off(failures: int, retry_after: float | None = None) -> None:
    """Sleep with exponential backoff and jitter. retry_after: the seconds that the server asks for."""
    seconds = min(MAX_PAUSE_SECONDS, max(FIRST_PAUSE_SECONDS * 2 ** min(failures - 1, 10), retry_after or 0))
    await asyncio.sleep(seconds * random.uniform(1.0, 1.5))  # noqa: S311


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
        key = (server, bundle.ca_bundle)
        loop = asyncio.get_running_loop()
        async with AsyncExitStack() as stack:
            if cached := self._cache.pop(key, None):
                streams, opened_at, timer = cached
                timer.cancel()
                stack.push_async_exit(streams)
            else:
                streams, opened_at = await stack.enter_async_context(ClusterStreams(connect)), loop.time()
            yield streams
            if key not in self._cache and loop.time() - opened_at < MAX_AGE_SECONDS:
                # Keep the streams open when the `with` block ends.
                stack.pop_all()
                self._cache[key] = streams, opened_at, loop.call_later(IDLE_SECONDS, self._close, key)

    def _close(self, key: tuple[str, str]) -> None:
        self._cache.pop(key)[0].stop()
