"""The `VerifyBackup` workflow: a drill, which tests that a backup can be restored."""

from datetime import timedelta

from temporalio import workflow
from temporalio.exceptions import FailureError

with workflow.unsafe.imports_passed_through():
    from activities.backup.drills import Drills
    from activities.tasks import VerifyTask
    from wdrip.models.backup.requests import BackupRequest, VerifyRequest, VerifyResult
    from wdrip.models.cluster.matching import find_missing_field
    from wdrip.names import Queue
from workflows.backup.common import find_cluster, show_details, show_region
from workflows.common.failures import describe_failure, unwrap
from workflows.common.rejections import invalid_request, reject_if
from workflows.common.run_activity import run_activity

OPERATION = "verify"
"""The value of the search attribute `WdripOperation`."""

_RESTORE_DEADLINE = timedelta(minutes=90)
"""Enough for 8 GiB, etcd's largest database, to be downloaded, restored and loaded at 10 MB/s. For a
smaller one, the script on the machine times out earlier."""


@workflow.defn(name="VerifyBackup")
class VerifyBackup:
    """Restores one backup into a separate etcd on a master, and stores the result with the backup."""

    @workflow.run
    async def run(self, request: VerifyRequest) -> VerifyResult:
        """Return the backup with its new verification result, good or bad.

        Fails with ApplicationError (InvalidInput: no such cluster or backup, the cluster is not running, or
        the request does not say which cluster of that name it means) or PermanentError: the backup is then
        neither good nor bad.
        """
        subject = f"Drill with {_describe_backup(request.date)} of {request.cluster}, {request.reason}"
        show_details(request, OPERATION, f"{subject}: started")
        try:
            verified = await self._verify(request)
        except FailureError as error:
            show_details(request, OPERATION, f"{subject}: failed: {describe_failure(error)}")
            raise unwrap(error) from error
        entry = verified.entry
        outcome = "it restores" if entry.good else f"it is bad: {entry.rejection}"
        details = (
            f"Drill with {_describe_backup(entry.date)} of {request.cluster}, {request.reason}: {outcome}"
        )
        show_details(
            request,
            OPERATION,
            f"{details}; {verified.mended}, and was repaired" if verified.mended else details,
        )
        return verified

    async def _verify(self, request: VerifyRequest) -> VerifyResult:
        reject_if(find_missing_field(request.cluster, request))
        if request.model_extra:
            known = ", ".join(VerifyRequest.model_fields)
            raise invalid_request(
                ", ".join(request.model_extra), "is unknown", f"the known fields are: {known}"
            )
        lookup = BackupRequest(**request.model_dump(exclude={"date"}))
        cluster = await find_cluster(lookup)
        show_region(cluster.region)
        request = request.model_copy(update={"epoch": cluster.epoch})
        return await run_activity(
            Drills.verify_backup,
            VerifyTask(cluster=request.key, date=request.date),
            f"Restore {_describe_backup(request.date)} of {request.cluster} as a drill",
            _RESTORE_DEADLINE,
            Queue.BACKUPS,
        )


def _describe_backup(date: str) -> str:
    return f"backup {date}" if date else "the newest backup"
