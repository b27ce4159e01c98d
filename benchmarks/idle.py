"""What an idle cluster costs: the actions that Temporal counts."""

import asyncio
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path

from temporalio.api.enums.v1 import EventType
from temporalio.client import Client

from benchmarks.clusters import running
from benchmarks.ratio import Ratio
from tests.e2e.live_cluster import NAME
from tests.e2e.stack import Stack

_IDLE = timedelta(minutes=5)
"""One full cycle of an idle cluster (`workflows.cluster.wakeup.IDLE`)."""

_BILLED = (
    EventType.EVENT_TYPE_ACTIVITY_TASK_SCHEDULED,
    EventType.EVENT_TYPE_TIMER_STARTED,
    EventType.EVENT_TYPE_START_CHILD_WORKFLOW_EXECUTION_INITIATED,
)


def measure(folder: Path) -> list[Ratio]:
    """Measure once, on a separate stack below the folder."""
    with running(folder) as cluster:
        time.sleep(_IDLE.total_seconds() * 1.5)
        actions = asyncio.run(_count_actions(cluster.stack, datetime.now(UTC) - _IDLE))
    hourly = actions * (timedelta(hours=1) / _IDLE)
    return [Ratio("idle cluster, per hour", hourly, "a timer and a pass every minute", 120, "actions", 0.3)]


async def _count_actions(stack: Stack, since: datetime) -> int:
    """Count the activities, timers and child workflows that started since that time."""
    client = await Client.connect(stack.temporal_address)
    return sum(
        [
            event.event_type in _BILLED and event.event_time.ToDatetime(tzinfo=UTC) >= since
            async for event in client.get_workflow_handle(NAME).fetch_history_events()
        ]
    )
