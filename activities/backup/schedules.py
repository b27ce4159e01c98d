"""Manages the Temporal schedule that backs up a cluster."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import timedelta
from typing import Any

from temporalio import activity
from temporalio.api.common.v1 import Payload
from temporalio.client import (
    Client,
    Schedule,
    ScheduleActionStartWorkflow,
    ScheduleAlreadyRunningError,
    ScheduleDescription,
    ScheduleIntervalSpec,
    ScheduleOverlapPolicy,
    SchedulePolicy,
    ScheduleSpec,
    ScheduleState,
    ScheduleUpdate,
    ScheduleUpdateInput,
    WorkflowExecutionDescription,
    WorkflowExecutionStatus,
)
from temporalio.common import WorkflowIDReusePolicy
from temporalio.exceptions import WorkflowAlreadyStartedError
from temporalio.service import RPCError, RPCStatusCode

from activities.store.records import read_record
from activities.support.clients import ActivityGroup
from activities.tasks import RecoverTask
from wdrip import names
from wdrip.errors import PermanentError
from wdrip.models.backup.index import BackupPurpose
from wdrip.models.backup.requests import MEMO_FIRST_BACKUP, BackupRequest
from wdrip.models.cluster.record import ClusterKey, ClusterRecord
from wdrip.models.cluster.reference import NAMESPACE_HINT
from wdrip.planning.backup.schedule import build_backup_spec

WORKFLOW = "ScheduledBackup"
"""The workflow that a schedule starts. Referenced by name, because activities must not import workflows."""

_RECOVERY_NOTE_PREFIX = "paused by recovery "

_RPC_TIMEOUT = timedelta(seconds=10)


class BackupSchedules(ActivityGroup):
    """Manages schedules. These activities are asynchronous, because Temporal's client is.

    A schedule's id contains only the cluster's name. The schedule of another provider's cluster with the same
    name is never changed.
    """

    @activity.defn
    async def schedule_backups(self, cluster: ClusterKey) -> None:
        """Create or update the cluster's schedule.

        A user's pause is preserved, with its note. A recovery's pause is ended: the caller knows that no
        recovery is running. Raises PermanentError if another provider's cluster uses the schedule id.
        """
        record = await asyncio.to_thread(read_record, self._clients, cluster)
        client = activity.client()
        schedule_id = names.backup_schedule_id(record.name)
        schedule = _build_schedule(record, activity.info().task_queue)
        try:
            await client.create_schedule(schedule_id, schedule, rpc_timeout=_RPC_TIMEOUT)
        except ScheduleAlreadyRunningError:
            if await find_schedule(client, cluster) is None:
                raise PermanentError(
                    f"schedule {schedule_id} backs up another provider's cluster; {NAMESPACE_HINT}"
                ) from None

            def build_update(existing: ScheduleUpdateInput) -> ScheduleUpdate:
                old_state = existing.description.schedule.state
                if old_state.paused and not is_paused_by_recovery(existing.description):
                    schedule.state.paused, schedule.state.note = True, old_state.note
                return ScheduleUpdate(schedule)

            await client.get_schedule_handle(schedule_id).update(build_update, rpc_timeout=_RPC_TIMEOUT)

    @activity.defn
    async def start_first_backup(self, cluster: ClusterKey) -> None:
        """Start a new cluster's first backup, unless a backup is running. Does not wait for it."""
        record = await asyncio.to_thread(read_record, self._clients, cluster)
        with suppress(WorkflowAlreadyStartedError):
            await activity.client().start_workflow(
                "Backup",
                _build_request(record).model_copy(update={"reason": "after its creation"}),
                id=names.backup_workflow_id(record.name),
                task_queue=activity.info().task_queue,
                memo={names.MEMO_CLUSTER_UID: record.uid, MEMO_FIRST_BACKUP: True},
                static_summary=f"First backup of {record.name}",
                rpc_timeout=_RPC_TIMEOUT,
            )

    @activity.defn
    async def restart_backups(self, cluster: ClusterKey) -> None:
        """Start the overdue backup, and recreate the schedule that missed it, unless it is paused.

        A stuck schedule may ignore a trigger and an update, so it is bypassed and deleted.
        """
        client = activity.client()
        existing = await find_schedule(client, cluster)
        if existing is not None and existing.schedule.state.paused:
            return
        record = await asyncio.to_thread(read_record, self._clients, cluster)
        with suppress(WorkflowAlreadyStartedError):
            await client.start_workflow(
                WORKFLOW,
                _build_request(record).model_copy(update={"reason": "that was overdue"}),
                # The time makes the id the same for a retry, but different from an earlier, stuck run.
                id=f"{names.backup_workflow_id(record.name)}/overdue-{activity.info().scheduled_time:%FT%TZ}",
                task_queue=activity.info().task_queue,
                id_reuse_policy=WorkflowIDReusePolicy.REJECT_DUPLICATE,
                static_summary=f"Overdue backup of {record.name}",
                rpc_timeout=_RPC_TIMEOUT,
            )
        if existing is not None:
            with _ignore_not_found():
                await client.get_schedule_handle(existing.id).delete(rpc_timeout=_RPC_TIMEOUT)
        await self.schedule_backups(cluster)

    @activity.defn
    async def pause_backups(self, task: RecoverTask) -> None:
        """Pause the schedule for a recovery. A schedule that is already paused keeps its note."""
        existing = await find_schedule(activity.client(), task.cluster)
        if existing is not None and not existing.schedule.state.paused:
            handle = activity.client().get_schedule_handle(existing.id)
            await handle.pause(note=_recovery_note(task), rpc_timeout=_RPC_TIMEOUT)

    @activity.defn
    async def resume_backups(self, task: RecoverTask) -> None:
        """Resume the schedule if this recovery paused it, or create it if it is missing."""
        existing = await find_schedule(activity.client(), task.cluster)
        if existing is None:
            await self.schedule_backups(task.cluster)
            return
        state = existing.schedule.state
        if state.paused and state.note == _recovery_note(task):
            record = await asyncio.to_thread(read_record, self._clients, task.cluster)
            note = build_backup_spec(record.name, record.config.backup).note
            await (
                activity.client()
                .get_schedule_handle(existing.id)
                .unpause(note=note, rpc_timeout=_RPC_TIMEOUT)
            )

    @activity.defn
    async def unschedule_backups(self, record: ClusterRecord) -> None:
        """Delete the cluster's schedule, unless it belongs to a later cluster with the same name.

        A first backup that is still running is terminated: without its machine it would retry for half an
        hour, and block the backups of the next cluster with that name.
        """
        await _end_first_backup(activity.client(), record)
        existing = await find_schedule(activity.client(), record.key)
        if existing is None:
            return
        request = await _read_request(activity.client(), existing)
        # Schedules written by earlier versions have no uid.
        if request.get("uid") not in (None, "", record.uid):
            return
        handle = activity.client().get_schedule_handle(existing.id)
        with _ignore_not_found():
            await handle.delete(rpc_timeout=_RPC_TIMEOUT)


@contextmanager
def _ignore_not_found() -> Iterator[None]:
    try:
        yield
    except RPCError as error:
        if error.status is not RPCStatusCode.NOT_FOUND:
            raise


async def find_attempt(client: Client, cluster: str) -> WorkflowExecutionDescription | None:
    """Return the latest `Backup` workflow for this cluster name, or None."""
    with _ignore_not_found():
        handle = client.get_workflow_handle(names.backup_workflow_id(cluster))
        return await handle.describe(rpc_timeout=_RPC_TIMEOUT)
    return None


async def _end_first_backup(client: Client, record: ClusterRecord) -> None:
    """Terminate this cluster's first backup if it is still running."""
    attempt = await find_attempt(client, record.name)
    if attempt is None or attempt.status is not WorkflowExecutionStatus.RUNNING:
        return
    memo = await attempt.memo()
    if memo.get(MEMO_FIRST_BACKUP) and memo.get(names.MEMO_CLUSTER_UID) == record.uid:
        with _ignore_not_found():
            await client.get_workflow_handle(attempt.id, run_id=attempt.run_id).terminate(
                reason="the cluster's backups have ended", rpc_timeout=_RPC_TIMEOUT
            )


async def start_recording_backup(client: Client, record: ClusterRecord, task_queue: str) -> None:
    """Start a backup from which the deltas can continue, unless one is running. Does not wait for it."""
    with suppress(WorkflowAlreadyStartedError):
        await client.start_workflow(
            "Backup",
            _build_request(record).model_copy(update={"reason": "as a base for continuous backup"}),
            id=names.backup_workflow_id(record.name),
            task_queue=task_queue,
            # With this memo, a user's later request takes a new backup instead of reusing this one.
            memo={names.MEMO_CLUSTER_UID: record.uid, MEMO_FIRST_BACKUP: True},
            static_summary=f"Base backup of {record.name}",
            rpc_timeout=_RPC_TIMEOUT,
        )


async def find_schedule(client: Client, cluster: ClusterKey) -> ScheduleDescription | None:
    """Return the cluster's schedule; None if there is none, or if it belongs to another provider."""
    handle = client.get_schedule_handle(names.backup_schedule_id(cluster.name))
    with _ignore_not_found():
        description = await handle.describe(rpc_timeout=_RPC_TIMEOUT)
        provider = (await _read_request(client, description)).get("provider", cluster.provider)
        if provider == cluster.provider:
            return description
    return None


def is_paused_by_recovery(description: ScheduleDescription) -> bool:
    """True if a recovery paused the schedule. Such a pause does not expire when the recovery ends."""
    state = description.schedule.state
    return state.paused and (state.note or "").startswith(_RECOVERY_NOTE_PREFIX)


async def is_current(client: Client, description: ScheduleDescription, record: ClusterRecord) -> bool:
    """True if the schedule matches the policy, and has the request that this version would write."""
    # The action's summary describes the policy. The SDK may return it as an encoded Payload.
    summary = getattr(description.schedule.action, "static_summary", None)
    if isinstance(summary, Payload):
        (summary,) = await client.data_converter.decode([summary], [str])
    if summary != build_backup_spec(record.name, record.config.backup).note:
        return False
    return await _read_request(client, description) == _build_request(record).model_dump(mode="json")


async def _read_request(client: Client, description: ScheduleDescription) -> dict[str, Any]:
    """Return the schedule's request without validating it: another version may have written it."""
    action = description.schedule.action
    if not isinstance(action, ScheduleActionStartWorkflow) or not action.args:
        return {}
    request: dict[str, Any] = (await client.data_converter.decode(action.args, [dict]))[0]
    return request


def _build_request(record: ClusterRecord) -> BackupRequest:
    ref = record.ref().model_dump()
    full_drills = record.config.backup.full_drill_every_seconds is not None
    return BackupRequest(
        cluster=record.name,
        reason="on schedule",
        purpose=BackupPurpose.ROUTINE,
        epoch=record.epoch,
        full_drills=full_drills,
        **ref,
    )


def _recovery_note(task: RecoverTask) -> str:
    """Return the note that shows which recovery has paused a schedule."""
    return _RECOVERY_NOTE_PREFIX + task.attempt_id


def _build_schedule(record: ClusterRecord, task_queue: str) -> Schedule:
    spec = build_backup_spec(record.name, record.config.backup)
    intervals = [ScheduleIntervalSpec(every=spec.interval, offset=spec.offset)] if spec.interval else []
    return Schedule(
        action=ScheduleActionStartWorkflow(
            WORKFLOW,
            _build_request(record),
            id=f"{names.backup_workflow_id(record.name)}/scheduled",
            task_queue=task_queue,
            static_summary=spec.note,
        ),
        spec=ScheduleSpec(intervals=intervals, cron_expressions=spec.crons),
        policy=SchedulePolicy(overlap=ScheduleOverlapPolicy.SKIP, catchup_window=spec.catch_up),
        state=ScheduleState(note=spec.note),
    )
