"""The `FullDrill` workflow: it rehearses a recovery on a sandbox's machine, and then reads every object."""

import asyncio
from contextlib import suppress
from datetime import timedelta

from temporalio import workflow
from temporalio.exceptions import ApplicationError, FailureError

with workflow.unsafe.imports_passed_through():
    from activities.sandbox.drills import FullDrillStages
    from activities.sandbox.tasks import ChosenBackup, DrillFinding, DrillReport, DrillStageTask, OpenTask
    from wdrip.failures import PERMANENT
    from wdrip.models.recovery.plan import Stage
    from wdrip.models.sandbox.drill import FullDrillRequest, FullDrillResult
    from wdrip.models.sandbox.dump import DumpRequest
    from wdrip.models.sandbox.machine import MACHINE_LIFETIME, Purpose
    from wdrip.names import Queue
from workflows.common.events import record_operation
from workflows.common.failures import describe_failure, invalid_request, unwrap
from workflows.common.progress import show_text
from workflows.common.run_activity import run_activity, run_shielded
from workflows.recovery.stages import STAGE_SPECS
from workflows.sandbox.resources import BUCKET_DEADLINE, SandboxResources, remove_leftovers, show_operation

STAGES = (
    Stage.BUILD_MASTER,
    Stage.PROVE_BACKUP,
    Stage.RESTORE_ETCD,
    Stage.START_CONTROL_PLANE,
    Stage.CLEAN_STALE,
    Stage.CHECK_API,
)
"""The recovery stages before the load balancer's switch that change neither the cluster nor its secrets."""

_READ_TITLE = "Read every object"
_READ_DEADLINE = timedelta(minutes=30)
_TIME_LIMIT = MACHINE_LIFETIME - timedelta(minutes=10)


@workflow.defn(name="FullDrill")
class FullDrill:
    """Tests a recovery. It changes nothing in the cluster, and works while the masters are down."""

    @workflow.init
    def __init__(self, request: FullDrillRequest) -> None:
        fields = request.model_dump(include={"cluster", "date", "uid", "provider", "region", "bucket"})
        self._request = DumpRequest(**fields)
        self._resources = SandboxResources(Purpose.DRILL, self._request)
        self._started = workflow.now()

    @workflow.run
    async def run(self, request: FullDrillRequest) -> FullDrillResult:
        """Run the drill, delete its machine, and return whether the drill passed.

        Fails with ApplicationError if there is no verdict (InvalidInput: no such cluster or backup, no
        package, no stock; PermanentError: the machine or the cloud failed).
        """
        show_operation(request.cluster, "full-drill")
        if request.model_extra:
            remedy = f"the known fields are: {', '.join(FullDrillRequest.model_fields)}"
            raise invalid_request(", ".join(request.model_extra), "is unknown", remedy)
        try:
            backup = await self._resources.choose(self._request)
        except FailureError as error:
            raise unwrap(error) from error
        date = backup.entry.date
        try:
            result = await self._drill(backup)
        except (FailureError, asyncio.CancelledError) as error:
            why = describe_failure(error) if isinstance(error, FailureError) else "it was cancelled"
            await run_shielded(self._finish(request, date, result=None, problem=why), lambda: None)
            if isinstance(error, FailureError):
                raise unwrap(error) from error
            raise
        await run_shielded(self._finish(request, date, result, problem=""), lambda: None)
        return result

    async def _drill(self, backup: ChosenBackup) -> FullDrillResult:
        """Recover the backup on a new machine and read every object. Stop at the first stage that fails."""
        await self._report(result=None, problem="")
        began = workflow.now()
        task = await self._resources.provide_machine(backup)
        for stage in STAGES:
            if (finding := await self._run_stage(task, stage)).failure:
                return _build_result(backup, STAGE_SPECS[stage].title, finding, None)
        seconds = (workflow.now() - began).total_seconds()
        return _build_result(backup, _READ_TITLE, await self._read_objects(task), seconds)

    async def _run_stage(self, task: OpenTask, stage: Stage) -> DrillFinding:
        spec = STAGE_SPECS[stage]
        deadline = self._begin_step(spec.title, timedelta(minutes=spec.minutes))
        stage_task = DrillStageTask(**dict(task), stage=stage)
        return await run_activity(
            FullDrillStages.run_drill_stage, stage_task, spec.title, deadline, Queue.BACKUPS
        )

    async def _read_objects(self, task: OpenTask) -> DrillFinding:
        dump = await self._resources.begin_dump(task, self._request)
        deadline = self._begin_step(_READ_TITLE, _READ_DEADLINE)
        return await run_activity(
            FullDrillStages.read_drill_objects, dump, _READ_TITLE, deadline, Queue.BACKUPS
        )

    def _begin_step(self, title: str, deadline: timedelta) -> timedelta:
        """Show the step, and return its timeout, shortened to end before ECS releases the machine."""
        time_left = self._started + _TIME_LIMIT - workflow.now()
        if time_left < timedelta(minutes=1):
            message = f"the drill timed out after {_TIME_LIMIT.total_seconds() / 60:.0f} minutes"
            raise ApplicationError(message, type=PERMANENT, non_retryable=True)
        show_text(f"Full drill: {title}")
        return min(deadline, time_left)

    async def _finish(
        self, request: FullDrillRequest, date: str, result: FullDrillResult | None, problem: str
    ) -> None:
        """Delete the machine, and report the verdict or the problem."""
        note = ""
        try:
            await self._resources.release_machine()
        except FailureError as error:
            note = f"the sandbox's machine stays until ECS releases it: {describe_failure(error)}"
        # A failure is harmless: the backup's retention hold expires, and a dump is deleted with its backup.
        with suppress(FailureError):
            await remove_leftovers(self._resources.leftovers)
        failure = result.reason if result else f"no verdict: {problem}"
        outcome = "; ".join(filter(None, (failure or "passed", note)))
        show_text(f"Full drill with backup {date}, {request.reason}: {outcome}")
        cluster, subject = self._resources.cluster, f"backup {date}"
        await record_operation(
            cluster, "full-drill", subject, request.reason, self._started, failure, note=note
        )
        try:
            await self._report(result, problem)
        except FailureError as error:
            raise unwrap(error) from error

    async def _report(self, result: FullDrillResult | None, problem: str) -> None:
        """Store the drill's state in the bucket. Without a result or a problem, this records its start."""
        report = DrillReport(
            cluster=self._resources.cluster, started=self._started, result=result, problem=problem
        )
        await run_activity(
            FullDrillStages.report_full_drill, report, "Store the drill's state", BUCKET_DEADLINE
        )


def _build_result(
    backup: ChosenBackup, step: str, finding: DrillFinding, seconds: float | None
) -> FullDrillResult:
    return FullDrillResult(
        date=backup.entry.date,
        finished_at=workflow.now(),
        ok=not finding.failure,
        reason=f"{step}: {finding.failure}" if finding.failure else "",
        restore_seconds=seconds,
        read=finding.read,
    )
