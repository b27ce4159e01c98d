"""Waiting for a change, with real streams over TLS, and whatever can be at their other end."""

import asyncio
import gzip
import itertools
import os
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from threading import Event
from typing import Any, ClassVar

import pytest
from aiohttp import web
from temporalio.testing import ActivityEnvironment

from activities.tasks import WatchResult, WatchTask
from activities.watch import streams, watch
from activities.watch.new_mounts import NewMounts
from activities.watch.watch import API_DOWN, Watch
from tests.activities.recovery.recoveries import secrets_of
from tests.activities.scripted import pod_item
from tests.activities.step_helpers import indexed
from tests.world.api_server import StubApiServer, filled, master_set, node, node_pool
from tests.world.cloud import MemoryCloud
from wdrip import names
from wdrip.clients.kubernetes import stream as cluster_stream
from wdrip.clients.kubernetes.api import MASTER_SETS, NODE_POOLS, NODES, PODS
from wdrip.clients.kubernetes.stream import ClusterStream, StreamError, StreamProblem, WatchedObject
from wdrip.errors import TemporaryError
from wdrip.models.cluster.record import ClusterRecord, Endpoints
from wdrip.security import pki
from wdrip.security.encryption import encrypt_object, load_key

HOST = f"127.{50 + os.getpid() % 200}.{os.getpid() // 200 % 250}.9"
"""Of this process alone: API servers have one port, and other tests may run beside."""

MASTER = "192.168.0.77.i-1"
ENOUGH_SECONDS = 60
"""Far more than anything here takes, also on a busy machine."""

Misbehaviour = Callable[[web.Request], Awaitable[web.StreamResponse]]


@dataclass
class WatchedCluster:
    """A cluster with its API server, and who watches it."""

    clients: MemoryCloud
    record: ClusterRecord
    server: StubApiServer = field(default_factory=filled)
    heartbeats: list[str] = field(default_factory=list)
    """What the watch says that it sees, in order."""
    environment: ActivityEnvironment = field(default_factory=ActivityEnvironment)
    _initial: ClassVar[str] = ""

    def __post_init__(self) -> None:
        self.environment.info = replace(
            self.environment.info,
            scheduled_time=datetime.now(UTC),
            schedule_to_close_timeout=timedelta(minutes=2),
            start_to_close_timeout=timedelta(minutes=2),
        )
        self.environment.on_heartbeat = lambda details: self.heartbeats.append(details.seen)

    async def wait(
        self, seen: str = "", seconds: float = ENOUGH_SECONDS, worker: Watch | None = None
    ) -> WatchResult:
        """The result of a watch of so many seconds. worker: whose it is; None: a new one's."""
        until = datetime.now(UTC) + timedelta(seconds=seconds)
        task = WatchTask(cluster=self.record.key, seen=seen, until=until)
        watcher = worker or Watch(self.clients)
        found: WatchResult = await self.environment.run(watcher.await_change, task)
        if worker is None:
            # No watch will reuse its streams, which would go on connecting until the test ends.
            for cached, _, _ in watcher._streams._cache.values():
                cached.stop()
        return found

    async def initial(self) -> str:
        """What `seen` returns before a test changes anything. Read once: it takes seven TLS handshakes."""
        WatchedCluster._initial = WatchedCluster._initial or await self.seen()
        return WatchedCluster._initial

    async def seen(self) -> str:
        """What there is now."""
        found = (await self.wait(seconds=0)).seen
        assert found
        return found

    async def wait_for_heartbeat(self, text: str) -> None:
        async with asyncio.timeout(ENOUGH_SECONDS):
            while not any(text in heartbeat for heartbeat in self.heartbeats):
                await asyncio.sleep(0.01)


@pytest.fixture
def watched(tmp_path: Path, record: ClusterRecord, monkeypatch: pytest.MonkeyPatch) -> WatchedCluster:
    """Its server does not listen yet. Pauses are short, and no answer comes too late."""
    monkeypatch.setattr(cluster_stream, "REACH_SECONDS", ENOUGH_SECONDS)
    monkeypatch.setattr(cluster_stream, "LIST_SECONDS", ENOUGH_SECONDS)
    monkeypatch.setattr(watch, "DOWN_AFTER_SECONDS", ENOUGH_SECONDS)
    monkeypatch.setattr(watch, "SETTLE_SECONDS", 0.01)
    monkeypatch.setattr(streams, "PROBE_SECONDS", 0.1)
    monkeypatch.setattr(streams, "ROUND_SECONDS", 10 * ENOUGH_SECONDS)
    monkeypatch.setattr(streams, "FIRST_PAUSE_SECONDS", 0.02)
    monkeypatch.setattr(streams, "MAX_PAUSE_SECONDS", 0.2)
    cloud = MemoryCloud(tmp_path)
    monkeypatch.setattr(cloud, "stream", ClusterStream.open)
    key = names.secrets_key(record.name)
    cloud.oss.objects[key] = encrypt_object(
        secrets_of(record.name).to_bytes(), load_key(cloud.provider("")), key
    )
    endpoints = Endpoints(public=HOST, private=HOST)
    return WatchedCluster(cloud, indexed(cloud, record.model_copy(update={"endpoints": endpoints})))


@pytest.fixture
async def cluster(watched: WatchedCluster) -> AsyncIterator[WatchedCluster]:
    """Its server answers."""
    async with watched.server.serving(secrets_of(watched.record.name).cluster_ca, HOST):
        yield watched


@pytest.mark.parametrize(
    ("path", "item"),
    [
        (MASTER_SETS, master_set(generation=2)),
        (NODE_POOLS, node_pool("default-nodepool", generation=2)),
        (NODE_POOLS, node_pool("another")),
        (NODES, node(MASTER, ready="Unknown")),
        (NODES, node(MASTER, unschedulable=True)),
        (NODES, node("192.168.0.78.i-2")),
    ],
)
async def test_change_ends_a_watch_early(cluster: WatchedCluster, path: str, item: dict[str, Any]) -> None:
    before = await cluster.initial()
    waits = asyncio.create_task(cluster.wait(before))
    await cluster.wait_for_heartbeat("no change")
    cluster.server.put(path, item)
    found = await waits
    assert found.changed
    assert found.seen != before
    assert await cluster.seen() == found.seen


async def test_change_between_two_watches_ends_the_next_one(cluster: WatchedCluster) -> None:
    before = await cluster.seen()
    cluster.server.remove(NODES, MASTER)
    assert (await cluster.wait(before)).changed


async def test_next_watch_reuses_the_streams(cluster: WatchedCluster) -> None:
    """A cluster of a thousand Nodes is not listed again for every Node that joins."""
    worker = Watch(cluster.clients)
    before = (await cluster.wait(seconds=0, worker=worker)).seen
    cluster.server.asked.clear()
    for number in range(3):
        cluster.server.put(NODES, node(f"new-{number}"))
        found = await cluster.wait(before, worker=worker)
        assert found.changed
        before = found.seen
    assert all("watch=1" in item and "sendInitialEvents" not in item for item in cluster.server.asked)


async def test_flapping_node_is_rate_limited(
    cluster: WatchedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(watch, "MAX_CHANGES", 3)
    monkeypatch.setattr(watch, "PAUSE_SECONDS", 0.5)

    async def flap() -> None:
        for ready in itertools.cycle(("True", "False")):
            cluster.server.put(NODES, node(MASTER, ready))
            await asyncio.sleep(0.07)

    worker, begin, times = Watch(cluster.clients), time.monotonic(), list[float]()
    seen = (await cluster.wait(seconds=0, worker=worker)).seen
    flaps = asyncio.create_task(flap())
    while len(times) < 5:
        seen = (await cluster.wait(seen, worker=worker)).seen
        times.append(time.monotonic() - begin)
    flaps.cancel()
    # The third change is reported after the second watch has ended, and two pauses follow it.
    assert times[4] - times[1] >= 1


async def test_status_update_is_not_a_change_and_transfers_only_a_table_row(cluster: WatchedCluster) -> None:
    before = await cluster.initial()
    waits = asyncio.create_task(cluster.wait(before))
    await cluster.wait_for_heartbeat("no change")
    sent = cluster.server.sent
    written = node(MASTER)
    written["status"]["images"] = [{"names": [f"registry/image-{number}"]} for number in range(500)]
    cluster.server.put(NODES, written)
    cluster.server.put(MASTER_SETS, master_set())
    cluster.server.put(NODES, node(MASTER, unschedulable=True))
    assert (await waits).changed
    assert 0 < cluster.server.sent - sent < 2000
    cluster.server.put(NODES, written)
    assert await cluster.seen() == before


async def test_unschedulable_pod_is_a_change_only_with_an_autoscaled_pool(cluster: WatchedCluster) -> None:
    def unschedulable(name: str, seconds: float) -> None:
        since = (datetime.now(UTC) - timedelta(seconds=seconds)).isoformat()
        condition = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}
        pod = pod_item(name, "")
        conditions = [{**condition, "lastTransitionTime": since}]
        cluster.server.put(PODS, {**pod, "status": {"phase": "Pending", "conditions": conditions}})

    before = await cluster.initial()
    unschedulable("a", 300)
    assert await cluster.seen() == before, "no pool may grow for it"
    cluster.server.put(NODE_POOLS, node_pool("default-nodepool", autoscaling={"min": 0, "max": 1}))
    waiting = await cluster.seen()
    assert waiting != before
    # The scheduler may still place a pod that has waited for less than ten seconds.
    unschedulable("b", -ENOUGH_SECONDS)
    assert await cluster.seen() == waiting
    unschedulable("c", 9)
    assert (await cluster.wait(waiting)).changed


def starting_pod(name, volume):
    pod = pod_item(name, MASTER)
    pod["spec"]["volumes"] = [{"name": "data", **volume}]
    pod["spec"]["containers"] = [{"name": "db", "volumeMounts": [{"name": "data", "mountPath": "/data"}]}]
    return {**pod, "status": {"phase": "Pending"}}


@pytest.mark.parametrize(
    ("volume", "reported"),
    [
        ({"hostPath": {"path": "/srv/db"}}, "/srv/db"),
        ({"hostPath": {"path": "/var/cache/db"}}, "/var/cache/db"),
        ({"persistentVolumeClaim": {"claimName": "rows"}}, "default/rows"),
    ],
)
async def test_mounts_of_a_starting_pod_are_reported_once(cluster: WatchedCluster, volume, reported) -> None:
    pool = node_pool("default-nodepool")
    pool["spec"]["infra"] = {"dataDisks": [{"size": 20, "mountPath": "/var/cache"}]}
    cluster.server.put(NODE_POOLS, pool)
    worker, before = Watch(cluster.clients), await cluster.seen()
    waiting = asyncio.create_task(cluster.wait(before, worker=worker))
    await cluster.wait_for_heartbeat("no change")
    cluster.server.put(PODS, starting_pod("logs", {"hostPath": {"path": "/var/log"}}))
    cluster.server.put(PODS, starting_pod("db", volume))

    result = await waiting

    assert (result.changed, result.seen) == (True, before)
    assert [(one.node, one.volume.claim or one.volume.name) for one in result.mounts] == [(MASTER, reported)]
    cluster.server.put(PODS, starting_pod("db", volume))
    assert await cluster.wait(before, seconds=0.3, worker=worker) == WatchResult(seen=before)
    for cached, _, _ in worker._streams._cache.values():
        cached.stop()


def test_a_directory_is_reported_at_once_and_a_claim_at_most_every_30_seconds() -> None:
    mounts, now = NewMounts(), datetime.now(UTC)

    def start(volume):
        pod = WatchedObject("default/db", "1", starting_pod("db", volume))
        mounts.note(cluster_stream.PENDING_PODS, pod, is_event=True)
        return mounts.due(now) - now

    assert start({"persistentVolumeClaim": {"claimName": "a"}}) == timedelta()
    mounts.pop(now)
    assert start({"persistentVolumeClaim": {"claimName": "b"}}) == timedelta(seconds=30)
    assert start({"hostPath": {"path": "/srv/db"}}) == timedelta()


async def test_pod_that_never_starts_is_no_change_for_each_new_watch(cluster: WatchedCluster) -> None:
    cluster.server.put(PODS, starting_pod("db", {"hostPath": {"path": "/srv/db"}}))
    assert not (await cluster.wait(await cluster.initial(), seconds=0.5)).changed


async def test_api_server_outage_and_recovery_are_changes(
    cluster: WatchedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = await cluster.initial()
    monkeypatch.setattr(watch, "DOWN_AFTER_SECONDS", 0.3)
    cluster.server.has_etcd = False
    gone = await cluster.wait(before)
    assert (gone.changed, gone.seen) == (True, API_DOWN)
    monkeypatch.setattr(watch, "DOWN_AFTER_SECONDS", ENOUGH_SECONDS)
    back = asyncio.create_task(cluster.wait(gone.seen))
    await cluster.wait_for_heartbeat("Failing")
    cluster.server.has_etcd = True
    assert await back == WatchResult(seen=before, changed=True)


async def test_refused_connection_is_not_a_change_at_first(watched: WatchedCluster) -> None:
    found = await watched.wait("as before", seconds=0)
    assert (found.changed, found.seen) == (False, "as before")


async def test_stopping_worker_hands_over_its_watches(cluster: WatchedCluster) -> None:
    waits = asyncio.create_task(cluster.wait())
    await cluster.wait_for_heartbeat("no change")
    cluster.environment.worker_shutdown()
    with pytest.raises(TemporaryError, match="another worker continues"):
        await waits


# --- what a server may do -------------------------------------------------------------------------


async def test_watch_ended_by_the_server_resumes_without_a_list(
    cluster: WatchedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = await cluster.initial()
    monkeypatch.setattr(cluster_stream, "WATCH_SECONDS", 0.05)
    cluster.server.asked.clear()
    waits = asyncio.create_task(cluster.wait(before))
    async with asyncio.timeout(ENOUGH_SECONDS):
        while len(nodes := [item for item in cluster.server.asked if item.startswith(NODES)]) < 4:
            await asyncio.sleep(0.01)
    assert ["watch=1" in node for node in nodes[:4]].count(False) == 1
    cluster.server.put(NODES, node(MASTER, ready="False"))
    assert (await waits).changed


async def test_expired_resource_version_causes_a_new_list(
    cluster: WatchedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = await cluster.initial()
    monkeypatch.setattr(cluster_stream, "WATCH_SECONDS", 0.05)
    waits = asyncio.create_task(cluster.wait(before))
    await cluster.wait_for_heartbeat("no change")
    # No event tells of it.
    cluster.server._objects[NODES].clear()
    cluster.server.forget_changes()
    assert (await waits).changed


async def test_health_check_works_while_all_threads_are_busy(
    cluster: WatchedCluster,
) -> None:
    """E.g. for a bucket that hangs: else all API servers would seem to be down at once."""
    free = Event()
    with ThreadPoolExecutor(1) as only:
        asyncio.get_running_loop().set_default_executor(only)
        only.submit(free.wait)
        try:
            async with ClusterStream.open(names.api_server(HOST), secrets_of(cluster.record.name)) as stream:
                async with asyncio.timeout(ENOUGH_SECONDS):
                    await stream.check_health()
        finally:
            free.set()


async def unresponsive(request: web.Request) -> web.StreamResponse:
    await asyncio.sleep(ENOUGH_SECONDS)
    return web.Response()


async def nonsense(request: web.Request) -> web.StreamResponse:
    return web.Response(text="<html>Please log in</html>")


def answering(status: int, text: str = "", **headers: str) -> Misbehaviour:
    async def answer(request: web.Request) -> web.StreamResponse:
        return web.Response(status=status, text=text, headers=headers)

    return answer


async def stalling(request: web.Request) -> web.StreamResponse:
    response = web.StreamResponse()
    await response.prepare(request)
    await response.write(b'{"kind": "Names')
    return await unresponsive(request)


async def swelling(request: web.Request) -> web.StreamResponse:
    return web.Response(body=BOMB, headers={"Content-Encoding": "gzip"})


async def endless(request: web.Request) -> web.StreamResponse:
    response = web.StreamResponse()
    await response.prepare(request)
    while True:
        await response.write(b" " * 2**16)
        # Once nobody reads, a write does not wait, and its cancellation could not arrive.
        await asyncio.sleep(0)


def in_watches(server: StubApiServer, line: bytes, pause: float = 0.01) -> Misbehaviour:
    """Everything as usual, but each watch repeats this without an end."""

    async def misbehave(request: web.Request) -> web.StreamResponse:
        if "watch" not in request.query:
            return await server.serve(request)
        response = web.StreamResponse()
        await response.prepare(request)
        while True:
            await response.write(line * 100)
            await asyncio.sleep(pause)

    return misbehave


IRRELEVANT = (
    b'{"type":"DELETED","object":{"metadata":{"resourceVersion":"9","name":"n"},'
    b'"rows":[{"cells":["n","Ready"]}]}}\n'
)
"""An object that nobody knew is gone, in every form."""

EXPIRED = b'{"type":"ERROR","object":{"code":410,"message":"too old resource version"}}\n'

BOMB = gzip.compress(b" " * 2**23)
"""8 kB."""


@pytest.mark.parametrize(
    ("name", "problem"),
    [
        ("unresponsive", StreamProblem.NOT_RESPONDING),
        ("nonsense", StreamProblem.UNREADABLE),
        ("stalling", StreamProblem.NOT_RESPONDING),
        ("swelling", StreamProblem.UNREADABLE),
        ("throttling", StreamProblem.THROTTLED),
        ("refusing", StreamProblem.REFUSED),
        ("another server", StreamProblem.UNREADABLE),
        ("gone", StreamProblem.UNREADABLE),
        ("flood", StreamProblem.FLOODED),
        ("an answer without an end", StreamProblem.UNREADABLE),
        ("a line without an end", StreamProblem.UNREADABLE),
        ("watches of nonsense", StreamProblem.UNREADABLE),
        ("watches that have expired", StreamProblem.EXPIRED),
        ("watches without a word or an end", StreamProblem.NOT_RESPONDING),
    ],
)
async def test_misbehaving_server_is_reported_briefly_and_the_watch_recovers(
    cluster: WatchedCluster, name: str, problem: StreamProblem, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = await cluster.initial()
    if name in ("unresponsive", "stalling"):
        monkeypatch.setattr(cluster_stream, "REACH_SECONDS", 1)
    monkeypatch.setattr(cluster_stream, "MAX_WATCH_SECONDS", 1)
    monkeypatch.setattr(cluster_stream, "MAX_BYTES", 2**20)
    monkeypatch.setattr(cluster_stream, "MAX_EVENT_BYTES", 2**20)
    monkeypatch.setattr(streams, "MAX_EVENTS", 100)
    cluster.server.misbehave = {
        "unresponsive": unresponsive,
        "nonsense": nonsense,
        "stalling": stalling,
        "swelling": swelling,
        "throttling": answering(429, "too many requests", **{"Retry-After": "1"}),
        "refusing": answering(401, "Unauthorized"),
        "another server": answering(404, "<html>no such page</html>"),
        "gone": answering(410, "Gone"),
        "an answer without an end": endless,
        "flood": in_watches(cluster.server, IRRELEVANT),
        "a line without an end": in_watches(cluster.server, b"x" * 1000),
        "watches of nonsense": in_watches(cluster.server, b'{"type": "MODIFIED", "object": 1}\n'),
        "watches that have expired": in_watches(cluster.server, EXPIRED),
        "watches without a word or an end": in_watches(cluster.server, b"\n", 0.1),
    }[name]
    waits = asyncio.create_task(cluster.wait(before))
    await cluster.wait_for_heartbeat(problem)
    assert max(map(len, cluster.heartbeats)) <= 2000

    cluster.server.misbehave = None
    cluster.server.put(NODES, node(MASTER, ready="False"))
    assert (await waits).changed


@pytest.mark.parametrize("server", ["served", "rejected", "failing", "ignored", "endless", "stalled"])
async def test_whole_objects_are_streamed_or_else_listed_for_the_rest_of_the_session(
    cluster: WatchedCluster, server: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    seconds = 1 if server in ("ignored", "stalled") else 2 * ENOUGH_SECONDS
    monkeypatch.setattr(cluster_stream, "STREAMING_LIST_SECONDS", seconds)
    monkeypatch.setattr(cluster_stream, "MAX_BYTES", 2**16)
    stub, streamed = cluster.server, list[bool]()
    stub.streaming_lists = server
    added = IRRELEVANT.replace(b"DELETED", b"ADDED")
    odd = {"endless": in_watches(stub, added), "stalled": in_watches(stub, added, 2 * ENOUGH_SECONDS)}

    async def note(request: web.Request) -> web.StreamResponse:
        streamed.append("sendInitialEvents" in request.query)
        return await odd.get(server, stub.serve)(request)

    stub.misbehave = note
    session = ClusterStream.open(names.api_server(HOST), secrets_of(cluster.record.name))
    async with asyncio.timeout(ENOUGH_SECONDS), session as stream:
        for kind, expected in (
            (cluster_stream.NODES, [MASTER]),
            (cluster_stream.NODE_POOLS, ["default-nodepool"]),
            (cluster_stream.PENDING_PODS, []),
        ):
            found, version = await stream.read(kind)
            assert ([item.name for item in found], version) == (expected, str(stub.version))
    assert streamed == ([False, True, True] if server == "served" else [False, True, False, False])


@pytest.mark.parametrize(
    ("status", "problem"), [(404, StreamProblem.NOT_SERVED), (429, StreamProblem.THROTTLED)]
)
async def test_busy_server_or_a_missing_kind_does_not_end_streaming_lists(
    cluster: WatchedCluster, status: int, problem: StreamProblem
) -> None:
    async with ClusterStream.open(names.api_server(HOST), secrets_of(cluster.record.name)) as stream:
        cluster.server.misbehave = answering(status)
        with pytest.raises(StreamError, match=problem):
            await stream.read(cluster_stream.NODE_POOLS)
        cluster.server.misbehave = None
        await stream.read(cluster_stream.NODE_POOLS)
    assert "sendInitialEvents" in cluster.server.asked[0]


@pytest.mark.parametrize("status", [200, 404, 410])
async def test_api_server_counts_as_down_if_something_else_responds(
    cluster: WatchedCluster, status: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = await cluster.initial()
    monkeypatch.setattr(watch, "DOWN_AFTER_SECONDS", 0.3)
    cluster.server.misbehave = answering(status, "<html>Please log in</html>")
    assert await cluster.wait(before) == WatchResult(seen=API_DOWN, changed=True)


@pytest.mark.parametrize("pause", ["0", "-5", "\u00b2", "9" * 400, "Wed, 21 Oct 2099 07:28:00 GMT"])
async def test_any_retry_after_value_leads_to_a_bounded_backoff(
    cluster: WatchedCluster, pause: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(streams, "PROBE_SECONDS", ENOUGH_SECONDS)
    monkeypatch.setattr(streams, "FIRST_PAUSE_SECONDS", 0.15)
    before, times, asked_again = await cluster.initial(), list[float](), asyncio.Event()

    async def throttle(request: web.Request) -> web.StreamResponse:
        if request.path.startswith("/readyz"):
            times.append(time.monotonic())
        if len(times) == 3:
            asked_again.set()
        return await answering(429, "too many requests", **{"Retry-After": pause})(request)

    waits = asyncio.create_task(cluster.wait(before))
    cluster.server.misbehave = throttle
    await asyncio.wait_for(asked_again.wait(), ENOUGH_SECONDS)
    assert times[2] - times[1] >= 0.15
    assert any(StreamProblem.THROTTLED in heartbeat for heartbeat in cluster.heartbeats)
    assert not waits.done()
    cluster.server.misbehave = None
    cluster.server.put(NODES, node(MASTER, ready="False"))
    assert (await waits).changed


async def test_untrusted_ca_is_reported_and_the_watch_recovers(watched: WatchedCluster) -> None:
    async with AsyncExitStack() as other:
        await other.enter_async_context(watched.server.serving(pki.new_ca("another"), HOST))
        waits = asyncio.create_task(watched.wait("as before"))
        await watched.wait_for_heartbeat(StreamProblem.UNTRUSTED)
    async with watched.server.serving(secrets_of(watched.record.name).cluster_ca, HOST):
        assert (await waits).changed


@dataclass
class ControlPlaneObjects:
    """What `LivenessMonitor` polls, served beside the other objects."""

    server: StubApiServer
    addresses: tuple[str, ...] = ("192.168.0.1", "192.168.0.2", "192.168.0.3")
    renewing: bool = True
    reads: int = 0

    async def answer(self, request: web.Request) -> web.StreamResponse:
        if request.path == streams.API_SERVERS:
            return web.json_response({"subsets": [{"addresses": [{"ip": ip} for ip in self.addresses]}]})
        if not request.path.startswith(streams.LEADERS):
            return await self.server.serve(request)
        self.reads += 1
        return web.json_response({"spec": {"renewTime": str(self.reads if self.renewing else 0)}})


@pytest.mark.parametrize(
    ("field_name", "broken"), [("addresses", ("192.168.0.2", "192.168.0.3")), ("renewing", False)]
)
async def test_lost_api_server_or_a_stalled_leader_starts_a_pass_and_so_does_its_return(
    cluster: WatchedCluster, monkeypatch: pytest.MonkeyPatch, field_name: str, broken: object
) -> None:
    monkeypatch.setattr(streams, "ROUND_SECONDS", 0.01)
    objects = ControlPlaneObjects(cluster.server)
    cluster.server.misbehave, worker = objects.answer, Watch(cluster.clients)
    before = (await cluster.wait(seconds=0, worker=worker)).seen
    waits = asyncio.create_task(cluster.wait(before, worker=worker))
    async with asyncio.timeout(ENOUGH_SECONDS):
        while objects.reads < 6:
            await asyncio.sleep(0.01)
    assert not waits.done()
    healthy = getattr(objects, field_name)
    setattr(objects, field_name, broken)
    found = await waits
    assert found.changed
    setattr(objects, field_name, healthy)
    while found.seen != before:
        found = await cluster.wait(found.seen, worker=worker)
        assert found.changed


@pytest.mark.parametrize("status", [403, 429, 500])
async def test_one_list_that_fails_hides_no_change_of_the_others(
    cluster: WatchedCluster, status: int
) -> None:
    async def fail_pools(request: web.Request) -> web.StreamResponse:
        return await (answering(status) if request.path == NODE_POOLS else cluster.server.serve)(request)

    cluster.server.misbehave = fail_pools
    before = (await cluster.wait("as before")).seen
    cluster.server.put(NODES, node(MASTER, ready="Unknown"))
    found = await cluster.wait(before)
    assert found.changed
    assert API_DOWN not in (before, found.seen)
