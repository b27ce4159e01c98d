"""The child workflow of one recovery, from its plan to a control plane behind the load balancer.

It destroys nothing: the old machines are only stopped. The parent deletes them, once the recovered cluster
has all its masters and has been backed up.
"""

import asyncio
from typing import Any

from temporalio import workflow
from temporalio.exceptions import ApplicationError, FailureError

with workflow.unsafe.imports_passed_through():
    from activities.recovery.masters import RecoveryMasters
    from activities.tasks import RecoveredTrust, RecoverTask, RecoveryResult, UnfinishedStages
    from wdrip.failures import BACKUP_REFUSED, PERMANENT, QUORUM_BACK, RECOVER_FAILED, RECOVER_NOT_UNDONE
    from wdrip.models.cluster.progress import StepStatus
    from wdrip.models.observation.addon import AddonHealth
    from wdrip.models.recovery.plan import Stage
    from wdrip.models.recovery.stages import TRAITS, missing_prerequisites
from workflows.common.child_progress import ReportingTracker
from workflows.common.failures import describe_failure, failure_type, find_cause
from workflows.common.run_activity import run_activity, run_shielded
from workflows.recovery.stages import (
    FINISH_SETUP,
    STAGE_SPECS,
    Rollback,
    describe_stage,
    describe_stages,
    may_succeed_later,
)


@workflow.defn(name="Recover")
class Recover:
    """Builds a new master beside the old machines, verifies it, and switches the load balancer to it. A
    failure before the switch rolls back every stage. A failure after it is only reported."""

    @workflow.init
    def __init__(self, task: RecoverTask) -> None:
        self._task = task
        self._done: set[Stage] = set()
        self._rollbacks: list[Rollback] = []
        self._old: tuple[str, ...] = ()
        """The instance ids of the machines that the recovery has stopped."""
        self._notes: list[str] = []
        self._unfinished: list[Stage] = []
        self._addons: AddonHealth | None = None
        self._trust: RecoveredTrust | None = None
        self._tracker = ReportingTracker(describe_stages(task.plan))

    @workflow.run
    async def run(self, task: RecoverTask) -> RecoveryResult:  # noqa: ARG002 - `__init__` has it
        """Run the plan's stages.

        A failure or a cancellation before the switch raises ApplicationError. Its type is BACKUP_REFUSED if
        the backup did not restore, QUORUM_BACK if the lost quorum returned in time, and otherwise
        RECOVER_FAILED, or RECOVER_NOT_UNDONE if the rollback failed too.
        """
        async with self._tracker.reporting():
            try:
                await self._run_until_switch()
            except (FailureError, asyncio.CancelledError) as error:
                problems = await run_shielded(self._roll_back(), on_cancellation=lambda: None)
                raise _make_error(error, problems) from error
            await self._run_after_switch()
            if self._task.plan.has_setup:
                await self._finish_setup()
        if self._task.machine is None:
            raise ApplicationError("no master was built", type=PERMANENT, non_retryable=True)
        # Acting on the restored sizes would delete the machines that were launched since the backup.
        sizes_pending = Stage.WRITE_SIZES in self._task.plan.steps and Stage.WRITE_SIZES not in self._done
        unfinished = UnfinishedStages(task=self._task, stages=tuple(self._unfinished))
        return RecoveryResult(
            machine=self._task.machine,
            network=self._task.network,
            old=self._old,
            notes=tuple(self._notes),
            addons=self._addons,
            unwritten=self._task.sizes if sizes_pending else None,
            unfinished=unfinished if unfinished.stages else None,
            trust=self._trust,
        )

    async def _run_until_switch(self) -> None:
        for stage in self._task.plan.steps:
            await self._run_stage(stage)
            if stage is Stage.SWITCH_ENDPOINT:
                return

    async def _run_after_switch(self) -> None:
        """Run the remaining stages even if one fails, because the restored cluster is already serving.
        A cancellation ends the running stage and skips the optional ones."""
        steps = self._task.plan.steps
        cancelled = False
        for stage in steps[steps.index(Stage.SWITCH_ENDPOINT) + 1 :]:
            if TRAITS[stage].later:
                # The `Cluster` workflow does the rest.
                return
            spec = STAGE_SPECS[stage]
            if cancelled and spec.skipped_if_cancelled:
                self._notes.append(f"{spec.title}: skipped because the recovery was cancelled")
                continue
            try:
                await self._run_stage(stage)
            except FailureError as error:
                will_retry = spec.retried and may_succeed_later(error)
                if will_retry:
                    self._unfinished.append(stage)
                prefix = f"{spec.title} (will be retried): " if will_retry else f"{spec.title}: "
                self._notes.append(find_cause(error).describe(prefix, describe_failure(error)))
            except asyncio.CancelledError:
                cancelled = True
                self._notes.append(f"{spec.title}: cancelled")

    async def _finish_setup(self) -> None:
        try:
            note = await self._tracker.run(FINISH_SETUP, RecoveryMasters.finish_recovery_setup, self._task)
            if note:
                self._notes.append(note)
        except FailureError as error:
            self._notes.append(f"{FINISH_SETUP.title}: {describe_failure(error)}")
        except asyncio.CancelledError:
            self._notes.append(f"{FINISH_SETUP.title}: cancelled")

    async def _run_stage(self, stage: Stage) -> None:
        if missing := missing_prerequisites(stage, self._done):
            message = f"{stage} must not come before {', '.join(sorted(missing))}"
            raise ApplicationError(message, type=PERMANENT, non_retryable=True)
        spec, plan, info = STAGE_SPECS[stage], self._task.plan, describe_stage(stage)
        if spec.rollback is not None and Stage.SWITCH_ENDPOINT not in self._done:
            # Register the rollback first, because the stage may fail halfway.
            self._rollbacks.append(spec.rollback)
        summary = spec.summary.format(source=plan.source, target=plan.target, date=plan.backup.date)
        async with self._tracker.step(info) as shown:
            result = await run_activity(spec.activity, spec.task(self._task), summary, info.deadline)
            self._apply_result(stage, result)
        if stage is Stage.SEE_ADDONS and self._addons is not None and not self._addons.ok:
            shown.status, shown.detail = StepStatus.FAILED, self._addons.message
            self._tracker.show()
        self._done.add(stage)

    async def _roll_back(self) -> list[str]:
        """Run the rollbacks in reverse order, and return the messages of those that failed."""
        problems: list[str] = []
        self._tracker.skip_pending()
        self._tracker.add_steps([rollback.step for rollback in reversed(self._rollbacks)])
        for rollback in reversed(self._rollbacks):
            try:
                await self._tracker.run(rollback.step, rollback.activity, self._task)
            except FailureError as error:
                problems.append(f"{rollback.title}: {describe_failure(error)}")
        return problems

    def _apply_result(self, stage: Stage, result: Any) -> None:
        """Store a stage's result for the later stages."""
        match stage:
            case Stage.STAGE_IDENTITY:
                self._task = self._task.model_copy(update={"network": result})
            case Stage.BUILD_MASTER:
                self._task = self._task.model_copy(update={"machine": result})
            case Stage.PROVE_BACKUP if not result.ok:
                raise ApplicationError(
                    f"backup {self._task.backup.date} of {self._task.plan.source} does not restore: "
                    f"{result.reason}",
                    type=BACKUP_REFUSED,
                    non_retryable=True,
                )
            case Stage.CATCH_UP:
                self._task = self._task.model_copy(update={"last_changes": result})
            case Stage.TAKE_LAST_CHANGES:
                self._task = self._task.model_copy(update={"last_changes": result})
                self._notes.append(result.describe())
            case Stage.SET_OLD_ASIDE:
                self._old = result
            case Stage.ADOPT_IDENTITY:
                self._trust = result
            case Stage.RENEW_WATCHERS | Stage.WRITE_SIZES:
                self._notes += result
            case Stage.AWAIT_WORKERS if result:
                self._notes.append(result)
            case Stage.SEE_ADDONS:
                # Unhealthy add-ons cause no rollback: they are reported and checked again.
                self._addons = result
                if not result.ok:
                    self._notes.append(f"{result.reason}: {result.message}")


def _make_error(cause: BaseException, rollback_problems: list[str]) -> ApplicationError:
    """Return the error of a recovery that failed before the switch, with the result of its rollback."""
    why = "it was cancelled" if isinstance(cause, asyncio.CancelledError) else describe_failure(cause)
    error_type = failure_type(cause)
    if error_type not in (BACKUP_REFUSED, QUORUM_BACK):
        error_type = RECOVER_NOT_UNDONE if rollback_problems else RECOVER_FAILED
    outcome = "everything is unchanged"
    if rollback_problems:
        outcome = f"not everything could be rolled back: {'; '.join(rollback_problems)}"
    return ApplicationError(f"{why}; {outcome}", type=error_type, non_retryable=True)
