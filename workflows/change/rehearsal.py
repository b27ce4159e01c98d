"""The `Rehearse` workflow: tests an upgrade, and then its rollback, on a new backup in a sandbox."""

import asyncio
from contextlib import suppress
from datetime import timedelta

from temporalio import workflow
from temporalio.exceptions import FailureError, WorkflowAlreadyStartedError
from temporalio.workflow import ParentClosePolicy

with workflow.unsafe.imports_passed_through():
    from activities.change.rehearsal import Rehearsals
    from activities.sandbox.dumps import SandboxDumps
    from activities.sandbox.tasks import RehearsalTask
    from wdrip import names
    from wdrip.models.backup.index import BackupEntry, BackupPurpose
    from wdrip.models.backup.requests import BackupRequest
    from wdrip.models.change.rehearsal import RehearsalReport, RehearsalRequest
    from wdrip.models.cluster.reference import find_missing_field
    from wdrip.models.sandbox.drill import FullDrillRequest
    from wdrip.models.sandbox.dump import DumpRequest
    from wdrip.models.sandbox.machine import Purpose
    from wdrip.names import Queue
from workflows.backup.workflow import Backup
from workflows.common.events import record_operation
from workflows.common.failures import describe_failure, invalid_request, reject_if, unwrap
from workflows.common.progress import show_text
from workflows.common.run_activity import run_activity, run_check, run_shielded, wait_for_completion
from workflows.sandbox.drill import FullDrill
from workflows.sandbox.resources import BUCKET_DEADLINE, SandboxResources, remove_leftovers, show_operation
from workflows.sandbox.workflow import OPEN_DEADLINE

_REHEARSAL_DEADLINE = timedelta(minutes=60)
"""The launch, OPEN_DEADLINE and this timeout together must end before ECS releases the machine."""
_BUSY_DEADLINE = timedelta(minutes=45)
"""How long to wait for a backup that is already running."""
_BUSY_PAUSE = timedelta(seconds=5)


@workflow.defn(name="Rehearse")
class Rehearse:
    """Rehearses an upgrade. It changes nothing in the cluster, and uses one sandbox machine at a time."""

    @workflow.init
    def __init__(self, request: RehearsalRequest) -> None:
        self._request, self._version = request, request.package.versions.kubernetes
        self._ref = request.model_dump(include={"cluster", "uid", "provider", "region", "bucket"})
        self._reason = f"for the rehearsal of Kubernetes {self._version}"
        self._memo = {names.MEMO_CLUSTER_UID: request.uid}
        self._resources = SandboxResources(Purpose.REHEARSAL, DumpRequest(**self._ref))

    @workflow.run
    async def run(self, request: RehearsalRequest) -> RehearsalReport:
        """Run the rehearsal, delete its machines, and return the report, whether it passed or failed.

        Fails with ApplicationError if it cannot finish (InvalidInput: no such cluster or package, no
        stock; PermanentError: the backup, the machine or the cloud failed).
        """
        show_operation(request.cluster, "rehearsal")
        if request.model_extra:
            remedy = f"the known fields are: {', '.join(RehearsalRequest.model_fields)}"
            raise invalid_request(", ".join(request.model_extra), "is unknown", remedy)
        reject_if(find_missing_field(request.cluster, request))
        try:
            await run_check(Rehearsals.check_rehearsal, request, "Check the package", BUCKET_DEADLINE)
        except FailureError as error:
            raise unwrap(error) from error
        try:
            report = await self._rehearse()
        except FailureError as error:
            await run_shielded(self._finish(f"no verdict: {describe_failure(error)}"), lambda: None)
            raise unwrap(error) from error
        except asyncio.CancelledError:
            await run_shielded(self._finish("no verdict: it was cancelled"), lambda: None)
            raise
        await run_shielded(self._finish(report.failure, report.summary), lambda: None)
        return report

    async def _rehearse(self) -> RehearsalReport:
        """Take a backup and test the upgrade on it in a sandbox. If that passes, test the rollback too."""
        date = (await self._take_backup()).date
        backup = await self._resources.choose(DumpRequest(**self._ref, date=date))
        self._show("launching a machine")
        task = (await self._resources.provide_machine(backup)).model_copy(update={"rehearsal": True})
        self._show(f"opening backup {date}")
        await run_activity(SandboxDumps.open_backup, task, "Open the backup", OPEN_DEADLINE, Queue.BACKUPS)
        self._show("starting the old version, then the new one, and reading every object")
        report = await run_activity(
            Rehearsals.rehearse_versions,
            RehearsalTask(**dict(task), request=self._request),
            "Start both versions, and read every object",
            _REHEARSAL_DEADLINE,
            Queue.BACKUPS,
        )
        if not report.passed:
            return report
        # Free the machine's quota for the drill. If this fails, `_finish` tries again.
        with suppress(FailureError):
            await self._resources.release_machine()
        return RehearsalReport(**dict(report) | await self._try_rollback(report))

    async def _take_backup(self) -> BackupEntry:
        """Take a new backup, because an existing backup may have an older version or deleted objects."""
        self._show("taking a backup")
        deadline = workflow.now() + _BUSY_DEADLINE
        while True:
            try:
                child = await workflow.start_child_workflow(
                    Backup.run,
                    BackupRequest(**self._ref, reason=self._reason, purpose=BackupPurpose.OPERATION),
                    id=names.backup_workflow_id(self._request.cluster),
                    memo=self._memo,
                    static_summary=f"Backup of {self._request.cluster}",
                    parent_close_policy=ParentClosePolicy.ABANDON,
                )
            except WorkflowAlreadyStartedError:
                if workflow.now() >= deadline:
                    raise
                self._show("waiting for the running backup to end")
                await workflow.sleep(_BUSY_PAUSE)
            else:
                return await wait_for_completion(child)

    async def _try_rollback(self, report: RehearsalReport) -> dict[str, object]:
        """Recover the backup with the old version, in a full drill. Return the report's changed fields."""
        subject = f"the rollback to Kubernetes {report.old_version} from a backup"
        self._show(f"trying {subject}")
        try:
            child = await workflow.start_child_workflow(
                FullDrill.run,
                FullDrillRequest(**self._ref, reason=self._reason, date=report.date),
                id=names.full_drill_workflow_id(self._request.cluster),
                memo=self._memo,
                static_summary=f"Full drill with a backup of {self._request.cluster}",
                parent_close_policy=ParentClosePolicy.ABANDON,
            )
            result = await wait_for_completion(child)
        except FailureError as error:
            is_busy = isinstance(error, WorkflowAlreadyStartedError)
            why = "another full drill is running" if is_busy else describe_failure(error)
            return {"not_rehearsed": (f"{subject}: {why}", *report.not_rehearsed)}
        if not result.ok:
            return {"failures": (f"{subject} does not work: {result.reason}",)}
        return {"recovery_seconds": result.restore_seconds}

    async def _finish(self, failure: str, summary: str = "") -> None:
        """Delete the machine, and record the outcome."""
        request, note = self._request, summary
        try:
            await self._resources.release_machine()
        except FailureError as error:
            note = f"the sandbox's machine stays until ECS releases it: {describe_failure(error)}"
        # A failure is harmless: the hold on the backup expires by itself.
        with suppress(FailureError):
            await remove_leftovers(self._resources.leftovers)
        self._show(failure or "passed")
        subject, started = f"Kubernetes {self._version}", workflow.info().start_time
        await record_operation(
            request.key,
            "rehearsal",
            subject,
            request.reason,
            started,
            failure,
            note=note,
            by=request.requested_by,
        )

    def _show(self, text: str) -> None:
        show_text(f"Rehearsal of Kubernetes {self._version}: {text}")
