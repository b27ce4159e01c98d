"""The `VerifyBackup` workflow: a drill, which tests that a backup can be restored."""

from datetime import timedelta

from temporalio import workflow

with workflow.unsafe.imports_passed_through():
    from activities.backup.drills import Drills
    from activities.tasks import VerifyTask
    from wdrip.models.backup.requests import BackupRequest, VerifyRequest, VerifyResult
    from wdrip.models.cluster.reference import find_missing_field
    from wdrip.names import Queue
from workflows.backup.common import (
    find_epoch,
    show_work,
)
from workflows.common.events import record_operation
from workflows.common.failures import invalid_request, reject_if
from workflows.common.progress import show_text
from workflows.common.run_activity import run_activity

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
        started = workflow.now()
        with show_work(request, _describe_drill(request, request.date)):
            result = await self._verify(request)
        outcome = "it restores" if result.entry.good else f"the backup is bad: {result.entry.rejection}"
        proof = result.entry.delta_proof
        if proof:
            outcome += f"; {proof.describe()}"
        if result.mended:
            outcome += f"; {result.mended}, and was repaired"
        show_text(f"{_describe_drill(request, result.entry.date)}: {outcome}")
        bad_deltas = proof.describe() if proof and proof.failed else ""
        # The condition `BackedUp` reports the scheduled drills of snapshots.
        if request.reason != "on schedule" or bad_deltas:
            subject, failure = f"backup {result.entry.date}", result.entry.rejection or bad_deltas
            await record_operation(request.key, "drill", subject, request.reason, started, failure)
        return result

    async def _verify(self, request: VerifyRequest) -> VerifyResult:
        reject_if(find_missing_field(request.cluster, request))
        if request.model_extra:
            remedy = f"the known fields are: {', '.join(VerifyRequest.model_fields)}"
            raise invalid_request(", ".join(request.model_extra), "is unknown", remedy)
        epoch = await find_epoch(BackupRequest(**request.model_dump(exclude={"date"})))
        task = VerifyTask(cluster=request.model_copy(update={"epoch": epoch}).key, date=request.date)
        summary = f"Restore a backup of {request.cluster} as a drill"
        return await run_activity(Drills.verify_backup, task, summary, _RESTORE_DEADLINE, Queue.BACKUPS)


def _describe_drill(request: VerifyRequest, date: str) -> str:
    backup = f"backup {date}" if date else "the newest backup"
    return f"Drill with {backup} of {request.cluster}, {request.reason}"
