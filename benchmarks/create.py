"""How long a create takes, compared with a plain script; the time of commands, and the worker's memory."""

import asyncio
import json
import os
import re
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from datetime import datetime
from pathlib import Path

from temporalio.api.enums.v1 import EventType
from temporalio.client import Client

from benchmarks.clusters import Row
from tests.abandoned import if_killed
from tests.world.guide import CONFIG, with_version
from wdrip.package import NEWEST_VERSION

_ROOT = Path(__file__).parents[1]
_WDRIP = str(Path(sys.executable).with_name("wdrip"))
_RUNS = 3
_CREATE_SECONDS = 900

Span = tuple[datetime, datetime]


def measure(folder: Path) -> list[Row]:
    """The figures, on a separate stack below the folder: medians of three."""
    folder.mkdir()
    stack = _Stack(folder)
    down = ("down", "--yes", "--state", str(stack.state))
    with if_killed("env", f"WDRIP_CONFIG={stack.config}", _WDRIP, *down):
        stack.run("up", "--state", str(stack.state))
        try:
            return _measure(stack)
        finally:
            stack.run(*down)


class _Stack:
    """A separate local stack, and the command as a person calls it."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.state = folder / "state"
        self.config = folder / "config"
        self._environment = {**os.environ, "WDRIP_CONFIG": str(self.config)}

    def run(self, *arguments: str) -> None:
        """Run `wdrip …`; CalledProcessError when it fails."""
        subprocess.run(
            [_WDRIP, *arguments], check=True, env=self._environment, stdout=subprocess.DEVNULL, cwd=_ROOT
        )

    def seconds(self, *arguments: str) -> float:
        """The duration of `wdrip …` as a process."""
        return _timed(lambda: self.run(*arguments))

    def address(self) -> str:
        """Temporal's."""
        ports = json.loads((self.state / "ports.json").read_text(encoding="utf-8"))
        return f"127.0.0.1:{ports['temporal']}"

    def worker_megabytes(self) -> float:
        """The worker's resident memory."""
        pid = json.loads((self.state / "worker.json").read_text(encoding="utf-8"))["pid"]
        status = Path(f"/proc/{pid}/status").read_text(encoding="utf-8")
        found = re.search(r"^VmRSS:\s+(\d+) kB$", status, re.MULTILINE)
        if found is None:
            raise RuntimeError(f"process {pid} has no VmRSS")
        return int(found[1]) / 1024


def _measure(stack: _Stack) -> list[Row]:
    stack.run("build", "--kubernetes", NEWEST_VERSION, "--upload")
    creates, bares, outside = [], [], []
    for run in range(_RUNS):
        # Alternating, so that a slow phase of the host affects both.
        bares.append(_bare_seconds())
        name = f"bench-{run}"
        config = stack.folder / f"{name}.yaml"
        text = with_version(CONFIG.format(name=name, region="cn-hangzhou"), NEWEST_VERSION)
        config.write_text(text, encoding="utf-8")
        creates.append(stack.seconds("create", "--wait", "--config", str(config)))
        outside.append(asyncio.run(_outside_activities(stack.address(), name)))
        if run == _RUNS - 1:
            lists = [stack.seconds("get") for _ in range(_RUNS)]
            memory = stack.worker_megabytes()
        stack.run("delete", "--name", name, "--yes", "--wait")
    helps = [stack.seconds("-h") for _ in range(_RUNS)]
    create, bare = statistics.median(creates), statistics.median(bares)
    ratio = statistics.median(one / other for one, other in zip(creates, bares, strict=True))
    return [
        (f"create --wait ({create:.1f} s) / bare script ({bare:.1f} s)", ratio, 1.05, "ratio"),
        ("workflow time outside activities, per create", statistics.median(outside), 3.0, "s"),
        ("wdrip get", statistics.median(lists), 0.7, "s"),
        ("wdrip -h", statistics.median(helps), 0.3, "s"),
        ("worker's resident memory after creates", memory, 250.0, "MB"),
    ]


def _timed(action: Callable[[], object]) -> float:
    began = time.monotonic()
    action()
    return time.monotonic() - began


def _bare_seconds() -> float:
    """The same machine, etcd and kubeadm with a shell script, without cloud or workflow."""
    rootfs = _printed([sys.executable, "-m", "localcloud.images", "prepare"])
    package = _printed([_WDRIP, "build", "--kubernetes", NEWEST_VERSION])
    said = _printed([str(_ROOT / "benchmarks" / "bare" / "create.sh"), rootfs, package])
    return float(said.rpartition("seconds: ")[2])


def _printed(command: Sequence[str]) -> str:
    done = subprocess.run(
        command, check=True, stdout=subprocess.PIPE, text=True, timeout=_CREATE_SECONDS, cwd=_ROOT
    )
    return done.stdout.strip()


async def _outside_activities(address: str, cluster: str) -> float:
    """Seconds of a create during which no activity of the cluster's workflow or its children ran.

    An activity with several attempts counts from its scheduling: only the last start is recorded.
    """
    client = await Client.connect(address)
    spans: list[Span] = []
    async for execution in client.list_workflows(
        f'WorkflowId = "{cluster}" OR WorkflowId STARTS_WITH "{cluster}/"'
    ):
        spans += await _activities(client, execution.id, execution.run_id)
    began, ended = min(start for start, _ in spans), max(end for _, end in spans)
    return (ended - began).total_seconds() - _covered(spans)


async def _activities(client: Client, workflow_id: str, run_id: str) -> list[Span]:
    scheduled: dict[int, datetime] = {}
    started: dict[int, datetime] = {}
    spans: list[Span] = []
    async for event in client.get_workflow_handle(workflow_id, run_id=run_id).fetch_history_events():
        moment = event.event_time.ToDatetime()
        if event.event_type == EventType.EVENT_TYPE_ACTIVITY_TASK_SCHEDULED:
            scheduled[event.event_id] = moment
        elif event.event_type == EventType.EVENT_TYPE_ACTIVITY_TASK_STARTED:
            attributes = event.activity_task_started_event_attributes
            first = attributes.scheduled_event_id
            started[first] = moment if attributes.attempt == 1 else scheduled[first]
        elif event.event_type == EventType.EVENT_TYPE_ACTIVITY_TASK_COMPLETED:
            first = event.activity_task_completed_event_attributes.scheduled_event_id
            spans.append((started[first], moment))
    return spans


def _covered(spans: Sequence[Span]) -> float:
    """Seconds covered by at least one span."""
    total, reached = 0.0, min(start for start, _ in spans)
    for start, end in sorted(spans):
        if end > reached:
            total += (end - max(start, reached)).total_seconds()
            reached = end
    return total
