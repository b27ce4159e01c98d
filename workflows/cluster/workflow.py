"""The `Cluster` workflow: one for each cluster, from its creation to its deletion.

The workflow is pinned: a run stays on the version on which it started. A new run starts on the version that
Temporal then assigns to the cluster, which is the current or the ramping one.
"""

import asyncio
from collections.abc import Coroutine, Sequence
from typing import Any, NoReturn

from temporalio import workflow
from temporalio.workflow import ContinueAsNewVersioningBehavior

with workflow.unsafe.imports_passed_through():
    from wdrip.models.api.conditions import Reason
    from wdrip.models.change.plan import ChangePlan, ChangeRequest
    from wdrip.models.cluster.local_data import LocalData, LocalDataRequest, ReleaseRequest
    from wdrip.models.cluster.operation import OperationReport, Operations
    from wdrip.models.cluster.pause import PauseRequest, ResumeRequest
    from wdrip.models.cluster.progress import ChangeProgress, Progress, StepStatus
    from wdrip.models.cluster.record import ClusterRecord, NewerRecord
    from wdrip.models.cluster.reference import ClusterRef
    from wdrip.models.cluster.requests import (
        Accepted,
        AdoptRequest,
        CreateRequest,
        DeleteRequest,
        ScaleRequest,
        StopRequest,
    )
    from wdrip.models.cluster.settings import ConfigureRequest
    from wdrip.models.reconcile.master_replicas import check_replicas
    from wdrip.models.recovery.plan import (
        ApproveRequest,
        OfferResponse,
        RecoverRequest,
        Stage,
        WithdrawRequest,
    )
from workflows.cluster import catch_up, changes, health_checks, local_data, ownership, pause, validators
from workflows.cluster.managed import ManagedCluster, describe_requester, explain_cancellation
from workflows.cluster.operations.base import LongOperation
from workflows.cluster.operations.create import CreateOperation
from workflows.cluster.operations.delete import DeleteOperation
from workflows.cluster.operations.recover import RecoverOperation
from workflows.cluster.reconcile import Reconciler
from workflows.cluster.recovery.offers import Offers
from workflows.cluster.state import RECONCILE, RECOVER, ClusterState
from workflows.common.run_activity import ignore_result, run_shielded


@workflow.defn(name="Cluster")
class Cluster:
    """Makes every change to one cluster, and so is its lock and its queue.

    An update only accepts and records a request, within `catch_up.checked`. The loop in `run` then runs one
    thing at a time.
    """

    @workflow.init
    def __init__(self, state: ClusterState) -> None:
        self._state = state
        self._cluster = cluster = ManagedCluster(state)
        self._offers = Offers(cluster)
        self._reconciler = Reconciler(cluster, self._offers)
        self._create = CreateOperation(cluster)
        self._delete = DeleteOperation(cluster)
        self._recover = RecoverOperation(cluster, self._offers)
        self._operations: Sequence[LongOperation[Any, Any]] = (self._delete, self._create, self._recover)
        """If several are queued, the first in this list runs first."""

    # --- updates --------------------------------------------------------------------------------

    @workflow.update(description="Check the configuration against the cloud, then create the cluster")
    async def create(self, request: CreateRequest) -> Accepted:
        """Return as soon as the configuration is accepted; the workflow then builds the cluster.

        Fails with ApplicationError of type InvalidInput (details: field, problem, remedy).
        """
        return await self._create.accept(request)

    @create.validator
    def _validate_create(self, request: CreateRequest) -> None:
        self._create.validate(request)

    @workflow.update(description="Delete the cluster and everything that was created for it")
    async def delete(self, request: DeleteRequest) -> Accepted:
        """Return once the delete is queued. If a delete is already running, only confirm that.

        Fails with ApplicationError of type InvalidInput if local data would be lost without consent.
        """
        async with catch_up.checked(self._cluster, self._validate_delete, request):
            return await self._delete.accept(request)

    @delete.validator
    def _validate_delete(self, request: DeleteRequest) -> None:
        self._delete.validate(request)

    @workflow.update(description="Say which local data the machines have; nothing is changed")
    async def read_local_data(self, request: LocalDataRequest) -> LocalData:
        """Fails with ApplicationError of type InvalidInput if a named machine is not the cluster's."""
        async with catch_up.checked(self._cluster, self._validate_read_local_data, request):
            return await local_data.read(self._cluster, request.machines)

    @read_local_data.validator
    def _validate_read_local_data(self, request: LocalDataRequest) -> None:
        validators.require_same_cluster(self._cluster, request)

    @workflow.update(description="Consent to the loss of the local data of these machines")
    async def release(self, request: ReleaseRequest) -> Accepted:
        """Return once the machines have the tag. Fails like `read_local_data`."""
        async with catch_up.checked(self._cluster, self._validate_release, request):
            return await local_data.release(self._cluster, request)

    @release.validator
    def _validate_release(self, request: ReleaseRequest) -> None:
        local_data.validate_release(self._cluster, request)

    @workflow.update(description="Set the number of masters")
    async def scale(self, request: ScaleRequest) -> Accepted:
        """Return at once. The number is written to the MasterSet after the running step."""
        async with catch_up.checked(self._cluster, self._validate_scale, request):
            await ownership.ensure_adopted(self._cluster)
            notes = [warning] if (warning := check_replicas(request.target).message) else []
            if waiting := self._state.reconcile.scale:
                notes.append(f"this replaces the waiting request for {waiting.target}")
            self._state.reconcile.scale = request
            self._state.begin(RECONCILE)
            self._state.progress.condition = Reason.NOT_SEEN_YET
            self._cluster.wakeup.wake()
            return self._cluster.accepted(
                "scale", *notes, *self._note_running_step(), *pause.note(self._cluster)
            )

    @scale.validator
    def _validate_scale(self, request: ScaleRequest) -> None:
        validators.validate_scale(self._cluster, request)

    @workflow.update(description="Change settings of the cluster")
    async def configure(self, request: ConfigureRequest) -> Accepted:
        """Return at once. The index and the backup schedule are updated after the running step."""
        async with catch_up.checked(self._cluster, self._validate_configure, request):
            await ownership.ensure_adopted(self._cluster)
            # An adoption may have changed the record, and the new policy is merged into the record's.
            validators.validate_configure(self._cluster, request)
            record, settings = self._cluster.record, request.settings
            self._state.record = record.model_copy(update={"config": settings.apply_to(record.config)})
            self._state.record_unsaved = True
            # Force another check of the backups, because that check applies a new policy to their schedule.
            self._state.reconcile.backups_seen = None
            why = describe_requester(request.requested_by)
            self._cluster.log_operation(
                "configure", settings.description, why, workflow.now(), by=request.requested_by
            )
            self._cluster.wakeup.wake()
            return self._cluster.accepted("configure")

    @configure.validator
    def _validate_configure(self, request: ConfigureRequest) -> None:
        validators.validate_configure(self._cluster, request)

    @workflow.update(description="Plan a change of the configuration or the version; nothing is changed")
    async def plan_change(self, request: ChangeRequest) -> ChangePlan:
        """Return the plan. Fails with ApplicationError of type InvalidInput if the change is impossible."""
        async with catch_up.checked(self._cluster, self._validate_plan_change, request):
            return await changes.plan(self._cluster, request)

    @plan_change.validator
    def _validate_plan_change(self, request: ChangeRequest) -> None:
        changes.validate_request(self._cluster, request)

    @workflow.update(description="Change the configuration or the version")
    async def apply(self, request: ChangeRequest) -> Accepted:
        """Plan the change again, and return once it has begun. `full_progress` shows its stages.

        Fails with ApplicationError of type InvalidInput if the plan is not the approved one, or a preflight
        check fails.
        """
        async with catch_up.checked(self._cluster, self._validate_apply, request):
            return await changes.apply(self._cluster, request)

    @apply.validator
    def _validate_apply(self, request: ChangeRequest) -> None:
        changes.validate_apply(self._cluster, request)

    @workflow.update(description="Stop the running change")
    async def stop_change(self, request: StopRequest) -> Accepted:
        """Return at once. The change stops after the running step, as if it had failed."""
        async with catch_up.checked(self._cluster, self._validate_stop_change, request):
            return await changes.stop(self._cluster, request)

    @stop_change.validator
    def _validate_stop_change(self, request: StopRequest) -> None:
        changes.validate_stop(self._cluster, request)

    @workflow.update(description="Pause healing, scaling and automatic recovery for a limited time")
    async def pause(self, request: PauseRequest) -> Accepted:
        """Pause the cluster at once. If a step is still running, a note in the result names it."""
        async with catch_up.checked(self._cluster, self._validate_pause, request):
            return await pause.pause(self._cluster, request)

    @pause.validator
    def _validate_pause(self, request: PauseRequest) -> None:
        pause.validate_pause(self._cluster, request)

    @workflow.update(description="End the pause now")
    async def resume(self, request: ResumeRequest) -> Accepted:
        """End the pause. Fails with ApplicationError of type InvalidInput if the cluster is not paused."""
        async with catch_up.checked(self._cluster, self._validate_resume, request):
            return await pause.resume(self._cluster, request)

    @resume.validator
    def _validate_resume(self, request: ResumeRequest) -> None:
        pause.validate_resume(self._cluster, request)

    @workflow.update(description="Manage a cluster whose workflow is gone")
    async def adopt(self, request: AdoptRequest) -> Accepted:
        """Return once this workflow owns the cluster. Nothing in the cluster is changed.

        Fails with ApplicationError of type InvalidInput if another installation manages it.
        """
        async with catch_up.checked(self._cluster, self._validate_adopt, request):
            return await ownership.adopt(self._cluster, request)

    @adopt.validator
    def _validate_adopt(self, request: AdoptRequest) -> None:
        validators.validate_adopt(self._cluster, request)

    @workflow.update(description="Plan a recovery from a backup; it starts when it is approved")
    async def recover(self, request: RecoverRequest) -> OfferResponse:
        """Return what would be restored and lost. Nothing changes until the recovery is approved.

        Fails with ApplicationError of type InvalidInput or PermanentError if nothing can be recovered.
        """
        async with catch_up.checked(self._cluster, self._validate_recover, request):
            return await self._recover.accept(request)

    @recover.validator
    def _validate_recover(self, request: RecoverRequest) -> None:
        self._recover.validate(request)

    @workflow.update(description="Approve the offered recovery")
    async def approve(self, request: ApproveRequest) -> Accepted:
        """Queue the recovery; it starts after the running step.

        A stale offer is planned again first. If the plan has changed, the new one is offered instead, and
        this fails with ApplicationError of type InvalidInput.
        """
        async with catch_up.checked(self._cluster, self._validate_approve, request):
            await self._offers.approve(request)
            self._cluster.wakeup.wake()
            return self._cluster.accepted(RECOVER, *self._note_running_step())

    @approve.validator
    def _validate_approve(self, request: ApproveRequest) -> None:
        validators.validate_approve(self._cluster, request)

    @workflow.update(description="Withdraw the offered recovery")
    async def withdraw(self, request: WithdrawRequest | None = None) -> Accepted:
        """Withdraw the offer, unless it is approved or is not the one that the user saw."""
        self._offers.withdraw(request or WithdrawRequest())
        return self._cluster.accepted(RECOVER)

    @withdraw.validator
    def _validate_withdraw(self, request: WithdrawRequest | None = None) -> None:
        # A client may send no argument; the rejection then says what to send.
        validators.require_same_cluster(self._cluster, request or ClusterRef())

    def _note_running_step(self) -> list[str]:
        step = self._cluster.tracker.running_step
        return [f"the request begins after the running step: {step.title}"] if step else []

    # --- queries and signals --------------------------------------------------------------------

    @workflow.query(description="The recovery that is waiting for approval or is queued, if any")
    def offer(self) -> OfferResponse:
        return OfferResponse(offer=self._state.offer, **dict(self._cluster.ref))

    @workflow.query(description="The latest operations on the cluster, oldest first")
    def operations(self) -> Operations:
        return Operations(operations=self._state.reconcile.operations, **dict(self._cluster.ref))

    @workflow.query(description="The same as `operations`")
    def full_operations(self) -> Operations:
        return self.operations()

    @workflow.query(description="The steps of the current operation, and what it is waiting for")
    def progress(self) -> Progress:
        record = self._state.record
        progress = self._state.progress.model_copy(update=dict(self._cluster.ref))
        progress.pause = record.pause if record else None
        progress.change = ChangeProgress.recent(record.change if record else None, workflow.now())
        if self._delete.is_waiting or (self._recover.is_queued and not self._delete.is_queued):
            # The queued operation has not begun. Of the earlier steps, show only those that it waits for.
            progress.steps = [step for step in progress.steps if step.status is StepStatus.RUNNING]
        return progress

    @workflow.query(description="The same as `progress`")
    def full_progress(self) -> Progress:
        return self.progress()

    @workflow.query(description="The workflow's copy of the index entry; null until a create is accepted")
    def record(self) -> ClusterRecord | None:
        return self._state.record

    @workflow.query(description="For the worker: whether this workflow has written that record itself")
    def knows(self, newer: NewerRecord) -> bool:
        return catch_up.knows(self._cluster, newer)

    @workflow.signal(description="The worker has found a newer record in the bucket")
    def fell_behind(self, newer: NewerRecord) -> None:
        catch_up.fall_behind(self._cluster, newer)

    @workflow.signal(description="A child workflow reports its progress")
    async def report(self, progress: Progress) -> None:
        had_switched = _has_switched(self._state.progress)
        self._cluster.tracker.merge(progress)
        if _has_switched(self._state.progress) and not had_switched:
            # A recovery that is restored from before now must not roll back the master that serves.
            self._cluster.begin_revision()
            await self._cluster.save_record_now("Record the recovery's progress in the index")

    @workflow.signal(description="A backup was taken")
    def backed_up(self) -> None:
        health_checks.on_new_backup(self._cluster)

    @workflow.signal(description="Another workflow reports an operation on the cluster")
    def record_operation(self, report: OperationReport) -> None:
        if report.uid == self._cluster.ref.uid:
            self._cluster.events.record_operation(report.operation)

    @workflow.signal(description="Move to another version of wdrip now, if the cluster is assigned to one")
    def go_over(self) -> None:
        """Wake the workflow. The workflow task that delivers this signal tells the run its target version."""

    # --- the loop -------------------------------------------------------------------------------

    @workflow.run
    async def run(self, state: ClusterState) -> str:  # noqa: ARG002 - `__init__` has it
        """Manage the cluster until it is deleted or taken over, and return a message that says which.

        Cancelling the workflow rolls back a create. After the create, cancellation is rejected, because the
        cluster would be left unmanaged.
        """
        return await run_shielded(self._manage(), self._on_cancellation)

    async def _manage(self) -> str:
        """Run the loop. If the workflow turns out to be behind the bucket, abandon it without a rollback."""
        self._cluster.show()
        self._cluster.events.start()
        if self._state.behind and (result := await catch_up.adopt_again(self._cluster)):
            return result
        loop = asyncio.create_task(self._loop())
        ignore_result(loop)
        await workflow.wait_condition(lambda: loop.done() or self._state.behind is not None)
        if self._state.behind:
            _begin_new_run(await catch_up.make_next_state(self._cluster))
        return loop.result()

    async def _loop(self) -> str:
        """Run operations and reconcile passes, one at a time, until the workflow has a result."""
        if self._state.record is None:
            result = await self._create.wait_for_request()
        else:
            result = await ownership.wait_for_adoption(self._cluster)
        while not result:
            if self._reconciler.reclaims.is_active and (self._state.taken_over or self._has_work()):
                await self._reconciler.reclaims.stop()
            if self._state.taken_over and not any(queued.runs_after_takeover for queued in self._queued()):
                return await ownership.release(self._cluster)
            if not self._cluster.is_running:
                await workflow.wait_condition(self._has_work)
            # Run queued operations before continuing as new: the next run's version may not understand them.
            if queued := self._queued():
                work = queued[0].run()
                result = await (self._run_interruptible(work) if queued[0].interruptible else work)
            elif _is_new_run_due(self._cluster):
                # A new run would not know the updates that are still being handled.
                await workflow.wait_condition(workflow.all_handlers_finished)
                if not self._queued():
                    self._cluster.wakeup.stop_watch()
                    _begin_new_run(self._state)
            elif self._cluster.is_running:
                await self._run_interruptible(self._reconciler.reconcile(self._has_work))
        return result

    def _queued(self) -> list[LongOperation[Any, Any]]:
        return [operation for operation in self._operations if operation.is_queued]

    def _has_work(self) -> bool:
        """True if the loop has something to do that comes before reconciling."""
        return bool(self._queued()) or _is_new_run_due(self._cluster)

    async def _run_interruptible(self, work: Coroutine[Any, Any, str | None]) -> str | None:
        """Return the result of `work`, or None if a request to delete the cluster cancels it."""
        task = self._cluster.run.interruptible_task = asyncio.create_task(work)
        result = None
        try:
            result = await task
        except asyncio.CancelledError:
            if not self._state.delete:
                raise
        self._cluster.show()
        return result

    def _on_cancellation(self) -> None:
        """Cancel a running create. Once the cluster exists, record the cancellation as rejected instead."""
        reason, run = workflow.cancellation_reason(), self._cluster.run
        # Without a reason, the SDK is evicting the workflow from its cache, which also cancels every task.
        if reason is None or run.cancellation_rejected:
            return
        if self._state.record is None or self._cluster.is_being_created:
            run.create_cancelled = True
            if run.create_task:
                run.create_task.cancel()
            return
        run.cancellation_rejected = True
        why = f"requested in Temporal: {reason}" if reason else "requested in Temporal"
        failure = f"refused: {explain_cancellation(self._state.cluster)}"
        self._cluster.log_operation("cancel", "the workflow", why, workflow.now(), failure)
        self._cluster.show()


def _has_switched(progress: Progress) -> bool:
    """True once a recovery has put its new master behind the load balancer."""
    return any(
        step.name == Stage.SWITCH_ENDPOINT and step.status is StepStatus.DONE for step in progress.steps
    )


def _is_new_run_due(cluster: ManagedCluster) -> bool:
    """True if the history is long, or the cluster is now assigned to another version of wdrip.

    Temporal reports both with each workflow task, so an idle run finds out with its next task. The result is
    False while a notification is in flight, which a new run would send again, and during a rehearsal, whose
    result only this run receives.
    """
    info = workflow.info()
    due = info.is_continue_as_new_suggested() or info.is_target_worker_deployment_version_changed()
    return due and not cluster.events.is_sending and not cluster.run.is_rehearsing


def _begin_new_run(state: ClusterState) -> NoReturn:
    """Continue as new with this state. Call it only between steps."""
    workflow.continue_as_new(
        state.trimmed(), initial_versioning_behavior=ContinueAsNewVersioningBehavior.AUTO_UPGRADE
    )
