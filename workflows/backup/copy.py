"""The `CopyBackup` workflow: it copies a backup into a second bucket."""

from datetime import timedelta

from temporalio import workflow

with workflow.unsafe.imports_passed_through():
    from activities.backup.copies import Copies
    from activities.tasks import CopyTask
    from wdrip.models.backup.requests import CopyRequest
    from wdrip.names import Queue
from workflows.backup.common import (
    RETENTION_DEADLINE,
    show_work,
)
from workflows.common.progress import show_text
from workflows.common.run_activity import run_activity

_COPY_DEADLINE = timedelta(minutes=60)
"""Enough for 8 GiB, etcd's largest database, at 5 MB/s to another region."""


@workflow.defn(name="CopyBackup")
class CopyBackup:
    """Copies one backup, and removes expired copies.

    Separate from `Backup`, so that a slow or failing second bucket never delays the next backup.
    """

    @workflow.run
    async def run(self, request: CopyRequest) -> None:
        """Copy the backup, or fail with PermanentError. A failure does not affect later copies."""
        subject = f"Copy of backup {request.date} of {request.cluster}"
        with show_work(request, subject):
            task = CopyTask(cluster=request.key, date=request.date)
            summary = f"Copy backup {request.date} of {request.cluster} into the second bucket"
            await run_activity(Copies.copy_backup, task, summary, _COPY_DEADLINE, Queue.BACKUPS)
            retained = await run_activity(
                Copies.retain_copies, request.key, "Remove expired copies", RETENTION_DEADLINE, Queue.BACKUPS
            )
        show_text(f"{subject}: done; removed: {', '.join(retained.removed) or 'none'}")
