"""Recovery offers: plan one, approve it, or withdraw it. An offer changes nothing in the cluster."""

from datetime import datetime, timedelta

from temporalio import workflow
from temporalio.exceptions import ActivityError, FailureError

with workflow.unsafe.imports_passed_through():
    from activities.backup.backups import Backups
    from activities.recovery.offers import RecoveryOffers
    from activities.tasks import BackupTask, OfferTask
    from wdrip.failures import INVALID_INPUT, PERMANENT, RECORD_GONE
    from wdrip.models.cluster.record import Phase
    from wdrip.models.recovery.plan import (
        ALLOW_SHARED_RESOURCES,
        ApproveRequest,
        Offer,
        OfferResponse,
        RecoverRequest,
        WithdrawRequest,
    )
from workflows.cluster.managed import ManagedCluster
from workflows.cluster.state import RECOVER
from workflows.common.failures import describe_failure, failure_type, invalid_request, reject_if, unwrap
from workflows.common.run_activity import ActivityMethod, Argument, Result, run_activity

OFFER_INTERVAL = timedelta(minutes=10)
"""An offer is stale after this time. It is also the pause between the offers that wdrip makes by itself."""
PLAN_DEADLINE = timedelta(minutes=1)
_LONG_PLAN_DEADLINE = timedelta(minutes=3)
"""For a chosen time, all of whose deltas are verified first, and for asking masters that may hang."""
_BACKUP_DEADLINE = timedelta(minutes=2)
"""Short, because a cluster that has lost its quorum may never answer."""


def is_stale(offer: Offer) -> bool:
    return workflow.now() - offer.at > OFFER_INTERVAL


class Offers:
    """Maintains `ClusterState.offer`. Other updates can change it at every await."""

    def __init__(self, cluster: ManagedCluster) -> None:
        self._cluster = cluster
        self._state = cluster.state
        self.next_automatic_offer: datetime | None = None
        """The earliest time at which wdrip offers a recovery by itself; None means now."""

    @property
    def is_approved(self) -> bool:
        return self._state.offer is not None and bool(self._state.offer.approved_by)

    @property
    def _change_position(self) -> str:
        """The ID, stage and phase of the cluster's change; empty if it has none.

        An offer is stale once this changes, because the recovery may then need another package.
        """
        change = self._cluster.record.change
        return change.position if change else ""

    async def make_offer(
        self, request: RecoverRequest, *, only_while_lost: bool = False, replaces: Offer | None = None
    ) -> OfferResponse:
        """Plan a recovery and offer it. For a recovery in place, first try to back up what etcd holds now.

        only_while_lost: the offer expires if the quorum returns. This is implied if a user requests a
        recovery in place while the quorum is lost, and names no backup or time.

        Raises ActivityError if there is nothing to recover from. Raises ApplicationError if another recovery
        was approved meanwhile, if `replaces` is no longer offered, or if shared resources were not allowed.
        """
        failure = ""
        if not request.source:
            # Back up even if the user names an older backup, in case that is the wrong one.
            failure = await self._back_up_current_state()
            only_while_lost = only_while_lost or (request.is_for_newest and self._is_quorum_lost())
        offer = await self._plan(request, failure, only_while_lost=only_while_lost)
        if self._state.progress.phase is Phase.RECOVERING:
            raise invalid_request("name", f"cluster {self._cluster.name} is Recovering", "see `wdrip watch`")
        if replaces is not None:
            self._require_still_offered(replaces)
        if request.consented:
            reject_if(offer.plan.check_sharing(allowed=request.allow_shared_resources))
        self._publish(offer)
        notes = (f"no backup could be taken of etcd's current data: {failure}",) if failure else ()
        return OfferResponse(offer=self._state.offer, notes=notes)

    async def approve(self, request: ApproveRequest) -> None:
        """Record a user's approval. Raises ApplicationError if a stale offer's plan has changed."""
        offer = self._state.offer
        if offer is None:
            return
        if is_stale(offer) or offer.change != self._change_position:
            offer = await self._refresh(offer)
        self.mark_approved(
            offer, request.approved_by or "an unknown user", deletes_volumes=request.delete_local_volumes
        )

    def mark_approved(self, offer: Offer, approver: str, *, deletes_volumes: bool = False) -> None:
        """Queue the recovery. A running step still finishes, but no other starts.

        deletes_volumes: the approver also accepts the loss of the local volumes that the plan names.
        """
        plan = offer.plan.model_copy(update={"deletes_volumes": deletes_volumes})
        self._state.offer = offer.model_copy(update={"approved_by": approver, "plan": plan})
        self._state.begin(RECOVER, Phase.RECOVERING)
        self._cluster.events.close_approval(approver)

    def withdraw(self, request: WithdrawRequest) -> None:
        """Withdraw the offer that the user saw, unless approved. A lost quorum causes a new offer later."""
        offer = self._state.offer
        is_same_offer = offer is None or request.offered in (None, offer.at)
        if is_same_offer and not self.is_approved:
            self._state.offer = None
            self.next_automatic_offer = workflow.now() + OFFER_INTERVAL

    async def offer_next_backup(self, failed: Offer) -> str:
        """Offer the next good backup after a failed restore, and return a message for the user.

        Consent in advance (--yes) approves the new offer only if its deltas still reach the requested state.
        """
        request, doubt = failed.request, ""
        if request.date is not None:
            # The user wants data that is at least that old. `fallbacks` lists the older good backups.
            doubt = f"backup {request.date} was asked for, but it does not restore"
            request = request.model_copy(update={"date": next(iter(failed.plan.fallbacks), request.date)})
        try:
            offer = await self._plan(
                request, failed.backup_failure, only_while_lost=failed.plan.only_while_lost
            )
        except FailureError as error:
            return describe_failure(error)
        if offer.plan.shown_volumes != failed.plan.shown_volumes:
            # The user has seen only the volumes of the failed plan.
            request = request.model_copy(update={"delete_local_volumes": False})
        self._publish(offer.model_copy(update={"request": request, "plan": offer.plan.with_doubt(doubt)}))
        if self.is_approved:
            return f"backup {offer.plan.backup.date} is used instead, which loses {offer.plan.loss}"
        flag = f" {ALLOW_SHARED_RESOURCES}" if offer.plan.check_sharing(allowed=False) else ""
        return (
            f"backup {offer.plan.backup.date} is offered instead; "
            f"`wdrip approve -n {self._cluster.name}{flag}` shows what it loses, and asks"
        )

    async def _plan(self, request: RecoverRequest, backup_failure: str, *, only_while_lost: bool) -> Offer:
        if self._cluster.record.change is not None:
            # The plan must see the change's latest stage.
            await self._cluster.try_save_record()
        observed, position = self._state.reconcile.looked, self._change_position
        task = OfferTask(
            cluster=self._cluster.record.key,
            request=request,
            wanted_masters=self._cluster.desired_masters,
            last_revision=observed.last_revision if observed else None,
            only_while_lost=only_while_lost,
            backup_failure=backup_failure,
            memory_version=self._state.reconcile.memory_version,
        )
        summary = f"Plan a recovery of {self._cluster.name}"
        deadline = _LONG_PLAN_DEADLINE if request.at or backup_failure else PLAN_DEADLINE
        plan = await self._run_with_record(RecoveryOffers.offer_recovery, task, summary, deadline)
        return Offer(
            request=request, plan=plan, at=workflow.now(), backup_failure=backup_failure, change=position
        )

    def _publish(self, offer: Offer) -> None:
        """Make this the current offer, and approve it if consent in advance (--yes) covers its plan."""
        request, plan = offer.request, offer.plan
        if request.consented and not (
            plan.doubts or plan.check_sharing(allowed=request.allow_shared_resources)
        ):
            self.mark_approved(
                offer, request.requested_by or "--yes", deletes_volumes=request.delete_local_volumes
            )
            return
        # The consent is used up. It must not approve a plan that replaces this one later.
        self._state.offer = offer.model_copy(
            update={"request": request.model_copy(update={"consented": False})}
        )

    async def _refresh(self, shown: Offer) -> Offer:
        """Plan a stale offer again. An approval covers only what was shown, so a changed plan is rejected."""
        only_while_lost = shown.plan.only_while_lost
        try:
            response = await self.make_offer(shown.request, only_while_lost=only_while_lost, replaces=shown)
            fresh = response.offer
        except ActivityError as error:
            if failure_type(error) in (PERMANENT, INVALID_INPUT):
                raise unwrap(error) from error
            # If an upgrade or other change has progressed since the offer, the recovery may need another
            # Kubernetes package than the shown plan names.
            if shown.change != self._change_position:
                raise unwrap(error) from error
            # Use the shown plan: a slow bucket must not block a recovery. Each stage checks what it needs.
            self._require_still_offered(shown)
            return shown
        has_new_doubt = fresh is not None and not set(fresh.plan.doubts) <= set(shown.plan.doubts)
        if fresh is None or has_new_doubt or not fresh.plan.is_equivalent_to(shown.plan):
            raise invalid_request(
                "offered",
                "the plan has changed since the recovery was offered",
                f"review the new plan with `wdrip approve {self._cluster.name}`",
            )
        return fresh

    def _require_still_offered(self, shown: Offer) -> None:
        if self._state.offer is not shown:
            raise invalid_request(
                "offered",
                "this recovery was withdrawn or replaced meanwhile",
                f"`wdrip approve {self._cluster.name}` shows whether another one is offered",
            )

    def _is_quorum_lost(self) -> bool:
        last_seen = self._state.reconcile.looked
        return self._state.lost_since is not None or (last_seen is not None and not last_seen.quorum)

    async def _back_up_current_state(self) -> str:
        """Try to back up a surviving etcd member. Return why that failed; empty if it succeeded."""
        task = BackupTask(
            cluster=self._cluster.record.key,
            reason="before a recovery",
            attempt_id=workflow.uuid4().hex,
            from_survivor=True,
        )
        summary = "Back up etcd, if it has newer data than the latest backup"
        try:
            await self._run_with_record(Backups.take_backup, task, summary, _BACKUP_DEADLINE)
        except FailureError as error:
            return describe_failure(error)
        return ""

    async def _run_with_record(
        self, method: ActivityMethod[Argument, Result], task: Argument, summary: str, deadline: timedelta
    ) -> Result:
        """Run an activity. If the index entry is gone and no pass has noticed yet, write it and try again."""
        try:
            return await run_activity(method, task, summary, deadline)
        except FailureError as error:
            if failure_type(error) != RECORD_GONE:
                raise
            self._state.record_unsaved = True
            save_failure = await self._cluster.try_save_record()
            if save_failure:
                raise
        return await run_activity(method, task, summary, deadline)
