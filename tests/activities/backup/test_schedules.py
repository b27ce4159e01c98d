"""The schedule of a cluster's backups, on a real Temporal server."""

from datetime import timedelta
from typing import Any

import pytest
from temporalio.client import (
    Client,
    ScheduleActionStartWorkflow,
    ScheduleOverlapPolicy,
    ScheduleUpdate,
    ScheduleUpdateInput,
)
from temporalio.service import RPCError
from temporalio.testing import ActivityEnvironment

from activities.backup.schedules import BackupSchedules, find_schedule, is_current, is_paused_by_recovery
from tests.activities.backup.schedules import recovery_of, schedule
from tests.activities.indexed import add_to_index
from tests.temporal_server import temporal_server
from tests.world.cloud import MemoryCloud
from wdrip.errors import PermanentError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.backup_policy import BackupPolicy


async def test_schedule_is_created_updated_and_deleted(cloud: MemoryCloud, record: ClusterRecord) -> None:
    async with temporal_server() as server:
        await _check_creation(server.client, cloud, record)
        await _check_policy_change(server.client, cloud, record)
        await _check_user_pause_is_preserved(server.client, cloud, record)
        await _check_recovery_pause_is_ended(server.client, cloud, record)
        await _check_request_has_uid(server.client, cloud, record)
        await _check_other_provider_is_untouched(server.client, cloud, record)
        await _check_later_cluster_is_untouched(server.client, cloud, record)
        await _check_deletion(server.client, cloud, record)


async def _check_creation(client: Client, cloud: MemoryCloud, record: ClusterRecord) -> None:
    await ActivityEnvironment(client=client).run(
        BackupSchedules(cloud.clients()).schedule_backups, add_to_index(cloud, record)
    )
    found = (await client.get_schedule_handle("c1/backup").describe()).schedule
    assert isinstance(found.action, ScheduleActionStartWorkflow)
    assert found.action.workflow == "ScheduledBackup"
    assert found.spec.intervals[0].every == timedelta(minutes=10)
    assert found.policy.overlap is ScheduleOverlapPolicy.SKIP
    assert found.policy.catchup_window == timedelta(minutes=1)
    assert "10 min; keeps 4" in found.state.note


async def _check_policy_change(client: Client, cloud: MemoryCloud, record: ClusterRecord) -> None:
    policy = BackupPolicy(interval_seconds=3600, keep=2)
    config = record.config.model_copy(update={"backup": policy})
    other = record.model_copy(update={"config": config})
    await ActivityEnvironment(client=client).run(
        BackupSchedules(cloud.clients()).schedule_backups, add_to_index(cloud, other)
    )
    found = (await client.get_schedule_handle("c1/backup").describe()).schedule
    assert found.spec.intervals[0].every == timedelta(hours=1)
    assert "1 h; keeps 2" in found.state.note


async def _check_user_pause_is_preserved(client: Client, cloud: MemoryCloud, record: ClusterRecord) -> None:
    handle = client.get_schedule_handle("c1/backup")
    await handle.pause(note="under investigation")
    await ActivityEnvironment(client=client).run(
        BackupSchedules(cloud.clients()).schedule_backups, add_to_index(cloud, record)
    )
    state = (await handle.describe()).schedule.state
    assert (state.paused, state.note) == (True, "under investigation")
    await handle.unpause()


async def _check_recovery_pause_is_ended(client: Client, cloud: MemoryCloud, record: ClusterRecord) -> None:
    task = recovery_of(record)
    await ActivityEnvironment(client=client).run(BackupSchedules(cloud.clients()).pause_backups, task)
    found = await find_schedule(client, record.key)
    assert found and is_paused_by_recovery(found)
    await schedule(client, cloud, record)
    found = await find_schedule(client, record.key)
    assert found and not found.schedule.state.paused


async def _read_request(client: Client) -> dict[str, Any]:
    """What the schedule gives to the workflow that it starts."""
    action = (await client.get_schedule_handle("c1/backup").describe()).schedule.action
    assert isinstance(action, ScheduleActionStartWorkflow)
    asked: dict[str, Any] = (await client.data_converter.decode(action.args, [dict]))[0]
    return asked


async def _write_request(client: Client, request: dict[str, Any]) -> None:
    """Let the schedule give that to the workflow."""

    def updated(found: ScheduleUpdateInput) -> ScheduleUpdate:
        action = found.description.schedule.action
        assert isinstance(action, ScheduleActionStartWorkflow)
        action.args = [request]
        return ScheduleUpdate(found.description.schedule)

    await client.get_schedule_handle("c1/backup").update(updated)


async def _check_request_has_uid(client: Client, cloud: MemoryCloud, record: ClusterRecord) -> None:
    await _write_request(client, {"cluster": "c1", "provider": record.provider, "reason": "on schedule"})
    found = await find_schedule(client, record.key)
    assert found is not None
    assert not await is_current(client, found, record)
    await ActivityEnvironment(client=client).run(
        BackupSchedules(cloud.clients()).schedule_backups, add_to_index(cloud, record)
    )
    found = await find_schedule(client, record.key)
    assert found is not None
    assert await is_current(client, found, record)
    assert (await _read_request(client))["uid"] == record.uid

    policy = record.config.backup.model_copy(update={"keep": 9})
    config = record.config.model_copy(update={"backup": policy})
    assert not await is_current(client, found, record.model_copy(update={"config": config}))


async def _check_other_provider_is_untouched(
    client: Client, cloud: MemoryCloud, record: ClusterRecord
) -> None:
    """Nothing that is done to staging's cluster stops the backups of prod's of the same name."""
    before = await _read_request(client)
    staging = record.model_copy(update={"uid": "another", "provider": "alibaba.staging"})
    task = recovery_of(staging)
    run = ActivityEnvironment(client=client).run
    assert await find_schedule(client, staging.key) is None
    for refused in (
        run(BackupSchedules(cloud.clients()).schedule_backups, add_to_index(cloud, staging)),
        run(BackupSchedules(cloud.clients()).resume_backups, task),
    ):
        with pytest.raises(PermanentError, match=r"c1/backup .* another provider"):
            await refused
    await run(BackupSchedules(cloud.clients()).unschedule_backups, staging)
    await run(BackupSchedules(cloud.clients()).pause_backups, task)
    assert await _read_request(client) == before
    assert not (await client.get_schedule_handle("c1/backup").describe()).schedule.state.paused


async def _check_later_cluster_is_untouched(
    client: Client, cloud: MemoryCloud, record: ClusterRecord
) -> None:
    """A delete of the cluster that had the name before leaves the present one's backups alone."""
    before = await _read_request(client)
    earlier = record.model_copy(update={"uid": "uid-earlier"})
    await ActivityEnvironment(client=client).run(BackupSchedules(cloud.clients()).unschedule_backups, earlier)
    assert await _read_request(client) == before


async def _check_deletion(client: Client, cloud: MemoryCloud, record: ClusterRecord) -> None:
    for _ in range(2):
        await ActivityEnvironment(client=client).run(
            BackupSchedules(cloud.clients()).unschedule_backups, record
        )
    with pytest.raises(RPCError):
        await client.get_schedule_handle("c1/backup").describe()
