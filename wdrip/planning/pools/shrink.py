"""Choosing the machines to remove from a pool.

If a drain times out, that machine is skipped for a while and another is removed instead. This is not done for
a machine that could not be deleted: the cause, e.g. a missing permission, mostly affects the next machine
too, and each would be drained for nothing.
"""

from collections import Counter
from collections.abc import Sequence
from datetime import datetime

from wdrip.models.api.conditions import Reason
from wdrip.models.base.text import MAX_TEXT_LENGTH, prepend_whole
from wdrip.models.observation.cluster import ApiRead, MachineState
from wdrip.models.observation.pools import NodeLoad
from wdrip.models.reconcile.attempt import Attempt
from wdrip.models.reconcile.decision import Act, Decision, Target, Wait
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts import symptoms
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.remediation import CONFIRM_AFTER
from wdrip.planning.facts.system_events import find_near
from wdrip.planning.gates.machine_guards import wait_for_uncertain
from wdrip.planning.pools.backoff import counts_as_removal, is_undeletable, removal_backoff, write_backoff
from wdrip.planning.pools.batch import wait_for_workloads
from wdrip.planning.pools.context import PoolContext
from wdrip.planning.pools.grow import MAX_LAUNCHES
from wdrip.planning.pools.held import report_held, sort_held
from wdrip.planning.pools.size import is_being_removed

MAX_REMOVALS = 5
"""How many machines are drained in parallel: their pods all need new Nodes at once."""


def plan_shrinking(context: PoolContext) -> Decision:
    """Remove the machines above the desired size."""
    plane, pool, machines = context.plane, context.pool, context.machines
    excess = len(machines.confirmed) - pool.desired
    reason = f"pool {pool.name} scales down from {len(machines.active)} to {pool.desired}"
    if draining := find_autoscaler_drains(context, min(excess, MAX_REMOVALS)):
        # Resume the autoscaler's scale-down. Passing a size makes the step recheck the autoscaler's rules.
        return _wait_if_unreadable(context, draining) or remove_now(context, draining, reason, pool.desired)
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
        message = prepend_whole(prefix, facts.spare_nodes_unknown, "")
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
        return _keep_serving(context, sort_held(candidates))
    return remove_some(
        context, [*removable[:count], *_list_fallbacks(plane, removable, count)], count, reason
    )


def _keep_serving(context: PoolContext, held: Sequence[MachineState]) -> Decision:
    """Undo an interrupted drain of one of the held machines, or else report the first."""
    ids = {one.instance_id for one in held if not context.plane.is_left_cordoned(one.instance_id)}
    return uncordon_first(context, ids) or report_held(context.plane, held[0])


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
        return _keep_serving(context, sort_held(candidates))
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
    return remove_now(context, chosen[:MAX_LAUNCHES], scaling.reason, scaling.desired)


def with_target(decision: Decision, **fields: object) -> Decision:
    """Return the decision with these fields of its target changed. Only an `Act` has a target."""
    if not isinstance(decision, Act):
        return decision
    return decision.model_copy(update={"target": decision.target.model_copy(update=fields)})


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
        return _wait_if_unreadable(context, chosen) or remove_now(context, chosen, reason)
    # Nothing can be removed now, so report the machine whose retry comes first.
    retries = [(*backoff, machine) for backoff, machine in backoffs if backoff]
    if not retries and (wait := wait_for_uncertain(plane, candidates)) is not None:
        return wait
    retry_at, failure, machine = min(retries, key=lambda retry: retry[0])
    return wait_for_retry(context, machine, failure, retry_at, reason)


def wait_for_retry(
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
    return Wait(message=prepend_whole(prefix, unreadable[read], ""), reason_code=Reason.WORKLOAD_UNREADABLE)


def remove_now(
    context: PoolContext, machines: Sequence[MachineState], reason: str, desired: int | None = None
) -> Act:
    """Return the step that removes the machines. desired: the pool's new size, if the autoscaler chose it."""
    ids = tuple(machine.instance_id for machine in machines)
    target = Target(node_pool=context.pool.name, instance_ids=ids, desired=desired)
    return context.act(StepKind.SHRINK_POOL, target, reason)
