"""Sets up and takes backups."""

from tests.world.stage import Stage
from wdrip import names
from wdrip.models.backup.index import BackupEntry
from wdrip.models.backup.requests import BackupRequest
from wdrip.models.cluster.reference import ClusterRef
from workflows.backup.workflow import Backup, ScheduledBackup


def request(stage: Stage) -> BackupRequest:
    record = stage.world.index.get(stage.name)
    ref = record.ref() if record else ClusterRef(uid="of-no-cluster", provider="alibaba.test")
    return BackupRequest(cluster=stage.name, reason="by hand", **dict(ref))


async def back_up(stage: Stage) -> BackupEntry:
    return await stage.client.execute_workflow(
        Backup.run, request(stage), id=names.backup_workflow_id(stage.name), task_queue=stage.name
    )


async def scheduled(stage: Stage) -> str:
    return await stage.client.execute_workflow(
        ScheduledBackup.run, request(stage), id=f"{stage.name}/scheduled", task_queue=stage.name
    )
