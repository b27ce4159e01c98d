"""The `VerifyBackup` workflow: it restores a backup as a drill."""

from datetime import timedelta

from temporalio import workflow
from temporalio.exceptions import FailureError

with workflow.unsafe.imports_passed_through():
    from activities.backup.backups import Backups
    from activities.backup.drills import Drills
    from activities.tasks import VerifyTask
    from wdrip.models.backup.requests import BackupRequest, VerifyRequest, VerifyResult
    from wdrip.names import Queue
from workflows.common.failures import plain, reason
from workflows.common.rejections import invalid_request, reject_incomplete
from workflows.common.run_activity import run_activity
from workflows.common.visibility import show_details, show_region

OPERATION = "verify"
"""Value of the search attribute `WdripOperation` of these workflows."""

_LOOK = timedelta(minutes=2)
_RESTORE = timedelta(minutes=90)
"""8 GiB, etcd's largest database, at 10 MB/s: fetched, restored, and read by etcd when it starts. On a
smaller one the machine itself gives up earlier."""


@workflow.defn(name="VerifyBackup")
class VerifyBackup:
    """Restores one backup into a separate etcd on a master, and stores the verdict beside it."""

    @workflow.run
    async def run(self, request: VerifyRequest) -> VerifyResult:
        """The backup with its new verdict, good or bad.

        Fails with ApplicationError (InvalidInput: no such cluster or backup, the cluster does not run, or the
        request does not say which cluster of that name it means) or PermanentError: then nothing new is known
        of the backup.
        """
        subject = f"Drill with {_named(request.date)} of {request.cluster}, {request.reason}"
        show_details(request, OPERATION, f"{subject}: started")
        try:
            verified = await self._verify(request)
        except FailureError as error:
            show_details(request, OPERATION, f"{subject}: failed: {reason(error)}")
            raise plain(error) from error
        entry = verified.entry
        outcome = "it restores" if entry.good else f"it is bad: {entry.rejection}"
        words = f"Drill with {_named(entry.date)} of {request.cluster}, {request.reason}: {outcome}"
        show_details(
            request, OPERATION, f"{words}; {verified.mended}, and was repaired" if verified.mended else words
        )
        return verified

    async def _verify(self, request: VerifyRequest) -> VerifyResult:
        reject_incomplete(request.cluster, request)
        if request.model_extra:
            known = ", ".join(VerifyRequest.model_fields)
            raise invalid_request(", ".join(request.model_extra), "is unknown", f"known are: {known}")
        asked = BackupRequest(**request.model_dump(exclude={"date"}))
        found = await run_activity(
            Backups.find_cluster,
            asked,
            summary=f"Read the entry of {request.cluster}",
            deadline=_LOOK,
            queue=Queue.PASSES,
        )
        show_region(found)
        request = request.model_copy(update={"epoch": found.epoch})
        return await run_activity(
            Drills.verify_backup,
            VerifyTask(cluster=request.key, date=request.date),
            summary=f"Restore {_named(request.date)} of {request.cluster} as a drill",
            deadline=_RESTORE,
            queue=Queue.BACKUPS,
        )


def _named(date: str) -> str:
    return f"backup {date}" if date else "the newest backup"
