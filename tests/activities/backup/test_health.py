"""The backup health check: schedule and attempts on a real Temporal server, the index in a bucket."""

from datetime import UTC, datetime, timedelta

from temporalio.client import Client
from temporalio.runtime import MetricBuffer, Runtime, TelemetryConfig

from tests.activities.backup.health_checks import add_entry, check, fail_a_backup
from tests.activities.backup.schedules import schedule
from tests.world.cloud import MemoryCloud
from wdrip import names
from wdrip.models.backup.index import Quality
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.sandbox.drill import FullDrillResult, FullDrills
from wdrip.store.sandboxes import SandboxStore


async def test_check_reports_each_problem_with_its_reason(
    client: Client, cloud: MemoryCloud, unique: ClusterRecord
) -> None:
    name = unique.name
    assert (await check(client, cloud, unique)).reason == "BackupsUnscheduled"

    await schedule(client, cloud, unique)
    expected = await check(client, cloud, unique)
    assert (expected.reason, expected.schedule_current) == ("BackupExpected", True)
    # What the schedule starts now would be a backup of another cluster of the name.
    again = unique.model_copy(update={"uid": "another"})
    assert not (await check(client, cloud, again)).schedule_current

    await fail_a_backup(client, name)
    failed = await check(client, cloud, unique)
    assert (failed.reason, failed.last_good) == ("BackupFailed", None)
    assert "the bucket refuses" in failed.message

    add_entry(cloud, name, datetime.now(UTC), uid="uid-former")
    assert (await check(client, cloud, unique)).last_good is None, "that was another cluster"

    date = add_entry(cloud, name, datetime.now(UTC) + timedelta(minutes=1))
    assert (await check(client, cloud, unique)).reason == "BackupRecent"

    result = FullDrillResult(date=date, finished_at=datetime.now(UTC), ok=False, reason="a Secret is damaged")
    SandboxStore(cloud.bucket(unique.provider), name, unique.uid).write_full_drills(
        FullDrills(cluster_uid=unique.uid, last_started=result.finished_at, result=result)
    )
    drilled = await check(client, cloud, unique)
    assert drilled.reason == "DrillFailed"
    assert f"(a Secret is damaged); repeat it: `wdrip backup verify {name} --full`" in drilled.message

    handle = client.get_schedule_handle(names.backup_schedule_id(name))
    await handle.pause(note="under investigation")
    paused = await check(client, cloud, unique)
    assert paused.reason == "BackupsPaused"
    assert date in paused.message

    await handle.unpause()
    add_entry(cloud, name, datetime.now(UTC) + timedelta(minutes=2), Quality.BAD)
    bad = await check(client, cloud, unique)
    assert bad.reason == "BackupBad"
    assert "it does not restore" in bad.message
    assert date in bad.message


async def test_check_records_metrics(client: Client, cloud: MemoryCloud, unique: ClusterRecord) -> None:
    buffer = MetricBuffer(100)
    runtime = Runtime(telemetry=TelemetryConfig(metrics=buffer))
    taken = datetime(2026, 1, 1, tzinfo=UTC)
    add_entry(cloud, unique.name, taken)
    await check(client, cloud, unique, runtime)
    reported = {
        update.metric.name: (update.value, [update.attributes.get(item) for item in ("cluster", "reason")])
        for update in buffer.retrieve_updates()
    }
    assert reported == {
        "wdrip_last_good_backup_timestamp_seconds": (int(taken.timestamp()), [unique.name, None]),
        "wdrip_backup_alarms": (1, [unique.name, "BackupsUnscheduled"]),
    }
