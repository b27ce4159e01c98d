"""The `CopyBackup` workflow: it copies a backup into a second bucket."""

from datetime import timedelta

from temporalio import workflow
from temporalio.exceptions import FailureError

with workflow.unsafe.imports_passed_through():
    from activities.backup.copies import Copies
    from activities.tasks import CopyTask
    from wdrip.models.backup.requests import CopyRequest
    from wdrip.names import Queue
from workflows.common.failures import plain, reason
from workflows.common.run_activity import run_activity
from workflows.common.visibility import show_details

OPERATION = "copy"
"""Value of the search attribute `WdripOperation` of these workflows."""

_COPY = timedelta(minutes=60)
"""8 GiB, etcd's largest database, at 5 MB/s to another region."""
_RETAIN = timedelta(minutes=10)


@workflow.defn(name="CopyBackup")
class CopyBackup:
    """Copies one backup, and removes surplus copies.

    Separate from `Backup`, so that a slow or failing second bucket never delays the next backup.
    """

    @workflow.run
    async def run(self, request: CopyRequest) -> None:
        """Fails with PermanentError when the backup could not be copied; the next backup is copied again."""
        subject = f"Copy of backup {request.date} of {request.cluster}"
        show_details(request, OPERATION, f"{subject}: started")
        try:
            await run_activity(
                Copies.copy_backup,
                CopyTask(cluster=request.key, date=request.date),
                summary=f"Copy backup {request.date} of {request.cluster} into the second bucket",
                deadline=_COPY,
                queue=Queue.BACKUPS,
            )
            retained = await run_activity(
                Copies.retain_copies,
                request.key,
                summary="Remove surplus copies",
                deadline=_RETAIN,
                queue=Queue.BACKUPS,
            )
        except FailureError as error:
            show_details(request, OPERATION, f"{subject}: failed: {reason(error)}")
            raise plain(error) from error
        show_details(request, OPERATION, f"{subject}: done; removed: {', '.join(retained.removed) or 'none'}")
