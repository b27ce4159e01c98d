"""Many clusters on one worker: `python -m benchmarks.fleet N`, by hand; it needs neither root nor machines.

Temporal, the worker's queues and slots, and the streams are real: each cluster has an API server with an
authority of its own, on which three Nodes write their status each five minutes, and which sends a bookmark
each minute. Each is backed up every ten minutes. The worker runs in this process, whose processor time and
memory are measured; Temporal and the API servers run in others.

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
from temporalio.runtime import PrometheusConfig, Runtime, TelemetryConfig

from activities.backup.schedules import BackupSchedules
from activities.tasks import Change, WatchTask
from activities.watch.rate_limit import Pace
from activities.watch.stream_cache import KeptStreams
from activities.watch.streams import Following
from activities.watch.watch import next_change
from tests.activities.kept import kept
from tests.temporal_server import temporal_server
from tests.world.activities import VERSIONS, SimulatedActivities
from tests.world.api_server import StubApiServer, master_set, node, node_pool, server_pair
from tests.world.cloud import MemoryCloud
from tests.world.guide import guide_config
from tests.world.stage import Stage
from wdrip import names
from wdrip.clients.cluster_stream import ClusterStream
from wdrip.clients.kubernetes import MASTER_SETS, NODE_POOLS, NODES
from wdrip.models.cluster.record import ClusterKey, ClusterRecord, Phase
from wdrip.planning.backup.schedule import backup_spec
from wdrip.process_exit import leave
from wdrip.security import pki
from wdrip.security.bundle import SecretsBundle
from worker import allow_many_clusters, running_workers

_AT_ONCE = 50
"""Clusters whose keeping begins at the same time."""
_EDITS = 50
"""Clusters that are scaled at the same moment."""
_ROUNDS, _REST_SECONDS = 3, 10
"""Of such edits, and the pause after each."""
_LAUNCH_SECONDS = 10
"""How long the first step takes; a real machine needs longer. Without it the first clusters would run through
all their further steps while the last ones wait for their first."""
_NODES = ("node-0", "node-1", "node-2")
_STATUS_SECONDS = 300
_BOOKMARK_SECONDS = 60
_PATIENCE_SECONDS = 1800
_BACKUP = timedelta(minutes=10)
"""A backup that is not there so long after its time counts as skipped."""


async def main(count: int, idle_seconds: int) -> None:
    """Keep so many clusters, leave them alone for a while, then scale some; print what it took."""
    async with AsyncExitStack() as ends:
        servers = await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", "benchmarks.fleet", str(count), "--servers"),
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            limit=2**24,
        )
        assert servers.stdin
        assert servers.stdout
        ends.callback(servers.stdin.close)
        authorities = json.loads(await servers.stdout.readline())
        environment = await ends.enter_async_context(temporal_server())
        target = environment.client.service_client.config.target_host
        metrics = _free_address()
        runtime = Runtime(telemetry=TelemetryConfig(metrics=PrometheusConfig(bind_address=metrics)))
        client = await Client.connect(target, data_converter=pydantic_data_converter, runtime=runtime)
        stages = [Stage(client, name=f"fleet-{number}", queue=names.TASK_QUEUE) for number in range(count)]
        folder = ends.enter_context(tempfile.TemporaryDirectory())
        activities = _Activities(stages, authorities, MemoryCloud(Path(folder)))
        await ends.enter_async_context(running_workers(client, activities.all_of()))

        began = time.monotonic()
        gate = asyncio.Semaphore(_AT_ONCE)
        await asyncio.gather(*(_adopt(each, gate) for each in stages))
        print(f"{count} clusters are kept after {time.monotonic() - began:.0f} s", flush=True)

        await asyncio.sleep(idle_seconds / 4)
        since = datetime.now(UTC)
        await _idle(activities, count, idle_seconds, metrics)
        await _backups(activities, _due(stages, since, datetime.now(UTC)))

        for first in range(0, min(count, _ROUNDS * _EDITS), _EDITS):
            await _edit(dict(enumerate(stages[first : first + _EDITS], first)), activities, servers.stdin)
        print(f"most memory at any time: {_status('VmHWM') * 1024 / 1e6:.0f} MB", flush=True)
        # Each watch would report that the worker is stopping.
        logging.disable(logging.WARNING)


async def _idle(activities: "_Activities", count: int, seconds: int, metrics: str) -> None:
    """Print what the worker and Temporal do in that time."""
    beats, before = await _heartbeats(metrics), activities.begun.copy()
    busy, began = time.process_time(), time.monotonic()
    await asyncio.sleep(seconds)
    span = time.monotonic() - began
    share, begun = (time.process_time() - busy) / span, activities.begun - before
    beats = await _heartbeats(metrics) - beats
    memory = _status("VmRSS") * 1024 / 1e6
    print(f"then idle for {span:.0f} s: {share:.1%} of a core, {memory:.0f} MB, {_status('Threads')} threads")
    now = datetime.now(UTC)
    well = [each for each in activities.followed if each.watched.digest(now) and not each.trouble]
    print(f"watches: {len(well)} of {count} are current, {begun['await_change']} began again meanwhile")
    hourly = 3600 / span / count
    print(
        f"Temporal, a cluster and hour: {begun.total() * hourly:.1f} activities besides backups, "
        f"{beats * hourly:.0f} heartbeats",
        flush=True,
    )


async def _backups(activities: "_Activities", due: set[tuple[str, datetime]]) -> None:
    """Wait for those that are under way, and print how late they were."""
    while missing := due - activities.backups.keys():
        if datetime.now(UTC) > max(at for _, at in missing) + _BACKUP:
            break
        await asyncio.sleep(1)
    late = [activities.backups[each] for each in due & activities.backups.keys()]
    print(f"backups: {len(late)} of {len(due)} taken, at worst {max(late, default=0):.0f} s after their time")


async def _heartbeats(metrics: str) -> float:
    """How many were sent to Temporal so far: the SDK sends only some of those that activities make."""
    async with ClientSession() as session, session.get(f"http://{metrics}/metrics") as answer:
        requests = [
            each for each in (await answer.text()).splitlines() if each.startswith("temporal_request{")
        ]
    assert requests
    return sum(float(each.split()[-1]) for each in requests if '"RecordActivityTaskHeartbeat"' in each)


def _free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as free:
        return f"127.0.0.1:{free.getsockname()[1]}"


def _due(stages: Sequence[Stage], since: datetime, until: datetime) -> set[tuple[str, datetime]]:
    """Cluster and time of each backup that the policies want in that time."""
    found = set()
    for stage in stages:
        spec = backup_spec(stage.name, stage.world.index[stage.name].config.backup)
        assert spec.interval
        epoch = datetime.fromtimestamp(0, UTC) + spec.offset
        at = since + (epoch - since) % spec.interval
        while at < until:
            found.add((stage.name, at))
            at += spec.interval
    return found


def _status(key: str) -> int:
    """Of this process: memory in kB, or a count."""
    return int(Path("/proc/self/status").read_text(encoding="ascii").partition(f"{key}:")[2].split()[0])


async def _adopt(stage: Stage, gate: asyncio.Semaphore) -> None:
    """Keep a cluster of one master that is there already."""
    stage.world.cluster.start_masters(1)
    stage.world.index[stage.name] = _record(stage)
    # Until there is a first one, each backup is followed by a pass.
    stage.world.backup_health = stage.world.backup_health.model_copy(update={"last_good": datetime.now(UTC)})
    async with gate:
        await stage.adopt()
        await stage.until_seen("kept", lambda: stage.name in stage.world.schedules, _PATIENCE_SECONDS)


def _record(stage: Stage) -> ClusterRecord:
    now = datetime.now(UTC)
    return ClusterRecord(
        name=stage.name,
        uid=f"uid-{stage.name}",
        provider="alibaba.test",
        region="cn-hangzhou",
        phase=Phase.RUNNING,
        config=guide_config(stage.name),
        asked=VERSIONS,
        actual=VERSIONS,
        package="",
        machines=[each.record for each in stage.world.cluster.masters()],
        created=now,
        updated=now,
    )


async def _edit(edited: dict[int, Stage], activities: "_Activities", servers: asyncio.StreamWriter) -> None:
    """Scale these clusters, given by number, at the same moment; print when their first steps began."""
    began = time.monotonic()
    for number, stage in edited.items():
        stage.world.cluster.scale(3)
        servers.write(f"{number}\n".encode())
    async with asyncio.timeout(_PATIENCE_SECONDS):
        # The next round begins on an idle fleet.
        while any(len(each.world.cluster.backends) < 3 for each in edited.values()):  # noqa: ASYNC110
            await asyncio.sleep(1)
    seconds = [activities.launched[each.name] - began for each in edited.values()]
    times = f"median {statistics.median(seconds):.1f} s, worst {max(seconds):.1f} s"
    print(f"edit to first step, {len(edited)} at once: {times}", flush=True)
    await asyncio.sleep(_REST_SECONDS)


class _Activities:
    """Each activity in the world of its cluster, whose name the workflow's id begins with; real watches, and
    real schedules of backups."""

    def __init__(
        self, stages: Sequence[Stage], authorities: dict[str, list[str]], cloud: MemoryCloud
    ) -> None:
        self._stages = {each.name: each for each in stages}
        self._worlds = {each.name: SimulatedActivities(each.world) for each in stages}
        self._cloud, self._streams = cloud, KeptStreams()
        self._pace = Pace()
        self.backups = dict[tuple[str, datetime], float]()
        """By cluster and time: how many seconds later the backup was there."""
        self.begun = Counter[str]()
        """Activities of the clusters' own workflows, by name."""
        self.launched = dict[str, float]()
        """By cluster: when its first step began, on the monotonic clock."""
        self.followed = list[Following]()
        """Of the watches that run."""
        secrets = SecretsBundle.new("abcdef.0123456789abcdef")
        self._secrets = {
            name: replace(secrets, cluster_ca=pki.KeyPair(*pair)) for name, pair in authorities.items()
        }

    def all_of(self) -> list[Callable[..., Any]]:
        own = {each.__name__: each for each in (self.await_change, self.schedule_backups)}
        one = next(iter(self._worlds.values()))
        others = [self._in_its_world(each) for each in one.all_of() if each.__name__ not in own]
        return [*own.values(), *others]

    @activity.defn
    async def await_change(self, task: WatchTask) -> Change:
        self.begun["await_change"] += 1
        name = task.cluster.name
        server = names.api_server(_host(int(name.removeprefix("fleet-"))))
        bundle = self._secrets[name]
        async with self._streams.follow(
            server, bundle, partial(ClusterStream.open, server, bundle)
        ) as cluster:
            self.followed.append(cluster)
            try:
                return await next_change(cluster, task, self._pace)
            finally:
                self.followed.remove(cluster)

    @activity.defn
    async def schedule_backups(self, cluster: ClusterKey) -> None:
        world = self._stages[cluster.name].world
        record = world.index[cluster.name]
        await BackupSchedules(self._cloud).schedule_backups(kept(self._cloud, record))
        world.schedules[cluster.name] = record.config.backup

    def _in_its_world(self, method: Callable[..., Any]) -> Callable[..., Any]:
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

        # The copy of the world's own method's.
        vars(run).pop("__temporal_activity_definition")
        return activity.defn(name=definition.name, no_thread_cancel_exception=True)(run)


# --- the API servers ------------------------------------------------------------------------------


async def serve(count: int) -> None:
    """Print the authorities, and serve until the input ends; each line there is the number of a cluster that
    somebody scales."""
    servers = [_filled() for _ in range(count)]
    async with AsyncExitStack() as ends:
        authorities = {}
        # Two keys each take a tenth of a second.
        with ProcessPoolExecutor() as processes:
            pairs = list(processes.map(_pairs, range(count)))
        for number, (server, (authority, pair)) in enumerate(zip(servers, pairs, strict=True)):
            authorities[f"fleet-{number}"] = [authority.certificate, authority.key]
            await ends.enter_async_context(server.serving(authority, _host(number), pair))
        print(json.dumps(authorities), flush=True)
        for work in (_report, _send_bookmarks):
            ends.callback(asyncio.create_task(work(servers)).cancel)
        while line := await asyncio.to_thread(sys.stdin.readline):
            servers[int(line)].put(MASTER_SETS, master_set(generation=2))


def _filled() -> StubApiServer:
    """With all Nodes from the start: a new one would be a change."""
    server = StubApiServer()
    server.put(MASTER_SETS, master_set())
    server.put(NODE_POOLS, node_pool("default-nodepool"))
    for name in _NODES:
        server.put(NODES, node(name))
    return server


def _pairs(number: int) -> tuple[pki.KeyPair, pki.KeyPair]:
    """Of a cluster's authority, and of its API server."""
    authority = pki.new_authority("kubernetes")
    return authority, server_pair(authority, _host(number))


async def _report(servers: Sequence[StubApiServer]) -> None:
    """The Nodes of each write their status."""
    await _repeat(
        [partial(each.put, NODES, node(name)) for name in _NODES for each in servers], _STATUS_SECONDS
    )


async def _send_bookmarks(servers: Sequence[StubApiServer]) -> None:
    await _repeat([each.send_bookmarks for each in servers], _BOOKMARK_SECONDS)


async def _repeat(calls: Sequence[Callable[[], None]], seconds: float) -> None:
    """Each once in that time, spread over it, however busy this process is."""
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
        "--idle", type=int, default=600, help="seconds left alone; fewer miss passes and backups"
    )
    parser.add_argument("--servers", action="store_true", help=argparse.SUPPRESS)
    given = parser.parse_args()
    allow_many_clusters()
    asyncio.run(serve(given.count) if given.servers else main(given.count, given.idle))
    leave(0)
