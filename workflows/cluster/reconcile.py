"""One iteration of the reconcile loop: a pass, then one step or a wait.

The pass observes and decides in one activity, and this module acts on its decision. Every pass starts from
the cluster's current state, so a crash, a duplicate event or a user's change costs at most another pass.
"""

from collections.abc import Callable
from datetime import datetime

from temporalio import workflow
from temporalio.exceptions import FailureError

with workflow.unsafe.imports_passed_through():
    from activities.masters.steps import MasterSets
    from activities.reconcile.reconcile import Reconcile
    from activities.reconcile.tasks import Forget, LastStep, Pass, PassTask
    from activities.tasks import ScaleTask
    from wdrip.failures import RECORD_GONE, TAKEN_OVER
    from wdrip.models.api.conditions import Reason
    from wdrip.models.base.event_kind import EventKind
    from wdrip.models.base.refusal import Refusal
    from wdrip.models.change_state.change import Change, StageKind
    from wdrip.models.reconcile.decision import Act, Decision, QuorumLost, Wait
    from wdrip.models.reconcile.problem import Problem
    from wdrip.models.reconcile.step_kind import StepKind
from workflows.cluster import changes, health_checks
from workflows.cluster.managed import ManagedCluster, describe_requester
from workflows.cluster.ownership import ensure_owner_recorded
from workflows.cluster.pause import end_expired_pause
from workflows.cluster.reclaims import Reclaims
from workflows.cluster.recovery import follow_up
from workflows.cluster.recovery.offers import Offers
from workflows.cluster.recovery.quorum_loss import QuorumLossHandler
from workflows.cluster.state import RECONCILE
from workflows.cluster.step_runner import PASS_DEADLINE, StepRunner
from workflows.common.failures import describe_failure, failure_type, find_cause
from workflows.common.run_activity import SHORT_DEADLINE, run_activity, run_check

_HARMLESS_STEPS = (
    StepKind.START_MACHINE,
    StepKind.RESTART_SERVICES,
    StepKind.BACK_UP,
    StepKind.REBOOT,
    StepKind.UNCORDON,
    StepKind.RENEW_CERTIFICATES,
    StepKind.DEFRAGMENT,
    StepKind.DELETE_NODE,
    StepKind.TAG_MACHINES,
)
"""Steps that add or remove no machine, and so are safe even if the stored record is a stage behind."""


class Reconciler:
    """Reconciles a running cluster with its MasterSet and NodePools."""

    def __init__(self, cluster: ManagedCluster, offers: Offers) -> None:
        self._cluster = cluster
        self._state = cluster.state
        self._quorum_loss = QuorumLossHandler(cluster, offers)
        self._steps = StepRunner(cluster)
        self.reclaims = Reclaims(cluster)
        self._scale_refusal: Refusal | None = None
        """The rule that has kept the requested number of masters from being written."""

    async def reconcile(self, interrupted: Callable[[], bool]) -> None:
        """Run one pass. Then run the step that it decided on, or wait until another pass is useful.

        interrupted: returns True when the workflow has other work, which ends the wait.
        """
        cluster = self._cluster
        end_expired_pause(cluster)
        self._clear_settled()
        save_failure = await cluster.try_save_record()
        # Skip the pass if the record cannot be saved. The exception is a cluster with a change, whose stages
        # save the record unattended: its healing must go on, unless another workflow has taken it over.
        if save_failure and (cluster.record.change is None or self._state.taken_over):
            self._show(cluster.events.observe_failure(save_failure, Reason.RECORD_NOT_WRITTEN))
            await cluster.wakeup.wait(None, settled=False, interrupted=interrupted)
            return

        await cluster.wakeup.ensure_watch(cluster.record.key)
        unwritten = self._state.unwritten
        sizes_failure = await follow_up.write_sizes(cluster)
        if unwritten and not sizes_failure:
            cluster.begin_revision()
        # Write a requested scale only after a recovery's sizes, which would otherwise overwrite it.
        if not sizes_failure:
            await self._write_requested_replicas()
        await health_checks.check_backups_during_change(cluster)
        changes.ensure_rehearsal(cluster)

        change_before, reclaims_before = cluster.record.change, self.reclaims.begun
        result, decision = await self._run_pass(sizes_failure, save_failure)
        if result and not save_failure:
            await self._save_revision()
        decision = changes.enforce_deadline(cluster, decision)
        if await changes.is_pass_stale(
            cluster, change_before, decided=result is not None and not save_failure
        ):
            return
        self._show(decision)
        if result and isinstance(decision, Act):
            # Skip the step if a pause or a spot interruption notice has arrived during the pass.
            has_new_notice = self.reclaims.begun != reclaims_before
            if not interrupted() and cluster.record.pause is None and not has_new_notice:
                await self._steps.run(decision, result, sizes_failure)
                if decision.step.traits.destructive:
                    cluster.begin_revision()
                if not interrupted():
                    await health_checks.check_addons_after_step(cluster, result.problems)
            return
        await self._do_housekeeping_and_wait(result, decision, save_failure, interrupted)

    async def _save_revision(self) -> None:
        """Write the record if the bucket may lack its revision. A failure must not stop healing."""
        cluster = self._cluster
        if not cluster.record.revision.unconfirmed or cluster.run.saving_updates:
            return
        if problem := await cluster.save_record_now("Record the progress in the index"):
            workflow.logger.warning("the index could not be updated: %s", problem)

    async def _do_housekeeping_and_wait(
        self, result: Pass | None, decision: Decision, save_failure: str, interrupted: Callable[[], bool]
    ) -> None:
        """After a pass that found no step to run, run the periodic checks and wait for the next pass.

        result: None if the pass failed.
        save_failure: why the record could not be saved; empty if it was.
        """
        cluster = self._cluster
        await ensure_owner_recorded(cluster)
        health_changed = await health_checks.run_due_checks(cluster)
        if result and result.reported and health_changed:
            # Run another pass at once, which writes the new health to the status.
            return
        # Delete the machines that a recovery has stopped, once the masters need no more work.
        may_retire = result and result.masters_settled and not save_failure
        if may_retire and await follow_up.retire_old_machines(cluster):
            cluster.begin_revision()
            return

        until = decision.until if isinstance(decision, Wait) else None
        settled = decision.kind == "settled" and self._state.reconcile.scale is None
        # Poll while a user must act: the watch misses the annotation that allows a machine's deletion.
        must_poll = result and (result.write_failed or result.actions_needed or result.measures_load)
        # Also poll until a new problem is announced, so that one which ends before that pages nobody.
        must_poll = must_poll or any(not alert.announced for alert in self._state.events.alerts.open)
        pause_end = cluster.record.pause.until if cluster.record.pause else None
        await cluster.wakeup.wait(until, settled and not must_poll, interrupted, pause_end)

    async def _run_pass(self, sizes_failure: str, save_failure: str) -> tuple[Pass | None, Decision]:
        """Return the result of a pass and what to do next. If the pass fails, return None and a wait.

        sizes_failure: why the MasterSet and NodePool sizes could not be written after a recovery.
        save_failure: why the record could not be written. The pass may then read an older record.
        """
        cluster, state = self._cluster, self._state.reconcile
        task = PassTask(
            cluster=cluster.record.key,
            attempts=tuple(state.attempts),
            memory_version=state.memory_version,
            seed=state.seed,
            forget=state.forget,
            last_step=LastStep(key=state.last_step, repeated=state.repeated, quiet=state.quiet),
            mounts=tuple(state.mounts),
            unwritten=sizes_failure,
            scale_failure=cluster.run.scale_failure,
            unreported=tuple(state.unreported),
            events=tuple(self._state.events.unreported),
            due=cluster.wakeup.pop_due_time(),
            backups=state.backups,
            addons=state.addons,
            pause=cluster.record.pause,
        )
        try:
            result = await run_check(
                Reconcile.reconcile_pass, task, f"Reconcile {cluster.name}", PASS_DEADLINE
            )
        except FailureError as error:
            # A lost index entry is written again from the workflow's copy.
            self._state.record_unsaved |= failure_type(error) == RECORD_GONE
            if failure_type(error) == TAKEN_OVER:
                self._state.taken_over = describe_failure(error)
            message = f"the cluster could not be observed: {describe_failure(error)}"
            return None, cluster.events.observe_failure(message, Reason.NOT_SEEN)
        for note in result.notes:
            workflow.logger.warning("%s: %s", cluster.name, note)
        state.remember_pass(task, result, workflow.now())
        self.reclaims.observe_pass(result)
        cluster.run.actions_needed = result.actions_needed
        if result.record is not None:
            self._state.record = result.record.of(cluster.record)
        if task.forget is not Forget.NOTHING and state.forget is Forget.NOTHING:
            cluster.begin_revision()
        if save_failure:
            result = _allow_only_healing(result, cluster.record.change, save_failure)
        decision = await self._quorum_loss.handle(result.decision)
        cluster.events.observe_pass(task, result, decision)
        return result, decision

    async def _write_requested_replicas(self) -> None:
        """Write an accepted `scale` to the MasterSet. If that fails, the next iteration tries again."""
        state, started = self._state.reconcile, workflow.now()
        request = state.scale
        self._scale_refusal, self._cluster.run.scale_failure = None, ""
        if request is None:
            return
        task = ScaleTask(cluster=self._cluster.record.key, replicas=request.target)
        summary = f"Set the MasterSet to {request.target} replicas"
        try:
            await run_activity(MasterSets.set_replicas, task, summary, SHORT_DEADLINE)
        except FailureError as error:
            cause, failure = find_cause(error), describe_failure(error)
            workflow.logger.warning("the MasterSet was not written: %s", failure)
            self._scale_refusal = cause.refusal
            prefix = f"the MasterSet cannot be set to {request.target} replicas: "
            self._cluster.run.scale_failure = cause.describe(prefix, failure)
            return
        self._cluster.begin_revision()
        # Another number may have been requested during the await.
        if state.scale is request:
            state.scale = None
        state.quiet = 0  # Reset the backoff between passes.
        why = describe_requester(request.requested_by)
        self._cluster.log_operation(
            "scale", f"masters to {request.target}", why, started, by=request.requested_by
        )

    def _clear_settled(self) -> None:
        """Mark the cluster as not settled during the pass, so that waiting clients do not return early."""
        progress = self._state.progress
        if progress.settled is None:
            # It was unsettled before. Keep the reason if there is one. Otherwise the reason is that no pass
            # has observed the effect of the last step or request yet.
            progress.condition = progress.condition or Reason.NOT_SEEN_YET
        else:
            progress.settled = None
            if not progress.failure:
                progress.operation = RECONCILE

    def _show(self, decision: Decision) -> None:
        """Show the decision in the progress, the current details and the search attributes."""
        pending_scale, progress = self._state.reconcile.scale, self._state.progress
        label, message, until = "", "", None
        if isinstance(decision, Act):
            label = decision.step.value
        elif isinstance(decision, Wait):
            label, message, until = decision.reason_code, decision.reason, decision.until
        self._cluster.run.reconcile_label = label
        if pending_scale is None:
            progress.condition = label if isinstance(decision, Wait) else ""
            progress.settled = workflow.now() if decision.kind == "settled" else None
        else:
            # The requested number of masters is not in the MasterSet yet, so the decision ignores it.
            progress.condition, progress.settled = "", None
            message = self._describe_scale_wait(pending_scale.target, message)
        # A failed operation remains visible under its own name until another one begins.
        if (label or message) and not progress.failure:
            progress.operation = RECONCILE
        self._show_wait(label, message, until)

    def _show_wait(self, reason_code: str, message: str, until: datetime | None) -> None:
        """Show what the cluster waits for, and what happens at `until`. An empty message clears the wait."""
        tracker = self._cluster.tracker
        if not message:
            tracker.end_wait()
        elif reason_code == Reason.APPROVAL_NEEDED and until is None:
            tracker.show_wait(message, None, "nothing happens automatically")
        elif reason_code == Reason.PAUSED:
            tracker.show_wait(message, until, "the pause ends")
        else:
            tracker.show_wait(message, until, "wdrip checks again")

    def _describe_scale_wait(self, replicas: int, other_wait: str) -> str:
        """Return the text after "waiting for" while the MasterSet does not have the requested replicas."""
        if refusal := self._scale_refusal:
            return refusal.describe(f"the MasterSet to accept {replicas} replicas: ")
        return f"the API server, to set {replicas} masters; {other_wait}".removesuffix("; ")


def _allow_only_healing(result: Pass, change: Change | None, save_failure: str) -> Pass:
    """Report that the record could not be saved, and replace any decision except healing with a wait."""
    decision, reason = result.decision, Reason.RECORD_NOT_WRITTEN
    # SetBackends writes the whole stack from the stale record, which would undo new zones or allow-lists.
    stages = change.stages if change else []
    updates_stack = any(stage.kind is StageKind.UPDATE_STACK for stage in stages)
    allowed_steps = _HARMLESS_STEPS if updates_stack else (*_HARMLESS_STEPS, StepKind.SET_BACKENDS)
    heals = isinstance(decision, QuorumLost) or (isinstance(decision, Act) and decision.step in allowed_steps)
    problems = (Problem(kind=EventKind.UNHEALTHY, reason=reason, message=save_failure), *result.problems)
    wait = Wait(message=save_failure, reason_code=reason)
    return result.model_copy(update={"decision": decision if heals else wait, "problems": problems})
