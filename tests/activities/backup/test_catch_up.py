"""Backups that do not wait for the schedule, on a real Temporal server without a worker."""

from datetime import UTC, datetime, timedelta

import pytest
from temporalio.client import Client, WorkflowExecutionStatus
from temporalio.testing import ActivityEnvironment

from activities.backup.schedules import BackupSchedules, find_attempt
from activities.support import clock
from tests.activities.backup.health_checks import add_entry, check, fail_a_backup
from tests.activities.backup.schedules import recovery_of, schedule
from tests.world.cloud import MemoryCloud
from wdrip import names
from wdrip.models.backup.health import BackupDue
from wdrip.models.cluster.record import ClusterRecord


@pytest.fixture
def daily(unique: ClusterRecord) -> ClusterRecord:
    """Its schedule does not fire during a test."""
    policy = unique.config.backup.model_copy(update={"interval_seconds": 86_400})
    return unique.model_copy(update={"config": unique.config.model_copy(update={"backup": policy})})


async def test_the_first_backup_starts_once_and_ends_with_its_cluster(
    client: Client, cloud: MemoryCloud, daily: ClusterRecord
):
    schedules = BackupSchedules(cloud.clients())
    run = ActivityEnvironment(client=client).run
    await schedule(client, cloud, daily)
    assert (await check(client, cloud, daily)).due is BackupDue.FIRST

    await run(schedules.start_first_backup, daily.key)
    first = await find_attempt(client, daily.name)
    await run(schedules.start_first_backup, daily.key)
    assert (await find_attempt(client, daily.name)).run_id == first.run_id
    assert (await check(client, cloud, daily)).due is None

    namesake = daily.model_copy(update={"uid": "another"})
    await run(schedules.unschedule_backups, namesake)
    assert (await find_attempt(client, daily.name)).status is WorkflowExecutionStatus.RUNNING
    await run(schedules.unschedule_backups, daily)
    assert (await find_attempt(client, daily.name)).status is WorkflowExecutionStatus.TERMINATED

    await schedule(client, cloud, namesake)
    assert (await check(client, cloud, namesake)).due is BackupDue.FIRST


async def test_a_failed_first_backup_is_left_to_the_schedule(
    client: Client, cloud: MemoryCloud, daily: ClusterRecord
):
    await schedule(client, cloud, daily)
    await fail_a_backup(client, daily.name)
    assert (await check(client, cloud, daily)).due is None


async def test_overdue_schedule_is_recreated_unless_it_is_paused(
    client: Client, cloud: MemoryCloud, daily: ClusterRecord, monkeypatch: pytest.MonkeyPatch
):
    schedules = BackupSchedules(cloud.clients())
    environment = ActivityEnvironment(client=client)
    handle = client.get_schedule_handle(names.backup_schedule_id(daily.name))
    overdue = client.get_workflow_handle(
        f"{daily.name}/backup/overdue-{environment.info.scheduled_time:%FT%TZ}"
    )
    await schedule(client, cloud, daily)
    add_entry(cloud, daily.name, datetime.now(UTC))
    assert (await check(client, cloud, daily)).due is None
    created = (await handle.describe()).info.created_at

    monkeypatch.setattr(clock, "now", lambda: datetime.now(UTC) + timedelta(hours=25))
    assert (await check(client, cloud, daily)).due is BackupDue.OVERDUE

    for pause in (handle.pause(), environment.run(schedules.pause_backups, recovery_of(daily))):
        await pause
        assert (await check(client, cloud, daily)).due is None
        await environment.run(schedules.restart_backups, daily.key)
        found = await handle.describe()
        assert (found.schedule.state.paused, found.info.created_at) == (True, created)
        await handle.unpause()

    await environment.run(schedules.restart_backups, daily.key)
    started = await overdue.describe()
    assert started.workflow_type == "ScheduledBackup"
    found = await handle.describe()
    assert found.info.created_at > created
    assert not found.schedule.state.paused

    await overdue.terminate()
    await environment.run(schedules.restart_backups, daily.key)
    assert (await overdue.describe()).run_id == started.run_id, "a retry takes no second backup"
