"""Several workers share the clusters, and any of them may die."""

from datetime import timedelta
from pathlib import Path

from tests.world.fast import connect
from tests.world.stage import Stage
from tests.world.workers import serving, worker_process


async def test_cluster_is_managed_again_within_a_minute_after_its_worker_is_killed(
    temporal_address: str, tmp_path: Path
) -> None:
    client = await connect(temporal_address)
    stage = Stage(client)
    with serving(stage, tmp_path):
        async with worker_process([stage], tmp_path, "a") as a, worker_process([stage], tmp_path, "b") as b:
            await stage.start_running()
            await stage.until_idle()
            (watch,) = (await stage.handle.describe()).raw_description.pending_activities
            {"a": a, "b": b}[watch.last_worker_identity].process.kill()
            stage.world.cluster.scale(3)
            await stage.until_seen("acted on", lambda: "launch_master" in stage.world.calls, 180)

            scheduled = [
                event.activity_task_scheduled_event_attributes
                for event in (await stage.handle.fetch_history()).events
            ]
            options = next(found for found in scheduled if found.activity_id == watch.activity_id)
            # Temporal notices the death after the first, and repeats the watch after the second.
            delay = (
                options.heartbeat_timeout.ToTimedelta() + options.retry_policy.initial_interval.ToTimedelta()
            )
            assert delay <= timedelta(seconds=50)
