"""Draining and deleting one machine of a pool."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from activities.api.admission import why_pods_cannot_move
from activities.api.session import cluster_api
from activities.machine.drain import drain, read_pods
from activities.machine.lookup import delete_and_await, find_machine, machines_in_service
from activities.machine.node_labels import carry_over, take_back
from activities.observation.workload import read_api
from activities.runtime.attempts import make_attempt
from activities.runtime.step_activity import StepCall
from activities.store.memory import read_memory
from activities.store.records import read_record
from activities.support import clock
from activities.support.clients import Clients
from wdrip.clients.errors import extract_refusal
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.errors import PermanentError, TakenOverError, WdripError
from wdrip.models.observation.cluster import ClusterObservation, MachineState, NodePoolState
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Attempt, Outcome
from wdrip.planning.control_plane import ControlPlane
from wdrip.planning.pools.autoscaler.scale_down import why_unsafe_to_evict
from wdrip.planning.pools.drain import DrainOutcome, DrainRound
from wdrip.planning.pools.shrink import confirm_removals
from wdrip.planning.workloads.scheduling import needs_eviction

_PROTECTED = (
    "its deletion protection is on, so it was not drained; turn that off in the ECS console, or raise the "
    "pool's desiredCapacity"
)


def remove_machine(
    clients: Clients,
    task: StepCall,
    instance_id: str,
    pool: NodePoolState | None,
    should_stop: Callable[[], bool],
) -> Attempt | None:
    """Drain the machine, and delete it if it must still be removed. None if `should_stop` ended the drain."""
    ecs = clients.ecs(task.record.provider)
    machine = find_machine(ecs, task.record, instance_id)
    if machine is None:
        return make_attempt(task, Outcome.DONE, "it is gone", subject=instance_id)
    if not machine.is_confirmed:
        return make_attempt(
            task, Outcome.FAILED, "it has lost its tags, so it was not deleted", subject=instance_id
        )
    if any(instance.protected for instance in ecs.instances(ids=[instance_id])):
        return make_attempt(task, Outcome.FAILED, _PROTECTED, subject=instance_id, not_deletable=True)
    try:
        if pool is None:
            raise PermanentError(f"there is no node pool {machine.node_pool}")
        with cluster_api(clients, task.record) as api:
            return _drain_and_delete(clients, task, api, machine, pool, should_stop)
    except TakenOverError:
        raise
    except WdripError as error:
        # An unreachable webhook is a TemporaryError, but retrying it here would delay all other steps.
        if not isinstance(error, PermanentError) and extract_refusal(error) is None:
            raise
        return make_attempt(task, Outcome.FAILED, str(error), subject=instance_id, not_deletable=True)


def _drain_and_delete(
    clients: Clients,
    task: StepCall,
    api: ClusterApi,
    machine: MachineState,
    pool: NodePoolState,
    should_stop: Callable[[], bool],
) -> Attempt | None:
    target = task.act.target
    heir = dict(zip(target.instance_ids, target.heirs, strict=False)).get(machine.instance_id)

    def abandon(outcome: Outcome, message: str, blocked_by: str = "") -> Attempt:
        _uncordon(api, machine)
        if heir:
            with ignore_refusal():
                take_back(api, machine.node_name, heir)
        return make_attempt(task, outcome, message, subject=machine.instance_id, blocked_by=blocked_by)

    last = DrainRound(DrainOutcome.EMPTY)
    if machine.private_ip and (node := api.node(machine.node_name)) is not None:
        if target.rollout and node.is_ready:
            _require_movable_pods(api, node.name)
        if target.desired is not None and (unsafe := _cordon_and_check_pods(api, machine.node_name)):
            return abandon(Outcome.FAILED, f"it was not removed: {unsafe}")
        if heir:
            carry_over(api, machine.node_name, heir)
        last = drain(api, machine.node_name, pool.spec.drain, should_stop)
    if last.outcome is DrainOutcome.IN_PROGRESS:
        return None
    if last.outcome is DrainOutcome.GAVE_UP:
        return abandon(Outcome.FAILED, last.message, last.blocked[0].budget if last.blocked else "")
    if machine.instance_id not in _recheck_removals(clients, task, api):
        return abandon(Outcome.DONE, "it no longer has to be removed")
    ecs = clients.ecs(task.record.provider)
    try:
        delete_and_await(ecs, task.record, machine.instance_id)
    except PermanentError:
        remaining = find_machine(ecs, task.record, machine.instance_id)
        if remaining is not None and remaining.status == "Running":
            _uncordon(api, machine)
        raise
    if machine.private_ip:
        with ignore_refusal():
            api.delete_node(machine.node_name)
    return make_attempt(task, Outcome.DONE, last.attached, subject=machine.instance_id)


def _recheck_removals(clients: Clients, task: StepCall, api: ClusterApi) -> tuple[str, ...]:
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
    """Otherwise a rollout would empty one Node after the other: the check's static pod passes no webhook."""
    pods = read_pods(api, node, cached=True)
    if not isinstance(pods, str) and (why := why_pods_cannot_move(api, filter(needs_eviction, pods))):
        raise PermanentError(why)


def _cordon_and_check_pods(api: ClusterApi, node: str) -> str:
    """Return why the autoscaler must not drain the Node after all; empty if it may.

    It decided from the API server's cache, and pods may have arrived since. The cordon stops further ones.
    """
    api.set_unschedulable(node, True)
    pods = read_pods(api, node)
    return pods if isinstance(pods, str) else why_unsafe_to_evict(pods)


def _uncordon(api: ClusterApi, machine: MachineState) -> None:
    """Uncordon the machine's Node, unless a user cordoned it."""
    node = api.node(machine.node_name) if machine.private_ip else None
    if node is not None and node.cordoned_by_wdrip:
        with ignore_refusal():
            api.set_unschedulable(machine.node_name, False)


@contextmanager
def ignore_refusal() -> Iterator[None]:
    """For a cleanup whose refusal must not replace the step's result: a later step repeats it."""
    try:
        yield
    except WdripError as error:
        if extract_refusal(error) is None:
            raise
