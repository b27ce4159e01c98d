"""The backup health check: schedule and attempts on a real Temporal server, the index in a bucket."""

from datetime import UTC, datetime, timedelta
from uuid import uuid4

import pytest
from temporalio import workflow
from temporalio.client import Client, WorkflowFailureError
from temporalio.exceptions import ApplicationError
from temporalio.runtime import MetricBuffer, Runtime, TelemetryConfig
from temporalio.testing import ActivityEnvironment
from temporalio.worker import Worker

from activities.backup.health import BackupHealthChecks
from tests.activities.backup.test_schedules import schedule
from tests.activities.step_helpers import indexed
from tests.wdrip.backup_entries import entry
from tests.world.cloud import MemoryCloud
from wdrip import names
from wdrip.models.backup.health import BackupHealth
from wdrip.models.backup.index import DATE_FORMAT, Quality
from wdrip.models.cluster.record import ClusterRecord
from wdrip.store.backups import BackupStore


@workflow.defn(name="Backup", sandboxed=False)
class FailingBackup:
    @workflow.run
    async def run(self) -> None:
        raise ApplicationError("the bucket refuses", type="PermanentError", non_retryable=True)


async def check(
    client: Client, cloud: MemoryCloud, record: ClusterRecord, runtime: Runtime | None = None
) -> BackupHealth:
    environment = ActivityEnvironment(client=client)
    if runtime is not None:
        environment.metric_meter = runtime.metric_meter
    indexed(cloud, record)
    return await environment.run(BackupHealthChecks(cloud.clients()).check_backups, record.key)


def add_entry(
    cloud: MemoryCloud, cluster: str, at: datetime, quality: Quality = Quality.SOUND, uid: str = "uid-1"
) -> str:
    date = at.strftime(DATE_FORMAT)
    found = entry(date, quality, name=cluster, cluster_uid=uid, taken_at=at, uploaded_at=at)
    BackupStore(cloud.bucket(""), cluster).write_entry(found)
    return date


async def fail_a_backup(client: Client, cluster: str) -> None:
    async with Worker(client, task_queue=(queue := uuid4().hex), workflows=[FailingBackup]):
        with pytest.raises(WorkflowFailureError):
            await client.execute_workflow(
                FailingBackup.run, id=names.backup_workflow_id(cluster), task_queue=queue
            )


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
