"""Recover a cluster from a backup: run the approved offer as a child workflow, and record the result."""

from collections.abc import Sequence
from datetime import datetime

from temporalio import workflow
from temporalio.exceptions import FailureError

with workflow.unsafe.imports_passed_through():
    from activities.tasks import RecoveredTrust, RecoverTask, RecoveryResult
    from wdrip import names
    from wdrip.failures import BACKUP_REFUSED, QUORUM_BACK, RECOVER_FAILED
    from wdrip.models.base.text import prepend_whole, truncate
    from wdrip.models.change.transitions import start_rollback_window
    from wdrip.models.change_state.change import ChangeStage
    from wdrip.models.cluster.record import Phase
    from wdrip.models.observation.addon import addons_unknown, recovery_unfinished
    from wdrip.models.recovery.plan import RECOVERED_FROM, Offer, OfferResponse, RecoverRequest, Stage
from workflows.cluster import validators
from workflows.cluster.changes import end_change, start_change
from workflows.cluster.managed import ManagedCluster
from workflows.cluster.operations.base import LongOperation
from workflows.cluster.ownership import ensure_adopted
from workflows.cluster.recovery.offers import Offers
from workflows.cluster.state import RECOVER, MachinesToRetire
from workflows.common.failures import describe_failure, failure_type, invalid_request, unwrap
from workflows.common.progress import StepInfo
from workflows.common.run_activity import wait_for_completion
from workflows.recovery.stages import STAGE_SPECS, describe_stages
from workflows.recovery.workflow import Recover

_ROLLED_BACK = (RECOVER_FAILED, BACKUP_REFUSED, QUORUM_BACK)
"""The failures after which the API server has the same contents as before the recovery."""


class RecoverOperation(LongOperation[RecoverRequest, OfferResponse]):
    """A request only makes an offer. The recovery is queued when the offer is approved."""

    name = RECOVER
    phase = Phase.RECOVERING

    _offer: Offer

    def __init__(self, cluster: ManagedCluster, offers: Offers) -> None:
        super().__init__(cluster)
        self._offers = offers

    def validate(self, request: RecoverRequest) -> None:
        validators.require_same_cluster(self.cluster, request)
        validators.require_running(self.cluster)
        if request.at and request.date:
            raise invalid_request("at", "conflicts with date", "leave one of them out")
        validators.require_replaceable(self.cluster, request)

    async def accept(self, request: RecoverRequest) -> OfferResponse:
        await ensure_adopted(self.cluster)
        try:
            response = await self._offers.make_offer(request)
        except FailureError as error:
            raise unwrap(error) from error
        self.cluster.wakeup.wake()
        return response

    @property
    def is_queued(self) -> bool:
        return self._offers.is_approved

    @property
    def _is_automatic(self) -> bool:
        """True if the cluster's policy has approved the running recovery."""
        approved_at = self.state.recovered_by_itself
        return approved_at is not None and approved_at >= self._offer.at

    def plan_progress(self) -> Sequence[StepInfo]:
        return describe_stages(self._offer.plan)

    async def run(self) -> None:
        """Run the approved recovery as a child workflow, and record its result."""
        # The watch would compare the restored cluster with the old one.
        self.cluster.wakeup.stop_watch()
        if self.state.offer is None:
            return
        self._offer, self.state.offer = self.state.offer, None
        plan, started = self._offer.plan, workflow.now()
        self.begin()
        await self._save_phase(Phase.RECOVERING, "Mark the cluster as being recovered")
        # Accept a stale copy of the record, because the write above may have failed.
        key, version = self.cluster.record.key.any_copy, self.state.reconcile.memory_version
        task = RecoverTask(
            cluster=key, plan=plan, attempt_id=workflow.uuid4().hex[:16], memory_version=version
        )
        unwritten_before = self.state.unwritten
        if Stage.WRITE_SIZES in plan.steps:
            # The child overwrites the restored MasterSet and NodePool sizes with the current ones. Mark that
            # as pending now, because a terminated child could not report that it has not done it.
            self.state.unwritten = task.sizes
        try:
            result: RecoveryResult = await wait_for_completion(
                await workflow.start_child_workflow(
                    Recover.run,
                    task,
                    id=names.recovery_workflow_id(self.cluster.name),
                    static_summary=f"Recover {plan.target} from backup {plan.backup.date}",
                )
            )
        except FailureError as error:
            if failure_type(error) in _ROLLED_BACK:
                self.state.unwritten = unwritten_before
            await self._on_failure(started, error)
        else:
            await self._on_success(started, result, task.attempt_id)

    async def _on_success(self, started: datetime, result: RecoveryResult, attempt_id: str) -> None:
        """Store the recovered cluster and the work that remains, and return to the phase Running."""
        plan = self._offer.plan
        scale_notes = self._reset_reconcile_state()
        notes = (*self._describe_local_data(), *result.notes, *scale_notes)
        self._store_addon_health(result)
        self.state.unwritten = result.unwritten
        # Retiring the old machines also takes a backup, so schedule it even if there are none.
        self.state.retiring = self._plan_retirement(result, attempt_id)
        self.cluster.update_record(machines=[result.machine])
        self.cluster.add_notes(
            f"{RECOVERED_FROM} {plan.backup.date} of {plan.source}{plan.describe_replay()}", *notes
        )
        self.state.record = plan.apply_settings(self.cluster.record).with_network(result.network)
        self._end_change_and_follow_up(self._store_trust(result.trust))
        await self._save_phase(Phase.RUNNING, "Record the recovered cluster in the index")
        self._log(started, note="; ".join(notes))
        self.state.reach(Phase.RUNNING)

    def _plan_retirement(self, result: RecoveryResult, attempt_id: str) -> MachinesToRetire:
        """Return the machines that may be deleted, with those that the previous recovery has left."""
        plan, previous = self._offer.plan, self.state.retiring
        ids, consented = result.old, plan.consented_volumes
        # Another cluster's objects cannot complete the check of a recovery in place. Its machines are held.
        # So they are after a doubt: only their disks may have the last changes that the other recovery took.
        if previous is not None and not plan.doubts and (plan.in_place or not previous.in_place):
            ids, consented = (*previous.instance_ids, *ids), previous.consented | consented
        return MachinesToRetire(
            attempt_id=attempt_id, instance_ids=ids, in_place=plan.in_place, consented=consented
        )

    def _describe_local_data(self) -> tuple[str, ...]:
        plan = self._offer.plan
        if not plan.local_volumes:
            return ()
        fate = (
            "local data whose loss was accepted"
            if plan.deletes_volumes
            else "old machines are held for local data"
        )
        return (truncate(f"{fate}: {'; '.join(plan.local_volumes)}"),)

    def _reset_reconcile_state(self) -> list[str]:
        """Discard the reconcile loop's state from before the recovery, and return notes for the user.

        A pending request to scale the masters survives only a recovery in place that keeps the current sizes.
        """
        plan, reconcile = self._offer.plan, self.state.reconcile
        pending_scale = reconcile.scale
        reconcile.reset_after_recovery(in_place=plan.in_place)
        if plan.in_place and Stage.WRITE_SIZES in plan.steps:
            reconcile.scale = pending_scale
        elif pending_scale is not None:
            return [f"{pending_scale.target} masters were requested before the recovery: request them again"]
        return []

    def _store_addon_health(self, result: RecoveryResult) -> None:
        """Store the add-ons' health and the stages that the recovery could not finish.

        Unfinished stages are reported as a problem of the add-ons, unless these have a problem of their own.
        """
        reconcile = self.state.reconcile
        reconcile.addons = result.addons or addons_unknown("the check timed out")
        if result.unfinished is None:
            return
        reconcile.unfinished = result.unfinished
        titles = ", ".join(STAGE_SPECS[stage].title for stage in result.unfinished.stages)
        if reconcile.addons.ok:
            reconcile.addons = recovery_unfinished(titles)

    def _store_trust(self, trust: RecoveredTrust | None) -> Sequence[ChangeStage]:
        """Make the record match the recovered cluster's secrets, and return the stages that this needs."""
        if trust is None:
            return ()
        # The recovery may have read a stale record, which must not take a rotation back.
        known = self.cluster.record.rotation if self._offer.plan.in_place else None
        if known is None or known.trust.serial <= trust.rotation.trust.serial:
            self.cluster.update_record(rotation=trust.rotation)
        return trust.follow_up

    def _end_change_and_follow_up(self, credential_stages: Sequence[ChangeStage]) -> None:
        """End any running change. If needed, start a change that brings the restored data up to date."""
        plan, cluster = self._offer.plan, self.cluster
        if (change := cluster.record.change) is not None and change.is_active:
            # The follow-up finishes the rotation's current step, which may have been its last.
            continues = change.is_rotation and credential_stages
            remedy = "the status shows what is left to do" if continues else "request the change again"
            why = f"the cluster was recovered from backup {plan.backup.date}; {remedy}"
            cluster.add_notes(f"{change.summary} has stopped: {why}")
            end_change(cluster, why)
        if not plan.in_place:
            # No rollback is possible: the previous cluster's machines and data are gone.
            self.state.record = cluster.record.model_copy(update={"way_back": None})
        self.state.record = start_rollback_window(cluster.record, workflow.now())
        planned = plan.settings.follow_up if plan.settings else ()
        if stages := [*(stage for stage in planned if stage not in credential_stages), *credential_stages]:
            summary = f"bring the data of backup {plan.backup.date} up to date"
            start_change(cluster, summary, stages, self._offer.approved_by)
            if plan.settings and plan.settings.written and (change := cluster.record.change):
                # The change rewrites only the ConfigMaps that differ from its `origin`. So set that to the
                # settings for which the restored ConfigMaps were written.
                cluster.update_record(change=change.model_copy(update={"origin": plan.settings.written}))

    async def _on_failure(self, started: datetime, error: FailureError) -> None:
        """Record a failed recovery and return to Running. If the backup was bad, offer the next backup."""
        self.tracker.skip_pending()
        failure = describe_failure(error)
        self._log(started, failure)
        if failure_type(error) == BACKUP_REFUSED:
            failure = prepend_whole(await self._offers.offer_next_backup(self._offer), failure)
        if failure_type(error) in _ROLLED_BACK:
            # If the quorum is still lost, offer again at once. The delay of automatic recovery restarts.
            self.state.lost_since = self._offers.next_automatic_offer = None
            if self._is_automatic:
                # Forget this automatic recovery, so that it does not prevent the next one.
                self.state.recovered_by_itself = None
        await self._save_phase(Phase.RUNNING, "Record that the recovery failed")
        self.state.fail(failure, Phase.RUNNING)

    async def _save_phase(self, phase: Phase, summary: str) -> None:
        """Try to write the record. An unreachable bucket must not end the recovery or the workflow; the
        reconcile loop writes the record before its next pass."""
        self.cluster.update_record(phase=phase)
        self.state.record_unsaved = True
        if problem := await self.cluster.try_save_record(summary):
            workflow.logger.warning("%s", problem)

    def _log(self, started: datetime, failure: str = "", note: str = "") -> None:
        plan, by = self._offer.plan, self._offer.approved_by
        subject = f"from backup {plan.backup.date} of {plan.source}{plan.describe_replay()}"
        self.cluster.log_operation(
            self.name, subject, f"approved by {by}", started, failure, note=note, by=by
        )
