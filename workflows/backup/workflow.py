"""The `Backup` workflow: one backup of a cluster. A schedule starts it through `ScheduledBackup`."""

from contextlib import suppress
from datetime import timedelta

from temporalio import workflow
from temporalio.exceptions import FailureError, WorkflowAlreadyStartedError
from temporalio.workflow import ParentClosePolicy

with workflow.unsafe.imports_passed_through():
    from activities.backup.backups import Backups
    from activities.backup.drills import Drills
    from activities.sandbox.drills import FullDrillStages
    from activities.tasks import BackupTask
    from wdrip import names
    from wdrip.models.backup.index import BackupEntry, BackupPurpose
    from wdrip.models.backup.requests import BackupRequest, CopyRequest, VerifyRequest
    from wdrip.models.cluster.reference import find_missing_field
    from wdrip.models.sandbox.drill import FullDrillRequest
    from wdrip.names import Queue
from workflows.backup.common import (
    READ_DEADLINE,
    RETENTION_DEADLINE,
    find_cluster,
    find_epoch,
    show_start,
    show_work,
)
from workflows.backup.copy import CopyBackup
from workflows.backup.verify import VerifyBackup
from workflows.common.events import record_operation
from workflows.common.failures import describe_failure, reject_if
from workflows.common.progress import show_text
from workflows.common.run_activity import MAX_SUMMARY_LENGTH, run_activity, wait_for_completion
from workflows.sandbox.drill import FullDrill

BACKED_UP = "backed_up"
"""A signal of the `Cluster` workflow."""

_TAKE_DEADLINE = timedelta(minutes=30)
"""Enough for 8 GiB, etcd's largest database, to be uploaded and read back at 10 MB/s."""


@workflow.defn(name="Backup")
class Backup:
    """Takes one backup and removes expired ones. Its id names the cluster, so only one runs at a time."""

    @workflow.run
    async def run(self, request: BackupRequest) -> BackupEntry:
        """Return the backup's entry in the index.

        Fails with ApplicationError (InvalidInput: no such cluster, it is not running, or the request does not
        say which cluster of that name it means) or PermanentError.
        """
        with show_work(request, f"Backup of {request.cluster} {request.reason}"):
            reject_if(find_missing_field(request.cluster, request))
            request = request.model_copy(update={"epoch": await find_epoch(request)})
            task = BackupTask(
                cluster=request.key,
                reason=request.reason,
                attempt_id=workflow.info().run_id,
                purpose=request.purpose,
            )
            summary = f"Take a backup of {request.cluster} {request.reason}"[:MAX_SUMMARY_LENGTH]
            try:
                entry = await run_activity(Backups.take_backup, task, summary, _TAKE_DEADLINE, Queue.BACKUPS)
            except FailureError as error:
                await self._record(request, "etcd", describe_failure(error))
                raise
            await self._record(request, f"etcd to {entry.date}")
            await self._signal_cluster(request)
            await self._start_copy(request, entry)
        taken = f"Backup {entry.date} of {entry.name} taken: {entry.size} bytes, revision {entry.revision}"
        show_text(f"{taken}; {await self._apply_retention(request)}")
        return entry

    async def _record(self, request: BackupRequest, subject: str, failure: str = "") -> None:
        """Add a manual backup to the history. The condition `BackedUp` reports scheduled backups."""
        info, by = workflow.info(), request.requested_by
        if info.parent is None:
            await record_operation(
                request.key, "backup", subject, request.reason, info.start_time, failure, by=by
            )

    async def _apply_retention(self, request: BackupRequest) -> str:
        """Remove expired backups, and describe the result. After a failure, the next backup tries again."""
        try:
            result = await run_activity(
                Backups.retain_backups, request.key, "Remove old backups", RETENTION_DEADLINE, Queue.BACKUPS
            )
        except FailureError as error:
            return f"older backups could not be removed: {describe_failure(error)}"
        parts = {
            "removed": result.removed or ("none",),
            "missing from the bucket, although wdrip did not remove them": result.lost,
            "not understood by this version, and left unchanged": result.not_understood,
        }
        return "; ".join(f"{label}: {', '.join(dates)}" for label, dates in parts.items() if dates)

    async def _start_copy(self, request: BackupRequest, entry: BackupEntry) -> None:
        """Start the copy into a second bucket, if the policy wants one. If an earlier copy is still running,
        this backup is not copied."""
        if entry.second_copy is None or entry.second_copy.copied_at is not None:
            return
        with suppress(WorkflowAlreadyStartedError):
            await workflow.start_child_workflow(
                CopyBackup.run,
                CopyRequest(**{**dict(request), "date": entry.date}),
                id=names.copy_workflow_id(request.cluster),
                memo={names.MEMO_CLUSTER_UID: request.uid},
                static_summary=f"Copy of backup {entry.date} of {request.cluster}",
                parent_close_policy=ParentClosePolicy.ABANDON,
            )

    async def _signal_cluster(self, request: BackupRequest) -> None:
        """Tell the cluster's workflow about the new backup, which it would otherwise notice minutes later."""
        handle = workflow.get_external_workflow_handle(names.cluster_workflow_id(request.cluster))
        try:
            await handle.signal(BACKED_UP)
        except FailureError as error:
            # The cluster is unmanaged; the backup exists anyway.
            workflow.logger.info("the cluster's workflow could not be signalled: %s", describe_failure(error))


@workflow.defn(name="ScheduledBackup")
class ScheduledBackup:
    """Starts `Backup` unless one is running, and a drill when one is due.

    It exists because a schedule adds a timestamp to the workflow id, so the id cannot act as a lock.
    """

    @workflow.run
    async def run(self, request: BackupRequest) -> str:
        """Return the date of the backup, or why none was taken.

        A schedule from an older version lacks the cluster's uid until the cluster's workflow rewrites it.
        """
        show_start(request, f"Backup of {request.cluster} {request.reason}")
        if not request.uid:
            request = request.model_copy(update={"uid": (await find_cluster(request)).uid})
        try:
            handle = await workflow.start_child_workflow(
                Backup.run,
                request.model_copy(update={"purpose": BackupPurpose.ROUTINE}),
                id=names.backup_workflow_id(request.cluster),
                memo={names.MEMO_CLUSTER_UID: request.uid},
                static_summary=f"Backup of {request.cluster}",
            )
        except WorkflowAlreadyStartedError:
            return "a backup is already running"
        entry: BackupEntry = await wait_for_completion(handle)
        await self._start_due_drill(request)
        if request.full_drills:
            await self._start_due_full_drill(request)
        return entry.date

    async def _start_due_drill(self, request: BackupRequest) -> None:
        """Start a drill when one is due, without waiting: it may outlast the next backup."""
        try:
            date = await run_activity(
                Drills.find_due_drill, request, "Check whether a drill is due", READ_DEADLINE, Queue.PASSES
            )
        except FailureError as error:
            # The next backup checks again.
            show_text(f"could not check whether a drill is due: {describe_failure(error)}")
            return
        if not date:
            return
        with suppress(WorkflowAlreadyStartedError):
            await workflow.start_child_workflow(
                VerifyBackup.run,
                VerifyRequest(**{**dict(request), "reason": "on schedule", "date": date}),
                id=names.verify_workflow_id(request.cluster),
                memo={names.MEMO_CLUSTER_UID: request.uid},
                static_summary=f"Drill with backup {date} of {request.cluster}",
                parent_close_policy=ParentClosePolicy.ABANDON,
            )

    async def _start_due_full_drill(self, request: BackupRequest) -> None:
        summary = "Check whether a full drill is due"
        try:
            check = FullDrillStages.check_full_drill_due
            is_due = await run_activity(check, request, summary, READ_DEADLINE, Queue.PASSES)
            if is_due:
                await workflow.start_child_workflow(
                    FullDrill.run,
                    FullDrillRequest(**{**dict(request), "reason": "on schedule"}),
                    id=names.full_drill_workflow_id(request.cluster),
                    memo={names.MEMO_CLUSTER_UID: request.uid},
                    static_summary=f"Full drill with a backup of {request.cluster}",
                    parent_close_policy=ParentClosePolicy.ABANDON,
                )
        except FailureError as error:
            # The next backup checks again.
            show_text(f"no full drill was started: {describe_failure(error)}")
