"""The `Backup` workflow: one backup of a cluster. A schedule starts it through `ScheduledBackup`."""

from contextlib import suppress
from datetime import timedelta

from temporalio import workflow
from temporalio.exceptions import FailureError, WorkflowAlreadyStartedError
from temporalio.workflow import ParentClosePolicy

with workflow.unsafe.imports_passed_through():
    from activities.backup.backups import Backups
    from activities.backup.drills import Drills
    from activities.tasks import BackupTask
    from wdrip import names
    from wdrip.models.backup.index import BackupEntry
    from wdrip.models.backup.requests import BackupRequest, CopyRequest, VerifyRequest
    from wdrip.names import Queue
from workflows.backup.copy import CopyBackup
from workflows.backup.verify import VerifyBackup
from workflows.common.failures import plain, reason
from workflows.common.rejections import reject_incomplete
from workflows.common.run_activity import run_activity, wait_for_completion
from workflows.common.visibility import show_details, show_region

OPERATION = "backup"
"""Value of the search attribute `WdripOperation` of these workflows."""

BACKED_UP = "backed_up"
"""Signal of the `Cluster` workflow."""

_LOOK = timedelta(minutes=2)
_TAKE = timedelta(minutes=30)
"""8 GiB, etcd's largest database, at 10 MB/s there and back."""
_RETAIN = timedelta(minutes=10)


@workflow.defn(name="Backup")
class Backup:
    """Takes one backup and removes surplus ones. Its id is derived from the cluster, so two at once are
    one."""

    @workflow.run
    async def run(self, request: BackupRequest) -> BackupEntry:
        """The backup's entry in the index.

        Fails with ApplicationError (InvalidInput: no such cluster, it does not run, or the request does not
        say which cluster of that name it means) or PermanentError.
        """
        show_details(request, OPERATION, f"Backup of {request.cluster} {request.reason}: started")
        try:
            entry = await self._take(request)
        except FailureError as error:
            show_details(
                request, OPERATION, f"Backup of {request.cluster} {request.reason} failed: {reason(error)}"
            )
            raise plain(error) from error
        return entry

    async def _take(self, request: BackupRequest) -> BackupEntry:
        reject_incomplete(request.cluster, request)
        found = await run_activity(
            Backups.find_cluster,
            request,
            summary=f"Read the entry of {request.cluster}",
            deadline=_LOOK,
            queue=Queue.PASSES,
        )
        show_region(found)
        # Whoever takes the cluster over from now on ends this backup.
        request = request.model_copy(update={"epoch": found.epoch})
        entry = await run_activity(
            Backups.take_backup,
            BackupTask(cluster=request.key, reason=request.reason, attempt_id=workflow.info().run_id),
            summary=f"Take a backup of {request.cluster} {request.reason}"[:180],
            deadline=_TAKE,
            queue=Queue.BACKUPS,
        )
        await self._report(request)
        await self._copy(request, entry)
        words = f"Backup {entry.date} of {entry.name} taken: {entry.size} bytes, revision {entry.revision}"
        try:
            retained = await run_activity(
                Backups.retain_backups,
                request.key,
                summary="Remove surplus backups",
                deadline=_RETAIN,
                queue=Queue.BACKUPS,
            )
        except FailureError as error:
            # The backup exists; the next one removes surplus ones.
            show_details(request, OPERATION, f"{words}; older ones could not be removed: {reason(error)}")
            return entry
        words += f"; removed: {', '.join(retained.removed) or 'none'}"
        if retained.lost:
            words += (
                f"; missing from the bucket, although wdrip did not remove them: {', '.join(retained.lost)}"
            )
        if retained.not_understood:
            words += (
                f"; not understood by this version, and left unchanged: {', '.join(retained.not_understood)}"
            )
        show_details(request, OPERATION, words)
        return entry

    async def _copy(self, request: BackupRequest, entry: BackupEntry) -> None:
        """Start the copy into a second bucket, if the policy wants one. While an earlier one still runs, this
        backup gets none."""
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

    async def _report(self, request: BackupRequest) -> None:
        """Signal the cluster's workflow; otherwise its status of the backups would be minutes old."""
        handle = workflow.get_external_workflow_handle(names.cluster_workflow_id(request.cluster))
        try:
            await handle.signal(BACKED_UP)
        except FailureError as error:
            # No workflow keeps the cluster; the backup exists anyway.
            workflow.logger.info("the cluster's workflow could not be signalled: %s", reason(error))


@workflow.defn(name="ScheduledBackup")
class ScheduledBackup:
    """Starts `Backup` unless one is running, and a drill when one is due.

    A schedule gives its workflows ids of their own.
    """

    @workflow.run
    async def run(self, request: BackupRequest) -> str:
        """The date of the backup, or why none was taken.

        A schedule of an earlier version lacks the cluster's uid until the cluster's workflow writes it again.
        """
        show_details(request, OPERATION, f"Backup of {request.cluster} {request.reason}")
        if not request.uid:
            found = await run_activity(
                Backups.find_cluster,
                request,
                summary=f"Read the entry of {request.cluster}",
                deadline=_LOOK,
                queue=Queue.PASSES,
            )
            request = request.model_copy(update={"uid": found.uid})
        try:
            handle = await workflow.start_child_workflow(
                Backup.run,
                request,
                id=names.backup_workflow_id(request.cluster),
                memo={names.MEMO_CLUSTER_UID: request.uid},
                static_summary=f"Backup of {request.cluster}",
            )
        except WorkflowAlreadyStartedError:
            return "a backup is already running"
        entry: BackupEntry = await wait_for_completion(handle)
        await self._drill(request)
        return entry.date

    async def _drill(self, request: BackupRequest) -> None:
        """Start a drill when one is due; it may take longer than the time until the next backup."""
        try:
            date = await run_activity(
                Drills.find_due_drill,
                request,
                summary="Check whether a drill is due",
                deadline=_LOOK,
                queue=Queue.PASSES,
            )
        except FailureError as error:
            # The next backup checks again.
            show_details(request, OPERATION, f"could not check whether a drill is due: {reason(error)}")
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
