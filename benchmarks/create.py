"""How long a create takes, compared with a plain script; the time of commands, and the worker's memory."""

import asyncio
import json
import os
import subprocess
import sys
from collections.abc import Sequence
from datetime import datetime
from pathlib import Path

from temporalio.api.enums.v1 import EventType
from temporalio.client import Client

from benchmarks.ratio import RUNS, Ratio, read_megabytes, run_for_last_line, time_call
from tests.abandoned import if_killed
from tests.world.examples import CONFIG, with_version
from wdrip.package import NEWEST_VERSION

_ROOT = Path(__file__).parents[1]
_WDRIP = str(Path(sys.executable).with_name("wdrip"))

_PYTHON_WITH_CLICK = "import click"
_PYTHON_WITH_OSS = "import click, oss2, pydantic, rich.table, yaml"
_PYTHON_WITH_SDKS = (
    "import alibabacloud_ecs20140526.client, alibabacloud_ros20190910.client, kubernetes, oss2, "
    "temporalio.worker; print(open('/proc/self/status').read())"
)
"""Baselines: Python processes that only import the libraries that a command or the worker needs."""

Span = tuple[datetime, datetime]


def measure(folder: Path) -> list[Ratio]:
    """Measure on a separate stack below the folder."""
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
    """A separate local stack, and the `wdrip` command for it."""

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

    def address(self) -> str:
        """Return the address of the Temporal server."""
        ports = json.loads((self.state / "ports.json").read_text(encoding="utf-8"))
        return f"127.0.0.1:{ports['temporal']}"

    def worker_megabytes(self) -> float:
        """Return the worker's resident memory."""
        pid = json.loads((self.state / "worker.json").read_text(encoding="utf-8"))["pid"]
        return read_megabytes(Path(f"/proc/{pid}/status").read_text(encoding="utf-8"), "VmRSS")


def _measure(stack: _Stack) -> list[Ratio]:
    stack.run("build", "--kubernetes", NEWEST_VERSION, "--upload")
    creates, overheads = [], []
    for run in range(RUNS.get()):
        # Alternating, so that a slow phase of the host affects both.
        script = _time_script()
        name = f"bench-{run}"
        config = stack.folder / f"{name}.yaml"
        text = with_version(CONFIG.format(name=name, region="cn-hangzhou"), NEWEST_VERSION)
        config.write_text(text, encoding="utf-8")
        create = time_call(stack.run, "create", "--wait", "--config", str(config))
        creates.append((create, script))
        overheads.append((asyncio.run(_time_outside_activities(stack.address(), name)), create))
        if run == RUNS.get() - 1:
            lists = _time_command(stack, "get", _PYTHON_WITH_OSS)
            memory = stack.worker_megabytes()
        stack.run("delete", "--name", name, "--yes", "--wait")
    sdks = read_megabytes(_run_python(_PYTHON_WITH_SDKS), "VmRSS")
    return [
        Ratio.median("create --wait", "shell script", creates, 1.05),
        Ratio.median("workflow time outside activities", "the whole create", overheads, 0.07),
        Ratio.median("wdrip get", "importing its libraries", lists, 3),
        Ratio.median("wdrip -h", "importing click", _time_command(stack, "-h", _PYTHON_WITH_CLICK), 3),
        Ratio("worker's memory after three creates", memory, "importing its SDKs", sdks, "MB", 2),
    ]


def _time_command(stack: _Stack, argument: str, baseline: str) -> list[tuple[float, float]]:
    return [(time_call(stack.run, argument), time_call(_run_python, baseline)) for _ in range(3 * RUNS.get())]


def _run_python(code: str) -> str:
    return subprocess.run([sys.executable, "-c", code], check=True, stdout=subprocess.PIPE, text=True).stdout


def _time_script() -> float:
    """Time the same machine, etcd and kubeadm in a shell script, without cloud or workflow."""
    rootfs = run_for_last_line(sys.executable, "-m", "localcloud.images", "prepare")
    package = run_for_last_line(_WDRIP, "build", "--kubernetes", NEWEST_VERSION)
    result = run_for_last_line(_ROOT / "benchmarks/bare/create.sh", rootfs, package)
    return float(result.removeprefix("seconds: "))


async def _time_outside_activities(address: str, cluster: str) -> float:
    """Seconds of a create during which no activity of the cluster's workflow or its children ran.

    An activity with several attempts counts from its scheduling: only the last start is recorded.
    """
    client = await Client.connect(address)
    spans: list[Span] = []
    async for execution in client.list_workflows(
        f'WorkflowId = "{cluster}" OR WorkflowId STARTS_WITH "{cluster}/"'
    ):
        spans += await _read_activity_spans(client, execution.id, execution.run_id)
    began, ended = min(start for start, _ in spans), max(end for _, end in spans)
    return (ended - began).total_seconds() - _sum_spans(spans)


async def _read_activity_spans(client: Client, workflow_id: str, run_id: str) -> list[Span]:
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


def _sum_spans(spans: Sequence[Span]) -> float:
    """Return the seconds that at least one span covers."""
    total, reached = 0.0, min(start for start, _ in spans)
    for start, end in sorted(spans):
        if end > reached:
            total += (end - max(start, reached)).total_seconds()
            reached = end
    return total
