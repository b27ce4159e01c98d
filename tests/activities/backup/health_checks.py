"""Adds backups, fails them and checks their health."""

from datetime import datetime
from uuid import uuid4

import pytest
from temporalio import workflow
from temporalio.client import Client, WorkflowFailureError
from temporalio.exceptions import ApplicationError
from temporalio.runtime import Runtime
from temporalio.testing import ActivityEnvironment
from temporalio.worker import Worker

from activities.backup.health import BackupHealthChecks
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
