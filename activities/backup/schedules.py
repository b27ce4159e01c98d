"""The Temporal schedule by which a cluster is backed up."""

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
from activities.support.clients import Clients
from activities.tasks import RecoverTask
from wdrip import names
from wdrip.errors import PermanentError
from wdrip.models.backup.requests import MEMO_FIRST_BACKUP, BackupRequest
from wdrip.models.cluster.matching import NAMESPACE_HINT
from wdrip.models.cluster.record import ClusterKey, ClusterRecord
from wdrip.planning.backup.schedule import build_backup_spec

WORKFLOW = "ScheduledBackup"
"""The workflow that a schedule starts; addressed by name, since workflows are a layer above activities."""

_BY_RECOVERY = "paused by recovery "
"""Beginning of the note of a schedule that a recovery paused."""

_CALL = timedelta(seconds=10)


class BackupSchedules:
    """Makes and removes schedules. Asynchronous, unlike other activities, because Temporal's client is.

    A schedule's id contains only the cluster's name; one that backs up another provider's cluster of that
    name is never touched.
    """

    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    @activity.defn
    async def schedule_backups(self, cluster: ClusterKey) -> None:
        """Create or update the cluster's schedule. A person's pause stays, with its note. One that a recovery
        made ends: the caller knows that none is running.

        Raises PermanentError when the id is taken by the schedule of another provider's cluster.
        """
        record = await asyncio.to_thread(read_record, self._clients, cluster)
        client = activity.client()
        schedule_id = names.backup_schedule_id(record.name)
        schedule = _schedule(record, activity.info().task_queue)
        try:
            await client.create_schedule(schedule_id, schedule, rpc_timeout=_CALL)
        except ScheduleAlreadyRunningError:
            if await find_schedule(client, cluster) is None:
                raise PermanentError(
                    f"schedule {schedule_id} backs up another provider's cluster; {NAMESPACE_HINT}"
                ) from None

            def updated(found: ScheduleUpdateInput) -> ScheduleUpdate:
                before = found.description.schedule.state
                if before.paused and not is_paused_by_recovery(found.description):
                    schedule.state.paused, schedule.state.note = True, before.note
                return ScheduleUpdate(schedule)

            await client.get_schedule_handle(schedule_id).update(updated, rpc_timeout=_CALL)

    @activity.defn
    async def start_first_backup(self, cluster: ClusterKey) -> None:
        """Start a new cluster's first backup, unless a backup is running. Does not wait for it."""
        record = await asyncio.to_thread(read_record, self._clients, cluster)
        with suppress(WorkflowAlreadyStartedError):
            await activity.client().start_workflow(
                "Backup",
                _request(record).model_copy(update={"reason": "after its creation"}),
                id=names.backup_workflow_id(record.name),
                task_queue=activity.info().task_queue,
                memo={names.MEMO_CLUSTER_UID: record.uid, MEMO_FIRST_BACKUP: True},
                static_summary=f"First backup of {record.name}",
                rpc_timeout=_CALL,
            )

    @activity.defn
    async def restart_backups(self, cluster: ClusterKey) -> None:
        """Start the overdue backup, and replace the schedule that did not. A paused one is left alone.

        The backup does not go through the schedule, and the schedule is deleted rather than updated: one that
        is stuck may ignore both a trigger and an update.
        """
        client = activity.client()
        found = await find_schedule(client, cluster)
        if found is not None and found.schedule.state.paused:
            return
        record = await asyncio.to_thread(read_record, self._clients, cluster)
        with suppress(WorkflowAlreadyStartedError):
            await client.start_workflow(
                WORKFLOW,
                _request(record).model_copy(update={"reason": "that was overdue"}),
                # A retry has the same id; a stuck run of an earlier restart does not.
                id=f"{names.backup_workflow_id(record.name)}/overdue-{activity.info().scheduled_time:%FT%TZ}",
                task_queue=activity.info().task_queue,
                id_reuse_policy=WorkflowIDReusePolicy.REJECT_DUPLICATE,
                static_summary=f"Overdue backup of {record.name}",
                rpc_timeout=_CALL,
            )
        if found is not None:
            with _ignore_not_found():
                await client.get_schedule_handle(found.id).delete(rpc_timeout=_CALL)
        await self.schedule_backups(cluster)

    @activity.defn
    async def pause_backups(self, task: RecoverTask) -> None:
        """Pause the schedule for a recovery; one that somebody else paused is left unchanged."""
        found = await find_schedule(activity.client(), task.cluster)
        if found is not None and not found.schedule.state.paused:
            handle = activity.client().get_schedule_handle(found.id)
            await handle.pause(note=_recovery_note(task), rpc_timeout=_CALL)

    @activity.defn
    async def resume_backups(self, task: RecoverTask) -> None:
        """Resume the schedule that this recovery paused; a missing one is created again."""
        found = await find_schedule(activity.client(), task.cluster)
        if found is None:
            await self.schedule_backups(task.cluster)
            return
        state = found.schedule.state
        if state.paused and state.note == _recovery_note(task):
            record = await asyncio.to_thread(read_record, self._clients, task.cluster)
            note = build_backup_spec(record.name, record.config.backup).note
            await activity.client().get_schedule_handle(found.id).unpause(note=note, rpc_timeout=_CALL)

    @activity.defn
    async def unschedule_backups(self, record: ClusterRecord) -> None:
        """Delete the cluster's schedule; a missing one, or one of a later cluster, counts as deleted.

        A first backup that is still running is ended: it would retry for half an hour without its machine,
        and block the backups of the next cluster of that name.
        """
        await _end_first_backup(activity.client(), record)
        found = await find_schedule(activity.client(), record.key)
        if found is None:
            return
        # A schedule of an earlier version has no uid.
        if (await _asked(activity.client(), found)).get("uid") not in (None, "", record.uid):
            return
        handle = activity.client().get_schedule_handle(found.id)
        with _ignore_not_found():
            await handle.delete(rpc_timeout=_CALL)


@contextmanager
def _ignore_not_found() -> Iterator[None]:
    try:
        yield
    except RPCError as error:
        if error.status is not RPCStatusCode.NOT_FOUND:
            raise


async def find_attempt(client: Client, cluster: str) -> WorkflowExecutionDescription | None:
    """The latest `Backup` workflow of a cluster of that name; None if Temporal has none."""
    with _ignore_not_found():
        return await client.get_workflow_handle(names.backup_workflow_id(cluster)).describe(rpc_timeout=_CALL)
    return None


async def _end_first_backup(client: Client, record: ClusterRecord) -> None:
    found = await find_attempt(client, record.name)
    if found is None or found.status is not WorkflowExecutionStatus.RUNNING:
        return
    memo = await found.memo()
    if memo.get(MEMO_FIRST_BACKUP) and memo.get(names.MEMO_CLUSTER_UID) == record.uid:
        with _ignore_not_found():
            await client.get_workflow_handle(found.id, run_id=found.run_id).terminate(
                reason="the cluster's backups have ended", rpc_timeout=_CALL
            )


async def find_schedule(client: Client, cluster: ClusterKey) -> ScheduleDescription | None:
    """The cluster's schedule; None when there is none, or when the one with that id belongs to another
    provider."""
    handle = client.get_schedule_handle(names.backup_schedule_id(cluster.name))
    try:
        found = await handle.describe(rpc_timeout=_CALL)
    except RPCError as error:
        if error.status is not RPCStatusCode.NOT_FOUND:
            raise
        return None
    provider = (await _asked(client, found)).get("provider", cluster.provider)
    return found if provider == cluster.provider else None


def is_paused_by_recovery(found: ScheduleDescription) -> bool:
    """Whether a recovery paused the schedule; after its end nobody else resumes it."""
    state = found.schedule.state
    return state.paused and (state.note or "").startswith(_BY_RECOVERY)


async def is_current(client: Client, found: ScheduleDescription, record: ClusterRecord) -> bool:
    """Whether the schedule is as `schedule_backups` would write it now: an earlier version wrote another
    request, and the policy may have changed."""
    summary = getattr(found.schedule.action, "static_summary", None)
    said = await client.data_converter.decode([summary], [str]) if isinstance(summary, Payload) else [summary]
    if said != [build_backup_spec(record.name, record.config.backup).note]:
        return False
    return await _asked(client, found) == _request(record).model_dump(mode="json")


async def _asked(client: Client, found: ScheduleDescription) -> dict[str, Any]:
    """The schedule's request; read raw, since another version may have written it."""
    action = found.schedule.action
    if not isinstance(action, ScheduleActionStartWorkflow) or not action.args:
        return {}
    asked: dict[str, Any] = (await client.data_converter.decode(action.args, [dict]))[0]
    return asked


def _request(record: ClusterRecord) -> BackupRequest:
    ref = record.ref().model_dump()
    return BackupRequest(cluster=record.name, reason="on schedule", epoch=record.epoch, **ref)


def _recovery_note(task: RecoverTask) -> str:
    return _BY_RECOVERY + task.attempt_id


def _schedule(record: ClusterRecord, task_queue: str) -> Schedule:
    spec = build_backup_spec(record.name, record.config.backup)
    intervals = [ScheduleIntervalSpec(every=spec.interval, offset=spec.offset)] if spec.interval else []
    return Schedule(
        action=ScheduleActionStartWorkflow(
            WORKFLOW,
            _request(record),
            id=f"{names.backup_workflow_id(record.name)}/scheduled",
            task_queue=task_queue,
            static_summary=spec.note,
        ),
        spec=ScheduleSpec(intervals=intervals, cron_expressions=spec.crons),
        policy=SchedulePolicy(overlap=ScheduleOverlapPolicy.SKIP, catchup_window=spec.catch_up),
        state=ScheduleState(note=spec.note),
    )
