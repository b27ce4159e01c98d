"""The workflow's part of a change: it accepts requests, records progress, and runs child workflows.

The change is part of the cluster's record, and reconcile passes decide on its steps. So it is paused,
preempted by healing, adopted and continued after a crash like any other work.
"""

import asyncio
from collections.abc import Sequence
from datetime import timedelta

from temporalio import workflow
from temporalio.exceptions import ApplicationError, FailureError, WorkflowAlreadyStartedError
from temporalio.workflow import ParentClosePolicy

with workflow.unsafe.imports_passed_through():
    from activities.change.plan import ChangePlanning
    from activities.create.api_access import AllowListChange
    from wdrip import names
    from wdrip.failures import PERMANENT
    from wdrip.models.api.conditions import Reason
    from wdrip.models.base.text import MAX_TEXT_LENGTH
    from wdrip.models.change.plan import ChangePlan, ChangeRequest, PlanTask
    from wdrip.models.change.rehearsal import RehearsalRequest
    from wdrip.models.change.transitions import (
        apply_step,
        begin_change,
        finish_stage,
        record_after_rollout,
        record_for_action,
        stop_change,
    )
    from wdrip.models.change_state.change import Change, ChangePhase, ChangeStage, StageKind
    from wdrip.models.change_state.findings import PreflightCheck
    from wdrip.models.change_state.rotation import RotationAction
    from wdrip.models.change_state.template import Template
    from wdrip.models.cluster.record import ClusterRecord
    from wdrip.models.cluster.requests import Accepted, StopRequest
    from wdrip.models.reconcile.decision import Act, Decision, Wait
    from wdrip.models.reconcile.step_kind import StepKind
from workflows.change.allow_list import ChangeAllowList
from workflows.change.rehearsal import Rehearse
from workflows.cluster import local_data, validators
from workflows.cluster.managed import ManagedCluster, describe_requester
from workflows.cluster.ownership import ensure_adopted
from workflows.cluster.state import RECONCILE
from workflows.common.failures import describe_failure, invalid_request, reject_if, unwrap
from workflows.common.run_activity import run_activity, run_check, wait_for_completion

STALL_LIMIT = timedelta(hours=24)
"""A change stops after this long without progress. Whoever is on call has a day to remove the cause."""
_STALL_SHOWN_AFTER = timedelta(minutes=10)
_MAX_COUNTED_GAP = timedelta(hours=1)
"""At most this much time between two passes counts as a stall: all Temporal workers may have been down."""

_PLAN_DEADLINE = timedelta(minutes=3)
_SETUPS_DEADLINE = timedelta(seconds=45)
_REMOVAL_DEADLINE = timedelta(seconds=45)
"""Together with `_PLAN_DEADLINE`, this must be shorter than the command's timeout."""

_RETRY_SECONDS = 60
_MAX_STARTS = 60
"""With `_RETRY_SECONDS`, a change waits up to an hour for a rehearsal that a user has started."""


def validate_request(cluster: ManagedCluster, request: ChangeRequest) -> None:
    """Reject a change while another one is active, unless it rolls that one back."""
    validators.require_same_cluster(cluster, request)
    validators.require_running(cluster)
    name, change = cluster.name, cluster.record.change
    if change is None or not change.is_active:
        return
    if not (request.rotate is RotationAction.STOP if change.is_rotation else request.back):
        remedy = f"follow it with `wdrip watch {name}`, or end it with `wdrip upgrade {name} --stop`"
        if change.is_rotation:
            # That command would leave the rotation unfinished.
            remedy = f"wait for its end, and follow it with `wdrip watch {name}`"
        if _is_stopping(change):
            resume = f"end the pause with `wdrip resume {name}`, and " if cluster.record.pause else ""
            remedy = f"the change is being stopped; {resume}follow it with `wdrip watch {name}`"
        raise invalid_request("name", f"a change of {name} is running ({change.describe()})", remedy)


def validate_apply(cluster: ManagedCluster, request: ChangeRequest) -> None:
    validate_request(cluster, request)
    if cluster.run.applying:
        problem = f"another change of {cluster.name} is being accepted"
        raise invalid_request("name", problem, f"see `wdrip status {cluster.name}`")


def validate_stop(cluster: ManagedCluster, request: StopRequest) -> None:
    validators.require_same_cluster(cluster, request)
    validators.require_running(cluster)
    name, change = cluster.name, cluster.record.change
    if change is None or change.phase is not ChangePhase.RUNNING:
        raise invalid_request("name", f"no change of {name} is running", f"see `wdrip status {name}`")


async def plan(cluster: ManagedCluster, request: ChangeRequest) -> ChangePlan:
    """Handle the `plan_change` update: return the plan without changing the cluster."""
    await ensure_adopted(cluster)
    # The activity reads the record from the bucket, and a long step may delay the loop's next write.
    if cluster.state.record_unsaved:
        await _require_saved(cluster)
    task = PlanTask(cluster=cluster.record.key.any_copy, request=request)
    try:
        return await run_check(ChangePlanning.plan_change, task, "Plan the change", _PLAN_DEADLINE)
    except FailureError as error:
        raise unwrap(error) from error


async def apply(cluster: ManagedCluster, request: ChangeRequest) -> Accepted:
    """Handle the `apply` update: plan again, compare with the approved plan, and start the change."""
    cluster.run.applying = True
    try:
        await ensure_adopted(cluster)
        if _is_removing_member(cluster):
            await _await_removal(cluster)
        before = cluster.record.template, cluster.record.change
        approved = await plan(cluster, request)
        if request.setup_reference and approved.find_refusal(request) is None:
            await _store_setups(cluster, request)
    finally:
        cluster.run.applying = False
    # Validate again, because other updates and steps may have run during the awaits.
    validate_request(cluster, request)
    reject_if(approved.find_refusal(request))
    if before != (cluster.record.template, cluster.record.change):
        raise invalid_request("premises", f"{cluster.name} changed during planning", "repeat the command")
    if approved.is_empty:
        return cluster.accepted("apply", "nothing differs")
    _apply_plan(cluster, approved, request)
    accepted = await _save_and_accept(cluster, "apply")
    # This comes last, so that a rejected request leaves no consent behind.
    accepted.notes += await local_data.release_planned(cluster, approved.local_data, request.requested_by)
    return accepted


async def stop(cluster: ManagedCluster, request: StopRequest) -> Accepted:
    """Handle the `stop_change` update. The next pass decides whether the record is rolled back."""
    await ensure_adopted(cluster)
    _ask_to_stop(cluster, f"a stop was {describe_requester(request.requested_by)}")
    return await _save_and_accept(cluster, "stop")


def enforce_deadline(cluster: ManagedCluster, decision: Decision) -> Decision:
    """Stop a change that has stalled. Return the decision, with the deadline added to a long wait."""
    state, change, now = cluster.state.reconcile, cluster.record.change, workflow.now()
    since_last_pass = now - (cluster.run.last_pass or now)
    cluster.run.last_pass = now
    is_running = change is not None and change.phase is ChangePhase.RUNNING and not _is_stopping(change)
    if not is_running or cluster.record.pause:
        state.stalled_seconds = 0
        return decision
    state.stalled_seconds += min(since_last_pass, _MAX_COUNTED_GAP).total_seconds()
    stalled = timedelta(seconds=state.stalled_seconds)
    if stalled >= STALL_LIMIT and isinstance(decision, Act | Wait):
        hours = STALL_LIMIT / timedelta(hours=1)
        _ask_to_stop(cluster, f"no progress for {hours:g} hours: {decision.reason}")
    elif stalled >= _STALL_SHOWN_AFTER and isinstance(decision, Wait):
        end = f"without progress, the change stops at {now + STALL_LIMIT - stalled:%Y-%m-%d %H:%M} UTC"
        # The deadline must not push the cause of the wait out of the message.
        if len(message := f"{decision.message}; {end}") <= MAX_TEXT_LENGTH:
            return decision.model_copy(update={"message": message})
    return decision


def start_change(
    cluster: ManagedCluster,
    summary: str,
    stages: Sequence[ChangeStage],
    by: str = "",
    template: Template | None = None,
    *,
    ignores_nodes: bool = False,
) -> None:
    """Begin a change, replacing any running change. For `template`, see `begin_change`."""
    end_change(cluster, f"replaced by another change: {summary}")
    change = Change(
        id=workflow.uuid4().hex[:8],
        summary=summary,
        requested_by=by,
        started=workflow.now(),
        stages=[*stages],
        ignores_nodes=ignores_nodes,
    )
    store(cluster, begin_change(cluster.record, change, template))


def end_change(cluster: ManagedCluster, why: str) -> None:
    """Stop the change at once, if one is running. Nothing is rolled back."""
    change = cluster.record.change
    if change is not None and change.is_active:
        ended = {"phase": ChangePhase.STOPPED, "message": why, "ended": workflow.now(), "previous": None}
        store(cluster, cluster.record.model_copy(update={"change": change.model_copy(update=ended)}))


async def is_pass_stale(cluster: ManagedCluster, before: Change | None, *, decided: bool) -> bool:
    """True if a reconcile pass's decision must be discarded, because it may be based on an outdated change.

    before: the cluster's change when the pass began.
    decided: True if the record was saved before the pass, and the pass succeeded.
    """
    if cluster.run.applying and cluster.record.stage_kind is not None:
        # An `apply` is planning to replace the running change. A step now could invalidate its plan.
        await workflow.wait_condition(lambda: not cluster.run.applying)
        return True
    may_have_read_old_record = decided and before is not None and cluster.state.record_unsaved
    return cluster.record.change != before or may_have_read_old_record


def complete_step(cluster: ManagedCluster, step: Act, note: str = "") -> None:
    """Advance the change after one of its steps has succeeded. note: added to the record for the user."""
    if step.step is StepKind.FINISH_STAGE and (change := cluster.record.change):
        cluster.log_operation("stage", step.title, step.reason, change.stage_started)
    elif step.step is StepKind.STOP_CHANGE and not step.target.stage:
        # A stop that belongs to no stage, such as a roll forward, is an operation of its own.
        cluster.log_operation(step.step.value, "the cluster", step.reason, workflow.now())
    record = apply_step(cluster.record, step, workflow.now())
    has_advanced = record.change != cluster.record.change and step.step is StepKind.RUN_STAGE
    if has_advanced and cluster.record.stage_kind is StageKind.APPLY_MANIFESTS and record.manifests:
        # The note of this stage names the rejected objects.
        record = record.model_copy(
            update={"manifests": record.manifests.model_copy(update={"failure": note})}
        )
        note = ""
    notes = [*record.notes, f"{step.reason}: {note}"] if note else record.notes
    store(cluster, record.model_copy(update={"notes": notes}))


def store(cluster: ManagedCluster, record: ClusterRecord) -> None:
    """Replace the workflow's record, which the loop writes before its next pass. Log the end of a change."""
    before, change = cluster.record.change, record.change
    cluster.state.record, cluster.state.record_unsaved = record, True
    # Restart the backoff between passes.
    cluster.state.reconcile.quiet = 0
    if before is None or change is None or before.position != change.position:
        cluster.state.reconcile.stalled_seconds = 0
    was_running = before is not None and before.phase is ChangePhase.RUNNING
    if was_running and change is not None and change.phase is not ChangePhase.RUNNING:
        by = change.requested_by
        why = describe_requester(by)
        cluster.log_operation("change", change.summary, why, change.started, change.message, by=by)
    cluster.show()


def ensure_rehearsal(cluster: ManagedCluster) -> None:
    """Start the rehearsal if its stage is due. It runs in the background, so that it delays no healing."""
    record = cluster.record
    is_due = record.stage_kind is StageKind.REHEARSE and record.pause is None
    if is_due and record.change and not _is_stopping(record.change) and not cluster.run.is_rehearsing:
        cluster.run.rehearsal = asyncio.create_task(_rehearse(cluster, record.change))


async def _rehearse(cluster: ManagedCluster, change: Change) -> None:
    """Run the rehearsal, then finish its stage or stop the change. Cancel it if the change ends first."""

    def is_still_needed() -> bool:
        return cluster.record.change == change and cluster.state.delete is None

    child = asyncio.create_task(_run_rehearsal(cluster, change))
    await workflow.wait_condition(lambda: child.done() or not is_still_needed())
    if not is_still_needed():
        child.cancel()
        await asyncio.gather(child, return_exceptions=True)
    elif failure := child.result():
        store(cluster, stop_change(cluster.record, failure, workflow.now()))
    else:
        store(cluster, finish_stage(cluster.record, workflow.now()))
    cluster.wakeup.wake()


async def _run_rehearsal(cluster: ManagedCluster, change: Change) -> str:
    """Run the rehearsal's child workflow. Return why it failed; empty if it passed."""
    record, stage = cluster.record, change.stages[change.index]
    if stage.package is None:
        return f"{stage.title}: the stage names no package"
    request = RehearsalRequest(
        cluster=record.name,
        uid=record.uid,
        provider=record.provider,
        reason=change.summary,
        requested_by=change.requested_by,
        package=stage.package,
        config=record_after_rollout(record).config,
    )
    for _ in range(_MAX_STARTS):
        try:
            report = await wait_for_completion(
                await workflow.start_child_workflow(
                    Rehearse.run,
                    request,
                    id=names.rehearsal_workflow_id(record.name),
                    static_summary=stage.title,
                    memo={names.MEMO_CLUSTER_UID: record.uid},
                    parent_close_policy=ParentClosePolicy.REQUEST_CANCEL,
                )
            )
        except WorkflowAlreadyStartedError:
            await workflow.sleep(_RETRY_SECONDS, summary="Wait for the end of another rehearsal")
        except FailureError as error:
            return f"the rehearsal could not be run: {describe_failure(error)}"
        else:
            return "" if report.passed else report.summary
    return f"another rehearsal of {record.name} has not ended in {_MAX_STARTS * _RETRY_SECONDS // 60} minutes"


async def change_allow_list(cluster: ManagedCluster) -> None:
    """Apply the running stage's allow-list, if it has a new one. Raises ChildWorkflowError if that locks the
    Temporal worker out: the old list then applies again."""
    record = cluster.record
    sources = record_for_action(record).config.api_endpoint.allowed_sources
    is_unchanged = sources == record.config.api_endpoint.allowed_sources
    if record.stage_kind is not StageKind.UPDATE_STACK or is_unchanged:
        return
    await wait_for_completion(
        await workflow.start_child_workflow(
            ChangeAllowList.run,
            AllowListChange(record=record, sources=sources),
            id=f"{record.name}/allow-list",
            static_summary="Change who may connect to the API server",
            parent_close_policy=ParentClosePolicy.REQUEST_CANCEL,
        )
    )
    # Record the new allow-list now: the stack has it even if the rest of the stage fails.
    store(cluster, AllowListChange(record=cluster.record, sources=sources).changed_record)


def _is_stopping(change: Change) -> bool:
    """True if this running change was asked to stop: only then does it have a message."""
    return bool(change.message)


def _ask_to_stop(cluster: ManagedCluster, why: str) -> None:
    """Store a stop request in the running change, and wake the loop so that a pass handles it."""
    if (change := cluster.record.change) and change.phase is ChangePhase.RUNNING:
        stopping = change.model_copy(update={"message": why})
        store(cluster, cluster.record.model_copy(update={"change": stopping}))
        cluster.wakeup.wake()


async def _store_setups(cluster: ManagedCluster, request: ChangeRequest) -> None:
    """Add the request's new `nodeSetup` revisions to the cluster's secrets."""
    # A recovery or a deletion may have begun during the planning, and these write the secrets too.
    validate_request(cluster, request)
    task = PlanTask(cluster=cluster.record.key.any_copy, request=request)
    try:
        await run_activity(ChangePlanning.store_setups, task, "Store the new set-ups", _SETUPS_DEADLINE)
    except FailureError as error:
        raise unwrap(error) from error


def _apply_plan(cluster: ManagedCluster, approved: ChangePlan, request: ChangeRequest) -> None:
    """Put an approved plan's configuration into the record, and start its stages."""
    by = request.requested_by
    ignores_nodes = PreflightCheck.NODES in request.ignored_checks
    cluster.log_operation("apply", approved.summary, describe_requester(by), workflow.now(), by=by)
    record = cluster.record
    if approved.manifests is not None:
        record = record.model_copy(update={"manifests": approved.manifests})
    if approved.config is not None:
        record = record.model_copy(update={"config": approved.config})
        # Make the check of the backups due, which applies a new policy to their schedule.
        cluster.state.reconcile.backups_seen = None
    # Finalizing an upgrade ends its rollback window (`way_back`).
    store(cluster, record.model_copy(update={"way_back": None}) if approved.finalize else record)
    if approved.stages:
        start_change(
            cluster, approved.summary, approved.stages, by, approved.template, ignores_nodes=ignores_nodes
        )
    cluster.state.begin(RECONCILE)
    # Waiting clients must not return before a pass has seen the change.
    cluster.state.progress.condition = Reason.NOT_SEEN_YET
    cluster.wakeup.wake()


async def _require_saved(cluster: ManagedCluster) -> None:
    """Write the record to the index now, and fail the update if that is not possible."""
    if problem := await cluster.save_record_now("Update the index"):
        message = f"the index could not be updated, so nothing was changed: {problem}"
        raise ApplicationError(message, type=PERMANENT, non_retryable=True)


async def _save_and_accept(cluster: ManagedCluster, operation: str) -> Accepted:
    notes = []
    if problem := await cluster.save_record_now("Record the change in the index"):
        notes.append(f"the request is accepted, but not saved in the bucket yet: {problem}")
    if step := cluster.tracker.running_step:
        notes.append(f"the request begins after the running step: {step.title}")
    if pause := cluster.record.pause:
        notes.append(f"no step begins while the cluster is {pause.describe()}")
    return cluster.accepted(operation, *notes)


async def _await_removal(cluster: ManagedCluster) -> None:
    """Wait for the removal of an etcd member: how to roll back depends on whether an old master remains."""
    try:
        await workflow.wait_condition(lambda: not _is_removing_member(cluster), timeout=_REMOVAL_DEADLINE)
    except TimeoutError:
        problem = f"an etcd member of {cluster.name} is being removed"
        raise invalid_request("name", problem, "repeat the command once the member is removed") from None


def _is_removing_member(cluster: ManagedCluster) -> bool:
    return cluster.tracker.running_step is not None and cluster.run.reconcile_label == StepKind.REMOVE_MEMBER
