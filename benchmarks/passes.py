"""What a pass costs: bytes of history, time to decide, bytes of the state, by the size of the cluster.

The workflow, the worker and the Temporal server are real, the cluster is the simulated one. Runs alone with
`python -m benchmarks.passes`; it needs neither root nor machines.
"""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from datetime import timedelta

from temporalio.client import Client, WorkflowHistory
from temporalio.contrib.pydantic import pydantic_data_converter
from temporalio.worker import Replayer, UnsandboxedWorkflowRunner

from tests.temporal_server import temporal_server
from tests.workflows.test_state_size import a_day_of_failed_joins
from tests.world.sized import (
    MOST_HISTORY_BYTES,
    MOST_HISTORY_EVENTS,
    SIZES,
    Size,
    fill,
    longest_drain,
    pass_bytes,
)
from tests.world.stage import Stage
from wdrip.models.cluster.record import Phase
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.decide import decide
from wdrip.planning.healing.symptoms import refreshed
from worker import WORKFLOWS

Row = tuple[str, float, float, str]
"""Figure, measured, limit, unit."""

# As measured with wdrip 0.2.0.
_FORMER_PASS_KB = {SIZES[0]: 106.0, SIZES[1]: 1590.0}
_FORMER_STATE_KB = 957.0
_FORMER_WORKFLOW_SECONDS = 1.1


def measure() -> list[Row]:
    """All rows."""
    # Texts are cut by characters, and a Chinese one has three bytes.
    days = [a_day_of_failed_joins(letter * 16_000) for letter in "x机"]
    state = max(len(each.trimmed().model_dump_json().encode()) for each in days) / 1000
    title = "state when the workflow continues as new, 1,000 Nodes, worst day"
    return [
        *(row for size in SIZES for row in asyncio.run(_sized(size))),
        _compared((title, state, 200.0, "kB"), _FORMER_STATE_KB),
        *asyncio.run(_drain()),
    ]


def _compared(row: Row, former: float | None) -> Row:
    name, value, limit, unit = row
    if former is None:
        return row
    return f"{name} ({value / former:.3f} of 0.2.0's {former:g} {unit})", value, limit, unit


@asynccontextmanager
async def _stage() -> AsyncIterator[Stage]:
    async with AsyncExitStack() as ends:
        environment = await ends.enter_async_context(temporal_server())
        target = environment.client.service_client.config.target_host
        client = await Client.connect(target, data_converter=pydantic_data_converter)
        stage = Stage(client)
        await ends.enter_async_context(stage.worker())
        ends.callback(stage.world.lift_faults)
        yield stage


async def _sized(size: Size) -> list[Row]:
    async with _stage() as stage:
        largest = max(await pass_bytes(stage, size, worst=True)) / 1000
        history = await stage.handle.fetch_history()
    row = (f"history of a pass, {size.title}", largest, size.most / 1000, "kB")
    rows = [_compared(row, _FORMER_PASS_KB.get(size))]
    if size.ill:
        # The worker has stopped: its threads would count as well.
        row = (f"CPU in the workflow for a pass, {size.title}", await _workflow_seconds(history), 0.05, "s")
        rows.append(_compared(row, _FORMER_WORKFLOW_SECONDS))
        rows.append((f"CPU in the activity to decide, {size.title}", _decide_seconds(stage), 0.3, "s"))
    return rows


async def _drain() -> list[Row]:
    """Observed and backed up every minute. The limits are a fifth of Temporal's."""
    async with _stage() as stage:
        await stage.create()
        await stage.until(Phase.RUNNING)
        fill(stage, SIZES[1])
        added = await longest_drain(stage, timedelta(minutes=1), backups=24 * 60)
    title = f"history of a drain of 24 hours, {SIZES[1].title}"
    return [
        (title, sum(each.ByteSize() for each in added) / 1000, MOST_HISTORY_BYTES / 5 / 1000, "kB"),
        (title, len(added), MOST_HISTORY_EVENTS / 5, "events"),
    ]


async def _workflow_seconds(history: WorkflowHistory) -> float:
    """All that the workflow does for a pass and its step, by a replay: none of it is planning."""
    replayer = Replayer(
        workflows=WORKFLOWS,
        data_converter=pydantic_data_converter,
        workflow_runner=UnsandboxedWorkflowRunner(),
    )
    scheduled = [each.activity_task_scheduled_event_attributes.activity_type.name for each in history.events]
    began = time.process_time()
    await replayer.replay_workflow(history)
    return (time.process_time() - began) / scheduled.count("reconcile_pass")


def _decide_seconds(stage: Stage) -> float:
    record = stage.world.index[stage.name]
    kept = stage.world.memories.get(stage.name)
    memory = kept.memory if kept else Memory()
    observed = stage.world.cluster.observed(record, memory)
    began = time.process_time()
    memory = refreshed(memory, observed.observation, observed.outlooks)
    decide(observed, memory, record.config, stage.world.kept_objects.get(stage.name))
    return time.process_time() - began


if __name__ == "__main__":
    for name, value, limit, unit in measure():
        print(f"{name}: {value:.2f} {unit} (limit {limit:g})")
