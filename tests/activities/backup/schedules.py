"""Creates backup schedules and recoveries."""

from temporalio.client import Client
from temporalio.testing import ActivityEnvironment

from activities.backup.schedules import BackupSchedules
from activities.tasks import RecoverTask
from tests.activities.indexed import add_to_index
from tests.wdrip.backup_entries import entry
from tests.world.cloud import MemoryCloud
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.recovery.plan import RecoveryPlan


def recovery_of(record: ClusterRecord) -> RecoverTask:
    plan = RecoveryPlan(
        target=record.name,
        source=record.name,
        backup=entry("20211002-1014"),
        loss="nothing",
        wanted_masters=1,
        steps=(),
    )
    return RecoverTask(cluster=record.key, plan=plan, attempt_id="attempt")


async def schedule(client: Client, cloud: MemoryCloud, record: ClusterRecord) -> None:
    """Schedule the backups of this cluster."""
    schedules = BackupSchedules(cloud.clients())
    await ActivityEnvironment(client=client).run(schedules.schedule_backups, add_to_index(cloud, record))
