"""What a pass costs: bytes of history, time to decide, bytes of the state, by the size of the cluster.

The workflow, the worker and the Temporal server are real, the cluster is the simulated one.
"""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from datetime import timedelta

from temporalio.client import Client, WorkflowHistory
from temporalio.contrib.pydantic import pydantic_data_converter
from temporalio.worker import Replayer, UnsandboxedWorkflowRunner

from benchmarks.ratio import RUNS, Ratio
from tests.temporal_server import temporal_server
from tests.workflows.failed_joins import a_day_of_failed_joins
from tests.world.history_size import (
    MAX_HISTORY_BYTES,
    MAX_HISTORY_EVENTS,
    SIZES,
    Size,
    fill,
    longest_drain,
    pass_bytes,
)
from tests.world.stage import Stage
from wdrip.models.cluster.record import Phase
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.facts.symptoms import refresh_memory
from wdrip.planning.reconcile.decide import decide
from worker import WORKFLOWS

_MAX_PAYLOAD_KB = 2 * 1024 * 1024 / 1000
"""Temporal's limit for one payload."""
_RUN = "Temporal's limit for a run"


def measure() -> list[Ratio]:
    """Measure the cost of passes. Sizes are compared with Temporal's limits."""
    # Texts are cut by characters, and a Chinese one has three bytes.
    days = [a_day_of_failed_joins(letter * 16_000) for letter in "x机"]
    state = max(len(day.trimmed().model_dump_json().encode()) for day in days) / 1000
    title = "workflow state, 1,000 Nodes, worst day"
    return [
        *(ratio for size in SIZES for ratio in asyncio.run(_measure_pass(size))),
        Ratio(title, state, "Temporal's limit for a payload", _MAX_PAYLOAD_KB, "kB", 0.1),
        *asyncio.run(_measure_drain()),
    ]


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


async def _measure_pass(size: Size) -> list[Ratio]:
    async with _stage() as stage:
        largest = max(await pass_bytes(stage, size, worst=True)) / 1000
        history = await stage.handle.fetch_history()
    limit = round(size.most / MAX_HISTORY_BYTES, 5)
    ratios = [Ratio(f"history of a pass, {size.title}", largest, _RUN, MAX_HISTORY_BYTES / 1000, "kB", limit)]
    if size.ill:
        # The worker has stopped: its threads would count as well.
        workflow, deciding = [], []
        for _ in range(RUNS.get()):
            replaying, (decision, parsing) = await _time_workflow(history), _time_decision(stage)
            workflow.append((replaying, parsing))
            deciding.append((decision, parsing))
        baseline = "parsing the observation"
        ratios.append(Ratio.median(f"workflow CPU per pass, {size.title}", baseline, workflow, 3))
        ratios.append(Ratio.median(f"CPU to decide, {size.title}", baseline, deciding, 20))
    return ratios


async def _measure_drain() -> list[Ratio]:
    """Measure the history of a 24-hour drain, with a backup every minute."""
    async with _stage() as stage:
        await stage.create()
        await stage.until(Phase.RUNNING)
        fill(stage, SIZES[1])
        # Observations add no events, and each takes about a second at this size.
        added = await longest_drain(stage, timedelta(minutes=15), backups=24 * 60)
    title = f"history of a drain of 24 hours, {SIZES[1].title}"
    return [
        Ratio(
            title, sum(event.ByteSize() for event in added) / 1000, _RUN, MAX_HISTORY_BYTES / 1000, "kB", 0.2
        ),
        Ratio(title, len(added), _RUN, MAX_HISTORY_EVENTS, "events", 0.2),
    ]


async def _time_workflow(history: WorkflowHistory) -> float:
    """Return the workflow's CPU seconds per pass and its step, measured by a replay."""
    replayer = Replayer(
        workflows=WORKFLOWS,
        data_converter=pydantic_data_converter,
        workflow_runner=UnsandboxedWorkflowRunner(),
    )
    scheduled = [
        event.activity_task_scheduled_event_attributes.activity_type.name for event in history.events
    ]
    began = time.process_time()
    await replayer.replay_workflow(history)
    return (time.process_time() - began) / scheduled.count("reconcile_pass")


def _time_decision(stage: Stage) -> tuple[float, float]:
    """Return the CPU seconds to decide, and to parse the same observation from JSON."""
    record = stage.world.index[stage.name]
    stored = stage.world.memories.get(stage.name)
    memory = stored.memory if stored else Memory()
    observed = stage.world.cluster.observed(record, memory)
    began = time.process_time()
    memory = refresh_memory(memory, observed.observation, observed.pools)
    decide(observed, memory, record.config, stage.world.kept_objects.get(stage.name))
    deciding = time.process_time() - began
    text, began = observed.observation.model_dump_json(), time.process_time()
    for _ in range(10):
        type(observed.observation).model_validate_json(text)
    return deciding, (time.process_time() - began) / 10
