"""The `RestoreObjects` workflow: it plans a restore, waits for approval, and writes the objects."""

import asyncio
from contextlib import suppress
from datetime import datetime, timedelta

from temporalio import workflow
from temporalio.exceptions import ApplicationError, FailureError, WorkflowAlreadyStartedError

with workflow.unsafe.imports_passed_through():
    from activities.objects.apply import Restores
    from activities.objects.plan import RestorePlans
    from activities.objects.search import ObjectSearches
    from wdrip import names
    from wdrip.failures import INVALID_INPUT, PERMANENT
    from wdrip.models.backup.index import BackupEntry
    from wdrip.models.cluster.reference import find_mismatch, find_missing_field
    from wdrip.models.objects.reports import (
        Action,
        AppliedPlan,
        ObjectsState,
        Outcome,
        Readiness,
        RestorePlan,
        RestoreResult,
        describe_counts,
    )
    from wdrip.models.objects.requests import (
        QUERY_STATE,
        RESTORE_WORKFLOW,
        UPDATE_APPROVE,
        UPDATE_WITHDRAW,
        FindRequest,
        RestoreDecision,
        RestoreRequest,
    )
    from wdrip.models.objects.tasks import ApplyTask, PlanTask, ReadinessTask, StoredPlan
    from wdrip.names import Queue
from workflows.backup.workflow import Backup
from workflows.common.events import record_operation
from workflows.common.failures import describe_failure, failure_type, invalid_request, reject_if
from workflows.common.progress import show_text
from workflows.common.run_activity import run_activity, run_check, wait_for_completion
from workflows.objects.search import CHECK_DEADLINE, READ_DEADLINE, ObjectsRun, close_sandbox

APPROVAL_DEADLINE = timedelta(minutes=30)

GRACE_SECONDS = 5.0
"""Without `--wait`, how long controllers get to start pods or to report why they cannot."""

_APPLY_DEADLINE = timedelta(hours=6)
"""Long enough to outlast an outage of the worker or the API server, as the stored plan does."""

_BACKUP_WAITS = (1, 2, 4, 8, 15, *[30] * 4, *[120] * 20)
"""Seconds between attempts to start a backup while another one runs. The sum exceeds a backup's timeout."""


@workflow.defn(name=RESTORE_WORKFLOW)
class RestoreObjects:
    """Restores objects of a backup into a running cluster. Several can run at the same time."""

    @workflow.init
    def __init__(self, request: RestoreRequest) -> None:
        self._request = request
        self._run = ObjectsRun()
        self._approved: bool | None = True if request.consented else None
        """None until the plan is approved or withdrawn."""
        self._by = request.requested_by

    @workflow.run
    async def run(self, request: RestoreRequest) -> RestoreResult:
        """Return the plan and its outcome. A rejected object is part of the result, not an error.

        Fails with ApplicationError. After an InvalidInput from before the approval, nothing was changed.
        """
        with self._run.start(request, "restore"):
            await run_check(ObjectSearches.check_restore, request, f"Check {request.cluster}", CHECK_DEADLINE)
            backup = await self._run.find_backup(FindRequest.of(request), restore=request)
            try:
                result = await self._restore(await self._plan(PlanTask(request=request, found=backup)))
            except (FailureError, asyncio.CancelledError):
                await self._discard_plan()
                raise
            await self._discard_plan()
        outcome = describe_counts(result.applied.counts) if result.applied else "nothing was changed"
        show_text(f"Restore from {result.plan.origin} of {result.plan.source}: {outcome}")
        return result

    @workflow.query(name=QUERY_STATE)
    def state(self) -> ObjectsState:
        return self._run.state

    @workflow.update(name=UPDATE_APPROVE)
    def approve(self, decision: RestoreDecision) -> ObjectsState:
        """Approve the plan, so that the restore begins."""
        self._by = decision.decided_by or self._by
        return self._decide(approved=True)

    @approve.validator
    def validate_approve(self, decision: RestoreDecision) -> None:
        self._validate(decision, approved=True)

    @workflow.update(name=UPDATE_WITHDRAW)
    def withdraw(self, decision: RestoreDecision) -> ObjectsState:
        """Withdraw the plan, so that the workflow ends without changing anything."""
        del decision
        return self._decide(approved=False)

    @withdraw.validator
    def validate_withdraw(self, decision: RestoreDecision) -> None:
        self._validate(decision, approved=False)

    def _decide(self, *, approved: bool) -> ObjectsState:
        """Record that the plan is approved or withdrawn. Only the first decision counts."""
        if self._approved is None:
            self._approved = approved
            self._run.show(
                waiting_for="the restore to " + ("begin" if approved else "end"), needs_approval=False
            )
        return self._run.state

    def _validate(self, decision: RestoreDecision, *, approved: bool) -> None:
        """Reject a decision that is late or is about another plan. Repeating a decision is allowed."""
        name, state = self._request.cluster, self._run.state
        reject_if(find_missing_field(name, decision) or find_mismatch(name, decision, self._request))
        if state.plan is None or decision.plan != state.plan.id:
            raise invalid_request("plan", "is not this restore's plan", "send `plan.id` of the query `state`")
        is_repeat = self._approved is approved
        is_undecided = self._approved is None and state.needs_approval
        if not (is_repeat or is_undecided):
            raise invalid_request("plan", "no longer waits for a decision", "see the restore's result")

    async def _plan(self, task: PlanTask) -> StoredPlan:
        """Plan the restore. If the request turns out to be invalid, close the sandbox before failing."""
        self._run.show(waiting_for="the plan")
        try:
            stored = await run_activity(
                RestorePlans.plan_restore, task, "Plan the restore", READ_DEADLINE, Queue.BACKUPS
            )
        except FailureError as error:
            if failure_type(error) == INVALID_INPUT:
                await close_sandbox(task.request.cluster)
            raise
        plan = stored.plan.model_copy(update={"doubts": task.found.doubts})
        return stored.model_copy(update={"plan": plan})

    async def _restore(self, stored: StoredPlan) -> RestoreResult:
        """Wait for approval if the plan needs it, apply the plan, and record the outcome in the history."""
        request, plan = self._request, stored.plan
        self._run.show(waiting_for="the plan", plan=plan)
        if request.dry_run:
            return RestoreResult(plan=plan)
        if not plan.changes:
            # Nothing will be written, so no approval or history entry is needed.
            return await self._apply(stored)
        reject_if(plan.check_sharing(allowed=request.allow_shared_resources))
        if request.consented and (refusal := plan.check_consent()):
            raise ApplicationError(str(refusal), type=PERMANENT, non_retryable=True)
        if not await self._await_approval():
            return RestoreResult(plan=plan)
        started = workflow.now()
        try:
            result = await self._apply(stored)
        except FailureError as error:
            await self._record(plan, started, describe_failure(error))
            raise
        except asyncio.CancelledError:
            await self._record(plan, started, "it was cancelled; objects already restored are kept")
            raise
        if result.applied:
            counts = describe_counts(result.applied.counts)
            await self._record(plan, started, self._describe_incomplete(result, result.applied), counts)
        return result

    def _describe_incomplete(self, result: RestoreResult, applied: AppliedPlan) -> str:
        """Return why the history lists a finished restore as failed; empty if it succeeded."""
        counts = describe_counts(applied.counts)
        if applied.counts[Outcome.REFUSED]:
            return f"{counts}: {applied.refusals[0]}"
        if self._request.wait_seconds and not result.is_ready:
            return f"{counts}, but {result.describe_workloads()}"
        return ""

    async def _await_approval(self) -> bool:
        if self._approved is None:
            deadline = workflow.now() + APPROVAL_DEADLINE
            self._run.show(
                waiting_for=f"the plan to be approved, until {deadline:%H:%M} UTC", needs_approval=True
            )
            with suppress(TimeoutError):
                await workflow.wait_condition(lambda: self._approved is not None, timeout=APPROVAL_DEADLINE)
            # After a timeout, withdraw the plan. This has no effect if the user has decided.
            self._decide(approved=False)
        return bool(self._approved)

    async def _apply(self, stored: StoredPlan) -> RestoreResult:
        """Restore the objects and check the workloads. Back up first if any object will be overwritten."""
        backup_date = (await self._back_up()).date if stored.plan.counts[Action.OVERWRITE] else ""
        self._run.show(waiting_for="the objects to be restored")
        task = ApplyTask(request=self._request, steps=stored.steps, backup_before=backup_date)
        applied = await run_activity(Restores.restore_objects, task, "Restore the objects", _APPLY_DEADLINE)
        workloads = await self._check_workloads(stored, applied)
        return RestoreResult(
            plan=stored.plan, applied=applied, backup_before=backup_date, workloads=workloads
        )

    async def _check_workloads(self, stored: StoredPlan, applied: AppliedPlan) -> Readiness | None:
        """Return the readiness of the workloads; None if the check fails, which does not fail the restore."""
        # Do not wait if an object was rejected: report it at once, as workloads may never become Ready.
        wait_seconds = 0 if applied.counts[Outcome.REFUSED] else self._request.wait_seconds
        self._run.show(waiting_for="the workloads to be " + ("Ready" if wait_seconds else "checked"))
        # Even without a wait, give controllers a moment to start pods, or to report why they cannot.
        seconds = wait_seconds or (GRACE_SECONDS if applied.counts[Outcome.RESTORED] else 0)
        task = ReadinessTask(
            request=self._request, steps=stored.steps, results=applied.objects, seconds=seconds
        )
        deadline = timedelta(seconds=seconds) + CHECK_DEADLINE
        with suppress(FailureError):
            return await run_activity(
                Restores.check_restored_workloads, task, "Check the workloads", deadline
            )
        return None

    async def _back_up(self) -> BackupEntry:
        """Take a new backup. A running backup may lack the latest changes, so wait for it to end first."""
        name = self._request.cluster
        self._run.show(waiting_for=f"a backup of {name}, before objects are overwritten")
        for seconds in _BACKUP_WAITS:
            try:
                handle = await workflow.start_child_workflow(
                    Backup.run,
                    self._request.as_backup_request("before objects are overwritten"),
                    id=names.backup_workflow_id(name),
                    memo={names.MEMO_CLUSTER_UID: self._request.uid},
                    static_summary=f"Backup of {name}",
                )
            except WorkflowAlreadyStartedError:
                await workflow.sleep(seconds)
            else:
                return await wait_for_completion(handle)
        problem = f"another backup of {name} is still running, so nothing was overwritten"
        raise invalid_request("--overwrite", problem, f"see `wdrip status {name}`")

    async def _discard_plan(self) -> None:
        """Delete the plan's encrypted content from the bucket. If that fails, the content expires later."""
        with suppress(FailureError):
            await run_check(RestorePlans.discard_plan, self._request, "Delete the plan's content")

    async def _record(self, plan: RestorePlan, started: datetime, failure: str, note: str = "") -> None:
        request = self._request
        subject = (
            request.target_namespace or ",".join(request.resources) or request.selector or "all namespaces"
        )
        why = f"objects from {plan.origin} of {plan.source}"
        await record_operation(request.key, "restore", subject, why, started, failure, note=note, by=self._by)
