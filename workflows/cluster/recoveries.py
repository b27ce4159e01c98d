"""Recoveries as the `Cluster` workflow sees them: offered, consented to, carried out, remembered."""

from collections.abc import Callable
from datetime import datetime, timedelta
from typing import Any

from temporalio import workflow
from temporalio.exceptions import ActivityError, ApplicationError, FailureError

with workflow.unsafe.imports_passed_through():
    from activities.backup.backups import Backups
    from activities.recovery.identity import RecoveryIdentity
    from activities.recovery.offers import RecoveryOffers
    from activities.recovery.old_machines import OldMachines
    from activities.recovery.sizes import RecoverySizes
    from activities.store.index import Index
    from activities.tasks import (
        BackupTask,
        OfferTask,
        PolicyApprovalTask,
        Recovered,
        RecoverTask,
        RetireTask,
        SizesTask,
        UnfinishedStages,
    )
    from wdrip import names
    from wdrip.failures import (
        BACKUP_REFUSED,
        INVALID_INPUT,
        PERMANENT,
        QUORUM_BACK,
        RECORD_GONE,
        RECOVER_FAILED,
        TAKEN_OVER,
    )
    from wdrip.models.cluster.operation import Operation
    from wdrip.models.cluster.record import ClusterRecord, Phase
    from wdrip.models.config.quorum_loss import APPROVAL_NEEDED
    from wdrip.models.observation.addon import addons_unknown, recovery_unfinished
    from wdrip.models.observation.refusal import describe_failure
    from wdrip.models.reconcile.decision import Decision, QuorumLost, Wait
    from wdrip.models.reconcile.memory import Outcome
    from wdrip.models.recovery.plan import (
        ALLOW_SHARED_RESOURCES,
        RECOVERED_FROM,
        ApproveRequest,
        Offer,
        OfferResponse,
        RecoverRequest,
        Stage,
        WithdrawRequest,
    )
from workflows.cluster.state import ClusterState, Retiring
from workflows.common.failures import failure_type, plain, reason
from workflows.common.progress import ProgressTracker
from workflows.common.rejections import invalid_request
from workflows.common.run_activity import Given, Result, run_activity, wait_for_completion
from workflows.recovery.stages import (
    BACK_UP_RESULT,
    RETIRE_OLD_MACHINES,
    STAGE_SPECS,
    may_succeed_later,
    plans_of,
)
from workflows.recovery.workflow import Recover

OPERATION = "recover"
"""`Progress.operation` while a cluster is being recovered."""

BY_ITSELF = "wdrip"
"""Requester of an offer that no person requested: it follows from a lost quorum."""

_OWN_REQUEST = RecoverRequest(requested_by=BY_ITSELF)
"""In place, from the newest good backup."""

_LATEST = timedelta(minutes=2)
"""Deadline of a backup of the present state; in a lost cluster there is nothing to wait for."""
_OFFER = timedelta(minutes=1)
_SAVE = timedelta(minutes=1)
_AGAIN = timedelta(minutes=10)
"""Pause after an offer or a deletion of old machines that failed. An older offer may be out of date."""

_TAKEN_BACK = (RECOVER_FAILED, BACKUP_REFUSED, QUORUM_BACK)
"""Failures of a recovery after which the API server has the same contents as before."""

_NOT_IN_TIME = "no check of them finished in time"


def require_sharing_consent(offer: Offer, *, allowed: bool) -> None:
    """Raise ApplicationError when the offer needs `allow_shared_resources`, and the consent lacks it."""
    if refusal := offer.plan.check_sharing(allowed=allowed):
        raise invalid_request(refusal.field, refusal.problem, refusal.remedy)


class Recoveries:
    """The recoveries of one cluster, using the state of its `Cluster` workflow."""

    def __init__(self, state: ClusterState, tracker: ProgressTracker) -> None:
        self._state = state
        self._tracker = tracker
        self._next_offer: datetime | None = None
        self._refusal = ""

    @property
    def due(self) -> bool:
        """Whether a recovery has consent and waits for its turn."""
        return self._state.offer is not None and bool(self._state.offer.approved_by)

    # --- offered and consented to -----------------------------------------------------------------

    async def offer(
        self, request: RecoverRequest, *, only_while_lost: bool = False, again: Offer | None = None
    ) -> OfferResponse:
        """Plan a recovery; nothing is touched. In place, what etcd holds now is backed up first if possible.
        only_while_lost: no person requested it, a lost quorum is the only reason. This also holds for a
        recovery in place that a person requests during a loss, unless they name the backup that they want.
        again: the offer that this one replaces.

        Raises ActivityError when there is nothing to recover from, ApplicationError when another recovery was
        approved meanwhile, `again` no longer waits for consent, or the request's consent is not enough.
        """
        notes: tuple[str, ...] = ()
        if not request.source:
            # Also when a person names an older backup: that may be the wrong one.
            notes = await self._save_what_is_there()
            only_while_lost = only_while_lost or (request.date is None and self._is_lost())
        offer = await self._worked_out(request, only_while_lost=only_while_lost)
        if self._state.progress.phase is Phase.RECOVERING:
            raise invalid_request("name", f"cluster {self._record.name} is Recovering", "see `wdrip watch`")
        if again is not None:
            self._require_waiting(again)
        if request.consented:
            require_sharing_consent(offer, allowed=request.allow_shared_resources)
        self._lay_before(offer)
        return OfferResponse(offer=self._state.offer, notes=notes)

    async def _worked_out(self, request: RecoverRequest, *, only_while_lost: bool) -> Offer:
        plan = await self._act_on_record(
            RecoveryOffers.offer_recovery,
            OfferTask(
                cluster=self._record.key,
                request=request,
                wanted_masters=self._wanted_masters(),
                last_revision=self._last_revision(),
                only_while_lost=only_while_lost,
            ),
            summary=f"Plan a recovery of {self._record.name}",
            deadline=_OFFER,
        )
        return Offer(request=request, plan=plan, at=workflow.now())

    def _lay_before(self, offer: Offer) -> None:
        self._state.offer = offer
        if offer.request.consented:
            self._consent(offer, offer.request.requested_by or "--yes")

    async def approve(self, request: ApproveRequest) -> None:
        """Accept a person's consent to the offer. Raises ApplicationError when it was old, and its plan has
        changed."""
        offer = self._state.offer
        if offer is None:
            return
        if workflow.now() - offer.at > _AGAIN:
            offer = await self._planned_again(offer)
        self._consent(offer, request.approved_by or "somebody")

    async def _planned_again(self, shown: Offer) -> Offer:
        """Consent belongs to what was shown: the offer, if it would still do the same."""
        lost = shown.plan.only_while_lost
        try:
            again = (await self.offer(shown.request, only_while_lost=lost, again=shown)).offer
        except ActivityError as error:
            if failure_type(error) in (PERMANENT, INVALID_INPUT):
                # What was shown cannot be done any more.
                raise plain(error) from error
            # On the worst day the bucket may be slow; each stage checks what it needs.
            self._require_waiting(shown)
            return shown
        if again is None or not again.plan.is_equivalent_to(shown.plan):
            raise invalid_request(
                "offered",
                "the offer was old, and the plan has changed since",
                f"look at the new one with `wdrip approve {self._record.name}`",
            )
        return again

    def _require_waiting(self, shown: Offer) -> None:
        """Raise ApplicationError when the offer was withdrawn or replaced while it was planned again."""
        if self._state.offer is not shown:
            raise invalid_request(
                "offered",
                "this recovery was withdrawn or replaced meanwhile",
                f"`wdrip approve {self._record.name}` shows whether another one is offered",
            )

    def withdraw(self, request: WithdrawRequest) -> None:
        """Withdraw the offer that was shown, unless it has consent. A lost quorum leads to a new one."""
        offer = self._state.offer
        if not self.due and (offer is None or request.offered in (None, offer.at)):
            self._state.offer, self._next_offer = None, workflow.now() + _AGAIN

    async def answer(self, decision: Decision) -> Decision:
        """What the loop does after a pass. On a lost quorum, a recovery is offered, which waits for consent
        or the policy's time. Any other decision is kept: while too little is known to find the quorum lost,
        no policy consents, whatever was offered before."""
        if not isinstance(decision, QuorumLost):
            self._end_of_loss()
            return decision
        now = workflow.now()
        if self._state.lost_since is None:
            self._drop_old_offer(now)
        since = self._state.lost_since = self._state.lost_since or now
        await self._offer_by_itself(now)
        offer = self._state.offer
        if offer is None:
            words = f"{decision.reason}; no recovery can be offered: {self._refusal}"
            return Wait(reason=words, until=self._next_offer, condition="QuorumLost")
        if self.due:
            return Wait(reason=f"a recovery to begin, by {offer.approved_by}", condition="QuorumLost")
        try:
            found = await run_activity(
                RecoveryOffers.check_auto_approval,
                PolicyApprovalTask(
                    cluster=self._record.key,
                    lost=decision,
                    since=since,
                    plan=offer.plan,
                    last_automatic=self._state.recovered_by_itself,
                ),
                summary=f"Ask the policy of {self._record.name} whether it consents",
                deadline=_OFFER,
            )
        except FailureError as error:
            # What is new comes first: a long text loses its middle.
            words = (
                f"approval of a recovery; the policy could not be asked: {reason(error)}; {decision.reason}"
            )
            return Wait(reason=words, condition=APPROVAL_NEEDED)
        # A person may have approved or withdrawn it meanwhile.
        if found.wait is not None or self.due or self._state.offer is not offer:
            return found.wait or Wait(reason="a recovery to begin", condition="QuorumLost")
        return self._consent_by_policy(offer, found.by)

    def _consent_by_policy(self, offer: Offer, by: str) -> Wait:
        """Begin wdrip's own offer. One that a person requested and has not approved makes way for it, and so
        does an old one: a surviving member may give a newer backup by now."""
        if offer.request != _OWN_REQUEST or workflow.now() - offer.at > _AGAIN:
            self._state.offer = self._next_offer = None
            return Wait(reason="a recovery to be planned", until=workflow.now(), condition="QuorumLost")
        self._consent(offer, by)
        self._state.recovered_by_itself = workflow.now()
        return Wait(reason=f"a recovery to begin, by {by}", condition="QuorumLost")

    def _end_of_loss(self) -> None:
        """An observed quorum ends a loss, and an offer made only because of the loss. An observation without
        an answer ends neither."""
        if not self._quorum_seen():
            return
        self._state.lost_since = self._next_offer = None
        if self._state.offer and self._state.offer.plan.only_while_lost and not self.due:
            self._state.offer = None

    def _drop_old_offer(self, now: datetime) -> None:
        """When a loss begins, an offer that a person left unanswered before it may lack the newest backup."""
        offer = self._state.offer
        if offer is not None and not self.due and now - offer.at > _AGAIN:
            self._state.offer = None

    def _is_lost(self) -> bool:
        """Whether a loss was found, or the last observation of a kept cluster showed no quorum."""
        looked = self._state.reconcile.looked
        return self._state.lost_since is not None or (looked is not None and not looked.quorum)

    def _quorum_seen(self) -> bool:
        looked = self._state.reconcile.looked
        return looked is not None and looked.quorum

    async def _offer_by_itself(self, now: datetime) -> None:
        if self._state.offer is not None or (self._next_offer is not None and now < self._next_offer):
            return
        self._next_offer = now + _AGAIN
        try:
            await self.offer(_OWN_REQUEST, only_while_lost=True)
        except FailureError as error:
            self._refusal = reason(error)

    def _consent(self, offer: Offer, by: str) -> None:
        """From here on nothing else is started, although a running step still finishes."""
        self._state.offer = offer.model_copy(update={"approved_by": by})
        self._state.begin(OPERATION, Phase.RECOVERING)

    async def _save_what_is_there(self) -> tuple[str, ...]:
        task = BackupTask(
            cluster=self._record.key,
            reason="before a recovery",
            attempt_id=workflow.uuid4().hex,
            from_survivor=True,
        )
        try:
            await self._act_on_record(
                Backups.take_backup,
                task,
                summary="Back up what etcd still holds, if it holds more than the newest backup",
                deadline=_LATEST,
            )
        except FailureError as error:
            return (f"no backup could be taken of what etcd holds now: {reason(error)}",)
        return ()

    # --- carried out ------------------------------------------------------------------------------

    async def run(self) -> None:
        """Carry out the approved recovery, and remember its result."""
        offer, started = self._state.offer, workflow.now()
        if offer is None:
            return
        self._state.offer = None
        self._state.begin(OPERATION, Phase.RECOVERING)
        self._tracker.end_wait()
        self._tracker.lay_out(plans_of(offer.plan))
        await self._save(self._amended(phase=Phase.RECOVERING), "Mark the cluster as being recovered")
        attempt_id = workflow.uuid4().hex[:16]
        # Any copy, because the phase may not have been written.
        task = RecoverTask(cluster=self._record.key.any_copy, plan=offer.plan, attempt_id=attempt_id)
        before = self._state.unwritten
        if Stage.WRITE_SIZES in offer.plan.steps:
            # Until they are known to be written, or nothing is known to have changed: a child that is
            # terminated reports neither.
            self._state.unwritten = task.sizes
        try:
            recovered: Recovered = await wait_for_completion(
                await workflow.start_child_workflow(
                    Recover.run,
                    task,
                    id=names.recovery_workflow_id(self._record.name),
                    static_summary=f"Recover {offer.plan.target} from backup {offer.plan.backup.date}",
                )
            )
        except FailureError as error:
            if failure_type(error) in _TAKEN_BACK:
                self._state.unwritten = before
            await self._after_failure(offer, started, error)
            return
        await self._after_success(offer, started, recovered, attempt_id)

    async def _after_success(
        self, offer: Offer, started: datetime, recovered: Recovered, attempt_id: str
    ) -> None:
        said = f"{RECOVERED_FROM} {offer.plan.backup.date} of {offer.plan.source}"
        state = self._state.reconcile
        scale, notes = state.scale, recovered.notes
        state.delete_previous_secrets(in_place=offer.plan.in_place)
        if offer.plan.in_place and Stage.WRITE_SIZES in offer.plan.steps:
            state.scale = scale
        elif scale is not None:
            # Nobody has requested it for the restored cluster.
            notes = (*notes, f"{scale.target} masters were requested before the recovery: request them again")
        state.addons = recovered.addons or addons_unknown(_NOT_IN_TIME)
        if recovered.recovery_unfinished is not None:
            state.recovery_unfinished = recovered.recovery_unfinished
            titles = ", ".join(STAGE_SPECS[stage].title for stage in recovered.recovery_unfinished.stages)
            state.addons = recovery_unfinished(titles) if state.addons.ok else state.addons
        self._state.unwritten = recovered.unwritten
        if recovered.old:
            self._state.retiring = Retiring(attempt_id=attempt_id, instance_ids=recovered.old)
        self._state.record = self._amended(
            phase=Phase.RUNNING,
            machines=[recovered.machine],
            notes=[*self._record.notes, said, *notes],
        ).with_network(recovered.network)
        self._state.record = offer.plan.apply_settings(self._record)
        await self._save(self._record, "Record the recovered cluster in the index")
        self._remember(offer, started, "; ".join(notes), failed=False)
        self._state.reach(Phase.RUNNING)

    async def _after_failure(self, offer: Offer, started: datetime, error: FailureError) -> None:
        self._tracker.skip_pending()
        failure = reason(error)
        self._remember(offer, started, failure, failed=True)
        if failure_type(error) == BACKUP_REFUSED:
            # What to do now comes first: a long text loses its middle.
            failure = f"{await self._next_offered(offer)}; {failure}"
        if failure_type(error) in _TAKEN_BACK:
            # If the loss goes on, it is offered again at once, and a policy consents after its time.
            self._state.lost_since = self._next_offer = None
            if self._state.recovered_by_itself and self._state.recovered_by_itself >= offer.at:
                self._state.recovered_by_itself = None
        await self._save(self._amended(phase=Phase.RUNNING), "Record that the recovery failed")
        self._state.fail(failure, Phase.RUNNING)

    async def _next_offered(self, offer: Offer) -> str:
        """Offer the next good backup; returns that in words. It loses more, so consent remains valid only
        where it was given for any backup."""
        named = offer.request.date is not None
        # Who named a backup wants to go back at least so far.
        date = next(iter(offer.plan.fallbacks), offer.request.date) if named else None
        request = offer.request.model_copy(
            update={"date": date, "consented": offer.request.consented and not named}
        )
        try:
            following = await self._worked_out(request, only_while_lost=offer.plan.only_while_lost)
        except FailureError as error:
            return reason(error)
        # It may have load balancers or volumes that the other did not have.
        if following.plan.check_sharing(allowed=request.allow_shared_resources):
            unconsented = request.model_copy(update={"consented": False})
            following = following.model_copy(update={"request": unconsented})
        self._lay_before(following)
        if self.due:
            return "the next good one is used instead"
        flag = f" {ALLOW_SHARED_RESOURCES}" if following.plan.check_sharing(allowed=False) else ""
        return (
            f"backup {following.plan.backup.date} is offered instead, which loses {following.plan.loss}: "
            f"`wdrip approve -n {self._record.name}{flag}`"
        )

    # --- afterwards -------------------------------------------------------------------------------

    def distrust_sizes(self) -> None:
        """A recovery was lost with its workflow, so the API server may have the sizes of a backup. Those that
        were last requested are written before anything acts on them."""
        cluster = self._record.key.any_copy
        self._state.unwritten = SizesTask(cluster=cluster, in_place=True, masters=self._wanted_masters())

    async def write_sizes(self) -> str:
        """Write the sizes that a recovery could not write; returns why that failed, or an empty text."""
        task = self._state.unwritten
        if task is None:
            return ""
        started = workflow.now()
        try:
            notes = await run_activity(
                RecoverySizes.write_sizes,
                task,
                summary=STAGE_SPECS[Stage.WRITE_SIZES].summary,
                deadline=_OFFER,
            )
        except FailureError as error:
            return describe_failure("the sizes from before the recovery are not written yet: ", reason(error))
        self._state.unwritten = None
        self._state.reconcile.remember(
            Operation(
                what="write-sizes",
                subject="MasterSet and NodePools",
                why="the recovery could not write them",
                started=started,
                finished=workflow.now(),
                outcome=Outcome.DONE,
                detail="; ".join(notes),
            )
        )
        return ""

    async def finish_stages(self) -> str:
        """Retry the stages that the recovered cluster refused; returns why one is left, or an empty text."""
        state = self._state.reconcile
        if state.recovery_unfinished is None:
            return ""
        task, left = state.recovery_unfinished.task, dict[Stage, str]()
        for stage in state.recovery_unfinished.stages:
            work, started, failure = STAGE_SPECS[stage], workflow.now(), ""
            try:
                await run_activity(work.activity, task, summary=work.title, deadline=_OFFER)
            except FailureError as error:
                failure = reason(error)
                if may_succeed_later(error):
                    left[stage] = describe_failure(f"{work.title}: ", failure)
                    continue
            state.remember(
                Operation(
                    what=stage.value,
                    subject=task.plan.target,
                    why="the recovery could not finish it",
                    started=started,
                    finished=workflow.now(),
                    outcome=Outcome.FAILED if failure else Outcome.DONE,
                    detail=failure,
                )
            )
        state.recovery_unfinished = UnfinishedStages(task=task, stages=tuple(left)) if left else None
        return next(iter(left.values()), "")

    async def retire(self) -> bool:
        """Delete the machines that a recovery set aside, after one more backup; returns whether it did
        anything. Call it when the masters need no step."""
        retiring, now = self._state.retiring, workflow.now()
        if retiring is None or not retiring.is_due(now):
            return False
        try:
            await self._retire(retiring)
        except FailureError as error:
            later = retiring.model_copy(update={"after": workflow.now() + _AGAIN})
            self._state.retiring, failure = later, reason(error)
        else:
            self._state.retiring, failure = None, ""
        self._state.reconcile.remember(
            Operation(
                what="retire",
                subject=", ".join(retiring.instance_ids),
                why="the recovered cluster is complete and backed up",
                started=now,
                finished=workflow.now(),
                outcome=Outcome.FAILED if failure else Outcome.DONE,
                detail=failure,
            )
        )
        return True

    async def _retire(self, retiring: Retiring) -> None:
        cluster = self._record.key
        async with self._tracker.step(BACK_UP_RESULT):
            await run_activity(
                Backups.take_backup,
                BackupTask(cluster=cluster, reason="after a recovery", attempt_id=workflow.uuid4().hex),
                summary=f"Back up the recovered {cluster.name}",
                deadline=BACK_UP_RESULT.deadline,
            )
        task = RetireTask(cluster=cluster, instance_ids=retiring.instance_ids, attempt_id=retiring.attempt_id)
        async with self._tracker.step(RETIRE_OLD_MACHINES):
            await run_activity(
                OldMachines.retire_old_machines,
                task,
                summary=f"Delete {', '.join(retiring.instance_ids)}"[:180],
                deadline=RETIRE_OLD_MACHINES.deadline,
            )
            await run_activity(
                RecoveryIdentity.delete_previous_secrets,
                task,
                summary="Delete the secrets that the recovery replaced",
                deadline=_SAVE,
            )

    # --- memory -----------------------------------------------------------------------------------

    def _remember(self, offer: Offer, started: datetime, detail: str, *, failed: bool) -> None:
        plan = offer.plan
        self._state.reconcile.remember(
            Operation(
                what=OPERATION,
                subject=f"from backup {plan.backup.date} of {plan.source}",
                why=f"approved by {offer.approved_by}",
                started=started,
                finished=workflow.now(),
                outcome=Outcome.FAILED if failed else Outcome.DONE,
                detail=detail,
            )
        )

    def _wanted_masters(self) -> int:
        looked = self._state.reconcile.looked
        asked = (looked.replicas if looked else None) or 0
        return max(asked, sum(each.role == names.ROLE_MASTER for each in self._record.machines), 1)

    def _last_revision(self) -> int | None:
        looked = self._state.reconcile.looked
        return looked.last_revision if looked else None

    def _amended(self, **changes: object) -> ClusterRecord:
        return self._record.model_copy(update={**changes, "updated": workflow.now()})

    async def _save(self, record: ClusterRecord, summary: str) -> None:
        """An unreachable bucket must end neither the recovery nor the workflow: no pass begins before the
        record is written."""
        self._state.record, self._state.record_unsaved = record, True
        problem = await self.save_record(summary)
        if problem:
            workflow.logger.warning("%s", problem)

    async def save_record(self, summary: str = "Record the cluster in the index") -> str:
        """Write the record if the index has an older one; returns why that failed, or an empty text."""
        if not self._state.record_unsaved:
            return ""
        # Whoever has read an older one must read it again.
        record = self._state.record = self._amended()
        try:
            await run_activity(Index.save_record, record, summary=summary, deadline=_SAVE)
        except FailureError as error:
            if failure_type(error) == TAKEN_OVER:
                self._state.taken_over = reason(error)
            return f"the index could not be updated: {reason(error)}"
        if self._state.record is record:
            self._state.record_unsaved = False
        return ""

    async def _act_on_record(
        self, method: Callable[[Any, Given], Result], given: Given, *, summary: str, deadline: timedelta
    ) -> Result:
        """As `run_activity`, for a request that may come before a pass has found the index entry gone: it is
        written again, and the activity repeated."""
        try:
            return await run_activity(method, given, summary=summary, deadline=deadline)
        except FailureError as error:
            if failure_type(error) != RECORD_GONE:
                raise
            self._state.record_unsaved = True
            if await self.save_record():
                raise
        return await run_activity(method, given, summary=summary, deadline=deadline)

    @property
    def _record(self) -> ClusterRecord:
        if self._state.record is None:
            raise ApplicationError("no cluster has been accepted", type=PERMANENT, non_retryable=True)
        return self._state.record
