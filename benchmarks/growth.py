"""How long masters and workers take to join, compared with a manual join."""

import asyncio
import os
import pickle
import subprocess
import sys
import time
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from temporalio.client import Client

from benchmarks.clusters import running
from benchmarks.ratio import Ratio, repeat, run_for_last_line
from localcloud.images import default_cache
from tests.contract.releases import unpack
from tests.e2e.live_cluster import JOINED_SECONDS, NAME, LiveCluster
from tests.e2e.stack import Stack
from wdrip.package import NEWEST_VERSION
from wdrip.package.build import build_package

_RELEASE = "90b5f5c8"
"""Version 0.5.0. With the current scripts, each improvement of them would also speed up the baseline."""
_BASELINE = "the scripts of 0.5.0"


@dataclass(frozen=True)
class _Seconds:
    """Seconds that each change takes."""

    masters: float
    one_worker: float
    five_workers: float


def measure(folder: Path) -> list[Ratio]:
    """Measure each run on a separate stack below the folder."""
    runs = repeat(lambda run: _time_both(folder / str(run)))
    masters = [(own.masters, bare.masters) for own, bare, _ in runs]
    reactions = [(reaction, own.masters) for own, _, reaction in runs]
    one = [(own.one_worker, bare.one_worker) for own, bare, _ in runs]
    five = [(own.five_workers, bare.five_workers) for own, bare, _ in runs]
    return [
        Ratio.median("1 to 3 masters", _BASELINE, masters, 1.0),
        Ratio.median("kubectl edit until the first step", "1 to 3 masters", reactions, 0.02),
        Ratio.median("one worker node", _BASELINE, one, 1.5),
        Ratio.median("five worker nodes", _BASELINE, five, 1.3),
    ]


def _time_both(folder: Path) -> tuple[_Seconds, _Seconds, float]:
    """Return the times with and without wdrip, and the seconds from the edit until wdrip's first step."""
    bare = _measure_baseline(folder / "bare")
    # A scheduled backup and its drill would fall into some runs only. The backups before each join remain.
    with running(folder, "backup: {intervalSeconds: 86400}\n") as cluster:
        own, reaction = _measure(cluster)
    return own, bare, reaction


def _measure(cluster: LiveCluster) -> tuple[_Seconds, float]:
    stack = cluster.stack
    cluster.await_masters(1, JOINED_SECONDS)
    began, edited = datetime.now(UTC), time.monotonic()
    cluster.edit("s/replicas: 1/replicas: 3/", "masterset")
    # Polling would take CPU from the machines, and notice the end late.
    for state in ("{.status.readyReplicas}=3", "{.status.phase}=Ready"):
        cluster.kubectl("wait", "masterset/masterset", f"--for=jsonpath={state}", "--timeout=280s")
    masters = time.monotonic() - edited
    cluster.await_masters(3, JOINED_SECONDS)
    reaction = asyncio.run(_time_first_activity(stack, "launch_master", began))
    return _Seconds(masters, _time_pool(cluster, "one", 1), _time_pool(cluster, "five", 5)), reaction


def _time_pool(cluster: LiveCluster, name: str, machines: int) -> float:
    """Time `kubectl apply` until all of the pool's Nodes are Ready."""
    began = time.monotonic()
    cluster.kubectl(
        "apply",
        "-f",
        "-",
        stdin=f"apiVersion: alibabacloud.com/v1\nkind: NodePool\nmetadata: {{name: {name}}}\n"
        f"spec: {{infra: {{desiredCapacity: {machines}}}}}\n",
    )
    cluster.await_pool(name, machines, JOINED_SECONDS)
    return time.monotonic() - began


def _measure_baseline(folder: Path) -> _Seconds:
    """Run the release's scripts, with the same image and package as the other side."""
    (released := folder / "released").mkdir(parents=True)
    unpack(_RELEASE, released)  # type: ignore[no-untyped-call]
    rootfs = Path(run_for_last_line(sys.executable, "-m", "localcloud.images", "prepare"))
    package = build_package(default_cache(), NEWEST_VERSION, print)
    output = subprocess.check_output(
        [sys.executable, "-P", Path(__file__).with_name("growth_baseline.py")],
        input=pickle.dumps((folder / "machines", rootfs, package)),
        cwd=released,
        env={**os.environ, "PYTHONPATH": str(released)},
    )
    return _Seconds(*map(float, output.splitlines()[-1].split()))


async def _time_first_activity(stack: Stack, activity: str, since: datetime) -> float:
    """Seconds until the first activity of that name was scheduled."""
    client = await Client.connect(stack.temporal_address)
    async for event in client.get_workflow_handle(NAME).fetch_history_events():
        name = event.activity_task_scheduled_event_attributes.activity_type.name
        moment = event.event_time.ToDatetime(tzinfo=UTC)
        if name == activity and moment >= since:
            return (moment - since).total_seconds()
    raise RuntimeError(f"no {activity} since {since}")
