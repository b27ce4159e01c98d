"""One check of a cluster's backups: its schedule, its latest attempt, its index."""

import asyncio
from contextlib import suppress
from datetime import datetime, timedelta

from temporalio import activity
from temporalio.client import (
    Client,
    ScheduleDescription,
    WorkflowExecutionDescription,
    WorkflowExecutionStatus,
    WorkflowFailureError,
)
from temporalio.exceptions import FailureError

from activities.backup.schedules import find_attempt, find_schedule, is_current, is_paused_by_recovery
from activities.store.records import read_record
from activities.support import clock
from activities.support.clients import Clients
from wdrip import names
from wdrip.clients.backup_store import BackupStore
from wdrip.clients.oss import Bucket
from wdrip.errors import WdripError
from wdrip.models.backup.health import BackupDue, BackupHealth
from wdrip.models.backup.index import BackupIndex
from wdrip.models.cluster.record import ClusterKey, ClusterRecord
from wdrip.planning.backup.buckets import describe_public_access
from wdrip.planning.backup.health import evaluate_backup_health, find_due_backup

_CALL = timedelta(seconds=10)
_ENDED_BADLY = (
    WorkflowExecutionStatus.FAILED,
    WorkflowExecutionStatus.CANCELED,
    WorkflowExecutionStatus.TERMINATED,
    WorkflowExecutionStatus.TIMED_OUT,
)


class BackupHealthChecks:
    """Checks backups. Asynchronous, unlike other activities, because Temporal's client is."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    @activity.defn(name="look_at_backups")
    async def check_backups(self, cluster: ClusterKey) -> BackupHealth:
        """Whether the cluster's backups meet its policy; also reported as metrics.

        Raises TemporaryError when the bucket does not answer.
        """
        client = activity.client()
        record = await asyncio.to_thread(read_record, self._clients, cluster)
        schedule = await find_schedule(client, cluster)
        attempt = await find_attempt(client, record.name)
        bucket = self._clients.bucket(record.provider)
        store = BackupStore(bucket, record.name)
        index = (await asyncio.to_thread(store.index)).of_cluster(record.uid)
        health = evaluate_backup_health(
            index,
            record.config.backup,
            clock.now(),
            schedule.info.created_at if schedule else record.created,
            scheduled=schedule is not None,
            paused=schedule is not None and schedule.schedule.state.paused,
            failure=await _failure(client, attempt, index),
            exposed=await asyncio.to_thread(self._exposed, record, bucket),
        ).model_copy(
            update={
                "left_paused": schedule is not None and is_paused_by_recovery(schedule),
                "schedule_current": schedule is not None and await is_current(client, schedule, record),
                "due": await _due(record, index, schedule, attempt),
            }
        )
        _measure(record.name, health)
        return health

    def _exposed(self, record: ClusterRecord, first: Bucket) -> str:
        """See `describe_public_access`; of the second bucket when the first is private."""
        found, target = describe_public_access(first.name, first.settings().acl), record.config.backup.copy_to
        if found or target is None:
            return found
        with suppress(WdripError):
            # One that does not answer gets no copies, which is reported as such.
            second = self._clients.second_bucket(record.provider, target)
            return describe_public_access(second.name, second.settings().acl)
        return ""


async def _due(
    record: ClusterRecord,
    index: BackupIndex,
    schedule: ScheduleDescription | None,
    attempt: WorkflowExecutionDescription | None,
) -> BackupDue | None:
    if schedule is None or schedule.schedule.state.paused:
        return None
    now, attempted = clock.now(), None
    if attempt is not None and attempt.status is WorkflowExecutionStatus.RUNNING:
        attempted = now
    # The workflow's id has only the name, which an earlier cluster may have had.
    elif attempt is not None and await attempt.memo_value(names.MEMO_CLUSTER_UID, record.uid) == record.uid:
        attempted = attempt.start_time
    written = max(schedule.info.created_at, schedule.info.last_updated_at or schedule.info.created_at)
    return find_due_backup(index, record.config.backup, now, written, attempted)


async def _failure(client: Client, found: WorkflowExecutionDescription | None, index: BackupIndex) -> str:
    """Why the latest attempt failed; empty when it did not, or when there is a newer backup."""
    if found is None:
        return ""
    if found.status not in _ENDED_BADLY or found.close_time is None or _newer(index, found.close_time):
        return ""
    if found.status is not WorkflowExecutionStatus.FAILED:
        return f"it was {found.status.name.lower().replace('_', ' ')}"
    try:
        await client.get_workflow_handle(found.id, run_id=found.run_id).result(rpc_timeout=_CALL)
    except WorkflowFailureError as error:
        return error.cause.message if isinstance(error.cause, FailureError) else str(error.cause)
    return ""


def _newer(index: BackupIndex, moment: datetime) -> bool:
    return any(entry.good and entry.uploaded_at > moment for entry in index.entries)


def _measure(cluster: str, health: BackupHealth) -> None:
    """A time and a count: both are correct even when several workers have checked the cluster."""
    meter = activity.metric_meter()
    if health.last_good is not None:
        meter.create_gauge(
            names.METRIC_LAST_GOOD_BACKUP, "When the newest good backup was taken, seconds since 1970", "s"
        ).set(int(health.last_good.timestamp()), {"cluster": cluster})
    if not health.ok:
        meter.create_counter(
            names.METRIC_BACKUP_ALARMS, "Checks that found a cluster's backups not meeting its policy"
        ).add(1, {"cluster": cluster, "reason": health.reason})
