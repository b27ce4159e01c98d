"""The `Cluster` workflow: one per cluster, from its create to its delete."""

import asyncio
from collections.abc import Coroutine
from datetime import timedelta
from typing import Any

from temporalio import workflow
from temporalio.common import SearchAttributeKey
from temporalio.exceptions import ApplicationError, FailureError, is_cancelled_exception

with workflow.unsafe.imports_passed_through():
    from activities.backup.schedules import BackupSchedules
    from activities.create.addons import Addons
    from activities.create.first_master import Bootstrap
    from activities.create.manifests import Manifests
    from activities.create.objects import Kubernetes
    from activities.create.secrets import Secrets
    from activities.create.validation import Validation
    from activities.store.index import Index
    from activities.store.owners import Owners
    from activities.tasks import (
        MachineTask,
        ManifestsTask,
        NodeTask,
        OwnershipTask,
        SecretsTask,
        TransitObject,
        ValidationResult,
    )
    from wdrip import names
    from wdrip.failures import CREATE_CANCELLED, CREATE_FAILED, DELETE_FAILED, PERMANENT
    from wdrip.models.cluster.matching import NAMESPACE_HINT, is_other_context
    from wdrip.models.cluster.operation import Operations
    from wdrip.models.cluster.progress import Progress
    from wdrip.models.cluster.record import (
        ClusterRecord,
        Endpoints,
        InfrastructureOutputs,
        MachineRecord,
        Phase,
    )
    from wdrip.models.cluster.reference import ClusterRef
    from wdrip.models.cluster.requests import (
        Accepted,
        AdoptRequest,
        CreateRequest,
        DeleteRequest,
        ScaleRequest,
    )
    from wdrip.models.cluster.settings import ConfigureRequest
    from wdrip.models.config.optional_addon import enabled_addons
    from wdrip.models.reconcile.master_replicas import check_replicas
    from wdrip.models.recovery.plan import ApproveRequest, OfferResponse, RecoverRequest, WithdrawRequest
from workflows.cluster.new_run import begin_new_run, is_new_run_due
from workflows.cluster.reconcile import OPERATION, Reconciler
from workflows.cluster.recoveries import Recoveries, require_sharing_consent
from workflows.cluster.state import ClusterState
from workflows.common.details import render
from workflows.common.failures import failure_type, plain, reason
from workflows.common.progress import ProgressTracker
from workflows.common.rejections import invalid_request, reject_another
from workflows.common.run_activity import run_activity, run_parallel, run_shielded, wait_for_completion
from workflows.create import steps as plans
from workflows.create.first_master import BootstrapFirstMaster
from workflows.create.infrastructure import CreateInfrastructure
from workflows.delete import teardown
from workflows.delete.teardown import Undo, tear_down

FIRST_REQUEST = timedelta(seconds=30)
"""A run that gets no request ends after this time; update-with-start delivers its request at once."""
TAKE = timedelta(minutes=1)
"""Deadline of taking a cluster that nobody keeps."""
SHORT = timedelta(minutes=5)
"""Deadline of bucket writes outside a step."""

_ATTRIBUTES = {name: SearchAttributeKey.for_keyword(name) for name in names.SEARCH_ATTRIBUTES}


@workflow.defn(name="Cluster")
class Cluster:
    """Owns every change made to one cluster: its lock, its visible queue and its memory.

    Updates only accept and record a request; the main loop in `run` carries requests out, one at a time.
    """

    @workflow.init
    def __init__(self, state: ClusterState) -> None:
        self._state = state
        # Those of the previous run are still set.
        set_before = workflow.info().typed_search_attributes
        self._attributes = {name: set_before.get(key) or "" for name, key in _ATTRIBUTES.items()}
        self._named = False
        self._tracker = ProgressTracker(state.progress, self._show)
        self._validating = False
        self._refusal: ApplicationError | None = None
        self._only_taken = False
        """Whether this run took a cluster over that is not Running."""
        self._recoveries = Recoveries(state, self._tracker)
        self._reconciler = Reconciler(state, self._tracker, self._recoveries)
        self._creation: asyncio.Task[None] | None = None
        self._turn: asyncio.Task[None] | None = None
        self._cancelled = False
        """Whether a request to cancel this workflow ends the create in it."""
        self._kept_on = False
        """Whether there was such a request, and it was rejected because there is a cluster to keep."""
        self._made: list[Undo] = []
        self._outputs: InfrastructureOutputs | None = None

    # --- requests -------------------------------------------------------------------------------

    @workflow.update(description="Create the cluster: check it against the cloud, accept, then build it")
    async def create(self, request: CreateRequest) -> Accepted:
        """Returns when the configuration is accepted; the build goes on in the workflow.

        Fails with ApplicationError of type InvalidInput (details: field, problem, remedy).
        """
        # Before the first await: from here on the validator rejects a second create.
        self._validating = True
        self._state.bucket = request.bucket
        self._state.begin("create", Phase.PENDING)
        self._tracker.lay_out(plans.create_steps(request))
        try:
            async with self._tracker.step(plans.VALIDATE):
                found = await run_activity(
                    Validation.validate_cluster,
                    request,
                    summary=f"Check {request.config.clusterid} against the cloud",
                    deadline=plans.VALIDATE.deadline,
                )
        except FailureError as error:
            self._refusal = plain(error)
            raise self._refusal from error
        finally:
            self._validating = False
            # What a rejected request left in transit is removed as well.
            self._state.create = request
        self._state.record = self._new_record(request, found)
        self._state.reach(Phase.CREATING)
        return Accepted(cluster=self._state.cluster, operation="create", notes=found.notes)

    @create.validator
    def _may_create(self, request: CreateRequest) -> None:
        if request.config.clusterid != self._state.cluster:
            raise invalid_request(
                "clusterid", f"this is cluster {self._state.cluster}", "address that cluster's workflow"
            )
        if self._validating or self._state.create or self._state.record:
            name, kept = self._state.cluster, self._ref()
            if is_other_context(request, kept):
                raise invalid_request(
                    "clusterid",
                    f"cluster {name} already exists with {kept.describe()}",
                    f"choose another name; {NAMESPACE_HINT}",
                )
            raise invalid_request(
                "clusterid",
                f"cluster {name} already exists",
                f"choose another name, or `wdrip delete -n {name}` first",
            )

    def _ref(self) -> ClusterRef:
        """The cluster that this workflow keeps, for callers; without uid before a create is accepted."""
        record = self._state.record
        return record.ref(self._state.bucket) if record else ClusterRef(bucket=self._state.bucket)

    def _require_meant(self, request: ClusterRef) -> None:
        """Reject requests for another cluster of this name, or that do not say for which."""
        if self._state.record is None:
            name = self._state.cluster
            raise invalid_request("name", f"there is no cluster {name}", "see `wdrip get`")
        reject_another(self._state.cluster, request, self._ref())

    @workflow.update(description="Delete the cluster and everything that was created for it")
    async def delete(self, request: DeleteRequest) -> Accepted:
        """Returns at once; repeated while the delete is running, it only confirms."""
        accepted = Accepted(cluster=self._state.cluster, operation="delete")
        if self._state.delete:
            accepted.notes.append("the delete is already running")
            return accepted
        await self._adopt()
        self._state.delete = request
        self._state.begin("delete", Phase.DELETING)
        if self._creation and not self._creation.done():
            accepted.notes.append("the create in progress is cancelled first")
            self._creation.cancel()
        if self._turn and not self._turn.done():
            # The running step ends before anything is deleted; what it created is found by its tags.
            self._turn.cancel()
        return accepted

    @delete.validator
    def _may_delete(self, request: DeleteRequest) -> None:
        self._require_meant(request)
        if self._state.delete:
            return
        if self._in_the_making() and not request.force:
            raise invalid_request(
                "name",
                f"cluster {self._state.cluster} is still being created",
                "wait until it is Running, or use --force to cancel the create and delete it",
            )
        # One that is being recovered is needed most.
        needed = self._record.phase in (Phase.RUNNING, Phase.RECOVERING)
        if self._record.config.deletion_protection and (needed or not request.force):
            raise invalid_request(
                "name",
                f"cluster {self._state.cluster} is protected from deletion",
                f"`wdrip protect {self._state.cluster} --off` removes the protection"
                if needed
                else f"it is {self._record.phase}, so --force deletes it anyway",
            )

    @workflow.update(description="Set how many masters the cluster has")
    async def scale(self, request: ScaleRequest) -> Accepted:
        """Returns at once; the number is written to the MasterSet after the running step."""
        await self._adopt()
        accepted = Accepted(cluster=self._state.cluster, operation="scale")
        warning = check_replicas(request.target).message
        if warning:
            accepted.notes.append(warning)
        if self._state.reconcile.scale:
            accepted.notes.append(
                f"this replaces the waiting request for {self._state.reconcile.scale.target}"
            )
        running = self._tracker.running_step()
        if running:
            accepted.notes.append(f"it begins after the running step: {running}")
        self._state.reconcile.scale = request
        self._state.begin(OPERATION)
        self._reconciler.wakeup.wake()
        return accepted

    @scale.validator
    def _may_scale(self, request: ScaleRequest) -> None:
        self._require_meant(request)
        verdict = check_replicas(request.target)
        if not verdict.accepted:
            raise invalid_request("target-count", verdict.message, "ask for 1 or more")
        self._require_kept()

    @workflow.update(description="Change settings of the cluster")
    async def configure(self, request: ConfigureRequest) -> Accepted:
        """Returns at once; the index and the schedule of backups follow after the running step."""
        await self._adopt()
        record, settings = self._record, request.settings
        self._state.record = record.model_copy(update={"config": settings.within(record.config)})
        self._state.record_unsaved, self._state.reconcile.backups_seen = True, None
        asked = f"requested by {request.requested_by or 'somebody'}"
        self._reconciler.remember("configure", settings.in_words, asked, workflow.now(), "")
        self._reconciler.wakeup.wake()
        return Accepted(cluster=self._state.cluster, operation="configure")

    @configure.validator
    def _may_configure(self, request: ConfigureRequest) -> None:
        self._require_meant(request)
        self._require_kept()
        looked = self._state.reconcile.looked
        if request.settings.certificates_after and looked and not looked.quorum:
            raise invalid_request(
                "name",
                f"etcd of {self._state.cluster} does not show a quorum, so no API server is restarted now",
                f"wait until `wdrip status {self._state.cluster}` is healthy",
            )

    def _require_kept(self) -> None:
        """Reject unless the cluster is Running and idle."""
        name = self._state.cluster
        phase = Phase.DELETING if self._state.delete else self._record.phase
        if self._state.progress.phase is Phase.RECOVERING:
            phase = Phase.RECOVERING
        elif phase is Phase.RECOVERING:
            # The workflow that recovered it is gone; the recovery may be requested again.
            return
        if phase is not Phase.RUNNING:
            raise invalid_request("name", f"cluster {name} is {phase}", f"wait until it is {Phase.RUNNING}")

    @workflow.update(description="Keep the cluster, whose workflow is gone")
    async def adopt(self, request: AdoptRequest) -> Accepted:
        """Returns when this workflow keeps it. Nothing in the cluster changes for that. One that is not
        Running is only taken over: whatever was begun has to be requested again.

        Fails with ApplicationError of type InvalidInput when another installation keeps it.
        """
        accepted = Accepted(cluster=self._state.cluster, operation="adopt")
        if self._state.progress.phase is not Phase.PENDING:
            accepted.notes.append("this installation keeps it already")
        elif self._record.phase is Phase.RUNNING:
            await self._adopt(take_over=request.take_over)
        else:
            await self._take(take_over=request.take_over)
            self._only_taken = True
            accepted.notes.append(self._continued())
        return accepted

    @adopt.validator
    def _may_adopt(self, request: AdoptRequest) -> None:
        self._require_meant(request)
        pending, running = self._state.progress.phase is Phase.PENDING, self._record.phase is Phase.RUNNING
        if pending and not running and not request.take_over:
            problem = f"cluster {self._state.cluster} is {self._record.phase}"
            raise invalid_request("name", problem, self._continued())

    def _continued(self) -> str:
        return f"`wdrip status {self._state.cluster}` says how to continue"

    async def _adopt(self, *, take_over: bool = False) -> None:
        """Keep the cluster from now on, if this run was started with only the index entry.

        Raises ApplicationError when another installation keeps it.
        """
        if self._state.progress.phase is not Phase.PENDING:
            return
        record = await self._take(take_over=take_over)
        # Another request may have done the same meanwhile.
        if self._state.progress.phase is Phase.PENDING:
            self._state.record, self._state.has_owner = record, True
            if record.phase is Phase.RECOVERING:
                self._recoveries.distrust_sizes()
            self._state.reach(Phase.RUNNING)

    async def _take(self, *, take_over: bool) -> ClusterRecord:
        task = OwnershipTask(
            cluster=self._record.key, run=workflow.info().first_execution_run_id, take_over=take_over
        )
        try:
            return await run_activity(
                Owners.take_cluster, task, summary=f"Keep {self._record.name} from now on", deadline=TAKE
            )
        except FailureError as error:
            self._refusal = plain(error)
            raise self._refusal from error

    @workflow.update(description="Plan a recovery from a backup; it begins when it is approved")
    async def recover(self, request: RecoverRequest) -> OfferResponse:
        """What would be restored and lost. Nothing is touched before `approve`, unless the request consents.

        Fails with ApplicationError of type InvalidInput or PermanentError when nothing can be recovered.
        """
        await self._adopt()
        try:
            offered = await self._recoveries.offer(request)
        except FailureError as error:
            raise plain(error) from error
        self._reconciler.wakeup.wake()
        return offered

    @recover.validator
    def _may_recover(self, request: RecoverRequest) -> None:
        self._require_meant(request)
        self._require_kept()
        if request.source == self._state.cluster and request.date is None:
            raise invalid_request(
                "from",
                f"is {request.source} itself",
                "leave it out to recover it in place, or name a backup of an earlier cluster of that name",
            )
        self._require_replaceable(request)

    def _require_replaceable(self, request: RecoverRequest) -> None:
        """Reject a recovery of another cluster onto a protected one, which would end like a deleted one."""
        name = self._state.cluster
        if request.source and self._record.config.deletion_protection:
            raise invalid_request(
                "from",
                f"cluster {name} is protected from deletion, and this would replace its identity and data",
                f"`wdrip protect {name} --off` removes the protection; its own backups need no --from",
            )

    @workflow.update(description="Consent to the recovery that is offered")
    async def approve(self, request: ApproveRequest) -> Accepted:
        """The recovery begins after the running step.

        An old offer is planned again first. Fails with ApplicationError of type InvalidInput when the plan
        has changed; the new one is offered instead.
        """
        await self._recoveries.approve(request)
        accepted = Accepted(cluster=self._state.cluster, operation="recover")
        if running := self._tracker.running_step():
            accepted.notes.append(f"it begins after the running step: {running}")
        self._reconciler.wakeup.wake()
        return accepted

    @approve.validator
    def _may_approve(self, request: ApproveRequest) -> None:
        self._require_meant(request)
        offer, name = self._state.offer, self._state.cluster
        if self._state.delete or offer is None or offer.approved_by:
            raise invalid_request(
                "name", f"no recovery of {name} waits for approval", f"see `wdrip watch --name {name}`"
            )
        look = f"look at it with `wdrip approve {name}`"
        if offer.plan.backup.date != request.restores:
            words = f"backup {offer.plan.backup.date} is offered now, not {request.restores}"
            raise invalid_request("restores", words, look)
        if request.offered != offer.at:
            words = f"another recovery is offered now, planned at {offer.at.isoformat()}"
            raise invalid_request("offered", words, f"{look}; `offered` is the offer's `at`")
        # The protection may be newer than the offer.
        self._require_replaceable(offer.request)
        require_sharing_consent(offer, allowed=request.allow_shared_resources)

    @workflow.update(description="Withdraw the recovery that is offered")
    async def withdraw(self, request: WithdrawRequest | None = None) -> Accepted:
        """The offer touched nothing. An approved recovery continues, and so does another offer than the one
        that was shown."""
        self._recoveries.withdraw(request or WithdrawRequest())
        return Accepted(cluster=self._state.cluster, operation="recover")

    @withdraw.validator
    def _may_withdraw(self, request: WithdrawRequest | None = None) -> None:
        # Senders of earlier versions give nothing; the rejection says what to send.
        self._require_meant(request or ClusterRef())

    @workflow.query(description="The recovery that waits for approval or for its turn")
    def offer(self) -> OfferResponse:
        """None when there is none."""
        return OfferResponse(offer=self._state.offer, **dict(self._ref()))

    @workflow.query(description="What was done to the cluster, when and why")
    def operations(self) -> Operations:
        """The latest ones, oldest first."""
        return Operations(operations=self._state.reconcile.operations, **dict(self._ref()))

    @workflow.query(description="Progress of the current operation, in words")
    def progress(self) -> Progress:
        """The steps with status and times, what is waited for until when, and why it failed."""
        return self._state.progress.model_copy(update=dict(self._ref()))

    @workflow.query(description="The cluster's index entry as the workflow knows it")
    def record(self) -> ClusterRecord | None:
        """None until a create has been accepted."""
        return self._state.record

    @workflow.signal(description="A child workflow's progress")
    def report(self, progress: Progress) -> None:
        """Merged into the operation's progress."""
        self._tracker.merge(progress)

    @workflow.signal(description="A backup was taken")
    def backed_up(self) -> None:
        """The backups' status is updated at once unless they were healthy."""
        self._reconciler.look_at_new_backup()

    @workflow.signal(description="Move to another version of wdrip now, if one takes this cluster")
    def go_over(self) -> None:
        """The workflow task that delivers it shows whether one does, and ends the wait for the next pass."""

    # --- the loop -------------------------------------------------------------------------------

    @workflow.run
    async def run(self, state: ClusterState) -> str:  # noqa: ARG002 - `__init__` has it
        """Carry out requests one after the other until the cluster is gone; returns how it ended, in words.

        When cancelled, it undoes a create. An existing cluster is still kept: nothing else would keep it.
        """
        return await run_shielded(self._live(), self._on_cancellation)

    def _on_cancellation(self) -> None:
        reason = workflow.cancellation_reason()
        if reason is None or self._kept_on:
            # The SDK also cancels every task of a workflow that it evicts from its cache.
            return
        if self._state.record is None or self._in_the_making():
            self._cancelled = True
            if self._creation:
                self._creation.cancel()
            return
        self._kept_on = True
        asked = f"requested in Temporal: {reason}" if reason else "requested in Temporal"
        self._reconciler.remember(
            "cancel", "the workflow", asked, workflow.now(), f"refused: {self._way_to_end()}"
        )
        self._show()

    def _way_to_end(self) -> str:
        return f"running work continues; `wdrip delete -n {self._state.cluster}` deletes the cluster"

    def _in_the_making(self) -> bool:
        return self._state.create is not None or (self._creation is not None and not self._creation.done())

    async def _live(self) -> str:
        self._show()
        if self._state.record is None:
            refused = await self._first_request()
        else:
            refused = await self._first_adoption()
        if refused:
            return refused
        while True:
            if self._state.taken_over and not self._has_request():
                return await self._yield()
            if not self._keeps():
                await workflow.wait_condition(self._has_work)
            if self._state.delete:
                return await self._delete()
            if self._state.create:
                request, self._state.create = self._state.create, None
                await self._run_creation(request)
            elif self._recoveries.due:
                # Before a new run: another version may not know a part of the plan that was consented to.
                await self._in_turn(self._recovered())
            elif is_new_run_due():
                # Accepted updates must have returned: a new run does not know them.
                await workflow.wait_condition(workflow.all_handlers_finished)
                if not self._has_request() and not self._recoveries.due:
                    begin_new_run(self._state)
            elif self._keeps():
                await self._in_turn(self._reconciler.turn(self._has_work))

    async def _yield(self) -> str:
        """Leave the cluster to its new owner: nothing in it is changed, and its backups are the owner's."""
        self._reconciler.wakeup.unset()
        try:
            await run_activity(
                BackupSchedules.unschedule_backups,
                self._record,
                summary=f"Take no more backups of {self._record.name} from here",
                deadline=SHORT,
            )
        except FailureError as error:
            workflow.logger.warning("the former schedule of backups stays: %s", reason(error))
        self._tracker.end_wait()
        self._show()
        await workflow.wait_condition(workflow.all_handlers_finished)
        return self._state.taken_over

    def _keeps(self) -> bool:
        return self._state.record is not None and self._state.progress.phase is Phase.RUNNING

    async def _recovered(self) -> None:
        # What the watch compares with belongs to another cluster from now on.
        self._reconciler.wakeup.unset()
        await self._recoveries.run()

    async def _in_turn(self, work: Coroutine[Any, Any, None]) -> None:
        """One turn of the loop; a delete ends it at once, or when the running step has ended."""
        self._turn = asyncio.create_task(work)
        try:
            await self._turn
        except asyncio.CancelledError:
            if not self._state.delete:
                raise
        self._show()

    def _has_request(self) -> bool:
        return self._state.delete is not None or self._state.create is not None

    def _has_work(self) -> bool:
        return self._has_request() or self._recoveries.due or is_new_run_due()

    async def _first_request(self) -> str:
        """Wait for the request that started this run; returns how the run ended when the request is rejected
        or never arrives.

        The requester has the rejection, and nothing was done: no workflow has failed.
        """
        try:
            await workflow.wait_condition(lambda: self._validating or self._cancelled, timeout=FIRST_REQUEST)
        except TimeoutError:
            return "this run got no request"
        if not self._validating:
            raise asyncio.CancelledError
        await workflow.wait_condition(lambda: not self._validating)
        if self._cancelled:
            await workflow.wait_condition(workflow.all_handlers_finished)
            await self._end_refused("cancelled")
            raise ApplicationError("cancelled", type=CREATE_CANCELLED, non_retryable=True)
        if self._refusal is None:
            return ""
        await self._end_refused(self._refusal.message)
        return f"refused: {self._refusal.message}"

    async def _first_adoption(self) -> str:
        """For a run that was started with only the index entry: wait until a request lets it keep the
        cluster; returns how the run ended when none does."""

        def adopted() -> bool:
            return self._state.progress.phase is not Phase.PENDING

        if adopted():
            return ""
        try:
            await workflow.wait_condition(
                lambda: adopted() or self._refusal is not None or self._only_taken,
                timeout=FIRST_REQUEST + TAKE,
            )
        except TimeoutError:
            return "this run accepted no request"
        if not adopted():
            # Another request may still be let in.
            await workflow.wait_condition(lambda: adopted() or workflow.all_handlers_finished())
        if adopted():
            return ""
        return f"refused: {self._refusal.message}" if self._refusal else "this run took the cluster over"

    async def _end_refused(self, why: str) -> None:
        self._state.fail(why)
        self._tracker.skip_pending()
        if self._state.create:
            await self._discard_transit(self._state.create)
        await workflow.wait_condition(workflow.all_handlers_finished)

    # --- create ---------------------------------------------------------------------------------

    def _new_record(self, request: CreateRequest, found: ValidationResult) -> ClusterRecord:
        return ClusterRecord(
            name=self._state.cluster,
            uid=workflow.uuid4().hex,
            provider=request.provider,
            region=request.config.iaas.region,
            phase=Phase.CREATING,
            config=request.config,
            asked=found.asked,
            actual=found.actual,
            package=found.package,
            software=found.software,
            addon_packages=[each.package for each in enabled_addons(request.config.addons)],
            created=workflow.now(),
            updated=workflow.now(),
            notes=found.notes,
        )

    async def _run_creation(self, request: CreateRequest) -> None:
        self._creation = asyncio.create_task(self._create(request))
        if self._cancelled:
            self._creation.cancel()
        try:
            await self._creation
        except (FailureError, asyncio.CancelledError) as error:
            await self._after_failed_create(request, error)

    async def _create(self, request: CreateRequest) -> None:
        """Each undo is recorded before its action: a failed action may have had its effect."""
        self._made.append(teardown.ENTRY)
        async with self._tracker.step(plans.REGISTER):
            await run_activity(
                Index.claim_name,
                self._record,
                summary=f"Claim the name {self._record.name} in the index",
                deadline=plans.REGISTER.deadline,
            )
        self._state.has_owner = True
        self._made += [teardown.CONFIRM, teardown.SECRETS, teardown.STACK]
        await run_parallel(self._issue_secrets(request), self._create_infrastructure())
        self._made.append(teardown.MACHINES)
        outputs = self._outputs
        machine: MachineRecord = await wait_for_completion(
            await workflow.start_child_workflow(
                BootstrapFirstMaster.run,
                MachineTask(record=self._record, outputs=outputs),
                id=f"{self._record.name}/first-master/{self._record.uid}",
                static_summary=f"First master of {self._record.name}",
            )
        )
        self._amend(machines=[machine])
        if self._record.config.network.is_ours:
            await self._see_ready(machine)
            await run_parallel(self._see_addons(), *self._make_objects(request))
        else:
            # Nothing starts on the node before the person's own network does.
            await run_parallel(self._note_proxy_mode(), *self._make_objects(request))
        async with self._tracker.step(plans.RECORD):
            self._amend(phase=Phase.RUNNING)
            await self._save("Record endpoints and machines in the index")
        self._state.reach(Phase.RUNNING)
        self._show()

    def _make_objects(self, request: CreateRequest) -> tuple[Coroutine[Any, Any, None], ...]:
        return self._define_objects(), self._install_addons(request)

    async def _install_addons(self, request: CreateRequest) -> None:
        # The person's manifests come last: they may change the optional add-ons.
        await self._apply_addons()
        await self._apply_manifests(request)

    async def _apply_addons(self) -> None:
        if not self._record.addon_packages:
            return
        async with self._tracker.step(plans.OPTIONAL_ADDONS):
            await run_activity(
                Addons.apply_addons,
                self._record,
                summary=f"Install {', '.join(self._record.addon_packages)}",
                deadline=plans.OPTIONAL_ADDONS.deadline,
            )

    async def _see_addons(self) -> None:
        async with self._tracker.step(plans.ADDONS):
            notes = await run_activity(
                Addons.await_addons,
                self._record,
                summary="Wait until kube-proxy and CoreDNS run and keep running",
                deadline=plans.ADDONS.deadline,
            )
        self._amend(notes=[*self._record.notes, *notes])

    async def _note_proxy_mode(self) -> None:
        notes = await run_activity(
            Addons.note_proxy_mode,
            self._record,
            summary="Read which mode kube-proxy has",
            deadline=plans.OBJECTS.deadline,
        )
        self._amend(notes=[*self._record.notes, *notes])

    async def _apply_manifests(self, request: CreateRequest) -> None:
        if request.manifests_reference is None:
            return
        async with self._tracker.step(plans.MANIFESTS):
            notes = await run_activity(
                Manifests.apply_manifests,
                ManifestsTask(record=self._record, reference=request.manifests_reference),
                summary="Apply the user's manifests",
                deadline=plans.MANIFESTS.deadline,
            )
        self._amend(notes=[*self._record.notes, *notes])
        await self._discard(request.provider, request.manifests_reference)

    async def _define_objects(self) -> None:
        async with self._tracker.step(plans.OBJECTS):
            await run_activity(
                Kubernetes.create_default_objects,
                self._record,
                summary="Define MasterSet and NodePool, and create the default objects",
                deadline=plans.OBJECTS.deadline,
            )
        self._made.append(teardown.SCHEDULE)
        async with self._tracker.step(plans.SCHEDULE):
            await run_activity(
                BackupSchedules.schedule_backups,
                # The index has what a schedule needs since the name was claimed.
                self._record.key.any_copy,
                summary=f"Schedule the backups of {self._record.name}",
                deadline=plans.SCHEDULE.deadline,
            )

    async def _issue_secrets(self, request: CreateRequest) -> None:
        async with self._tracker.step(plans.SECRETS):
            await run_activity(
                Secrets.issue_secrets,
                SecretsTask(record=self._record, token_reference=request.token_reference),
                summary="Issue certificate authorities and keys, sealed into the bucket",
                deadline=plans.SECRETS.deadline,
            )

    async def _create_infrastructure(self) -> None:
        outputs: InfrastructureOutputs = await wait_for_completion(
            await workflow.start_child_workflow(
                CreateInfrastructure.run,
                self._record,
                id=f"{self._record.name}/infrastructure/{self._record.uid}",
                static_summary=f"Network and load balancer of {self._record.name}",
            )
        )
        self._outputs = outputs
        self._amend(
            stack_id=outputs.stack_id,
            vpc_id=outputs.vpc_id,
            endpoints=Endpoints(public=outputs.public_endpoint, private=outputs.private_endpoint),
        )

    async def _see_ready(self, machine: MachineRecord) -> None:
        node = NodeTask(record=self._record, machine=machine)
        try:
            async with self._tracker.step(plans.READY):
                await run_activity(
                    Kubernetes.await_node_ready,
                    node,
                    summary=f"Wait until the node of {machine.instance_id} is Ready",
                    deadline=plans.READY.deadline,
                )
        except FailureError as error:
            logs = await run_activity(
                Bootstrap.collect_diagnostics,
                node,
                summary=f"Read the logs of {machine.instance_id}",
                deadline=SHORT,
            )
            raise ApplicationError(
                f"{reason(error)}\n{logs}", type=failure_type(error), non_retryable=True
            ) from error

    async def _after_failed_create(self, request: CreateRequest, error: BaseException) -> None:
        """Undo what was created, unless it is to be kept or a delete waits to do it; then end the run."""
        cancelled = is_cancelled_exception(error)
        where = self._tracker.broken_step()
        why = "cancelled" if cancelled else reason(error)
        self._state.fail(f"{where}: {why}" if where else why)
        self._tracker.skip_pending()
        await self._discard_transit(request)
        if self._state.delete:
            return
        outcome = await self._leave(request)
        await workflow.wait_condition(workflow.all_handlers_finished)
        if self._cancelled:
            raise asyncio.CancelledError
        raise ApplicationError(
            f"{self._state.progress.failure}\n{outcome}",
            type=CREATE_CANCELLED if cancelled else CREATE_FAILED,
            non_retryable=True,
        )

    async def _leave(self, request: CreateRequest) -> str:
        """Keep or remove what a failed create made; returns in words what remains."""
        if request.keep_on_failure:
            left = f"what was created is kept, as requested; `wdrip delete -n {self._record.name}` removes it"
        else:
            problems = await tear_down(self._tracker, self._record, self._made)
            if not problems:
                return "everything that it created has been removed"
            left = "not everything could be removed: " + "; ".join(problems)
            left += f"; `wdrip delete -n {self._record.name}` tries again"
        self._amend(phase=Phase.FAILED, notes=[*self._record.notes, self._state.progress.failure, left])
        await self._save("Record the failure in the index")
        return left

    async def _discard_transit(self, request: CreateRequest) -> None:
        """Remove what the create will not use any more."""
        for key in (request.token_reference, request.manifests_reference):
            if key:
                await self._discard(request.provider, key)

    async def _discard(self, provider: str, key: str) -> None:
        await run_activity(
            Secrets.discard_transit,
            TransitObject(provider=provider, key=key),
            summary="Remove a sealed part of the request from transit",
            deadline=SHORT,
        )

    # --- delete ---------------------------------------------------------------------------------

    async def _delete(self) -> str:
        self._reconciler.wakeup.unset()
        self._reconciler.word = ""
        self._tracker.end_wait()
        self._state.begin("delete", Phase.DELETING)
        self._tracker.lay_out([plans.MARK_DELETING])
        request, self._state.create = self._state.create, None
        if request:
            await self._discard_transit(request)
        self._amend(phase=Phase.DELETING)
        try:
            async with self._tracker.step(plans.MARK_DELETING):
                await self._save("Mark the cluster as being deleted")
        except FailureError as error:
            # The entry may belong to another cluster: then nothing with this name is ours to delete.
            self._state.fail(reason(error))
            self._show()
            raise plain(error) from error
        problems = await tear_down(self._tracker, self._record, self._doomed())
        await workflow.wait_condition(workflow.all_handlers_finished)
        if problems:
            await self._fail_delete(problems)
        self._state.reach(Phase.DELETED)
        self._amend(phase=Phase.DELETED)
        self._show()
        return f"cluster {self._record.name} is deleted"

    def _doomed(self) -> list[Undo]:
        """Remove everything; backups only on request."""
        wanted = self._state.delete is not None and self._state.delete.delete_backups
        entry, *rest = teardown.EVERYTHING
        return [entry, teardown.BACKUPS, *rest] if wanted else [entry, *rest]

    async def _fail_delete(self, problems: list[str]) -> None:
        self._state.fail("; ".join(problems))
        self._amend(phase=Phase.FAILED, notes=[*self._record.notes, self._state.progress.failure])
        await self._save("Record the failure in the index")
        self._show()
        raise ApplicationError(
            f"{self._state.progress.failure}; `wdrip delete -n {self._record.name}` tries again",
            type=DELETE_FAILED,
            non_retryable=True,
        )

    # --- memory ---------------------------------------------------------------------------------

    @property
    def _record(self) -> ClusterRecord:
        if self._state.record is None:
            raise ApplicationError("no cluster has been accepted", type=PERMANENT, non_retryable=True)
        return self._state.record

    def _amend(self, **changes: object) -> None:
        self._state.record = self._record.model_copy(update={**changes, "updated": workflow.now()})

    async def _save(self, summary: str) -> None:
        await run_activity(Index.save_record, self._record, summary=summary, deadline=SHORT)

    def _show(self) -> None:
        """Show the cluster's state in the Web UI."""
        progress = self._state.progress
        headline = f"Cluster {self._state.cluster}: {progress.phase}"
        backups = self._state.reconcile.backups
        if backups is not None and not backups.ok:
            headline += f"; {backups.reason}: {backups.message}"
        addons = self._state.reconcile.addons
        if addons is not None and not addons.ok:
            headline += f"; {addons.reason}: {addons.message}"
        if self._kept_on:
            headline += f"; cancelling this workflow is rejected: {self._way_to_end()}"
        workflow.set_current_details(render(progress, headline))
        wanted = {
            names.SEARCH_CLUSTER: self._state.cluster,
            names.SEARCH_REGION: self._state.record.region if self._state.record else "",
            names.SEARCH_PHASE: str(progress.phase),
            names.SEARCH_OPERATION: self._reconciler.word
            if progress.phase is Phase.RUNNING
            else progress.operation,
            names.SEARCH_BACKUP: backups.reason if backups else "",
        }
        record = self._state.record
        if record is not None and not self._named:
            # So that a list can compare without asking each workflow.
            self._named = True
            workflow.upsert_memo({names.MEMO_CLUSTER_UID: record.uid})
        changed = {name: value for name, value in wanted.items() if self._attributes[name] != value}
        if changed:
            self._attributes |= changed
            keys = [(_ATTRIBUTES[name], value) for name, value in changed.items()]
            workflow.upsert_search_attributes(
                [key.value_set(value) if value else key.value_unset() for key, value in keys]
            )
