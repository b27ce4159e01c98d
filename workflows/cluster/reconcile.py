"""The loop that reconciles a running cluster: a pass, at most one step, a wait.

The pass observes and decides in one activity; this module carries out its decision. Only the memory passes
from one turn to the next: a crash, a duplicate event or a person's change in between costs no more than
another pass. One step runs at a time.
"""

from collections.abc import Callable
from datetime import datetime, timedelta

from temporalio import workflow
from temporalio.exceptions import ApplicationError, FailureError
from temporalio.workflow import ActivityCancellationType

with workflow.unsafe.imports_passed_through():
    from activities.backup.health import BackupHealthChecks
    from activities.backup.schedules import BackupSchedules
    from activities.create.addons import Addons
    from activities.masters.master_set import MasterSets
    from activities.reconcile.reconcile import Reconcile
    from activities.reconcile.tasks import LastStep, Pass, PassTask, StepWatchTask
    from activities.store.owners import Owners
    from activities.tasks import AddonsTask, OwnershipTask, ScaleTask
    from wdrip.failures import PERMANENT, RECORD_GONE, STALLED, TAKEN_OVER
    from wdrip.models.backup.health import BackupDue, BackupHealth
    from wdrip.models.cluster.operation import Operation
    from wdrip.models.cluster.progress import StepStatus
    from wdrip.models.cluster.record import ClusterRecord
    from wdrip.models.config.quorum_loss import APPROVAL_NEEDED
    from wdrip.models.observation.addon import addons_unknown, recovery_unfinished
    from wdrip.models.observation.refusal import find_refusal
    from wdrip.models.reconcile.decision import Act, Decision, Wait
    from wdrip.models.reconcile.members import Health
    from wdrip.models.reconcile.memory import Attempt, Outcome, latest_attempts
    from wdrip.models.reconcile.step_kind import StepKind
    from wdrip.names import Queue
from workflows.cluster.preemption import Preempted, RunningStep
from workflows.cluster.recoveries import Recoveries
from workflows.cluster.state import ClusterState, ReconcileState
from workflows.cluster.steps import (
    STEP_SPECS,
    DecidedStep,
    describe_step,
    make_failed_attempts,
    perform,
    subject_of,
)
from workflows.cluster.wakeup import Wakeup
from workflows.common.failures import failure_type, never_began, reason
from workflows.common.progress import ProgressTracker
from workflows.common.run_activity import HEARTBEAT, RETRY, run_activity, run_parallel

OPERATION = "keep"
"""`Progress.operation` of a cluster that has been created."""

_PASS = timedelta(minutes=2)
_LOOK = timedelta(seconds=30)
_WRITE = timedelta(seconds=30)
_BACKUPS = {True: timedelta(minutes=10), False: timedelta(minutes=2)}
"""Pause between checks of the backups, by whether they were healthy."""
_ADDONS = timedelta(minutes=2)
"""Pause between checks of add-ons that are not healthy."""
_ADDONS_SECONDS = 12.0
"""How long one check waits for them: longer than restarted ones must keep running."""
_FIRST_LOOK = {True: timedelta(seconds=10), False: timedelta(seconds=20)}
"""Time to the first observation during a step, by whether its progress is reported."""
_SHOWN = 6
"""Steps that progress shows: the latest."""
_WATCH_ATTEMPTS = 10
"""How many attempts the watch of a step gets when the pass has stored all of them: the latest, which a late
writer may erase. The next pass gets all of them again."""
_MOST_STALLS = 3
"""How often in a row a step may stall before it counts as failed: otherwise it would be decided on for ever,
and nothing else would be done."""


class Reconciler:
    """Reconciles one cluster, using the state of its `Cluster` workflow."""

    def __init__(self, state: ClusterState, tracker: ProgressTracker, recoveries: Recoveries) -> None:
        self._state = state
        self._tracker = tracker
        self._recoveries = recoveries
        self.wakeup = Wakeup(state.reconcile)
        self.word = ""
        """What the loop is doing, in one word for a search attribute; empty when all is well."""
        self._missed = _held("the cluster has not been observed yet", "NotSeen")
        self._stalls: dict[str, int] = {}
        """How often in a row each step has stalled, by its key."""
        self._scale_failure = ""
        """Why the requested number of masters was not written in this turn."""

    async def turn(self, interrupted: Callable[[], bool]) -> None:
        """One pass; then carry out its step, or wait until another pass is useful.

        interrupted: whether something other than reconciling must be done; it ends the wait.
        """
        self._unsettle()
        if problem := await self._recoveries.save_record():
            self._show(_held(problem, "RecordNotWritten"))
            await self.wakeup.wait(None, settled=False, interrupted=interrupted)
            return
        await self.wakeup.set(self._record.key)
        unwritten = await self._recoveries.write_sizes()
        if not unwritten:
            await self._write_target()
        found = await self._pass(unwritten)
        decision = await self._recoveries.answer(found.decision) if found else self._missed
        self._show(decision)
        if isinstance(decision, Act):
            if not interrupted():
                await self._act(decision, found, unwritten)
            return
        await self._name_owner()
        before = _health(self._state.reconcile)
        await self._look_at_backups()
        await self._look_at_addons()
        if found and found.reported and _health(self._state.reconcile) != before:
            # Another pass reports it at once.
            return
        if found and found.masters_settled and await self._recoveries.retire():
            return
        until = decision.until if isinstance(decision, Wait) else None
        settled = decision.kind == "settled" and self._state.reconcile.scale is None
        await self.wakeup.wait(until, settled and not (found and found.write_failed), interrupted)

    # --- the pass -------------------------------------------------------------------------------

    async def _pass(self, unwritten: str) -> Pass | None:
        """One pass, and an update of the memory from it; None when it failed: `_missed` then has the
        reason."""
        state = self._state.reconcile
        task = PassTask(
            cluster=self._record.key,
            attempts=tuple(state.attempts),
            memory_version=state.memory_version,
            seed=state.seed,
            forget=state.forget,
            last_step=LastStep(key=state.last_step, repeated=state.repeated, quiet=state.quiet),
            unwritten=unwritten,
            unreported=tuple(state.unreported),
            due=self.wakeup.take_due(),
            backups=state.backups,
            addons=state.addons,
        )
        try:
            found = await run_activity(
                Reconcile.reconcile_pass,
                task,
                summary=f"Reconcile {self._record.name}",
                deadline=_PASS,
                queue=Queue.PASSES,
                cancellation=ActivityCancellationType.TRY_CANCEL,
            )
        except FailureError as error:
            self._missed = _held(f"the cluster could not be observed: {reason(error)}", "NotSeen")
            # Its contents are known here.
            self._state.record_unsaved |= failure_type(error) == RECORD_GONE
            if failure_type(error) == TAKEN_OVER:
                self._state.taken_over = reason(error)
            return None
        for note in found.notes:
            workflow.logger.warning("%s: %s", self._record.name, note)
        state.remember_pass(task, found, workflow.now())
        if found.record is not None:
            self._state.record = found.record.of(self._record)
        return found

    async def _name_owner(self) -> None:
        """Name this workflow as the owner of a cluster that an earlier version made, once."""
        if self._state.has_owner or self._state.taken_over:
            return
        try:
            await run_activity(
                Owners.name_owner,
                OwnershipTask(cluster=self._record.key, run=workflow.info().first_execution_run_id),
                summary=f"Name the owner of {self._record.name}",
                deadline=_LOOK,
                queue=Queue.PASSES,
                cancellation=ActivityCancellationType.TRY_CANCEL,
            )
            self._state.has_owner = True
        except FailureError as error:
            workflow.logger.warning("%s has no owner yet: %s", self._record.name, reason(error))

    async def _look_at_backups(self) -> None:
        """Check the cluster's backups from time to time; write its schedule again when it is gone, out
        of date, or still paused by a recovery: none runs beside this loop."""
        state = self._state.reconcile
        seen, found = state.backups_seen, state.backups
        if seen is not None and found is not None and workflow.now() < seen + _BACKUPS[found.ok]:
            return
        try:
            state.backups = await run_activity(
                BackupHealthChecks.check_backups,
                self._record.key,
                summary=f"Check the backups of {self._record.name}",
                deadline=_LOOK,
                queue=Queue.PASSES,
                cancellation=ActivityCancellationType.TRY_CANCEL,
            )
            if not state.backups.scheduled:
                await self._schedule_backups("the schedule was gone")
            elif state.backups.left_paused:
                await self._schedule_backups("a recovery that has ended left them paused")
            elif not state.backups.schedule_current:
                await self._schedule_backups("the schedule was out of date")
            if state.backups.due is not None:
                await self._start_backup(state.backups.due)
        except FailureError as error:
            state.backups = BackupHealth(ok=False, reason="BackupsUnknown", message=reason(error))
        state.backups_seen = workflow.now()
        self._tracker.show()

    async def _look_at_addons(self) -> None:
        """Check the add-ons that a recovery left unhealthy, until they are healthy."""
        state, seen = self._state.reconcile, self._state.reconcile.addons_seen
        if state.addons is None or state.addons.ok or (seen and workflow.now() < seen + _ADDONS):
            return
        if state.looked is None or state.looked.api is not Health.HEALTHY:
            return
        left = await self._recoveries.finish_stages()
        try:
            state.addons = await run_activity(
                Addons.check_addons,
                AddonsTask(cluster=self._record.key, patience=_ADDONS_SECONDS),
                summary=f"Check the add-ons of {self._record.name}",
                deadline=2 * _LOOK,
                queue=Queue.PASSES,
                cancellation=ActivityCancellationType.TRY_CANCEL,
            )
        except FailureError as error:
            state.addons = addons_unknown(reason(error))
        if left and state.addons.ok:
            state.addons = recovery_unfinished(left)
        state.addons_seen = workflow.now()
        self._tracker.show()

    async def _schedule_backups(self, why: str) -> None:
        started = workflow.now()
        await run_activity(
            BackupSchedules.schedule_backups,
            self._record.key,
            summary=f"Schedule the backups of {self._record.name} again",
            deadline=_WRITE,
        )
        self.remember("schedule", "backups", why, started, "")

    async def _start_backup(self, due: BackupDue) -> None:
        """Start a backup that must not wait for the schedule. The loop does not wait for it."""
        started, name, first = workflow.now(), self._record.name, due is BackupDue.FIRST
        await run_activity(
            BackupSchedules.start_first_backup if first else BackupSchedules.restart_backups,
            self._record.key,
            summary=f"Start the {'first' if first else 'overdue'} backup of {name}",
            deadline=_WRITE,
        )
        if not first:
            why = "the schedule did not start a backup that was due"
            self.remember("schedule", "backups", why, started, "")

    def look_at_new_backup(self) -> None:
        """A new backup exists: check the backups at once, unless they were healthy before."""
        state = self._state.reconcile
        if state.backups is None or not state.backups.ok or state.backups.last_good is None:
            state.backups_seen = None
            self.wakeup.wake()

    # --- act ------------------------------------------------------------------------------------

    async def _act(self, step: Act, found: Pass | None, unwritten: str) -> None:
        """Carry the step out, and check meanwhile whether something must preempt it.

        found: the pass that decided on it.
        """
        self._state.begin(OPERATION)
        self._tracker.keep_last(_SHOWN - 1)
        running = RunningStep()
        plan = describe_step(step, found.step_seconds if found else None, workflow.uuid4().hex[:12])
        attempts = tuple(self._state.reconcile.attempts)
        if found and found.memory_version is not None:
            attempts = latest_attempts(attempts, _WATCH_ATTEMPTS)
        await run_parallel(
            self._watch(step, plan, running, attempts, unwritten), self._to_the_end(step, plan, running)
        )

    async def _to_the_end(self, step: Act, plan: DecidedStep, running: RunningStep) -> None:
        """Wait for the step to end, and remember its result."""
        started, state = workflow.now(), self._state.reconcile
        try:
            attempts = await self._attempts(step, plan, running)
        except Preempted as error:
            # Preempted, not failed: record no attempt; a later pass decides on it again.
            state.last_step, state.repeated, state.quiet = "", 0, 0
            self.remember(step.step.value, subject_of(step), step.reason, started, f"preempted: {error}")
            return
        state.remember_attempts(attempts, workflow.now())
        state.last_step, state.repeated, state.quiet = step.key, state.repeated + 1, 0
        if step.step is StepKind.BACK_UP:
            self.look_at_new_backup()
        self.remember(step.step.value, subject_of(step), step.reason, started, _failures(attempts))

    async def _attempts(self, step: Act, plan: DecidedStep, running: RunningStep) -> tuple[Attempt, ...]:
        """The step's attempts; a failure of any kind becomes a failed attempt."""
        started, stalls = workflow.now(), self._stalls.pop(step.key, 0) + 1
        try:
            async with self._tracker.step(plan) as shown:
                result = await running.run(perform(self._record, step, plan))
        except FailureError as error:
            if never_began(error):
                # Nothing was tried, so nothing is said to have been without effect.
                raise Preempted("it did not begin in time") from error
            if failure_type(error) == STALLED and stalls < _MOST_STALLS:
                self._stalls[step.key] = stalls
                raise Preempted(reason(error)) from error
            return make_failed_attempts(step, started, workflow.now(), reason(error))
        failed = _failures(result.attempts)
        if failed:
            shown.status, shown.detail = StepStatus.FAILED, failed
        return result.attempts

    async def _watch(
        self,
        step: Act,
        plan: DecidedStep,
        running: RunningStep,
        attempts: tuple[Attempt, ...],
        unwritten: str,
    ) -> None:
        """Preempt the step for what cannot wait; report the progress of a step on whole pools.

        attempts, unwritten: see `PassTask`.
        """
        reported = STEP_SPECS[step.step].reported
        try:
            await workflow.wait_condition(
                lambda: running.ended,
                timeout=_FIRST_LOOK[reported],
                timeout_summary="Watch the cluster if the step takes longer",
            )
        except TimeoutError:
            pass
        else:
            return
        state = self._state.reconcile
        watch = workflow.start_activity_method(
            Reconcile.watch_step,
            StepWatchTask(
                cluster=self._record.key,
                attempts=attempts,
                memory_version=state.memory_version,
                seed=state.seed,
                unwritten=unwritten,
                forget=state.forget,
                backups=state.backups,
                addons=state.addons,
                step=step,
                report=reported,
            ),
            summary=f"Watch {self._record.name} during the step",
            schedule_to_close_timeout=plan.deadline + _PASS,
            heartbeat_timeout=HEARTBEAT,
            retry_policy=RETRY,
            cancellation_type=ActivityCancellationType.TRY_CANCEL,
        )
        watch.add_done_callback(lambda ended: ended.cancelled() or ended.exception())
        try:
            await workflow.wait_condition(lambda: running.ended or watch.done())
        finally:
            watch.cancel()
        if running.ended or watch.cancelled():
            return
        if (error := watch.exception()) is not None:
            if failure_type(error) == TAKEN_OVER:
                running.preempt(reason(error))
                return
            # The pass after the step observes and decides on its own.
            workflow.logger.warning("the step's progress could not be observed: %s", reason(error))
            return
        running.preempt(watch.result().reason)

    async def _write_target(self) -> None:
        """Carry out an accepted `scale`; one that cannot be written now stays for the next turn."""
        request, self._scale_failure = self._state.reconcile.scale, ""
        if request is None:
            return
        started = workflow.now()
        try:
            await run_activity(
                MasterSets.set_replicas,
                ScaleTask(cluster=self._record.key, replicas=request.target),
                summary=f"Set the MasterSet to {request.target} replicas",
                deadline=_WRITE,
            )
        except FailureError as error:
            workflow.logger.warning("the MasterSet was not written: %s", reason(error))
            self._scale_failure = reason(error)
            return
        if self._state.reconcile.scale is request:
            # No other number has been requested meanwhile.
            self._state.reconcile.scale = None
        self._state.reconcile.quiet = 0
        why = f"requested by {request.requested_by or 'somebody'}"
        self.remember("scale", f"masters to {request.target}", why, started, "")

    # --- show -----------------------------------------------------------------------------------

    def _unsettle(self) -> None:
        """Something may have changed: until the pass has looked, `watch` must not take the earlier result for
        completion."""
        progress = self._state.progress
        if progress.settled is not None:
            progress.settled = None
            if not progress.failure:
                progress.operation = OPERATION

    def _show(self, decision: Decision) -> None:
        """What the loop is doing, for progress, details and search attributes."""
        scale = self._state.reconcile.scale
        if isinstance(decision, Act):
            self.word, waits = decision.step.value, ""
        elif isinstance(decision, Wait):
            self.word, waits = decision.condition, decision.reason
        else:
            self.word, waits = "", ""
        progress = self._state.progress
        progress.condition = decision.condition if isinstance(decision, Wait) and scale is None else ""
        settled = decision.kind == "settled" and scale is None
        progress.settled = workflow.now() if settled else None
        if scale is not None and (refusal := find_refusal(self._scale_failure)):
            waits = refusal.describe(f"the MasterSet to accept {scale.target} replicas: ")
        elif scale is not None:
            waits = f"the API server, to set {scale.target} masters; {waits}".removesuffix("; ")
        # A failed operation is shown under its own name until there is something to do again.
        if (self.word or waits) and not self._state.progress.failure:
            self._state.progress.operation = OPERATION
        if not waits:
            self._tracker.end_wait()
            return
        until = decision.until if isinstance(decision, Wait) else None
        alone = self.word != APPROVAL_NEEDED or until is not None
        then = "wdrip checks again" if alone else "nothing happens automatically"
        self._tracker.show_wait(waits, until, then)

    def remember(self, what: str, subject: str, why: str, started: datetime, failure: str) -> None:
        """Record for `wdrip get -r operations` what was done, and why it failed if it did."""
        operation = Operation(
            what=what,
            subject=subject,
            why=why,
            started=started,
            finished=workflow.now(),
            outcome=Outcome.FAILED if failure else Outcome.DONE,
            detail=failure,
        )
        self._state.reconcile.remember(operation)

    @property
    def _record(self) -> ClusterRecord:
        if self._state.record is None:
            raise ApplicationError("no cluster has been accepted", type=PERMANENT, non_retryable=True)
        return self._state.record


def _health(state: ReconcileState) -> list[tuple[str, str]]:
    """What the status reports on backups and add-ons."""
    return [(each.reason, each.message) for each in (state.backups, state.addons) if each]


def _held(why: str, condition: str) -> Wait:
    return Wait(reason=why, condition=condition)


def _failures(attempts: tuple[Attempt, ...]) -> str:
    """Why attempts failed, each reason once; empty when none failed."""
    words = [each.detail or "no reason given" for each in attempts if each.outcome is Outcome.FAILED]
    return "; ".join(dict.fromkeys(words))
