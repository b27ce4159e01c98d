"""Checks the health of a cluster's backups from its schedule, latest attempt and index."""

import asyncio
from contextlib import suppress
from datetime import datetime, timedelta

from temporalio import activity
from temporalio.client import (
    Client,
    ScheduleActionStartWorkflow,
    ScheduleDescription,
    WorkflowExecutionDescription,
    WorkflowExecutionStatus,
    WorkflowFailureError,
)
from temporalio.exceptions import FailureError

from activities.backup.schedules import (
    find_attempt,
    find_schedule,
    is_current,
    is_paused_by_recovery,
    start_recording_backup,
)
from activities.backup.timeline import read_timeline, record_range_metrics
from activities.machine.recorders import COMMAND_SECONDS, Recorders
from activities.store.records import read_record
from activities.support import clock
from activities.support.clients import ActivityGroup
from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.errors import WdripError
from wdrip.models.backup.health import BackupDue, BackupHealth
from wdrip.models.backup.index import BackupIndex
from wdrip.models.cluster.record import ClusterKey, ClusterRecord
from wdrip.planning.backup.continuous import assess_recording, is_full, needs_snapshot
from wdrip.planning.backup.health import describe_failed_drill, evaluate_backup_health, find_due_backup
from wdrip.planning.backup.timeline import Timeline
from wdrip.store.backups import BackupStore
from wdrip.store.public_access import find_public_access
from wdrip.store.sandboxes import SandboxStore

_RPC_TIMEOUT = timedelta(seconds=10)
_UNSUCCESSFUL = (
    WorkflowExecutionStatus.FAILED,
    WorkflowExecutionStatus.CANCELED,
    WorkflowExecutionStatus.TERMINATED,
    WorkflowExecutionStatus.TIMED_OUT,
)


class BackupHealthChecks(ActivityGroup):
    """Checks backups. Unlike most activities, this one is asynchronous, because Temporal's client is."""

    @activity.defn
    async def check_backups(self, cluster: ClusterKey) -> BackupHealth:
        """Check the backups against the policy, record metrics, and keep the continuous backup running.

        Raises TemporaryError if OSS is down.
        """
        client = activity.client()
        record = await asyncio.to_thread(read_record, self._clients, cluster)
        schedule = await find_schedule(client, cluster)
        attempt = await find_attempt(client, record.name)
        bucket = self._clients.bucket(record.provider)
        store = BackupStore(bucket, record.name)
        index = (await asyncio.to_thread(store.index)).of_cluster(record.uid)
        timeline = await asyncio.to_thread(read_timeline, self._clients, record, index)
        recording = assess_recording(timeline, record.config.backup, clock.now())
        drills = await asyncio.to_thread(SandboxStore(bucket, record.name, record.uid).full_drills)
        health = evaluate_backup_health(
            index,
            record.config.backup,
            clock.now(),
            schedule.info.created_at if schedule else record.created,
            scheduled=schedule is not None,
            paused=schedule is not None and schedule.schedule.state.paused,
            failure=await _describe_failure(client, attempt, index),
            exposed=await asyncio.to_thread(self._describe_public_access, record, bucket),
            recording=recording,
            failed_drill=describe_failed_drill(drills, record.name),
        ).model_copy(
            update={
                "left_paused": schedule is not None and is_paused_by_recovery(schedule),
                "schedule_current": schedule is not None and await is_current(client, schedule, record),
                "due": await _find_due_backup(record, index, schedule, attempt),
            }
        )
        _record_metrics(record.name, health)
        record_range_metrics(record.name, recording)
        last_attempt_failed = attempt is not None and attempt.status in _UNSUCCESSFUL
        # Start no extra backup if one is due anyway, or if the last one failed: the schedule retries that.
        if health.due is None and not last_attempt_failed:
            await _back_up_for_deltas(client, record, schedule, timeline)
        await self._renew_recorders(record, timeline)
        return health

    async def _renew_recorders(self, record: ClusterRecord, timeline: Timeline) -> None:
        """Renew the credential with which the recorders on the masters upload etcd's changes as deltas."""
        if is_full(timeline):
            # The deltas exceed their size limit. Let the credential expire, so that the recorders stop.
            return
        with suppress(TimeoutError):
            # A slow cloud must not make the health check miss its deadline.
            await asyncio.wait_for(asyncio.to_thread(Recorders(self._clients, record).renew), COMMAND_SECONDS)

    def _describe_public_access(self, record: ClusterRecord, first: Bucket) -> str:
        """Describe public access to the first bucket or, if that is private, to the second."""
        problem = find_public_access(first, record.region)
        target = record.config.backup.copy_to
        if problem is None and target is not None:
            # An unreachable second bucket is reported separately, as missing copies.
            with suppress(WdripError):
                second = self._clients.second_bucket(record.provider, target)
                problem = find_public_access(second, target.region or record.region)
        return str(problem or "")


async def _back_up_for_deltas(
    client: Client, record: ClusterRecord, schedule: ScheduleDescription | None, timeline: Timeline
) -> None:
    """Start a backup if the continuous backup needs a new snapshot, and the backup schedule is active."""
    if schedule is None or schedule.schedule.state.paused:
        return
    action, policy = schedule.schedule.action, record.config.backup
    if isinstance(action, ScheduleActionStartWorkflow) and needs_snapshot(timeline, policy, clock.now()):
        await start_recording_backup(client, record, action.task_queue)


async def _find_due_backup(
    record: ClusterRecord,
    index: BackupIndex,
    schedule: ScheduleDescription | None,
    attempt: WorkflowExecutionDescription | None,
) -> BackupDue | None:
    """Return the reason to start a backup now, ahead of the schedule; None if no backup is due."""
    if schedule is None or schedule.schedule.state.paused:
        return None
    now = clock.now()
    attempted_at = None
    if attempt is not None and attempt.status is WorkflowExecutionStatus.RUNNING:
        attempted_at = now
    # The workflow id contains only the cluster's name, so the run may be an earlier cluster's.
    elif attempt is not None and await attempt.memo_value(names.MEMO_CLUSTER_UID, record.uid) == record.uid:
        attempted_at = attempt.start_time
    scheduled_at = max(schedule.info.created_at, schedule.info.last_updated_at or schedule.info.created_at)
    return find_due_backup(index, record.config.backup, now, scheduled_at, attempted_at)


async def _describe_failure(
    client: Client, attempt: WorkflowExecutionDescription | None, index: BackupIndex
) -> str:
    """Return why the latest backup attempt failed; empty if it did not fail or a good backup followed."""
    if attempt is None or attempt.status not in _UNSUCCESSFUL:
        return ""
    if attempt.close_time is None or _has_backup_after(index, attempt.close_time):
        return ""
    if attempt.status is not WorkflowExecutionStatus.FAILED:
        return f"it was {attempt.status.name.lower().replace('_', ' ')}"
    try:
        await client.get_workflow_handle(attempt.id, run_id=attempt.run_id).result(rpc_timeout=_RPC_TIMEOUT)
    except WorkflowFailureError as error:
        return error.cause.message if isinstance(error.cause, FailureError) else str(error.cause)
    return ""


def _has_backup_after(index: BackupIndex, moment: datetime) -> bool:
    return any(entry.good and entry.uploaded_at > moment for entry in index.entries)


def _record_metrics(cluster: str, health: BackupHealth) -> None:
    """Export the health as a timestamp and a counter, which stay correct with several Temporal workers."""
    meter = activity.metric_meter()
    if health.last_good is not None:
        meter.create_gauge(
            names.METRIC_LAST_GOOD_BACKUP, "When the newest good backup was taken, seconds since 1970", "s"
        ).set(int(health.last_good.timestamp()), {"cluster": cluster})
    if not health.ok:
        meter.create_counter(
            names.METRIC_BACKUP_ALARMS, "Checks that found a cluster's backups not meeting its policy"
        ).add(1, {"cluster": cluster, "reason": health.reason})
