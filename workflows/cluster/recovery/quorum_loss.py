"""When etcd has lost its quorum: offer a recovery, and approve it if the cluster's policy allows that."""

from datetime import datetime

from temporalio import workflow
from temporalio.exceptions import FailureError

with workflow.unsafe.imports_passed_through():
    from activities.recovery.offers import RecoveryOffers
    from activities.tasks import PolicyApprovalTask
    from wdrip.models.api.conditions import Reason
    from wdrip.models.reconcile.decision import Decision, QuorumLost, Wait
    from wdrip.models.recovery.plan import Offer, RecoverRequest
from workflows.cluster.managed import ManagedCluster
from workflows.cluster.recovery.offers import OFFER_INTERVAL, PLAN_DEADLINE, Offers, is_stale
from workflows.common.failures import describe_failure
from workflows.common.run_activity import run_activity

_AUTOMATIC_REQUEST = RecoverRequest(requested_by="wdrip")
"""A recovery in place from the latest good backup."""


class QuorumLossHandler:
    """Tracks since when the quorum is lost, and makes sure that a recovery is offered meanwhile."""

    def __init__(self, cluster: ManagedCluster, offers: Offers) -> None:
        self._cluster = cluster
        self._state = cluster.state
        self._offers = offers
        self._offer_failure = ""

    async def handle(self, decision: Decision) -> Decision:
        """Turn `QuorumLost` into a wait for the recovery, and return any other decision unchanged.

        The policy can therefore approve a recovery only after a pass has declared the quorum lost.
        """
        if not isinstance(decision, QuorumLost):
            self._clear_if_quorum_returned()
            return decision
        state, offers = self._state, self._offers
        if state.lost_since is None and state.offer and not offers.is_approved and is_stale(state.offer):
            # An unanswered offer from before the loss may not use the latest backup.
            state.offer = None
        since = state.lost_since = state.lost_since or workflow.now()
        await self._ensure_offer()
        offer = state.offer
        if offer is None:
            message = f"{decision.reason}; no recovery can be offered: {self._offer_failure}"
            return Wait(message=message, until=offers.next_automatic_offer, reason_code=Reason.QUORUM_LOST)
        if offers.is_approved:
            return _wait_for_start(offer.approved_by)
        if self._cluster.record.pause is not None:
            return _wait_during_pause(decision, offer)
        return await self._ask_policy(decision, offer, since)

    async def _ask_policy(self, decision: QuorumLost, offer: Offer, since: datetime) -> Wait:
        """Approve the recovery if the `quorumLoss` policy allows it now. Return what to wait for."""
        state, offers = self._state, self._offers
        task = PolicyApprovalTask(
            cluster=self._cluster.record.key,
            lost=decision,
            since=since,
            plan=offer.plan,
            last_automatic=state.recovered_by_itself,
        )
        summary = f"Check whether the policy of {self._cluster.name} approves the recovery"
        try:
            approval = await run_activity(RecoveryOffers.check_auto_approval, task, summary, PLAN_DEADLINE)
        except FailureError as error:
            # The new information comes first, because a long message is truncated in the middle.
            message = f"approval of a recovery; the policy could not be checked: {describe_failure(error)}"
            return Wait(message=f"{message}; {decision.reason}", reason_code=Reason.APPROVAL_NEEDED)
        # A user may have approved or withdrawn the offer, or paused the cluster, during the await.
        if self._cluster.record.pause is not None and not offers.is_approved:
            return _wait_during_pause(decision, offer)
        if approval.wait is not None:
            return approval.wait
        if offers.is_approved or state.offer is not offer:
            return Wait(message="a recovery is about to start", reason_code=Reason.QUORUM_LOST)
        return self._approve_by_policy(offer, approval.by)

    def _approve_by_policy(self, offer: Offer, policy: str) -> Wait:
        """Approve the offer if wdrip made it recently, and otherwise drop it so that a new one is made. Only
        a user may approve a user's offer, and a stale offer may have missed a newer backup."""
        if offer.request != _AUTOMATIC_REQUEST or is_stale(offer):
            self._state.offer = self._offers.next_automatic_offer = None
            return Wait(
                message="a recovery is being planned", until=workflow.now(), reason_code=Reason.QUORUM_LOST
            )
        self._offers.mark_approved(offer, policy)
        self._state.recovered_by_itself = workflow.now()
        return _wait_for_start(policy)

    def _clear_if_quorum_returned(self) -> None:
        """Once a quorum is observed, forget its loss, and withdraw an unapproved offer made only for it."""
        observed, offer = self._state.reconcile.looked, self._state.offer
        if observed is None or not observed.quorum:
            return
        self._state.lost_since = self._offers.next_automatic_offer = None
        if offer and offer.plan.only_while_lost and not self._offers.is_approved:
            self._state.offer = None

    async def _ensure_offer(self) -> None:
        """Offer a recovery, unless one is already offered or it is too early for the next attempt.

        wdrip's own offer is planned again if it has doubts. Their cause may pass, as an outage of OSS does.
        """
        now, earliest, offer = workflow.now(), self._offers.next_automatic_offer, self._state.offer
        if offer is not None:
            is_own = offer.request == _AUTOMATIC_REQUEST and not offer.approved_by
            if not (is_own and offer.plan.doubts and is_stale(offer)):
                return
        if earliest is not None and now < earliest:
            return
        self._offers.next_automatic_offer = now + OFFER_INTERVAL
        try:
            await self._offers.make_offer(_AUTOMATIC_REQUEST, only_while_lost=True, replaces=offer)
        except FailureError as error:
            self._offer_failure = describe_failure(error)


def _wait_during_pause(lost: QuorumLost, offer: Offer) -> Wait:
    message = (
        f"approval of a recovery: {lost.reason}. It would lose {offer.plan.loss}. Approve it with "
        f"`wdrip approve -n {offer.plan.target}`; automatic approval is off while the cluster is paused"
    )
    return Wait(message=message, reason_code=Reason.APPROVAL_NEEDED)


def _wait_for_start(approver: str) -> Wait:
    return Wait(
        message=f"a recovery is about to start, approved by {approver}", reason_code=Reason.QUORUM_LOST
    )
