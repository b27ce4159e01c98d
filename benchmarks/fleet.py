"""Many clusters on one worker: `python -m benchmarks.fleet N`, by hand; it needs neither root nor machines.

Temporal, the worker's queues and slots, and the streams are real: each cluster has an API server with a
CA of its own, on which three Nodes write their status each five minutes, and which sends a bookmark
each minute. Each is backed up every ten minutes, and the metrics are scraped twice a minute. The worker runs
in this process, whose processor time and memory are measured; Temporal and the API servers run in others.

What passes, steps and backups read and write is simulated in memory, so their requests are not in the
figures: `benchmarks.crowd` shows what a pass costs with a real API server.
"""

import argparse
import asyncio
import json
import logging
import socket
import statistics
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import AsyncExitStack
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import partial, wraps
from itertools import cycle
from pathlib import Path
from typing import Any

from aiohttp import ClientSession
from temporalio import activity
from temporalio.client import Client
from temporalio.contrib.pydantic import pydantic_data_converter

from activities.backup.schedules import BackupSchedules
from activities.metrics.server import MetricsServer
from activities.tasks import WatchResult, WatchTask
from activities.watch.streams import ClusterStreams, StreamCache
from activities.watch.watch import RateLimiter, wait_for_change
from tests.activities.indexed import add_to_index
from tests.temporal_server import temporal_server
from tests.world.activities import VERSIONS, SimulatedActivities
from tests.world.api_server import StubApiServer, master_set, node, node_pool, server_pair
from tests.world.cloud import MemoryCloud
from tests.world.examples import example_config
from tests.world.stage import Stage
from wdrip import names
from wdrip.clients.kubernetes.api import MASTER_SETS, NODE_POOLS, NODES
from wdrip.clients.kubernetes.stream import ClusterStream
from wdrip.models.cluster.record import ClusterKey, ClusterRecord, Phase
from wdrip.models.events.stream import Published, PublishTask
from wdrip.planning.backup.schedule import build_backup_spec
from wdrip.process_exit import exit_process
from wdrip.security import pki
from wdrip.security.bundle import SecretsBundle
from worker import allow_many_clusters, running_workers

_PARALLEL_ADOPTIONS = 50
_EDITS = 50
"""Clusters that are scaled at the same moment."""
_ROUNDS, _REST_SECONDS = 3, 10
"""Rounds of such edits, and the pause after each."""
_LAUNCH_SECONDS = 10
"""How long the first step takes; a real machine needs longer. Without it the first clusters would run through
all their further steps while the last ones wait for their first."""
_NODES = ("node-0", "node-1", "node-2")
_STATUS_SECONDS = 300
_BOOKMARK_SECONDS = 60
_SCRAPE_SECONDS = 30
_TIMEOUT_SECONDS = 1800
_BACKUP = timedelta(minutes=10)
"""A backup that is this late counts as skipped."""


async def main(count: int, idle_seconds: int) -> None:
    """Adopt the clusters, let them idle, then scale some; print the cost."""
    async with AsyncExitStack() as cleanup:
        servers = await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", "benchmarks.fleet", str(count), "--servers"),
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            limit=2**24,
        )
        assert servers.stdin
        assert servers.stdout
        cleanup.callback(servers.stdin.close)
        cas = json.loads(await servers.stdout.readline())
        environment = await cleanup.enter_async_context(temporal_server())
        target = environment.client.service_client.config.target_host
        metrics = _free_address()
        server = MetricsServer(metrics, "the address of the metrics")
        client = await Client.connect(target, data_converter=pydantic_data_converter, runtime=server.runtime)
        await server.start(client)
        stages = [Stage(client, name=f"fleet-{number}", queue=names.TASK_QUEUE) for number in range(count)]
        folder = cleanup.enter_context(tempfile.TemporaryDirectory())
        activities = _Activities(stages, cas, MemoryCloud(Path(folder)))
        await cleanup.enter_async_context(running_workers(client, activities.all_of()))

        began = time.monotonic()
        gate = asyncio.Semaphore(_PARALLEL_ADOPTIONS)
        await asyncio.gather(*(_adopt(stage, gate) for stage in stages))
        print(f"{count} clusters are managed after {time.monotonic() - began:.0f} s", flush=True)

        await asyncio.sleep(idle_seconds / 4)
        since = datetime.now(UTC)
        await _measure_idle(activities, count, idle_seconds, metrics)
        await _measure_backups(activities, _list_due_backups(stages, since, datetime.now(UTC)))

        for first in range(0, min(count, _ROUNDS * _EDITS), _EDITS):
            await _edit(dict(enumerate(stages[first : first + _EDITS], first)), activities, servers.stdin)
        print(f"peak memory: {_read_process_status('VmHWM') * 1024 / 1e6:.0f} MB", flush=True)
        # Each watch would report that the worker is stopping.
        logging.disable(logging.WARNING)


async def _measure_idle(activities: "_Activities", count: int, seconds: int, metrics: str) -> None:
    """Print what the worker and Temporal do in that time."""
    beats, before = await _count_heartbeats(metrics), activities.begun.copy()
    busy, began = time.process_time(), time.monotonic()
    page, slowest = "", 0.0
    while (left := began + seconds - time.monotonic()) > 0:
        await asyncio.sleep(min(left, _SCRAPE_SECONDS))
        asked = time.monotonic()
        page = await _scrape(metrics)
        slowest = max(slowest, time.monotonic() - asked)
    span = time.monotonic() - began
    share, begun = (time.process_time() - busy) / span, activities.begun - before
    beats = await _count_heartbeats(metrics) - beats
    memory, threads = _read_process_status("VmRSS") * 1024 / 1e6, _read_process_status("Threads")
    print(f"then idle for {span:.0f} s: {share:.1%} of a core, {memory:.0f} MB, {threads} threads")
    observed = page.count(f"\n{names.METRIC_HEALTHY}{{")
    print(
        f"metrics: {observed} clusters in {len(page) / 1e6:.1f} MB, the slowest scrape took {slowest:.1f} s"
    )
    now = datetime.now(UTC)
    current = [watch for watch in activities.followed if watch.fingerprint.digest(now) and not watch.problem]
    print(f"watches: {len(current)} of {count} are current, {begun['await_change']} restarted meanwhile")
    hourly = 3600 / span / count
    print(
        f"Temporal, per cluster and hour: {begun.total() * hourly:.1f} activities besides backups, "
        f"{beats * hourly:.0f} heartbeats",
        flush=True,
    )


async def _measure_backups(activities: "_Activities", due: set[tuple[str, datetime]]) -> None:
    """Wait for running backups, and print how late the backups were."""
    while missing := due - activities.backups.keys():
        if datetime.now(UTC) > max(at for _, at in missing) + _BACKUP:
            break
        await asyncio.sleep(1)
    late = [activities.backups[backup] for backup in due & activities.backups.keys()]
    print(f"backups: {len(late)} of {len(due)} taken, at worst {max(late, default=0):.0f} s after their time")


async def _scrape(metrics: str) -> str:
    async with ClientSession() as session, session.get(f"http://{metrics}/metrics") as answer:
        return await answer.text()


async def _count_heartbeats(metrics: str) -> float:
    """Count the heartbeats sent to Temporal so far; the SDK throttles those that activities record."""
    requests = [
        line for line in (await _scrape(metrics)).splitlines() if line.startswith("temporal_request{")
    ]
    assert requests
    return sum(float(line.split()[-1]) for line in requests if '"RecordActivityTaskHeartbeat"' in line)


def _free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as free:
        return f"127.0.0.1:{free.getsockname()[1]}"


def _list_due_backups(stages: Sequence[Stage], since: datetime, until: datetime) -> set[tuple[str, datetime]]:
    """Return the cluster and time of each backup that is due in that period."""
    found = set()
    for stage in stages:
        spec = build_backup_spec(stage.name, stage.world.index[stage.name].config.backup)
        assert spec.interval
        epoch = datetime.fromtimestamp(0, UTC) + spec.offset
        at = since + (epoch - since) % spec.interval
        while at < until:
            found.add((stage.name, at))
            at += spec.interval
    return found


def _read_process_status(key: str) -> int:
    """Return a field of /proc/self/status: memory in kB, or a count."""
    return int(Path("/proc/self/status").read_text(encoding="ascii").partition(f"{key}:")[2].split()[0])


async def _adopt(stage: Stage, gate: asyncio.Semaphore) -> None:
    """Adopt an existing cluster of one master."""
    stage.world.cluster.start_masters(1)
    stage.world.index[stage.name] = _record(stage)
    # Until there is a first one, each backup is followed by a pass.
    stage.world.backup_health = stage.world.backup_health.model_copy(update={"last_good": datetime.now(UTC)})
    async with gate:
        await stage.adopt()
        await stage.until_seen("adopted", lambda: stage.name in stage.world.schedules, _TIMEOUT_SECONDS)


def _record(stage: Stage) -> ClusterRecord:
    now = datetime.now(UTC)
    return ClusterRecord(
        name=stage.name,
        uid=f"uid-{stage.name}",
        provider="alibaba.test",
        region="cn-hangzhou",
        phase=Phase.RUNNING,
        config=example_config(stage.name),
        asked=VERSIONS,
        actual=VERSIONS,
        package="",
        machines=[master.record for master in stage.world.cluster.masters()],
        created=now,
        updated=now,
    )


async def _edit(edited: dict[int, Stage], activities: "_Activities", servers: asyncio.StreamWriter) -> None:
    """Scale these clusters, given by number, at the same moment; print when their first steps began."""
    began = time.monotonic()
    for number, stage in edited.items():
        stage.world.cluster.scale(3)
        servers.write(f"{number}\n".encode())
    async with asyncio.timeout(_TIMEOUT_SECONDS):
        # The next round begins on an idle fleet.
        while any(len(stage.world.cluster.backends) < 3 for stage in edited.values()):  # noqa: ASYNC110
            await asyncio.sleep(1)
    seconds = [activities.launched[stage.name] - began for stage in edited.values()]
    times = f"median {statistics.median(seconds):.1f} s, worst {max(seconds):.1f} s"
    print(f"edit to first step, {len(edited)} at once: {times}", flush=True)
    await asyncio.sleep(_REST_SECONDS)


class _Activities:
    """Runs each activity in the simulation of its own cluster. Watches and backup schedules are real."""

    def __init__(self, stages: Sequence[Stage], cas: dict[str, list[str]], cloud: MemoryCloud) -> None:
        self._stages = {stage.name: stage for stage in stages}
        self._worlds = {stage.name: SimulatedActivities(stage.world) for stage in stages}
        self._cloud, self._streams = cloud, StreamCache()
        self._pace = RateLimiter()
        self.backups = dict[tuple[str, datetime], float]()
        """By cluster and time: how many seconds late the backup finished."""
        self.begun = Counter[str]()
        """Activities of the clusters' own workflows, by name."""
        self.launched = dict[str, float]()
        """By cluster: when its first step began, on the monotonic clock."""
        self.followed = list[ClusterStreams]()
        """One for each running watch."""
        secrets = SecretsBundle.new("abcdef.0123456789abcdef")
        self._secrets = {name: replace(secrets, cluster_ca=pki.KeyPair(*pair)) for name, pair in cas.items()}

    def all_of(self) -> list[Callable[..., Any]]:
        asynchronous = (self.await_change, self.schedule_backups, self.publish_events)
        own = {method.__name__: method for method in asynchronous}
        one = next(iter(self._worlds.values()))
        others = [self._route_to_cluster(method) for method in one.all_of() if method.__name__ not in own]
        return [*own.values(), *others]

    @activity.defn
    async def await_change(self, task: WatchTask) -> WatchResult:
        self.begun["await_change"] += 1
        name = task.cluster.name
        server = names.api_server(_host(int(name.removeprefix("fleet-"))))
        bundle = self._secrets[name]
        async with self._streams.follow(
            server, bundle, partial(ClusterStream.open, server, bundle)
        ) as cluster:
            self.followed.append(cluster)
            try:
                return await wait_for_change(cluster, task, self._pace)
            finally:
                self.followed.remove(cluster)

    @activity.defn
    async def schedule_backups(self, cluster: ClusterKey) -> None:
        world = self._stages[cluster.name].world
        record = world.index[cluster.name]
        await BackupSchedules(self._cloud).schedule_backups(add_to_index(self._cloud, record))
        world.schedules[cluster.name] = record.config.backup

    @activity.defn
    async def publish_events(self, task: PublishTask) -> Published:
        self.begun["publish_events"] += 1
        return await self._worlds[task.cluster.name].publish_events(task)

    def _route_to_cluster(self, method: Callable[..., Any]) -> Callable[..., Any]:
        definition = activity._Definition.must_from_callable(method)

        @wraps(method)
        def run(*given: Any) -> Any:
            workflow_id = activity.info().workflow_id or ""
            name = workflow_id.partition("/")[0]
            if name == workflow_id:
                self.begun[method.__name__] += 1
            if method.__name__ == "launch_master" and name not in self.launched:
                self.launched[name] = time.monotonic()
                time.sleep(_LAUNCH_SECONDS)
            if method.__name__ == "find_due_drill":
                # The schedule's workflow, whose id ends with the time, asks for it after the backup.
                at = datetime.fromisoformat(workflow_id.removeprefix(f"{name}/backup/scheduled-"))
                self.backups[name, at] = (datetime.now(UTC) - at).total_seconds()
            return getattr(self._worlds[name], method.__name__)(*given)

        # `wraps` copied the activity definition of the wrapped method.
        vars(run).pop("__temporal_activity_definition")
        return activity.defn(name=definition.name, no_thread_cancel_exception=True)(run)


# --- the API servers ------------------------------------------------------------------------------


async def serve(count: int) -> None:
    """Print the CAs, and serve until standard input ends. Each input line is the number of a cluster to
    scale."""
    servers = [_create_api_server() for _ in range(count)]
    async with AsyncExitStack() as cleanup:
        cas = {}
        # Two keys each take a tenth of a second.
        with ProcessPoolExecutor() as processes:
            pairs = list(processes.map(_create_key_pairs, range(count)))
        for number, (server, (ca, pair)) in enumerate(zip(servers, pairs, strict=True)):
            cas[f"fleet-{number}"] = [ca.certificate, ca.key]
            await cleanup.enter_async_context(server.serving(ca, _host(number), pair))
        print(json.dumps(cas), flush=True)
        for work in (_report, _send_bookmarks):
            cleanup.callback(asyncio.create_task(work(servers)).cancel)
        while line := await asyncio.to_thread(sys.stdin.readline):
            servers[int(line)].put(MASTER_SETS, master_set(generation=2))


def _create_api_server() -> StubApiServer:
    """With all Nodes from the start: a new one would be a change."""
    server = StubApiServer()
    server.put(MASTER_SETS, master_set())
    server.put(NODE_POOLS, node_pool("default-nodepool"))
    for name in _NODES:
        server.put(NODES, node(name))
    return server


def _create_key_pairs(number: int) -> tuple[pki.KeyPair, pki.KeyPair]:
    """Create the key pairs of a cluster's CA and API server."""
    ca = pki.new_ca("kubernetes")
    return ca, server_pair(ca, _host(number))


async def _report(servers: Sequence[StubApiServer]) -> None:
    """Let every Node report its status."""
    await _repeat(
        [partial(server.put, NODES, node(name)) for name in _NODES for server in servers], _STATUS_SECONDS
    )


async def _send_bookmarks(servers: Sequence[StubApiServer]) -> None:
    await _repeat([server.send_bookmarks for server in servers], _BOOKMARK_SECONDS)


async def _repeat(calls: Sequence[Callable[[], None]], seconds: float) -> None:
    """Make each call once per period, evenly spread, however busy this process is."""
    due = time.monotonic()
    for call in cycle(calls):
        call()
        due += seconds / len(calls)
        await asyncio.sleep(due - time.monotonic())


def _host(number: int) -> str:
    return f"127.48.{number // 250}.{number % 250 + 1}"


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("count", type=int, help="clusters")
    parser.add_argument(
        "--idle", type=int, default=600, help="idle seconds; fewer may miss passes and backups"
    )
    parser.add_argument("--servers", action="store_true", help=argparse.SUPPRESS)
    given = parser.parse_args()
    allow_many_clusters()
    asyncio.run(serve(given.count) if given.servers else main(given.count, given.idle))
    exit_process(0)
