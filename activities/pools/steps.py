"""The steps that grow and shrink node pools."""

from collections.abc import Callable, Sequence
from datetime import timedelta
from functools import partial

from temporalio import activity

from activities.api.session import cluster_api
from activities.healing.steps import MachineSteps
from activities.machine.join import check_services
from activities.machine.launch import read_outputs
from activities.machine.lookup import (
    await_running,
    cluster_tags,
    find_machine,
    machines_in_service,
    require_machine,
)
from activities.machine.node_labels import record_registration
from activities.machine.node_setup import MachineSetup
from activities.machine.pool_spec import read_usable_pool
from activities.observation.pools import list_suitable_types
from activities.pools.removal import (
    begin_batch,
    end_batch,
    ignore_refusal,
    keep_for_workloads,
    remove_machine,
)
from activities.runtime.step_activity import (
    StepCall,
    make_attempt,
    run_attempt,
    run_attempt_on,
    step_activity,
)
from activities.support import clock
from activities.support.clients import Clients
from activities.support.parallel import run_parallel
from activities.tasks import NodeTask, StepResult
from wdrip import names
from wdrip.clients.ecs import EcsClient, Instance
from wdrip.clients.ecs_catalogue import is_image_family
from wdrip.clients.ecs_options import MachineOptions
from wdrip.clients.errors import OutOfStockError, QuotaExceededError
from wdrip.clients.kubernetes.objects.custom_resources import node_pool_state
from wdrip.errors import PermanentError
from wdrip.models.api.resources import POOL_FINALIZER
from wdrip.models.cluster.digests import tag_with_new_disk, worker_tag
from wdrip.models.cluster.record import InfrastructureOutputs
from wdrip.models.observation.cluster import MachineState, NodePoolState
from wdrip.models.observation.workload import SPOT_STRATEGY
from wdrip.models.reconcile.attempt import Attempt, Outcome, Resize, pool_group
from wdrip.models.reconcile.decision import Launch
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.pools.batch import Batch
from wdrip.planning.pools.grow import MAX_LAUNCHES
from wdrip.planning.pools.offers import Offer, list_offers, list_spot_offers, spread_types
from wdrip.planning.pools.outdated import why_no_spec_tag
from wdrip.planning.pools.shrink import MAX_REMOVALS

SHARED_DRAIN_TIMEOUT = timedelta(minutes=1)
"""How long finished removals wait for the other drains of their step."""


class PoolSteps:
    """The activities that grow and shrink node pools. All are idempotent."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients
        self._machines = MachineSteps(clients)

    @step_activity
    def grow_pools(self, task: StepCall) -> StepResult:
        """Launch and join the machines in parallel, until each is Ready. One failure delays no others."""
        return self.add_machines(task)

    def add_machines(self, task: StepCall) -> StepResult:
        """Run the step's launches, and return an attempt for each."""
        launches = task.act.target.launches
        with cluster_api(self._clients, task.record) as api:
            growing = sorted({launch.node_pool for launch in launches})
            pools = {name: read_usable_pool(self._clients, task, api, name) for name in growing}
        outputs = read_outputs(self._clients, task.record)
        calls: list[Callable[[], Attempt]] = [
            partial(self._add_machine, task, launch, number, pool, outputs)
            for number, launch in enumerate(launches)
            # A pool that was deleted meanwhile needs no more machines.
            if (pool := pools.get(launch.node_pool)) is not None and not pool.deleting
        ]
        return StepResult(attempts=tuple(run_parallel(calls, MAX_LAUNCHES)))

    @step_activity
    def shrink_pool(self, task: StepCall) -> StepResult:
        """Lower `desiredCapacity` if the step has a size, then drain and delete the machines in parallel.

        For each failed removal, `desiredCapacity` is raised by 1 again. Otherwise a later step would remove
        another machine, which may be busy.

        A removal stays unfinished if its drain is still blocked when another drain is done, or if its evicted
        pods are not Ready again yet. It then returns no attempt, and the next step resumes it.
        """
        target = task.act.target
        resize = None
        pool = self._read_pool(task)
        size = pool.spec.infra.desired_capacity if pool else None
        if target.desired is not None and size is not None and size > target.desired:
            written = self._write_size(task, size, target.desired)
            if written.outcome is Outcome.FAILED:
                return StepResult(attempts=(written.model_copy(update={"step": StepKind.SET_DESIRED}),))
            resize = written.resize
        elif target.desired is not None and size == target.desired and activity.info().attempt > 1:
            # An earlier try wrote the size. Record that, or it would look like another writer's change.
            resize = Resize(before=size + len(target.instance_ids), after=size)
        try:
            # Only a `watched` removal waits for its evicted pods to become Ready elsewhere.
            batch = begin_batch(self._clients, task, pool) if target.watched and pool else Batch()
        except PermanentError as error:
            kept = (keep_for_workloads(task, instance_id, error) for instance_id in target.instance_ids)
            return StepResult(attempts=tuple(kept))
        attempts = self._remove_machines(task, pool, batch)
        end_batch(self._clients, task, batch)
        failed_count = sum(attempt.outcome is Outcome.FAILED for attempt in attempts)
        if resize is not None and failed_count:
            resize = self._restore_size(task, resize, resize.after + failed_count)
        if attempts:
            # The size changed once for the whole step, so only one attempt records it.
            attempts[0] = attempts[0].model_copy(update={"resize": resize})
        return StepResult(attempts=tuple(attempts))

    @step_activity
    def set_desired(self, task: StepCall) -> StepResult:
        """Write the pool's `desiredCapacity`."""
        target = task.act.target
        if target.desired is None:
            return StepResult(attempts=(make_attempt(task, Outcome.FAILED, "the step has no desired size"),))
        pool = self._read_pool(task)
        before = pool.spec.infra.desired_capacity if pool else None
        return StepResult(attempts=(self._write_size(task, before, target.desired),))

    @step_activity
    def release_pool(self, task: StepCall) -> StepResult:
        """Remove wdrip's finalizer from a deleted pool, once none of its machines is left."""

        def release() -> None:
            name = task.act.target.node_pool
            machines = machines_in_service(self._clients.ecs(task.record.provider), task.record)
            if remaining := [machine.instance_id for machine in machines if machine.node_pool == name]:
                raise PermanentError(f"pool {name} still has machines: {', '.join(remaining)}")
            with cluster_api(self._clients, task.record) as api:
                pool = api.node_pool(name)
                finalizers = (pool or {}).get("metadata", {}).get("finalizers") or []
                if pool is not None and POOL_FINALIZER in finalizers:
                    api.set_finalizers(pool, [other for other in finalizers if other != POOL_FINALIZER])

        return run_attempt(task, release)

    def _remove_machines(self, task: StepCall, pool: NodePoolState | None, batch: Batch) -> list[Attempt]:
        """Remove the step's machines in parallel, and return an attempt for each removal that has ended."""
        finished = list[Attempt]()

        def should_stop() -> bool:
            """True if blocked drains should be left to a later step, so that ended removals get reported."""
            return bool(finished) and clock.now() >= activity.info().scheduled_time + SHARED_DRAIN_TIMEOUT

        def remove(instance_id: str) -> Attempt | None:
            result = remove_machine(self._clients, task, instance_id, pool, batch, should_stop)
            if result is not None:
                finished.append(result)
            return result

        instance_ids = task.act.target.instance_ids
        calls: list[Callable[[], Attempt | None]] = [partial(remove, id_) for id_ in instance_ids]
        return [result for result in run_parallel(calls, MAX_REMOVALS) if result is not None]

    def _add_machine(
        self, task: StepCall, launch: Launch, number: int, pool: NodePoolState, outputs: InfrastructureOutputs
    ) -> Attempt:
        """Launch a machine, or resume its launch, and join it to the pool. Return the attempt."""
        ecs = self._clients.ecs(task.record.provider)
        group = pool_group(pool.name)
        # The attempt is about the zone until there is a machine.
        subject = launch.zone_id
        try:
            subject = launch.instance_id or _launch_machine(ecs, task, launch, number, pool, outputs)
            self._join(task, launch, await_running(ecs, subject), pool)
            if launch.rollout:
                check_services(ecs, task.record, subject)
        except PermanentError as error:
            required_zone_failed = launch.only_here and subject == launch.zone_id
            return make_attempt(
                task,
                Outcome.FAILED,
                error,
                subject=subject,
                group=group,
                only_in=launch.zone_id if required_zone_failed else "",
                rollout=launch.rollout,
                replaces=launch.replaces,
            )
        return make_attempt(
            task, Outcome.DONE, subject=subject, group=group, rollout=launch.rollout, replaces=launch.replaces
        )

    def _join(self, task: StepCall, launch: Launch, instance: Instance, pool: NodePoolState) -> None:
        """Join the machine to the pool, or resume an interrupted join, and wait until its Node is Ready."""
        record, ecs, instance_id = task.record, self._clients.ecs(task.record.provider), instance.instance_id
        # Only a resumed launch has an instance id.
        machine = find_machine(ecs, record, instance_id) if launch.instance_id else None
        if machine is not None and self._finish_if_joined(task, launch, machine, pool):
            return
        if machine is not None and machine.spec:
            # The join installs the current package, which may have changed since the launch.
            tag = tag_with_new_disk(record, machine.spec, master=False)
            if tag != machine.spec:
                ecs.tag_instances([instance_id], {names.TAG_SPEC: tag})
        # The Node registers with this label, or pods that avoid spot instances could be scheduled on it.
        billing = {SPOT_STRATEGY: instance.spot_strategy} if instance.spot_strategy else {}
        spec = pool.spec.model_copy(update={"labels": billing | pool.spec.labels})
        self._machines.join_and_await(task, instance_id, pool.name, spec)
        if pool.spec.labels or pool.spec.taints:
            with cluster_api(self._clients, record) as api:
                record_registration(api, require_machine(ecs, record, instance_id).node_name, pool.spec.marks)

    def _finish_if_joined(
        self, task: StepCall, launch: Launch, machine: MachineState, pool: NodePoolState
    ) -> bool:
        """Finish a resumed launch whose Node is already Ready. Return False if the whole join must run.

        This applies only in a rollout, or if the cluster has a `nodeSetup`. A repeated join would run the
        newest set-up on a Node that is in use, so the machine only completes the one that it has received.
        """
        if not (launch.rollout or task.record.config.node_setup.revisions):
            return False
        with cluster_api(self._clients, task.record) as api:
            node = api.node(machine.node_name)
            if node is None or not node.is_ready:
                return False
            joined = NodeTask(record=task.record, machine=machine.record)
            MachineSetup(self._clients, joined, pool.spec.setup or "").run_after_join()
            needs_annotation = not launch.rollout and not node.last_applied
            if needs_annotation and (pool.spec.labels or pool.spec.taints):
                record_registration(api, node.name, pool.spec.marks)
        return True

    def _write_size(self, task: StepCall, before: int | None, after: int) -> Attempt:
        """Write the pool's `desiredCapacity`. Return an attempt, which records the resize on success."""

        def write() -> None:
            with cluster_api(self._clients, task.record) as api:
                api.set_desired_capacity(task.act.target.node_pool, after)

        written = run_attempt_on(task, "", write)
        if written.outcome is Outcome.FAILED:
            return written
        return written.model_copy(update={"resize": Resize(before=before, after=after)})

    def _restore_size(self, task: StepCall, written: Resize, size: int) -> Resize:
        """Set `desiredCapacity` to `size`, unless another writer has changed it. Return the net resize."""
        pool = task.act.target.node_pool
        with cluster_api(self._clients, task.record) as api, ignore_refusal():
            raw = api.node_pool(pool)
            if raw is not None and node_pool_state(raw).desired == written.after:
                api.set_desired_capacity(pool, size)
                return written.model_copy(update={"after": size})
        return written

    def _read_pool(self, task: StepCall) -> NodePoolState | None:
        with cluster_api(self._clients, task.record) as api:
            raw = api.node_pool(task.act.target.node_pool)
        return node_pool_state(raw) if raw else None


def _launch_machine(
    ecs: EcsClient,
    task: StepCall,
    launch: Launch,
    number: int,
    pool: NodePoolState,
    outputs: InfrastructureOutputs,
) -> str:
    """Launch a machine of the first type and zone that is in stock, and return its instance id."""
    record, infra = task.record, pool.spec.infra
    key, name = _launch_key(task, launch, number), name_machine(task, launch, number)
    instances = ecs.instances(tags=cluster_tags(record))
    for instance in instances:
        if instance.name == name:
            # An earlier try of this attempt launched the machine, perhaps with a different type.
            return instance.instance_id
    offers = _list_offers(ecs, task, number, pool, instances)
    disk = infra.disk or record.config.iaas.disk
    tags = {**infra.tags, **cluster_tags(record), names.TAG_ROLE: names.ROLE_WORKER}
    if not why_no_spec_tag(pool):
        tags[names.TAG_SPEC] = worker_tag(record, pool.spec)
    in_pool = [instance for instance in instances if instance.tags.get(names.TAG_NODE_POOL) == pool.name]
    used_images = {instance.image_id for instance in in_pool}
    image_id = choose_image(ecs, infra.image_id or record.config.iaas.image, used_images)
    errors = list[PermanentError]()
    for type_id, zone, spot in offers:
        try:
            return ecs.run_instance(
                name=name,
                image_id=image_id,
                type_id=type_id,
                zone_id=zone,
                vswitch_id=outputs.vswitch_ids[zone],
                security_group_id=outputs.security_group_id,
                disk_type=disk.type,
                disk_gigabytes=disk.gigabytes,
                role_name=outputs.worker_role,
                tags={**tags, names.TAG_NODE_POOL: pool.name},
                client_token=names.client_token(
                    record.uid, f"{key}/{type_id}/{zone}{'/spot' if spot else ''}"
                ),
                spot=spot,
                metadata_tokens=record.config.iaas.metadata_tokens,
                options=MachineOptions.of_worker(record.config.iaas, infra),
            )
        except (OutOfStockError, QuotaExceededError) as error:
            # Quotas apply per instance type and addresses per vSwitch, so the next offer may succeed.
            errors.append(error)
    problem = f"{launch.zone_id} does not sell" if launch.only_here else f"no zone of {pool.name} sells"
    raise errors[0] if errors else PermanentError(f"{problem} a suitable machine")


def name_machine(task: StepCall, launch: Launch, number: int = 0) -> str:
    """Return the name of the machine that the step's launch with this number creates."""
    token = names.client_token(task.record.uid, _launch_key(task, launch, number))
    return names.machine_name(task.record.name, launch.node_pool, token)


def _launch_key(task: StepCall, launch: Launch, number: int) -> str:
    """Return the idempotency key. All attempts to replace one reclaimed machine share a key."""
    purpose = f"reclaim/{launch.replaces}" if launch.reclaim else f"{task.attempt_id}/{number}"
    return f"{launch.node_pool}/{purpose}"


def _list_offers(
    ecs: EcsClient, task: StepCall, number: int, pool: NodePoolState, instances: Sequence[Instance]
) -> list[Offer]:
    """Return the instance types and zones to try, in order, for the step's launch with this number.

    instances: all machines of the cluster.
    """
    choices = list_suitable_types(ecs, task.record.config, pool)
    launches = task.act.target.launches
    if pool.spec.infra.spot is None:
        return list_offers(choices, launches[number])
    # Spot machines are spread over instance types, based on the types that the pool already uses.
    # Leave out this step's own machines, so that the choice does not depend on which launch ran first.
    launching = {name_machine(task, launch, index) for index, launch in enumerate(launches)}
    in_pool = [instance for instance in instances if instance.tags.get(names.TAG_NODE_POOL) == pool.name]
    used_types = [
        instance.type_id for instance in in_pool if instance.spot and instance.name not in launching
    ]
    position = sum(launch.node_pool == pool.name for launch in launches[:number])
    reclaimed = {
        Offer(instance.type_id, instance.zone_id)
        for instance in instances
        if instance.lock == names.LOCK_RECLAIMED
    }
    return list_spot_offers(
        spread_types(choices, used_types, position), launches[number], pool.spec.infra.spot, reclaimed
    )


def choose_image(ecs: EcsClient, wanted: str, used: set[str]) -> str:
    """Resolve `imageId` to an image id. For a family, prefer an image that the pool already uses."""
    if not is_image_family(wanted):
        return wanted
    for image in map(ecs.image, (*sorted(used, reverse=True), wanted)):
        if image is not None and image.family == wanted and image.status == "Available":
            return image.image_id
    raise PermanentError(f"spec.infra.imageId: this region has no image of the family {wanted}")
