"""Create a cluster, and roll back if that fails."""

import asyncio
from collections.abc import Sequence

from temporalio import workflow
from temporalio.exceptions import ApplicationError, FailureError, is_cancelled_exception

with workflow.unsafe.imports_passed_through():
    from activities.backup.schedules import BackupSchedules
    from activities.create.addons import Addons
    from activities.create.api_access import ApiAccess
    from activities.create.first_master import Bootstrap
    from activities.create.objects import Kubernetes, Manifests
    from activities.create.secrets import Secrets
    from activities.create.validation import Validation
    from activities.store.index import Index
    from activities.tasks import MachineTask, ManifestsTask, NodeTask, SecretsTask, TransitObject
    from wdrip.failures import CREATE_CANCELLED, CREATE_FAILED
    from wdrip.models.change_state.manifests import ManifestsState
    from wdrip.models.cluster.record import ClusterRecord, Endpoints, InfrastructureOutputs, Phase
    from wdrip.models.cluster.reference import NAMESPACE_HINT, is_other_context
    from wdrip.models.cluster.requests import Accepted, CreateRequest, describe_ignored, find_bad_manifest
    from wdrip.models.config.optional_addon import enabled_addons, list_addon_packages
from workflows.cluster.managed import HOUSEKEEPING_DEADLINE, ManagedCluster
from workflows.cluster.operations.base import LongOperation
from workflows.cluster.ownership import FIRST_REQUEST_TIMEOUT
from workflows.common.failures import describe_failure, failure_type, invalid_request, reject_if, unwrap
from workflows.common.progress import StepInfo
from workflows.common.run_activity import run_activity, run_parallel, wait_for_completion
from workflows.create import steps
from workflows.create.first_master import BootstrapFirstMaster
from workflows.create.infrastructure import CreateInfrastructure
from workflows.delete import teardown


class CreateOperation(LongOperation[CreateRequest, Accepted]):
    """Builds a cluster with one master. The reconcile loop adds the other machines."""

    name = "create"
    phase = Phase.PENDING
    # A delete cancels only `RunState.create_task`, so that `run` can still clean up.
    interruptible = False
    runs_after_takeover = True

    _request: CreateRequest
    _outputs: InfrastructureOutputs

    def __init__(self, cluster: ManagedCluster) -> None:
        super().__init__(cluster)
        self._rollback: list[teardown.Removal] = []

    def validate(self, request: CreateRequest) -> None:
        name, existing = self.cluster.name, self.cluster.ref
        if request.config.clusterid != name:
            remedy = f"send the request to the workflow of {request.config.clusterid}"
            raise invalid_request("clusterid", f"this is cluster {name}", remedy)
        if self.cluster.run.validating_create or self.state.create or self.state.record:
            problem = f"cluster {name} already exists"
            if is_other_context(request, existing):
                problem += f" with {existing.describe()}"
                raise invalid_request("clusterid", problem, f"choose another name; {NAMESPACE_HINT}")
            raise invalid_request(
                "clusterid",
                problem,
                f"choose another name, or `wdrip delete -n {name}` first, "
                "which deletes its machines and their data",
            )
        reject_if(find_bad_manifest(request))

    async def accept(self, request: CreateRequest) -> Accepted:
        """Check the configuration against the cloud, and make the cluster's record."""
        run = self.cluster.run
        # Set before the first await, so that the validator rejects a second create.
        run.validating_create = True
        self._request, self.state.bucket = request, request.bucket
        self.begin()
        summary = f"Check {request.config.clusterid} against the cloud"
        try:
            result = await self.tracker.run(steps.VALIDATE, Validation.validate_cluster, request, summary)
        except FailureError as error:
            run.rejection = unwrap(error)
            raise run.rejection from error
        finally:
            run.validating_create = False
            # Also for a rejected request, whose temporary objects must be deleted.
            self.state.create = request
        notes = [*result.notes, *describe_ignored(request)]
        config = result.config or request.config
        iaas = config.iaas.model_copy(update={"image": result.image or config.iaas.image})
        backup = config.backup.model_copy(update={"continuous": result.continuous_backup})
        self.state.record = ClusterRecord(
            name=self.cluster.name,
            uid=workflow.uuid4().hex,
            provider=request.provider,
            region=request.config.iaas.region,
            phase=Phase.CREATING,
            config=config.model_copy(update={"iaas": iaas, "backup": backup}),
            asked=result.asked,
            actual=result.actual,
            package=result.package,
            software=result.software,
            addon_packages=list_addon_packages(config.addons, result.software),
            created=workflow.now(),
            updated=workflow.now(),
            notes=notes,
        )
        self.state.reach(Phase.CREATING)
        return self.cluster.accepted(self.name, *notes)

    async def wait_for_request(self) -> str | None:
        """Wait until the create that started this workflow is accepted. If it is rejected or never arrives,
        return the workflow's result: nothing was done, so the workflow does not fail."""
        run = self.cluster.run
        try:
            await workflow.wait_condition(
                lambda: run.validating_create or run.create_cancelled, timeout=FIRST_REQUEST_TIMEOUT
            )
        except TimeoutError:
            return "this run got no request"
        # Without a request, only a cancellation can have ended the wait.
        if not run.validating_create:
            raise asyncio.CancelledError
        await workflow.wait_condition(lambda: not run.validating_create)
        if run.create_cancelled:
            await workflow.wait_condition(workflow.all_handlers_finished)
            await self._abandon("cancelled")
            await workflow.wait_condition(workflow.all_handlers_finished)
            raise ApplicationError("cancelled", type=CREATE_CANCELLED, non_retryable=True)
        if run.rejection is None:
            return None
        await self._abandon(run.rejection.message)
        await workflow.wait_condition(workflow.all_handlers_finished)
        return f"refused: {run.rejection.message}"

    @property
    def is_queued(self) -> bool:
        return self.state.create is not None

    def plan_progress(self) -> Sequence[StepInfo]:
        return steps.list_create_steps(self._request)

    async def run(self) -> None:
        self._request = self.state.create or self._request
        self.state.create = None
        task = self.cluster.run.create_task = asyncio.create_task(self._build())
        if self.cluster.run.create_cancelled:
            task.cancel()
        try:
            await task
        except (FailureError, asyncio.CancelledError) as error:
            await self._on_failure(error)

    async def _build(self) -> None:
        """Create the cluster. Each rollback is registered before its action, which may fail halfway."""
        cluster, name = self.cluster, self.cluster.name
        self._rollback.append(teardown.ENTRY)
        summary = f"Claim the name {name} in the index"
        await self.tracker.run(steps.REGISTER, Index.claim_name, cluster.record, summary)
        self.state.has_owner = True
        self._rollback += [teardown.CONFIRM, teardown.SECRETS, teardown.STACK]
        await run_parallel(self._issue_secrets(), self._create_infrastructure())
        endpoint = cluster.record.config.api_endpoint
        if not endpoint.public:
            await self.tracker.run(steps.PRIVATE_ENDPOINT, ApiAccess.probe_private_endpoint, cluster.record)
        self._rollback.append(teardown.MACHINES)
        machine = await wait_for_completion(
            await workflow.start_child_workflow(
                BootstrapFirstMaster.run,
                MachineTask(record=cluster.record, outputs=self._outputs),
                id=f"{name}/first-master/{cluster.record.uid}",
                static_summary=f"First master of {name}",
            )
        )
        cluster.update_record(machines=[machine])
        # The stack has its allow-list from the start, so the port is never open. The rollback removes it.
        if endpoint.is_restricted:
            await self.tracker.run(steps.API_ACCESS, ApiAccess.check_api_access, cluster.record)
        # With the user's own pod network, nothing starts on the Node until that network is installed.
        if cluster.record.config.network.is_ours:
            await self._wait_for_node(NodeTask(record=cluster.record, machine=machine))
        await run_parallel(self._check_default_addons(), self._create_objects(), self._install_addons())
        async with self.tracker.step(steps.RECORD):
            cluster.update_record(phase=Phase.RUNNING)
            await cluster.save_record("Record endpoints and machines in the index")
        self.state.reach(Phase.RUNNING)
        cluster.log_request(self.name, self._request.requested_by, cluster.record.created)
        cluster.show()

    async def _issue_secrets(self) -> None:
        task = SecretsTask(
            record=self.cluster.record,
            token_reference=self._request.token_reference,
            setup_reference=self._request.setup_reference,
        )
        summary = "Issue CAs and keys, and store them encrypted in the bucket"
        await self.tracker.run(steps.SECRETS, Secrets.issue_secrets, task, summary)
        if task.setup_reference:
            await _delete_temporary_object(self._request, task.setup_reference)

    async def _create_infrastructure(self) -> None:
        record = self.cluster.record
        self._outputs = outputs = await wait_for_completion(
            await workflow.start_child_workflow(
                CreateInfrastructure.run,
                record,
                id=f"{record.name}/infrastructure/{record.uid}",
                static_summary=f"Network and load balancer of {record.name}",
            )
        )
        endpoints = Endpoints(public=outputs.public_endpoint, private=outputs.private_endpoint)
        self.cluster.update_record(stack_id=outputs.stack_id, vpc_id=outputs.vpc_id, endpoints=endpoints)
        if record.config.iaas.vpc is not None:
            self.cluster.update_record(security_group_id=outputs.security_group_id)

    async def _wait_for_node(self, node: NodeTask) -> None:
        """Wait until the Node is Ready. If it is not, add the machine's logs to the failure."""
        summary = f"Wait until the node of {node.machine.instance_id} is Ready"
        try:
            await self.tracker.run(steps.READY, Kubernetes.await_node_ready, node, summary)
        except FailureError as error:
            summary = f"Read the logs of {node.machine.instance_id}"
            logs = await run_activity(Bootstrap.collect_diagnostics, node, summary, HOUSEKEEPING_DEADLINE)
            message = f"{describe_failure(error)}\n{logs}"
            raise ApplicationError(message, type=failure_type(error), non_retryable=True) from error

    async def _check_default_addons(self) -> None:
        """Wait for kube-proxy and CoreDNS. With the user's own pod network, only note kube-proxy's mode."""
        record = self.cluster.record
        if record.config.network.is_ours:
            summary = "Wait until kube-proxy and CoreDNS are running and stable"
            notes = await self.tracker.run(steps.ADDONS, Addons.await_addons, record, summary)
        else:
            summary = "Read the mode of kube-proxy"
            notes = await run_activity(Addons.note_proxy_mode, record, summary, steps.OBJECTS.deadline)
        self.cluster.add_notes(*notes)

    async def _create_objects(self) -> None:
        """Create wdrip's CRDs and their default objects, and then schedule the backups."""
        summary = "Create the MasterSet and NodePool CRDs and the default objects"
        await self.tracker.run(steps.OBJECTS, Kubernetes.create_default_objects, self.cluster.record, summary)
        self._rollback.append(teardown.SCHEDULE)
        # A stale copy of the record will do: even the first one has all that a schedule needs.
        key, summary = self.cluster.record.key.any_copy, f"Schedule the backups of {self.cluster.name}"
        async with self.tracker.step(steps.SCHEDULE):
            await run_activity(BackupSchedules.schedule_backups, key, summary, steps.SCHEDULE.deadline)

    async def _install_addons(self) -> None:
        record, step = self.cluster.record, steps.OPTIONAL_ADDONS
        if addons := enabled_addons(record.config.addons):
            summary = f"Install {', '.join(addon.name for addon in addons)}"
            # The steps were listed from the request, so one that is on by default has no step of its own.
            if enabled_addons(self._request.config.addons):
                await self.tracker.run(step, Addons.apply_addons, record, summary)
            else:
                await run_activity(Addons.apply_addons, record, summary, step.deadline)
        # The user's manifests come last, because they may change the optional add-ons.
        reference, objects = self._request.manifests_reference or "", self._request.manifests
        failures = []
        if reference or objects:
            task = ManifestsTask(record=self.cluster.record, reference=reference, objects=objects)
            failures = await self.tracker.run(steps.MANIFESTS, Manifests.apply_manifests, task)
        if reference or objects or self.cluster.record.config.addons.manifests:
            self.cluster.update_record(manifests=ManifestsState(failure="; ".join(failures)))
        if reference:
            await _delete_temporary_object(self._request, reference)

    async def _abandon(self, failure: str) -> None:
        """Mark the create as failed, and delete the request's temporary objects."""
        self.state.fail(failure)
        self.tracker.skip_pending()
        await delete_temporary_objects(self._request)

    async def _on_failure(self, error: BaseException) -> None:
        """Roll back and fail the workflow, unless a queued delete will remove everything anyway."""
        cancelled = is_cancelled_exception(error)
        failed_step = self.tracker.find_failed_step()
        why = "cancelled" if cancelled else describe_failure(error)
        await self._abandon(f"{failed_step}: {why}" if failed_step else why)
        cluster, requested_by = self.cluster, self._request.requested_by
        cluster.log_request(self.name, requested_by, cluster.record.created, self.state.progress.failure)
        if self.state.delete:
            return
        outcome = await self._roll_back()
        await cluster.events.finish()
        await workflow.wait_condition(workflow.all_handlers_finished)
        if self.cluster.run.create_cancelled:
            raise asyncio.CancelledError
        error_type = CREATE_CANCELLED if cancelled else CREATE_FAILED
        failure = self.state.progress.failure
        if cluster.record.phase is Phase.FAILED:
            # Commands show the progress, and not the workflow's error.
            self.state.fail(f"{failure}; {self._delete_command} removes what is left")
        raise ApplicationError(f"{failure}\n{outcome}", type=error_type, non_retryable=True)

    @property
    def _delete_command(self) -> str:
        """The command that deletes the failed cluster. It was never in use, so its protection is moot."""
        force = " --force" if self.cluster.record.config.deletion_protection else ""
        return f"`wdrip delete -n {self.cluster.name}{force}`"

    async def _roll_back(self) -> str:
        """Remove what was created, unless the user asked to preserve it. Return a message on what remains."""
        delete = self._delete_command
        if self._request.keep_on_failure:
            outcome = f"the partial cluster is preserved, as requested; {delete} removes it"
        elif problems := await teardown.tear_down(self.tracker, self.cluster.record, self._rollback):
            outcome = f"not everything could be removed: {'; '.join(problems)}; {delete} tries again"
        else:
            return "everything that it created has been removed"
        self.cluster.update_record(phase=Phase.FAILED)
        self.cluster.add_notes(self.state.progress.failure, outcome)
        await self.cluster.save_record("Record the failure in the index")
        return outcome


async def delete_temporary_objects(request: CreateRequest) -> None:
    """Delete the encrypted token, manifests and set-ups that were uploaded for this request."""
    for key in filter(None, (request.token_reference, request.manifests_reference, request.setup_reference)):
        await _delete_temporary_object(request, key)


async def _delete_temporary_object(request: CreateRequest, key: str) -> None:
    task = TransitObject(provider=request.provider, key=key)
    summary = "Delete a temporary object of the request"
    await run_activity(Secrets.discard_transit, task, summary, HOUSEKEEPING_DEADLINE)
