"""Choosing the machines to remove from a pool, and reporting those that are held.

If a drain times out, that machine is skipped for a while and another is removed instead. This is not done for
a machine that could not be deleted: the cause, e.g. a missing permission, mostly affects the next machine
too, and each would be drained for nothing.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from datetime import datetime, timedelta

from wdrip.models.api.conditions import Reason
from wdrip.models.api.node_pool import Strategy
from wdrip.models.base.refusal import describe_failure
from wdrip.models.base.text import MAX_TEXT_LENGTH, singular_or_plural
from wdrip.models.observation.cluster import ApiRead, MachineState, NodePoolState
from wdrip.models.observation.workload import NodeLoad
from wdrip.models.reconcile.attempt import Attempt
from wdrip.models.reconcile.decision import Act, Decision, Target, Wait
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts import symptoms
from wdrip.planning.facts.advice import advise_replacement
from wdrip.planning.facts.circuit_breakers import TRIP_THRESHOLD, is_tripped
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.remediation import CONFIRM_AFTER
from wdrip.planning.facts.retries import SETUP_STEPS
from wdrip.planning.facts.system_events import find_due, find_near
from wdrip.planning.facts.topology import describe_machines, instance_of
from wdrip.planning.gates.crds import describe_crd_problem
from wdrip.planning.gates.machine_guards import wait_for_uncertain
from wdrip.planning.pools.backoff import counts_as_removal, is_undeletable, removal_backoff, write_backoff
from wdrip.planning.pools.batch import wait_for_workloads
from wdrip.planning.pools.context import PoolContext
from wdrip.planning.pools.grow import MAX_LAUNCHES
from wdrip.planning.pools.held import explain_hold
from wdrip.planning.pools.machines import (
    classify_machines,
    has_failed_rollout,
    has_failed_setup,
    join_deadline,
)
from wdrip.planning.pools.outdated import find_rollout
from wdrip.planning.pools.size import effective_size, is_being_removed

MAX_REMOVALS = 5
"""How many machines are drained in parallel: their pods all need new Nodes at once."""


def plan_shrinking(context: PoolContext) -> Decision:
    """Remove the machines above the desired size."""
    plane, pool, machines = context.plane, context.pool, context.machines
    excess = len(machines.confirmed) - pool.desired
    reason = f"pool {pool.name} scales down from {len(machines.active)} to {pool.desired}"
    if draining := find_autoscaler_drains(context, min(excess, MAX_REMOVALS)):
        # Resume the autoscaler's scale-down. Passing a size makes the step recheck the autoscaler's rules.
        return _wait_if_unreadable(context, draining) or _remove(context, draining, reason, pool.desired)
    candidates = _sort_for_removal(context)
    requested_removals = context.memory.ordered_removals  # Those that a user asked for; None if unknown.
    if context.is_shrink_requested:
        return _remove_requested(context, candidates, min(excess, requested_removals or 0), reason)
    removable = [machine for machine in candidates if not plane.why_held(machine)]
    if not removable:
        return report_held(plane, candidates[0])
    if context.facts.disk_zones:
        # The surplus comes from a launch in the zone of a volume, which no user has asked for.
        spare = [machine for machine in removable if machine.node_name in context.facts.spare_nodes]
        if not spare:
            return _keep_extra_machine(context)
        removal = with_target(remove_some(context, spare, excess, reason), spare=True)
    elif requested_removals == 0 and pool.spec.drain.workload_timeout_seconds:
        # A watched step strands no pod, so it may also try the last machine in the zone of an unused disk.
        removal = remove_some(context, removable, excess, reason)
    else:
        fallbacks = _list_fallbacks(plane, removable, excess)
        removal = remove_some(context, [*removable[: max(excess, 0)], *fallbacks], excess, reason)
    # Wait for evicted pods between drains only if it is certain that no user asked for the removal.
    return watch_workloads(context, removal) if requested_removals == 0 else removal


def _keep_extra_machine(context: PoolContext) -> Decision:
    """Report that the pool can give back no machine for the one that it has launched in a volume's zone."""
    plane, facts, name = context.plane, context.facts, context.pool.name
    if facts.spare_nodes_unknown:
        prefix = f"pool {name} does not shrink while its pods or volumes cannot be read: "
        message = describe_failure(prefix, facts.spare_nodes_unknown)
        return Wait(message=message, reason_code=Reason.WORKLOAD_UNREADABLE)
    # An earlier step may have begun to drain a machine that is no longer spare.
    ids = {machine.instance_id for machine in context.machines.ready}
    if uncordon := uncordon_first(context, {one for one in ids if not plane.is_left_cordoned(one)}):
        return uncordon
    size = len(context.machines.active) + len(facts.disk_waits)
    pending = f", and pod {facts.disk_waits[0].pod} is still pending" if facts.disk_waits else ""
    message = (
        f"pool {name} is above its size because of a volume in {', '.join(facts.disk_zones)}{pending}; "
        f"no machine can be removed: {facts.why_none_is_spare or 'the spare ones are held'}; "
        f"remove this cause, or raise {context.size_field} to {size}"
    )
    return Wait(message=message, reason_code=Reason.DISK_ZONE_MISSING)


def uncordon_first(context: PoolContext, instance_ids: set[str]) -> Decision | None:
    """Uncordon the first of these machines that is Ready, was cordoned by wdrip, and is not paused."""
    plane = context.plane
    for machine in context.machines.ready:
        instance_id, node_name = machine.instance_id, machine.node_name
        if instance_id not in instance_ids:
            continue
        if plane.nodes[node_name].cordoned_by_wdrip and not plane.is_paused(instance_id):
            target = Target(instance_id=instance_id, node_name=node_name, node_pool=context.pool.name)
            return context.act(StepKind.UNCORDON, target, f"{node_name} is no longer being replaced")
    return None


def find_autoscaler_drains(context: PoolContext, limit: int) -> list[MachineState]:
    """Return up to `limit` machines that the autoscaler has begun to remove."""
    pool, confirmed = context.pool, context.machines.confirmed
    draining = [machine for machine in confirmed if is_being_removed(context.plane, machine)][:limit]
    if pool.spec.autoscaling is None or len(confirmed) > pool.spec.autoscaling.max:
        return []
    # A drain that waits for its evicted pods, as in a rollout, is not one of the autoscaler's.
    if pool.evicted is not None and any(machine.node_name in pool.evicted.nodes for machine in draining):
        return []
    return draining


def _remove_requested(
    context: PoolContext, candidates: Sequence[MachineState], count: int, reason: str
) -> Decision:
    """Remove the first `count` candidates after a user lowered the size, except those with local data.

    If the drain of one is blocked, a later candidate is removed instead.
    """
    plane = context.plane
    removable = [machine for machine in candidates if not plane.why_data_held(machine)]
    if not removable:
        return _keep_serving(context, _sort_held(candidates))
    return remove_some(
        context, [*removable[:count], *_list_fallbacks(plane, removable, count)], count, reason
    )


def _keep_serving(context: PoolContext, held: Sequence[MachineState]) -> Decision:
    """Undo an interrupted drain of one of the held machines, or else report the first."""
    ids = {one.instance_id for one in held if not context.plane.is_left_cordoned(one.instance_id)}
    return uncordon_first(context, ids) or report_held(context.plane, held[0])


def _sort_held(machines: Iterable[MachineState]) -> list[MachineState]:
    """Sort held machines so that every pass reports the same ones as surplus: the newest."""
    return sorted(machines, key=lambda machine: (machine.created, machine.instance_id), reverse=True)


def _list_fallbacks(
    plane: ControlPlane, candidates: Sequence[MachineState], count: int
) -> list[MachineState]:
    """Return the candidates that may be removed instead of the first `count`, if their drains are blocked.

    One machine stays in each zone with cloud disks, because their pods could run nowhere else.
    """
    if count <= 0:
        return list(candidates)
    last_in_zone = {machine.zone_id: machine for machine in candidates}
    sizes = Counter(machine.zone_id for machine in candidates)
    return [
        machine
        for machine in candidates[count:]
        if not plane.node_data(machine).zonal
        or sizes[machine.zone_id] > count
        or machine is not last_in_zone[machine.zone_id]
    ]


def watch_workloads(context: PoolContext, decision: Decision) -> Decision:
    """Delay a removal until the pods of the previous drain are Ready again.

    The removal is then marked as `watched`: it proceeds only while the pods that it evicts become Ready.
    """
    if not isinstance(decision, Act) or not context.pool.spec.drain.workload_timeout_seconds:
        return decision
    wait = wait_for_workloads(context.plane, context.pool, context.facts)
    return wait or with_target(decision, watched=True)


def remove_some(
    context: PoolContext, candidates: Sequence[MachineState], number: int, reason: str
) -> Decision:
    """Remove the first `number` candidates, less those whose failed removal counts towards `number`."""
    pay_as_you_go = (machine for machine in candidates if not machine.subscribed_until)
    pending = sum(counts_as_removal(context.plane, machine, context.facts) for machine in pay_as_you_go)
    return _remove_first(context, candidates, min(max(0, number - pending), MAX_REMOVALS), reason)


def plan_deletion(context: PoolContext) -> Decision:
    """Remove the machines of a deleted pool, then its finalizer. Both stay while a machine is held."""
    name, machines = context.pool.name, context.machines
    if not machines.all:
        reason = f"pool {name} is deleted and has no machines left"
        release = context.act(StepKind.RELEASE_POOL, Target(node_pool=name), reason)
        unconfirmed = _wait_for_unlisted(context.plane, name)
        return unconfirmed or write_backoff(context.plane, name, StepKind.RELEASE_POOL) or release
    candidates = [*machines.failed, *_sort_for_removal(context), *machines.held]
    removable = [machine for machine in candidates if not context.plane.why_data_held(machine)]
    if not removable:
        return _keep_serving(context, _sort_held(candidates))
    return _remove_first(context, removable, MAX_REMOVALS, f"pool {name} is deleted")


def _wait_for_unlisted(plane: ControlPlane, pool: str) -> Wait | None:
    """Return a wait until a second observation confirms that the pool's machines are gone.

    A machine that ECS has only omitted would outlive its pool, and still be billed.
    """
    nodes = (node.name for node in plane.orphaned_nodes if node.node_pool == pool)
    machines = (id_ for id_, known in plane.memory.machines.items() if known.node_pool == pool)
    missing = {f"the machine of Node {name}": (symptoms.NODE_WITHOUT_MACHINE, name) for name in nodes}
    missing |= {id_: (symptoms.UNLISTED, id_) for id_ in machines}
    for what, symptom in missing.items():
        if (since := plane.since(*symptom)) and plane.at < since + CONFIRM_AFTER:
            return Wait(message=f"ECS does not list {what}", until=since + CONFIRM_AFTER)
    return None


def remove_failed(context: PoolContext) -> Act | Wait | None:
    """Remove failed machines before others are launched, so that a pool never costs more than it should."""
    plane, machines = context.plane, context.machines
    failed = [
        machine
        for machine in machines.failed
        if removal_backoff(plane, machine, context.facts) is None and not plane.why_held(machine)
    ]
    protected = _find_protected_by_breaker(context, failed)
    if removable := [machine for machine in failed if machine not in protected][:MAX_LAUNCHES]:
        problem = _describe_failed_launch(plane, removable[0])
        return _remove(context, removable, f"{describe_machines(removable)} {problem}")
    return _report_circuit_breaker(context, protected) if protected else None


def report_unremoved(context: PoolContext) -> Wait | None:
    """Return a wait if a failed machine could not be removed. It is still billed."""
    for machine in context.machines.failed:
        backoff = removal_backoff(context.plane, machine, context.facts)
        if backoff and not context.plane.why_held(machine):
            return _wait_for_retry(context, machine, backoff[1], backoff[0], "its launch failed")
    return None


def _find_protected_by_breaker(context: PoolContext, failed: Sequence[MachineState]) -> list[MachineState]:
    """Return the failed machines that had a Node, if they are so many that the circuit breaker keeps them.

    Failures in the set-up do not count. Neither do a rollout's new machines, which fail together while the
    old ones still run.
    """
    plane, machines = context.plane, context.machines
    had_node = [
        machine
        for machine in failed
        if plane.memory.machine(machine.instance_id).joined
        and not has_failed_rollout(plane, machine)
        and not has_failed_setup(plane, machine)
    ]
    return had_node if is_tripped(len(had_node), len(machines.all) - len(machines.held)) else []


def _report_circuit_breaker(context: PoolContext, protected: Sequence[MachineState]) -> Wait:
    state = singular_or_plural(protected, "had a Node and is", "had Nodes and are")
    return Wait(
        message=f"{len(protected)} of {len(context.machines.all)} machines failed at once, more than "
        f"{TRIP_THRESHOLD:.0%}: {describe_machines(protected)} {state} not replaced; "
        f"{advise_replacement(context.plane, protected)}",
        until=context.plane.at + timedelta(minutes=1),
        reason_code=Reason.CIRCUIT_BREAKER,
    )


def _describe_failed_launch(plane: ControlPlane, machine: MachineState) -> str:
    if has_failed_setup(plane, machine):
        return f"failed in the set-up: {plane.last_error(machine.instance_id, *SETUP_STEPS)}"
    if has_failed_rollout(plane, machine):
        return f"failed in the rollout: {plane.last_error(machine.instance_id, StepKind.GROW_POOLS)}"
    minutes = (join_deadline(plane, machine) - machine.created) // timedelta(minutes=1)
    return f"failed, or had no Node {minutes} minutes after the launch; being replaced"


def remove_unneeded(context: PoolContext) -> Act | None:
    """Remove the Nodes that the autoscaler chose, if that leaves the pool at exactly the autoscaler's size.
    The step also writes that size to the NodePool, so it is not planned while that write backs off."""
    scaling, active = context.scaling, context.machines.active
    if scaling is None or context.pool.spec.autoscaling is None:
        return None
    if write_backoff(context.plane, context.pool.name, StepKind.SET_DESIRED) is not None:
        return None
    chosen = [machine for machine in active if machine.node_name in scaling.remove]
    if not chosen or len(chosen) != len(active) - scaling.desired:
        return None
    return _remove(context, chosen[:MAX_LAUNCHES], scaling.reason, scaling.desired)


def confirm_removals(plane: ControlPlane, pool: str, planned: Sequence[str]) -> tuple[str, ...]:
    """Return the `planned` instance ids that must still be removed; empty if that cannot be determined.

    A SHRINK_POOL step calls this with a fresh observation before each deletion, because a user may have
    raised the size during a long drain.
    """
    state = next((state for state in plane.observation.node_pools or () if state.name == pool), None)
    if state is None or plane.observation.nodes is None or describe_crd_problem(plane, state):
        return ()
    machines = classify_machines(plane, pool)
    size = effective_size(plane, state, removing=planned)
    if state.spec.autoscaling is not None:
        # A size above max may stay in the spec: another writer resets it, or wdrip's write is refused.
        size = min(size, state.spec.autoscaling.max)
    # A user may have paused the Node by annotation during the drain, after the removal was planned.
    paused = {instance_of(node.name) for node in plane.observation.nodes if node.paused}
    unpaused = [instance_id for instance_id in planned if instance_id not in paused]
    # Of these, failed machines are removed at any size, and broken ones only if the pool is deleted.
    removable = {machine.instance_id for machine in machines.failed}
    if state.deleting:
        removable.update(machine.instance_id for machine in machines.held)
    # Active machines are removed only as far as the pool still has too many.
    active = {machine.instance_id for machine in machines.active}
    min_size = _lowest_allowed_size(plane, state, size, removing=active.intersection(planned))
    excess = len(active) if state.deleting else max(0, len(machines.confirmed) - min_size)
    if state.problems and not state.deleting:
        # The size may be among the fields that cannot be parsed.
        excess = 0
    removable.update([instance_id for instance_id in unpaused if instance_id in active][:excess])
    return tuple(instance_id for instance_id in unpaused if instance_id in removable)


def _lowest_allowed_size(plane: ControlPlane, pool: NodePoolState, size: int, removing: set[str]) -> int:
    """Return `size`, minus maxUnavailable if a rollout replaces all the instances in `removing`."""
    rollout = find_rollout(plane, pool)
    outdated = {machine.instance_id for machine in rollout.due}
    if rollout.is_active and removing <= outdated:
        _, max_unavailable = (pool.spec.strategy or Strategy()).limits(size)
        return size - max_unavailable
    return size


def with_target(decision: Decision, **fields: object) -> Decision:
    """Return the decision with these fields of its target changed. Only an `Act` has a target."""
    if not isinstance(decision, Act):
        return decision
    return decision.model_copy(update={"target": decision.target.model_copy(update=fields)})


def list_held(plane: ControlPlane, pool: NodePoolState) -> list[Wait]:
    """Return a notice for each machine that is surplus, broken, outdated or due for ECS maintenance, but is
    held: its local volumes or its subscription prevent its deletion."""
    has_subscriptions = any(machine.subscribed_until for machine in plane.machines_by_pool.get(pool.name, ()))
    if describe_crd_problem(plane, pool) or not (plane.observation.node_data or has_subscriptions):
        return []
    machines = classify_machines(plane, pool.name)
    ready = {machine.instance_id for machine in machines.ready}
    events = find_due(plane.memory, ready, plane.config.maintenance_windows, plane.at)
    unwanted = {*plane.memory.held, *(event.instance_id for event in events)}
    surplus = _list_held_surplus(plane, pool, machines.active)
    unwanted |= {one.instance_id for one in (*surplus, *machines.failed, *find_rollout(plane, pool).held)}
    held = (
        machine for machine in machines.all if machine.instance_id in unwanted and plane.why_held(machine)
    )
    return [report_held(plane, machine) for machine in held]


def _list_held_surplus(
    plane: ControlPlane, pool: NodePoolState, active: Sequence[MachineState]
) -> list[MachineState]:
    """Return the machines with local data that remain too many after a requested scale-down or deletion."""
    requested = plane.memory.pool(pool.name).ordered_removals
    count = len(active) if pool.deleting else requested or 0
    held = [machine for machine in active if plane.why_data_held(machine)] if count else []
    return _sort_held(held)[: max(0, count - (len(active) - len(held)))]


def report_held(plane: ControlPlane, machine: MachineState) -> Wait:
    """Return the notice that says why the machine is held, and how to release it."""
    message = explain_hold(plane, machine)
    return Wait(message=message, reason_code=Reason.MACHINE_HELD, subject=machine.instance_id)


def _sort_for_removal(context: PoolContext) -> list[MachineState]:
    """Return the pool's active machines in the order in which they should be removed.

    First come unhealthy machines, then outdated ones, those due for the cloud's maintenance, cordoned ones,
    empty ones, those in zones without cloud disks, those without bare pods, and the newest. Machines that
    have joined again with their data disks follow, then subscriptions, machines with local volumes, and
    paused ones: no data is deleted just because another machine has a subscription.
    """
    cordoned = {node.name for node in context.plane.observation.nodes or () if node.unschedulable}
    ready = frozenset(machine.instance_id for machine in context.machines.ready)
    events = find_near(context.plane.memory, ready, context.plane.at)
    # The list is reversed so that a machine with several events gets the rank of its first one.
    maintenance_rank = {event.instance_id: rank for rank, event in reversed(list(enumerate(events)))}
    outdated = {machine.instance_id for machine in context.rollout.due if context.rollout.is_active}
    empty = NodeLoad(pods=0, bare=0)

    def sort_key(machine: MachineState) -> tuple[float | str, ...]:
        """The lowest key is removed first, so each condition that is True delays the machine's removal."""
        load = context.facts.loads.get(machine.node_name, empty)
        return (
            context.plane.is_paused(machine.instance_id),
            bool(context.plane.why_data_held(machine)),
            machine.subscribed_until is not None,
            bool(context.plane.node_data(machine).volumes),
            machine.instance_id in ready,
            # It was launched for a volume, and is empty until that volume's pod starts.
            machine.zone_id in context.facts.disk_zones,
            # A machine that has just joined again is empty, but a user may have repaired its data disk.
            bool(machine.data_disks and context.plane.memory.machine(machine.instance_id).steps.join),
            machine.instance_id not in outdated,
            maintenance_rank.get(machine.instance_id, len(events)),
            machine.node_name not in cordoned,
            load.pods > 0,
            context.plane.node_data(machine).zonal,
            load.bare > 0,
            -machine.created.timestamp(),
            machine.instance_id,
        )

    return sorted(context.machines.active, key=sort_key)


def _remove_first(
    context: PoolContext, candidates: Sequence[MachineState], limit: int, reason: str
) -> Decision:
    """Remove the first candidates whose removal has not failed recently, or wait for the next retry."""
    plane, facts = context.plane, context.facts
    # ECS does not delete a machine before its subscription ends.
    if all(machine.subscribed_until for machine in candidates):
        return report_held(plane, candidates[0])
    candidates = [machine for machine in candidates if not machine.subscribed_until]
    confirmed = [machine for machine in candidates if machine.is_confirmed]
    backoffs = [(removal_backoff(plane, machine, facts), machine) for machine in confirmed]
    due = [machine for backoff, machine in backoffs if backoff is None]
    if any(backoff and not plane.is_paused(machine.instance_id) for backoff, machine in backoffs):
        # A paused machine is no alternative, and the wait for it would hide the failed removal.
        due = [machine for machine in due if not plane.is_paused(machine.instance_id)]
    if chosen := due[:limit]:
        return _wait_if_unreadable(context, chosen) or _remove(context, chosen, reason)
    # Nothing can be removed now, so report the machine whose retry comes first.
    retries = [(*backoff, machine) for backoff, machine in backoffs if backoff]
    if not retries and (wait := wait_for_uncertain(plane, candidates)) is not None:
        return wait
    retry_at, failure, machine = min(retries, key=lambda retry: retry[0])
    return _wait_for_retry(context, machine, failure, retry_at, reason)


def _wait_for_retry(
    context: PoolContext, machine: MachineState, failure: Attempt, until: datetime, reason: str
) -> Wait:
    """Return the wait that says why the machine's removal failed, and when it is tried again."""
    if failure.refusal is not None:
        prefix = f"{machine.instance_id} of pool {context.pool.name} stays until {until:%H:%M:%S} UTC: "
        message = failure.describe_failure(prefix)
    else:
        message = f"{machine.instance_id} stays: {failure.detail or 'its drain timed out'}"
        message += f"; next try at {until:%H:%M:%S} UTC"
        # The reason for the removal must not push the cause of the failure out of the message.
        if len(with_reason := f"{reason}, but {message}") <= MAX_TEXT_LENGTH:
            message = with_reason
    if is_undeletable(context.plane, machine, context.facts):
        reason_code = Reason.NOT_DELETABLE if failure.refusal is None else Reason.REQUEST_REFUSED
    else:
        reason_code = Reason.DRAIN_BLOCKED
    return Wait(message=message, until=until, reason_code=reason_code)


def _wait_if_unreadable(context: PoolContext, machines: Sequence[MachineState]) -> Wait | None:
    """Return a wait if the machines have Nodes, and pods or PodDisruptionBudgets cannot be read."""
    unreadable = context.plane.observation.unreadable
    read = next((read.value for read in (ApiRead.PODS, ApiRead.BUDGETS) if read.value in unreadable), None)
    if read is None or not any(machine.node_name in context.plane.nodes for machine in machines):
        return None
    prefix = f"pool {context.pool.name} does not shrink while {read} cannot be read: "
    return Wait(message=describe_failure(prefix, unreadable[read]), reason_code=Reason.WORKLOAD_UNREADABLE)


def _remove(
    context: PoolContext, machines: Sequence[MachineState], reason: str, desired: int | None = None
) -> Act:
    """Return the step that removes the machines. desired: the pool's new size, if the autoscaler chose it."""
    ids = tuple(machine.instance_id for machine in machines)
    target = Target(node_pool=context.pool.name, instance_ids=ids, desired=desired)
    return context.act(StepKind.SHRINK_POOL, target, reason)
