"""The steps of node pools."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from datetime import timedelta
from functools import partial

from temporalio import activity

from activities.api.session import cluster_api
from activities.healing.steps import MachineSteps
from activities.machine.drain import drain, read_pods
from activities.machine.lookup import (
    await_running,
    cluster_tags,
    delete_and_await,
    find_machine,
    machines_in_service,
)
from activities.observation.pools import choices_for
from activities.observation.workload import read_api
from activities.runtime.attempts import make_attempt, run_attempt, run_attempt_on
from activities.runtime.step_activity import StepCall, step_activity
from activities.store.memory import read_memory
from activities.store.records import read_record
from activities.support import clock
from activities.support.clients import Clients
from activities.support.parallel import run_parallel
from activities.tasks import StepResult
from wdrip import names
from wdrip.clients.ecs import EcsClient
from wdrip.clients.errors import OutOfStockError, QuotaExceededError, extract_refusal
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.clients.kubernetes.objects import node_pool_state
from wdrip.errors import PermanentError, TakenOverError, WdripError
from wdrip.infrastructure.template import parse_stack_outputs
from wdrip.models.api.resources import POOL_FINALIZER
from wdrip.models.cluster.record import InfrastructureOutputs
from wdrip.models.observation.cluster import ClusterObservation, MachineState, NodePoolState
from wdrip.models.reconcile.decision import Launch
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Attempt, Outcome, Resize, pool_group
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.control_plane import ControlPlane
from wdrip.planning.pools.autoscale import why_bound
from wdrip.planning.pools.drain import DrainOutcome, DrainRound
from wdrip.planning.pools.instance_types import TypeChoice
from wdrip.planning.pools.scale import MAX_LAUNCHES, MAX_REMOVALS, confirm_removals

PROTECTED = (
    "its deletion protection is on, so it was not drained; turn that off in the ECS console, or raise the "
    "pool's number"
)

SHARED_DRAIN_TIMEOUT = timedelta(minutes=1)
"""How long finished removals wait for the other drains of their step."""


class PoolSteps:
    """Grows and shrinks pools. Every step may be repeated."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients
        self._machines = MachineSteps(clients)

    @step_activity("grow_pools")
    def grow_pools(self, task: StepCall) -> StepResult:
        """Start the machines in parallel, except those that already exist, and let each join, up to a Ready
        Node. A failure of one does not delay the others."""
        launches = task.act.target.launches
        pools = self._pools(task, {each.node_pool for each in launches})
        outputs = self._outputs(task)
        calls: list[Callable[[], Attempt]] = [
            partial(self._grow_by_one, task, launch, number, pool, outputs)
            for number, launch in enumerate(launches)
            # A pool that was deleted meanwhile needs no more machines.
            if (pool := pools.get(launch.node_pool)) is not None and not pool.deleting
        ]
        return StepResult(attempts=tuple(run_parallel(calls, MAX_LAUNCHES)))

    @step_activity("shrink_pool")
    def shrink_pool(self, task: StepCall) -> StepResult:
        """Lower the desired number if one is given; then cordon, drain and delete the machines, in parallel,
        each only if it must still be removed once it is drained.

        The autoscaler's number is taken back for those that stay: no machine in use goes in their place.

        A drain that is still blocked when another machine is finished leaves no attempt. The next step
        resumes it, beside further machines."""
        target, resize = task.act.target, None
        pool = self._pools(task, {target.node_pool}).get(target.node_pool)
        number = pool.spec.infra.desired_capacity if pool else None
        if target.desired is not None and number is not None and number > target.desired:
            written = self._write_number(task, number, target.desired)
            if written.outcome is Outcome.FAILED:
                return StepResult(attempts=(written.model_copy(update={"step": StepKind.SET_DESIRED}),))
            resize = written.resize
        elif target.desired is not None and number == target.desired and activity.info().attempt > 1:
            # An earlier try wrote it. Unrecorded, the write would later count as another writer's.
            resize = Resize(before=number + len(target.instance_ids), after=number)
        finished = list[Attempt]()

        def interrupted() -> bool:
            return bool(finished) and clock.now() >= activity.info().scheduled_time + SHARED_DRAIN_TIMEOUT

        def remove(instance_id: str) -> Attempt | None:
            result = self._shrink_by_one(task, instance_id, pool, interrupted)
            finished.extend(filter(None, [result]))
            return result

        calls: list[Callable[[], Attempt | None]] = [partial(remove, each) for each in target.instance_ids]
        attempts = [result for result in run_parallel(calls, MAX_REMOVALS) if result is not None]
        staying = sum(each.outcome is Outcome.FAILED for each in attempts)
        if resize is not None and staying:
            resize = self._take_back(task, resize, resize.after + staying)
        attempts[0] = attempts[0].model_copy(update={"resize": resize})
        return StepResult(attempts=tuple(attempts))

    @step_activity("set_desired")
    def set_desired(self, task: StepCall) -> StepResult:
        """Write the pool's desiredCapacity."""
        target = task.act.target
        if target.desired is None:
            return StepResult(attempts=(make_attempt(task, Outcome.FAILED, "no number was given"),))
        pool = self._pools(task, {target.node_pool}).get(target.node_pool)
        before = pool.spec.infra.desired_capacity if pool else None
        return StepResult(attempts=(self._write_number(task, before, target.desired),))

    def _write_number(self, task: StepCall, before: int | None, after: int) -> Attempt:
        def work() -> None:
            with cluster_api(self._clients, task.record) as api:
                api.set_desired_capacity(task.act.target.node_pool, after)

        written = run_attempt_on(task, "", work)
        if written.outcome is Outcome.FAILED:
            return written
        return written.model_copy(update={"resize": Resize(before=before, after=after)})

    @step_activity("release_pool")
    def release_pool(self, task: StepCall) -> StepResult:
        """Remove wdrip's finalizer from a deleted pool, once none of its machines is left."""

        def work() -> None:
            name = task.act.target.node_pool
            left = [
                each for each in machines_in_service(self._ecs(task), task.record) if each.node_pool == name
            ]
            if left:
                raise PermanentError(f"{', '.join(each.instance_id for each in left)} of {name} still exist")
            with cluster_api(self._clients, task.record) as api:
                found = api.node_pool(name)
                finalizers = (found or {}).get("metadata", {}).get("finalizers") or []
                if found is not None and POOL_FINALIZER in finalizers:
                    api.set_finalizers(found, [each for each in finalizers if each != POOL_FINALIZER])

        return run_attempt(task, work)

    # --- growing --------------------------------------------------------------------------------

    def _grow_by_one(
        self,
        task: StepCall,
        launch: Launch,
        number: int,
        pool: NodePoolState,
        outputs: InfrastructureOutputs,
    ) -> Attempt:
        subject, group = launch.zone_id, pool_group(launch.node_pool)
        try:
            subject = launch.instance_id or self._launched(task, launch, number, pool, outputs)
            await_running(self._ecs(task), subject)
            self._machines.join_and_await(task, subject, pool.name, pool.spec)
        except PermanentError as error:
            only_in = launch.zone_id if launch.only_here and subject == launch.zone_id else ""
            return make_attempt(
                task,
                Outcome.FAILED,
                str(error),
                subject=subject,
                group=group,
                over_quota=isinstance(error, QuotaExceededError),
                only_in=only_in,
            )
        return make_attempt(task, Outcome.DONE, subject=subject, group=group)

    def _launched(
        self,
        task: StepCall,
        launch: Launch,
        number: int,
        pool: NodePoolState,
        outputs: InfrastructureOutputs,
    ) -> str:
        """Request the machine, of the first type and zone with stock; returns its instance id."""
        ecs, record = self._ecs(task), task.record
        part = f"{pool.name}/{task.attempt_id}/{number}"
        name = names.machine_name(record.name, pool.name, names.client_token(record.uid, part))
        for each in ecs.instances(tags=cluster_tags(record)):
            if each.name == name:
                # An earlier try of this very attempt, possibly of another type than would be chosen now.
                return each.instance_id
        refusals = list[PermanentError]()
        for choice, zone in _offers(choices_for(ecs, record.config, pool), launch):
            token = names.client_token(record.uid, f"{part}/{choice.type_id}/{zone}")
            try:
                return self._run(task, pool, outputs, name, choice.type_id, zone, token)
            except (OutOfStockError, QuotaExceededError) as error:
                # Quotas are counted by instance type, addresses by vSwitch.
                refusals.append(error)
        none = f"{launch.zone_id} does not sell" if launch.only_here else f"no zone of {pool.name} sells"
        raise refusals[0] if refusals else PermanentError(f"{none} a suitable machine")

    def _run(
        self,
        task: StepCall,
        pool: NodePoolState,
        outputs: InfrastructureOutputs,
        name: str,
        type_id: str,
        zone: str,
        token: str,
    ) -> str:
        record, infra = task.record, pool.spec.infra
        disk = infra.disk or record.config.iaas.disk
        return self._ecs(task).run_instance(
            name=name,
            image_id=infra.image_id or record.config.iaas.image,
            type_id=type_id,
            zone_id=zone,
            vswitch_id=outputs.vswitch_ids[zone],
            security_group_id=outputs.security_group_id,
            disk_type=disk.type,
            disk_gigabytes=disk.gigabytes,
            role_name=outputs.worker_role,
            tags={
                **infra.tags,
                **cluster_tags(record),
                names.TAG_ROLE: names.ROLE_WORKER,
                names.TAG_NODE_POOL: pool.name,
            },
            client_token=token,
        )

    # --- shrinking ------------------------------------------------------------------------------

    def _shrink_by_one(
        self, task: StepCall, instance_id: str, pool: NodePoolState | None, interrupted: Callable[[], bool]
    ) -> Attempt | None:
        """None if its drain was interrupted."""
        ecs, record = self._ecs(task), task.record
        machine = find_machine(ecs, record, instance_id)
        if machine is None:
            return make_attempt(task, Outcome.DONE, "it is gone", subject=instance_id)
        if not machine.is_confirmed:
            lost = "it has lost its tags and stays"
            return make_attempt(task, Outcome.FAILED, lost, subject=instance_id)
        if _is_protected(ecs, instance_id):
            return make_attempt(task, Outcome.FAILED, PROTECTED, subject=instance_id, not_deletable=True)
        try:
            if pool is None:
                raise PermanentError(f"there is no node pool {machine.node_pool}")
            with cluster_api(self._clients, record) as api:
                return self._remove(task, api, machine, pool, interrupted)
        except TakenOverError:
            raise
        except WdripError as error:
            # A webhook that cannot be called is a TemporaryError, whose retries would delay all other steps.
            if not isinstance(error, PermanentError) and extract_refusal(error) is None:
                raise
            return make_attempt(task, Outcome.FAILED, str(error), subject=instance_id, not_deletable=True)

    def _remove(
        self,
        task: StepCall,
        api: ClusterApi,
        machine: MachineState,
        pool: NodePoolState,
        interrupted: Callable[[], bool],
    ) -> Attempt | None:
        """Drain the machine, and delete it if it must still be removed; otherwise it takes pods again."""

        def stays(outcome: Outcome, why: str, blocked_by: str = "") -> Attempt:
            _uncordon(api, machine)
            return make_attempt(task, outcome, why, subject=machine.instance_id, blocked_by=blocked_by)

        last = DrainRound(DrainOutcome.EMPTY)
        if machine.private_ip and api.node(machine.node_name) is not None:
            if task.act.target.desired is not None and (bound := _bound(api, machine.node_name)):
                return stays(Outcome.FAILED, f"it is kept: {bound}")
            last = drain(api, machine.node_name, pool.spec.drain, interrupted)
        if last.outcome is DrainOutcome.IN_PROGRESS:
            return None
        if last.outcome is DrainOutcome.GAVE_UP:
            return stays(Outcome.FAILED, last.message, last.blocked[0].budget if last.blocked else "")
        if machine.instance_id not in self._still_to_go(task, api):
            return stays(Outcome.DONE, "it is kept: it no longer has to be removed")
        self._delete(task, api, machine)
        return make_attempt(task, Outcome.DONE, last.attached, subject=machine.instance_id)

    def _delete(self, task: StepCall, api: ClusterApi, machine: MachineState) -> None:
        """Delete the machine and its Node. One that ECS keeps takes pods again."""
        ecs, record = self._ecs(task), task.record
        try:
            delete_and_await(ecs, record, machine.instance_id)
        except PermanentError:
            left = find_machine(ecs, record, machine.instance_id)
            if left is not None and left.status == "Running":
                _uncordon(api, machine)
            raise
        if machine.private_ip:
            with _unless_refused():
                api.delete_node(machine.node_name)

    def _take_back(self, task: StepCall, written: Resize, number: int) -> Resize:
        """Write `number` unless somebody has changed what this step wrote; returns the step's net write."""
        pool = task.act.target.node_pool
        with cluster_api(self._clients, task.record) as api, _unless_refused():
            found = api.node_pool(pool)
            if found is not None and node_pool_state(found).desired == written.after:
                api.set_desired_capacity(pool, number)
                return written.model_copy(update={"after": number})
        return written

    def _still_to_go(self, task: StepCall, api: ClusterApi) -> tuple[str, ...]:
        # Another workflow may have taken the cluster over during the drain.
        read_record(self._clients, task.cluster, fresh=True)
        view = read_api(api, task.record.uid)
        observation = ClusterObservation(
            at=clock.now(),
            api=Health.HEALTHY,
            machines=machines_in_service(self._ecs(task), task.record),
            nodes=view.nodes,
            node_pools=view.node_pools,
            crds=view.crds,
        )
        target = task.act.target
        memory = read_memory(self._clients, task.cluster).memory
        plane = ControlPlane(observation, memory, task.record.config)
        return confirm_removals(plane, target.node_pool, target.instance_ids)

    # --------------------------------------------------------------------------------------------

    def _pools(self, task: StepCall, wanted: set[str]) -> dict[str, NodePoolState]:
        with cluster_api(self._clients, task.record) as api:
            found = {name: api.node_pool(name) for name in sorted(wanted)}
        return {name: node_pool_state(each) for name, each in found.items() if each is not None}

    def _outputs(self, task: StepCall) -> InfrastructureOutputs:
        stack = self._clients.ros(task.record.provider).stack(task.record.stack_id)
        if stack is None or stack.deleted:
            raise PermanentError(f"stack {task.record.stack_id} is gone; without it there is no network")
        return parse_stack_outputs(stack.stack_id, stack.outputs)

    def _ecs(self, task: StepCall) -> EcsClient:
        return self._clients.ecs(task.record.provider)


def _is_protected(ecs: EcsClient, instance_id: str) -> bool:
    found = ecs.instances(ids=[instance_id])
    return any(each.protected for each in found)


def _bound(api: ClusterApi, node: str) -> str:
    """Why the autoscaler must not drain the Node after all; empty when it may. It decided by the API server's
    cache, and pods may have come since. The Node is cordoned first, so that no more do."""
    api.set_unschedulable(node, True)
    pods = read_pods(api, node)
    return pods if isinstance(pods, str) else why_bound(pods)


def _uncordon(api: ClusterApi, machine: MachineState) -> None:
    """Uncordon the machine's Node, unless it was a person who cordoned it."""
    node = api.node(machine.node_name) if machine.private_ip else None
    if node is not None and node.cordoned_by_wdrip:
        with _unless_refused():
            api.set_unschedulable(machine.node_name, False)


@contextmanager
def _unless_refused() -> Iterator[None]:
    """For a clean-up whose refusal must not replace the step's result: a later step repeats it."""
    try:
        yield
    except WdripError as error:
        if extract_refusal(error) is None:
            raise


def _offers(choices: Sequence[TypeChoice], launch: Launch) -> list[tuple[TypeChoice, str]]:
    """Each type in the preferred zone first, then in the pool's others where that helps."""
    here = [(choice, zone) for choice in choices for zone in choice.zones if zone == launch.zone_id]
    elsewhere = [(choice, zone) for choice in choices for zone in choice.zones if zone != launch.zone_id]
    return here if launch.only_here else [*here, *elsewhere]
