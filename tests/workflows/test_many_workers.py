"""Several workers share the clusters, and any of them may die."""

import time
from pathlib import Path

from temporalio.client import Client
from temporalio.contrib.pydantic import pydantic_data_converter

from tests.world.stage import Stage
from tests.world.workers import serving, worker_process
from wdrip.models.cluster.record import Phase


async def test_a_cluster_whose_worker_is_killed_is_kept_again_within_a_minute(
    temporal_address: str, tmp_path: Path
) -> None:
    client = await Client.connect(temporal_address, data_converter=pydantic_data_converter)
    stage = Stage(client)
    with serving(stage, tmp_path):
        async with worker_process([stage], tmp_path, "a") as a, worker_process([stage], tmp_path, "b") as b:
            await stage.create()
            await stage.until(Phase.RUNNING)
            await stage.until_idle()
            (watch,) = (await stage.handle.describe()).raw_description.pending_activities
            {"a": a, "b": b}[watch.last_worker_identity].process.kill()
            killed = time.monotonic()
            stage.world.cluster.scale(3)
            await stage.until_seen("acted on", lambda: "launch_master" in stage.world.calls, 90)
            assert time.monotonic() - killed < 60
