"""Draining and deleting the machines of a pool."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass

from activities.api.admission import require_recreatable
from activities.api.session import cluster_api
from activities.machine.consent import MachineHeldError, check_local_volumes, list_local_claims
from activities.machine.drain import (
    await_copies,
    check_last_replicas,
    drain,
    read_pods,
    read_unready,
    write_evicted,
)
from activities.machine.local_data import read_node_data, read_workload, recall_mounts
from activities.machine.lookup import delete_and_await, find_machine, machines_in_service
from activities.machine.node_labels import (
    carry_over,
    leave_load_balancers,
    rejoin_load_balancers,
    undo_carry_over,
)
from activities.observation.pools import estimate_type, list_suitable_types
from activities.observation.workload import read_api
from activities.runtime.step_activity import StepCall, make_attempt
from activities.store.memory import read_memory
from activities.store.records import read_record
from activities.support import clock
from activities.support.clients import Clients
from activities.support.waiting import pause
from wdrip.clients.ecs import EcsClient
from wdrip.clients.errors import SUBSCRIPTION_REMEDY
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.clients.kubernetes.objects.fields import get_map
from wdrip.clients.kubernetes.objects.nodes import node_state
from wdrip.errors import InvalidInput, PermanentError, TakenOverError, TemporaryError, WdripError
from wdrip.models.base.refusal import extract_refusal
from wdrip.models.cluster.digests import reserves_resources
from wdrip.models.observation.cluster import ClusterObservation, MachineState, NodePoolState
from wdrip.models.observation.workload import INSTANCE_TYPE, SCALE_DOWN_DISABLED, NodeCapacity, Workload
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.cause import Cause
from wdrip.models.reconcile.members import Health
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.topology import instance_of
from wdrip.planning.pools.autoscaler.scale_down import why_unsafe_to_evict
from wdrip.planning.pools.batch import Batch, can_grow_back, plan_batch, predict_replacement
from wdrip.planning.pools.drain import DrainOutcome, DrainRound
from wdrip.planning.pools.node_labels import find_user_labels, plan_carry_over
from wdrip.planning.pools.recheck import confirm_removals
from wdrip.planning.workloads.removal import assess_removal
from wdrip.planning.workloads.reservation import Reservation
from wdrip.planning.workloads.scheduling import needs_eviction

LOAD_BALANCER_SECONDS = 10.0
"""How long the cloud controller manager gets to take a Node out of load balancers before the drain."""

_SUBSCRIBED = f"it was not drained, because ECS does not delete subscription instances; {SUBSCRIPTION_REMEDY}"
_PROTECTED = (
    "its deletion protection is on, so it was not drained; turn that off in the ECS console, or raise the "
    "pool's desiredCapacity"
)


def begin_batch(clients: Clients, task: StepCall, pool: NodePoolState) -> Batch:
    """Choose the Nodes to drain together, and record their workloads' Ready counts on the NodePool.

    Raises PermanentError if the API server is healthy, and a request fails.
    """
    with cluster_api(clients, task.record) as api:
        try:
            batch = _read_and_plan_batch(api, clients.ecs(task.record.provider), task, pool)
            if batch.evicted:
                write_evicted(api, pool.name, batch.evicted)
        except (TemporaryError, InvalidInput) as error:
            # Let Temporal retry only if the API server is down, because retries block all other steps.
            api.check_health()
            raise PermanentError(str(error)) from error
    return batch


def end_batch(clients: Clients, task: StepCall, batch: Batch) -> None:
    """Record when the drain ended, which starts the timeout for the evicted workloads to become Ready.

    If the write fails, the timeout is measured from the age of their new pods.
    """
    if batch.evicted:
        with suppress(WdripError), cluster_api(clients, task.record) as api:
            evicted = batch.evicted.model_copy(update={"since": clock.now()})
            write_evicted(api, task.act.target.node_pool, evicted)


def remove_machine(
    clients: Clients,
    task: StepCall,
    instance_id: str,
    pool: NodePoolState | None,
    batch: Batch,
    should_stop: Callable[[], bool],
) -> Attempt | None:
    """Drain the machine, and delete it if that is still needed. Return None if a later step must finish."""
    ecs = clients.ecs(task.record.provider)
    machine = find_machine(ecs, task.record, instance_id)
    if machine is None:
        return make_attempt(task, Outcome.DONE, "it is gone", subject=instance_id)
    if not machine.is_confirmed:
        return make_attempt(
            task, Outcome.FAILED, "it has lost its tags, so it was not deleted", subject=instance_id
        )
    for instance in ecs.instances(ids=[instance_id]):
        if instance.protected or instance.is_subscribed(clock.now()):
            why = _PROTECTED if instance.protected else _SUBSCRIBED
            return make_attempt(task, Outcome.FAILED, why, subject=instance_id, not_deletable=True)
    try:
        if pool is None:
            raise PermanentError(f"there is no node pool {machine.node_pool}")
        with cluster_api(clients, task.record) as api:
            return _Removal(clients, task, api, machine, pool, batch).run(should_stop)
    except TakenOverError:
        raise
    except WdripError as error:
        # Report the failure of an admission webhook as a failed attempt even if it is temporary. If it were
        # raised, Temporal's retries would delay all other steps.
        is_final = isinstance(error, PermanentError) or extract_refusal(error) is not None
        if not is_final:
            raise
        return make_attempt(task, Outcome.FAILED, error, subject=instance_id, not_deletable=True)


def keep_for_workloads(
    task: StepCall, instance_id: str, why: str | WdripError, *, starting: bool = False
) -> Attempt:
    """Return the failed attempt for a machine that is kept because its pods might not run elsewhere."""
    cause = Cause.from_error(why).model_copy(update={"workloads": True, "starting": starting})
    attempt = make_attempt(task, Outcome.FAILED, why, subject=instance_id, not_deletable=bool(cause.refusal))
    return attempt.model_copy(update={"cause": cause})


@dataclass(frozen=True)
class _Removal:
    """The drain and deletion of one machine of a batch."""

    clients: Clients
    task: StepCall
    api: ClusterApi
    machine: MachineState
    pool: NodePoolState
    batch: Batch

    def run(self, should_stop: Callable[[], bool]) -> Attempt | None:
        """Check local volumes, drain the Node and delete the machine. None: a later step must continue."""
        if self.machine.node_name in self.batch.postponed:
            return None
        try:
            # Note the volumes for the history now: after the drain, no pod shows where a hostPath volume is.
            volumes = self._check_local_volumes()
            if why := self.batch.blocked.get(self.machine.node_name):
                starting = self.machine.node_name in self.batch.starting
                kept = keep_for_workloads(self.task, self.machine.instance_id, why, starting=starting)
                return self._abandon(kept)
            claims = self._list_replicated_claims()
            return self._keep_last_copy(claims) or self._finish(self._drain(should_stop), volumes, claims)
        except MachineHeldError as error:
            attempt = self._attempt(Outcome.FAILED, str(error))
            return self._abandon(attempt.model_copy(update={"cause": Cause(held=True)}))

    @property
    def _replacement(self) -> str:
        """The name of the Node that replaces this machine; empty if there is none."""
        target = self.task.act.target
        return dict(zip(target.instance_ids, target.heirs, strict=False)).get(self.machine.instance_id, "")

    def _check_local_volumes(self) -> str:
        return check_local_volumes(self.clients, self.task.record, self.api, self.machine)

    def _list_replicated_claims(self) -> set[str]:
        """Return the claims whose local volumes may be deleted only while the other replicas are Ready."""
        if not self.batch.needs_copies or not self.machine.private_ip:
            return set()
        node = self.machine.node_name
        return list_local_claims(self.api, node, recall_mounts(self.clients, self.task.cluster).get(node, ()))

    def _keep_last_copy(self, claims: set[str]) -> Attempt | None:
        """Cancel the removal if one of the claims may have the only good copy of its data."""
        why = await_copies(self.api, self.machine.node_name, claims)
        return self._abandon(keep_for_workloads(self.task, self.machine.instance_id, why)) if why else None

    def _drain(self, should_stop: Callable[[], bool]) -> DrainRound:
        """Check that the pods can move, prepare the Node, and drain it. Return the drain's last round."""
        api, target = self.api, self.task.act.target
        node = api.node(self.machine.node_name) if self.machine.private_ip else None
        if node is None:
            return DrainRound(DrainOutcome.EMPTY)
        if target.rollout and node.is_ready:
            _require_movable_pods(api, node.name)
        if target.spare and _is_scale_down_disabled(api, node.name):
            why = f"it was not removed: its Node has the annotation {SCALE_DOWN_DISABLED}"
            return DrainRound(DrainOutcome.GAVE_UP, message=why)
        is_scale_down = target.desired is not None
        autoscaled = is_scale_down or self.pool.spec.autoscaling is not None
        if (is_scale_down or target.spare) and (
            unsafe := _cordon_and_check_pods(api, node.name, autoscaled=autoscaled)
        ):
            refusal = extract_refusal(unsafe) if isinstance(unsafe, WdripError) else None
            return DrainRound(DrainOutcome.GAVE_UP, message=f"it was not removed: {unsafe}", refusal=refusal)
        if self._replacement:
            carry_over(api, node.name, self._replacement)
        # `batch.keep` has pods that stay for now, such as a last Ready replica. They must still get requests.
        has_waited = node.is_ready and not self.batch.keep and self._leave_load_balancers()
        if has_waited and not self._may_evict():
            return DrainRound(DrainOutcome.IN_PROGRESS)
        return drain(api, node.name, self.pool.spec.drain, should_stop, self.batch.keep, self._may_evict)

    def _spares_last_replicas(self) -> bool:
        """True if draining the batch now would spare each workload's last Ready replica."""
        return check_last_replicas(self.api, self.batch.guarded, self.batch.drained, self.batch.keep)

    def _may_evict(self) -> bool:
        """Like `_spares_last_replicas`, but a Node with a last replica also returns to the load balancers."""
        if self._spares_last_replicas():
            return True
        with ignore_refusal():
            rejoin_load_balancers(self.api, self.machine.node_name)
        return False

    def _leave_load_balancers(self) -> bool:
        """Exclude the Node from load balancers, and return True after waiting for them.

        If the exclusion fails, their health checks notice the drain.
        """
        with suppress(WdripError):
            if not leave_load_balancers(self.api, self.machine.node_name):
                return False
            services = self.api.list_services()
            if any(get_map(service, "status", "loadBalancer").get("ingress") for service in services):
                # Cordon first, or a reconcile pass would put the Node back into the load balancers.
                self.api.set_unschedulable(self.machine.node_name, True)
                pause(LOAD_BALANCER_SECONDS)
                return True
        return False

    def _finish(self, last_round: DrainRound, volumes: str, claims: set[str]) -> Attempt | None:
        """Delete or keep the machine after its drain. Return None if a later step must continue."""
        instance_id, kept_pods = self.machine.instance_id, self.batch.keep
        if last_round.outcome is DrainOutcome.GAVE_UP:
            budget = last_round.blocked[0].budget if last_round.blocked else ""
            failed = make_attempt(
                self.task,
                Outcome.FAILED,
                last_round.message,
                subject=instance_id,
                refusal=last_round.refusal,
                blocked_by=budget,
            )
            return self._abandon(failed)
        if last_round.outcome is DrainOutcome.FORCED and (kept_pods or not self._spares_last_replicas()):
            why = "its drain timed out, but it was not deleted: it runs a workload's last Ready replica"
            return self._abandon(keep_for_workloads(self.task, instance_id, why))
        if last_round.outcome is DrainOutcome.IN_PROGRESS or kept_pods or self._has_unready_workloads():
            return None
        if kept := self._keep_last_copy(claims):
            return kept
        if instance_id not in _recheck_removals(self.clients, self.task, self.api):
            return self._abandon(self._attempt(Outcome.DONE, "the machine no longer has to be removed"))
        return self._delete(last_round, volumes)

    def _has_unready_workloads(self) -> bool:
        """True if the machine's deletion must wait for evicted workloads to become Ready elsewhere."""
        evicted = self.batch.evicted
        # With `after_deletion`, the pods may be unable to start until the machine is gone.
        if evicted is None or evicted.after_deletion:
            return False
        ready_nodes = {node.name for node in map(node_state, self.api.list_node_summaries()) if node.is_ready}
        return read_unready(self.api, evicted.ready, ready_nodes) is not None

    def _delete(self, last_round: DrainRound, volumes_before: str) -> Attempt:
        """Delete the drained machine and its Node. volumes_before: describes its volumes before the drain."""
        api, machine, record = self.api, self.machine, self.task.record
        ecs = self.clients.ecs(record.provider)
        vacated = self.task.act.target.rollout and not self._replacement
        # Zonal volumes need the later replacement in the same zone. Read them while the Node exists.
        needs_same_zone = vacated and read_node_data(api, machine.node_name).zonal
        # Check again: during the drain, a local volume may have been bound, or consent to its loss withdrawn.
        volumes_now = self._check_local_volumes()
        try:
            delete_and_await(ecs, record, machine.instance_id)
        except PermanentError:
            # If the machine is still running, return its Node to service.
            remaining = find_machine(ecs, record, machine.instance_id)
            if remaining is not None and remaining.status == "Running":
                _uncordon(api, machine)
            raise
        if machine.private_ip:
            with ignore_refusal():
                api.delete_node(machine.node_name)
        detail = "; ".join(filter(None, (volumes_before or volumes_now, last_round.attached)))
        attempt = self._attempt(Outcome.DONE, detail, vacated_zone=machine.zone_id if needs_same_zone else "")
        return attempt.model_copy(update={"vacated": vacated})

    def _abandon(self, attempt: Attempt) -> Attempt:
        """Cancel the removal and return the Node to service, unless ECS reclaims the machine anyway."""
        ecs, machine = self.clients.ecs(self.task.record.provider), self.machine
        current = find_machine(ecs, self.task.record, machine.instance_id) if machine.spot else machine
        if current is None or current.is_reclaimed:
            # Its Node must stay cordoned, and its replacement keeps the copied labels.
            return self._attempt(Outcome.DONE, "ECS is reclaiming the machine")
        _uncordon(self.api, self.machine)
        if self._replacement:
            with ignore_refusal():
                undo_carry_over(self.api, self.machine.node_name, self._replacement)
        return attempt

    def _attempt(self, outcome: Outcome, detail: str, *, vacated_zone: str = "") -> Attempt:
        subject = self.machine.instance_id
        return make_attempt(self.task, outcome, detail, subject=subject, vacated_zone=vacated_zone)


def _recheck_removals(clients: Clients, task: StepCall, api: ClusterApi) -> tuple[str, ...]:
    """Observe the pool again, and return the ids of the step's machines that must still be removed."""
    # Another workflow may have taken over the cluster during the drain.
    record = read_record(clients, task.cluster, fresh=True)
    view = read_api(api, task.record.uid)
    observation = ClusterObservation(
        at=clock.now(),
        api=Health.HEALTHY,
        machines=machines_in_service(clients.ecs(task.record.provider), task.record),
        nodes=view.nodes,
        node_pools=view.node_pools,
        crds=view.crds,
    )
    plane = ControlPlane(observation, read_memory(clients, task.cluster).memory, record.config, record)
    return confirm_removals(plane, task.act.target.node_pool, task.act.target.instance_ids)


def _require_movable_pods(api: ClusterApi, node: str) -> None:
    """Raise PermanentError if the Node's pods could not be recreated, e.g. because a webhook is down.

    The check of a new machine misses that: it uses a static pod, which bypasses admission webhooks.
    """
    # The check is skipped if the pods cannot be listed.
    if not isinstance(pods := read_pods(api, node, cached=True), WdripError):
        require_recreatable(api, filter(needs_eviction, pods))


def _is_scale_down_disabled(api: ClusterApi, node: str) -> bool:
    return get_map(api.node_object(node) or {}, "metadata", "annotations").get(SCALE_DOWN_DISABLED) == "true"


def _cordon_and_check_pods(api: ClusterApi, node: str, *, autoscaled: bool) -> str | WdripError:
    """Cordon the Node, and return why wdrip must not drain it unasked; empty if it may.

    The planner decided from cached data, and pods may have arrived since. The cordon stops further ones.
    """
    api.set_unschedulable(node, True)
    pods = read_pods(api, node)
    if isinstance(pods, WdripError):
        return pods
    if why_unsafe := why_unsafe_to_evict(pods, autoscaled=autoscaled):
        return why_unsafe
    if not any(map(needs_eviction, pods)):
        return ""
    return next((pod.describe() for pod in assess_removal(read_workload(api), [node]).stranded), "")


def _uncordon(api: ClusterApi, machine: MachineState) -> None:
    """Uncordon the machine's Node, unless a user cordoned it, and return it to the load balancers."""
    node = api.node(machine.node_name) if machine.private_ip else None
    if node is not None and node.cordoned_by_wdrip:
        with ignore_refusal():
            api.set_unschedulable(machine.node_name, False)
    if node is not None and node.excluded_by_wdrip:
        with ignore_refusal():
            rejoin_load_balancers(api, machine.node_name)


@contextmanager
def ignore_refusal() -> Iterator[None]:
    """Ignore a webhook's or policy's rejection of a cleanup, which a later step repeats."""
    try:
        yield
    except WdripError as error:
        if extract_refusal(error) is None:
            raise


def _read_and_plan_batch(api: ClusterApi, ecs: EcsClient, task: StepCall, pool: NodePoolState) -> Batch:
    """Read the workload, and decide which of the step's Nodes can be drained together."""
    target, workload = task.act.target, read_workload(api)
    by_instance = {instance_of(node.name): node for node in workload.nodes}
    nodes = {old_id: by_instance[old_id] for old_id in target.instance_ids if old_id in by_instance}
    # `target.heirs` names the Nodes that have already joined to replace the old machines, in the same order.
    replacements = dict(zip(target.instance_ids, target.heirs, strict=False))
    for instance_id in replacements.keys() & nodes.keys():
        workload = _with_carried_labels(api, workload, nodes[instance_id].name, replacements[instance_id])

    def plan(to_relaunch: Iterable[NodeCapacity]) -> Batch:
        """Plan the batch, assuming that each Node of `to_relaunch` is replaced after its deletion."""
        predicted = {
            node.name: _read_and_predict_replacement(api, ecs, task, pool, workload, node)
            for node in to_relaunch
        }
        names = [node.name for node in nodes.values()]
        return plan_batch(
            workload,
            names,
            predicted,
            pool.evicted,
            clock.now(),
            ignores_pinned=target.ignores_pinned,
            policy=pool.spec.drain,
        )

    # In a rollout, a Node without a replacement gets one after its deletion.
    without_replacement = [node for old_id, node in nodes.items() if old_id not in replacements]
    batch = plan(without_replacement if target.rollout else ())
    if batch.blocked and replacements and can_grow_back(workload, pool):
        # The existing replacements are not enough, but the autoscaler can launch each Node again.
        return plan(nodes.values())
    return batch


def _with_carried_labels(api: ClusterApi, workload: Workload, old: str, replacement: str) -> Workload:
    """Return the workload as it will be after the old Node's user labels are copied to its replacement."""
    source, new = api.node_object(old), api.node_object(replacement)
    if not source or not new or not (patch := plan_carry_over(source, new)):
        return workload
    nodes = list(workload.nodes)
    for index, node in enumerate(nodes):
        if node.name == replacement:
            nodes[index] = node.model_copy(update={"labels": node.labels | patch["metadata"]["labels"]})
    return workload.model_copy(update={"nodes": tuple(nodes)})


def _read_and_predict_replacement(
    api: ClusterApi,
    ecs: EcsClient,
    task: StepCall,
    pool: NodePoolState,
    workload: Workload,
    old: NodeCapacity,
) -> NodeCapacity:
    """Predict the Node that will replace `old`.

    If the instance type changes, its allocatable resources come from a Node of that type, or are estimated.
    """
    config = task.record.config
    machine = find_machine(ecs, task.record, instance_of(old.name))
    types = [choice.type_id for choice in list_suitable_types(ecs, config, pool)]
    reservation = Reservation.of(config.kubernetes, pool.spec)

    def predict_from(node: NodeCapacity, its_machine: MachineState | None) -> dict[str, int]:
        is_reserved = reserves_resources(task.record, its_machine.spec if its_machine else "")
        return reservation.predict(node.allocatable, is_reserved=is_reserved)

    changed_type = None
    if machine is not None and machine.instance_type not in types:
        new_type = types[0]
        of_new_type = (node for node in workload.nodes if node.labels.get(INSTANCE_TYPE) == new_type)
        if sample := next((node for node in of_new_type if node.ready and node.pool == pool.name), None):
            allocatable = predict_from(sample, find_machine(ecs, task.record, instance_of(sample.name)))
        else:
            allocatable = reservation.predict(estimate_type(ecs, config, pool, new_type, [old]) or {})
        changed_type = (new_type, allocatable)
    old = old.model_copy(update={"allocatable": predict_from(old, machine)})
    raw = api.node_object(old.name)
    return predict_replacement(workload, old, pool.spec, find_user_labels(raw) if raw else (), changed_type)
