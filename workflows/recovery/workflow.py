"""Child workflow: one recovery, from its plan to a control plane behind the load balancer.

It destroys nothing: the old machines are only stopped. The parent deletes them, once the recovered cluster
has all its masters and has been backed up.
"""

import asyncio
from typing import Any

from temporalio import workflow
from temporalio.exceptions import ApplicationError, FailureError

with workflow.unsafe.imports_passed_through():
    from activities.tasks import Recovered, RecoverTask, SizesTask, UnfinishedStages
    from wdrip.failures import (
        BACKUP_REFUSED,
        PERMANENT,
        QUORUM_BACK,
        RECOVER_FAILED,
        RECOVER_NOT_UNDONE,
    )
    from wdrip.models.cluster.progress import StepStatus
    from wdrip.models.observation.addon import AddonHealth
    from wdrip.models.observation.refusal import describe_failure
    from wdrip.models.recovery.plan import Stage
    from wdrip.models.recovery.stages import TRAITS, missing_prerequisites
from workflows.common.child_progress import ReportingTracker
from workflows.common.failures import failure_type, reason
from workflows.common.run_activity import run_activity, run_shielded
from workflows.recovery.stages import STAGE_SPECS, Undo, may_succeed_later, plan_of, plans_of


@workflow.defn(name="Recover")
class Recover:
    """Builds beside the present machines, verifies, switches. Before the switch every stage is undone on
    failure; after it nothing is, and what remains to be done is reported."""

    @workflow.init
    def __init__(self, task: RecoverTask) -> None:
        self._task = task
        self._done: set[Stage] = set()
        self._undos: list[Undo] = []
        self._old: tuple[str, ...] = ()
        self._notes: list[str] = []
        self._unfinished: list[Stage] = []
        self._addons: AddonHealth | None = None
        self._tracker = ReportingTracker(plans_of(task.plan))

    @workflow.run
    async def run(self, task: RecoverTask) -> Recovered:  # noqa: ARG002 - `__init__` has it
        """What the recovered cluster consists of.

        Fails with ApplicationError of type BACKUP_REFUSED when the backup did not restore, QUORUM_BACK when a
        lost quorum was the only reason and came back before anything was disturbed, else RECOVER_FAILED; then
        everything is unchanged. RECOVER_NOT_UNDONE: the message says what was not undone. When it is
        cancelled before its switch, it fails in the same way.
        """
        async with self._tracker.reporting():
            try:
                await self._until_the_switch()
            except (FailureError, asyncio.CancelledError) as error:
                problems = await run_shielded(self._take_back(), lambda: None)
                why = "it was cancelled" if isinstance(error, asyncio.CancelledError) else reason(error)
                raise ApplicationError(
                    _words(why, problems), type=_kind(error, problems), non_retryable=True
                ) from error
            await self._after_the_switch()
        if self._task.machine is None:
            raise ApplicationError("no master was built", type=PERMANENT, non_retryable=True)
        return Recovered(
            machine=self._task.machine,
            network=self._task.network,
            old=self._old,
            notes=tuple(self._notes),
            addons=self._addons,
            unwritten=self._unwritten(),
            unfinished=UnfinishedStages(task=self._task, stages=tuple(self._unfinished))
            if self._unfinished
            else None,
        )

    async def _until_the_switch(self) -> None:
        for stage in self._task.plan.steps:
            await self._run_stage(stage)
            if stage is Stage.SWITCH_ENDPOINT:
                return

    async def _after_the_switch(self) -> None:
        """A stage that fails here does not stop the others: the cluster serves, and is kept from now on.

        The same holds when the recovery is cancelled: that ends the running stage, and skips those that can
        wait.
        """
        steps = self._task.plan.steps
        cancelled = False
        for stage in steps[steps.index(Stage.SWITCH_ENDPOINT) + 1 :]:
            if TRAITS[stage].later:
                return
            if cancelled and STAGE_SPECS[stage].left_out:
                self._notes.append(f"{STAGE_SPECS[stage].title}: skipped because the recovery was cancelled")
                continue
            try:
                await self._run_stage(stage)
            except FailureError as error:
                later = STAGE_SPECS[stage].retried and may_succeed_later(error)
                self._unfinished += [stage] if later else []
                self._notes.append(
                    describe_failure(
                        f"{STAGE_SPECS[stage].title}{' (is retried)' if later else ''}: ", reason(error)
                    )
                )
            except asyncio.CancelledError:
                cancelled = True
                self._notes.append(f"{STAGE_SPECS[stage].title}: cancelled")

    async def _run_stage(self, stage: Stage) -> None:
        missing = missing_prerequisites(stage, self._done)
        if missing:
            raise ApplicationError(
                f"{stage} must not come before {', '.join(sorted(missing))}",
                type=PERMANENT,
                non_retryable=True,
            )
        undo = STAGE_SPECS[stage].undo
        if undo is not None and Stage.SWITCH_ENDPOINT not in self._done:
            self._undos.append(undo)
        async with self._tracker.step(plan_of(stage)) as shown:
            await self._work(stage)
        if stage is Stage.SEE_ADDONS and self._addons is not None and not self._addons.ok:
            shown.status, shown.detail = StepStatus.FAILED, self._addons.message
            self._tracker.show()
        self._done.add(stage)

    async def _take_back(self) -> list[str]:
        """Undo what was done, last first; returns what could not be undone, in words."""
        problems: list[str] = []
        undos = list(reversed(self._undos))
        self._tracker.skip_pending()
        self._tracker.add([undo.plan for undo in undos])
        for undo in undos:
            try:
                async with self._tracker.step(undo.plan):
                    await run_activity(
                        undo.activity, self._task, summary=undo.plan.title, deadline=undo.plan.deadline
                    )
            except FailureError as error:
                problems.append(f"{undo.plan.title}: {reason(error)}")
        return problems

    # --- the stages --------------------------------------------------------------------------------

    async def _work(self, stage: Stage) -> None:
        work, plan = STAGE_SPECS[stage], self._task.plan
        summary = work.summary.format(source=plan.source, target=plan.target, date=plan.backup.date)
        given = work.task(self._task)
        self._take_over(
            stage, await run_activity(work.activity, given, summary=summary, deadline=plan_of(stage).deadline)
        )

    def _take_over(self, stage: Stage, result: Any) -> None:
        """What a stage returned, for the later ones."""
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
            case Stage.SET_OLD_ASIDE:
                self._old = result
            case Stage.RENEW_WATCHERS | Stage.WRITE_SIZES:
                self._notes += result
            case Stage.AWAIT_WORKERS if result:
                self._notes.append(result)
            case Stage.SEE_ADDONS:
                # Unhealthy add-ons undo nothing: they are reported and checked again.
                self._addons = result
                if not result.ok:
                    self._notes.append(f"{result.reason}: {result.message}")

    def _unwritten(self) -> SizesTask | None:
        """The sizes that are still to be written: acting on the restored objects before that would delete the
        machines launched since the backup."""
        if Stage.WRITE_SIZES in self._done or Stage.WRITE_SIZES not in self._task.plan.steps:
            return None
        return self._task.sizes


def _words(why: str, problems: list[str]) -> str:
    if not problems:
        return f"{why}; everything is unchanged"
    return f"{why}; not everything could be undone: {'; '.join(problems)}"


def _kind(error: BaseException, problems: list[str]) -> str:
    found = failure_type(error)
    if found in (BACKUP_REFUSED, QUORUM_BACK):
        return found
    return RECOVER_NOT_UNDONE if problems else RECOVER_FAILED
