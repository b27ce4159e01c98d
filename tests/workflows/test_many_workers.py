"""Several workers share the clusters, and any of them may die."""

from datetime import timedelta
from pathlib import Path

import pytest
from temporalio.client import Client
from temporalio.contrib.pydantic import pydantic_data_converter

from tests.world.stage import Stage
from tests.world.workers import serving, worker_process

pytestmark = pytest.mark.long

_SHORT_WATCH_TIMEOUT = """
import datetime, workflows.cluster.wakeup
workflows.cluster.wakeup._WATCH_HEARTBEAT_TIMEOUT = datetime.timedelta(seconds=5)
"""
"""So that the test need not wait for the real timeout. A watch that misses it on a busy host is repeated."""


async def test_cluster_is_managed_again_within_a_minute_after_its_worker_is_killed(
    temporal_address: str, tmp_path: Path
) -> None:
    # Not the fast client, which shortens the pause before a retry.
    stage = Stage(await Client.connect(temporal_address, data_converter=pydantic_data_converter))
    with serving(stage, tmp_path):
        async with worker_process([stage], tmp_path, "killed", before=_SHORT_WATCH_TIMEOUT) as first:
            await stage.start_running()
            async with stage.worker():
                first.process.kill()
                await first.process.wait()
                stage.world.cluster.scale(3)
                await stage.until_seen("acted on", lambda: "launch_master" in stage.world.calls, 180)
                history = await stage.handle.fetch_history()

    scheduled = [event.activity_task_scheduled_event_attributes for event in history.events]
    *_, watch = (found for found in scheduled if found.activity_type.name == "await_change")
    timeout = watch.heartbeat_timeout.ToTimedelta()
    assert timeout > timedelta(seconds=5), "the second worker has started no watch with the real timeout"
    # Temporal notices the death after the first, and repeats the watch after the second.
    assert timeout + watch.retry_policy.initial_interval.ToTimedelta() <= timedelta(seconds=50)
