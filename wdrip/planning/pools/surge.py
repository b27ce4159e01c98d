"""Pairing surge machines with the machines that they replace, and removing those that are not needed."""

from wdrip.models.change_state.change import ChangePhase
from wdrip.models.observation.cluster import MachineState
from wdrip.models.reconcile.decision import Act, Decision
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.system_events import find_near
from wdrip.planning.facts.topology import describe_machines
from wdrip.planning.gates.machine_guards import guard_step
from wdrip.planning.pools import budget, grow, shrink
from wdrip.planning.pools.backoff import find_failed_removals, find_launch_failures
from wdrip.planning.pools.context import PoolContext
from wdrip.planning.pools.held import report_held
from wdrip.planning.pools.machines import find_replacements
from wdrip.planning.pools.outdated import is_failed_removal
from wdrip.planning.pools.spec import zones_for


def pair_replacements(context: PoolContext) -> list[tuple[MachineState, MachineState]]:
    """Return each outdated machine that has a Ready replacement, as (old, new) pairs.

    An interrupted launch does not record which machine it replaces. The newest machines above the pool's size
    are therefore paired with the remaining outdated ones, in the same zone if possible.
    """
    outdated = {machine.instance_id for machine in context.rollout.due} | context.rollout.kept
    unpaired = {machine.instance_id: machine for machine in context.rollout.replaceable}
    new_machines = {
        machine.instance_id: machine
        for machine in context.machines.ready
        if machine.instance_id not in outdated
    }
    pairs = [
        (unpaired.pop(old_id), new_machines.pop(machine.instance_id))
        for old_id, machine in find_replacements(context.plane, context.machines).items()
        if old_id in unpaired and machine.instance_id in new_machines
    ]
    newest_first = sorted(
        new_machines.values(), key=lambda machine: (machine.created, machine.instance_id), reverse=True
    )
    for machine in newest_first:
        if len(pairs) >= context.surplus or not unpaired:
            break
        same_zone = [old_id for old_id, other in unpaired.items() if other.zone_id == machine.zone_id]
        partner = same_zone[0] if same_zone else next(iter(unpaired))
        pairs.append((unpaired.pop(partner), machine))
    return pairs[: max(context.surplus, 0)]


def remove_unused_surge(context: PoolContext) -> Decision | None:
    """Undo an abandoned replacement: uncordon the old machine, then remove its surge machine."""
    plane = context.plane
    if context.surplus <= 0 or context.is_shrink_requested:
        return None
    found = _find_unused(context) or _find_misplaced(context) or _find_in_the_way(context)
    # The surge machines, by the instance id of the old machine that each was going to replace.
    unused = {
        old: new
        for old, new in found.items()
        if not plane.is_paused(new.instance_id) and new.zone_id not in context.facts.disk_zones
    }
    if (uncordon := shrink.uncordon_first(context, instance_ids=set(unused))) is not None:
        return uncordon
    if removable := [machine for machine in unused.values() if not plane.why_held(machine)]:
        return _remove_surge(context, removable)
    # Any that remain are held, e.g. for local data. An active rollout uses them to replace other machines.
    if unused and not context.rollout.is_active:
        return report_held(plane, next(iter(unused.values())))
    return None


def _remove_surge(context: PoolContext, machines: list[MachineState]) -> Decision:
    """Remove surge machines that are no longer needed."""
    pool = context.pool
    reason = f"pool {pool.name} no longer needs the surge machine "
    removal = shrink.remove_some(context, machines, context.surplus, reason + describe_machines(machines))
    if isinstance(removal, Act):
        # The pool may need the others for its size.
        chosen = [machine for machine in machines if machine.instance_id in removal.target.instance_ids]
        removal = removal.model_copy(update={"reason": reason + describe_machines(chosen)})
    if pool.evicted and any(machine.node_name in pool.evicted.nodes for machine in machines):
        # The last drain was of one of these machines, so first wait until the pods that it evicted are Ready.
        return shrink.watch_workloads(context, removal)
    # Start at once: pods evicted from the old machine may never become Ready on the surge machine.
    # With `watched`, the removal still checks that the pods which it evicts itself become Ready elsewhere.
    return shrink.with_target(removal, watched=bool(pool.spec.drain.workload_timeout_seconds))


def _find_unused(context: PoolContext) -> dict[str, MachineState]:
    """Return the surge machines that will replace nothing, by the instance id of the machine that stays."""
    plane, rollout, stall = context.plane, context.rollout, context.memory.stall
    replacements = find_replacements(plane, context.machines) or _guess_replacements(context)
    outdated = {machine.instance_id for machine in rollout.due}
    being_replaced = {machine.instance_id for machine in rollout.replaceable if rollout.is_active}
    near_maintenance = {event.instance_id for event in find_near(plane.memory, replacements, plane.at)}
    held = {machine.instance_id for machine in context.machines.active if plane.why_held(machine)}

    def is_used(old_id: str, new: MachineState) -> bool:
        """True if `new` is still expected to replace `old_id`, in a rollout or before ECS maintenance."""
        if old_id in being_replaced:
            return new.instance_id not in outdated
        has_stalled = stall is not None and stall.at > new.created
        was_removal_tried = plane.memory.last(old_id, StepKind.SHRINK_POOL) is not None
        is_abandoned = old_id in held or has_stalled or was_removal_tried
        return old_id in near_maintenance and not is_abandoned

    unused = [(old_id, new) for old_id, new in replacements.items() if not is_used(old_id, new)]
    # A larger size or a lost machine may have made the earlier surge machines a part of the pool.
    unused.sort(key=lambda pair: pair[1].created, reverse=True)
    in_use = len(replacements) - len(unused)
    if unused:
        # An interrupted launch does not record which machine it replaces.
        known = outdated | {new.instance_id for new in replacements.values()}
        later = (machine for machine in context.machines.active if machine.created > unused[0][1].created)
        unrecorded = sum(machine.instance_id not in known for machine in later)
        in_use += min(unrecorded, len(being_replaced - replacements.keys()))
    return dict(unused[: max(0, context.surplus - in_use)] if in_use else unused)


def _find_misplaced(context: PoolContext) -> dict[str, MachineState]:
    """Like `_find_unused`, for the surge machines that are outside the zone of the old machine's volumes.

    That happens if a scale-down or a loss has broken up the pairs. The next launch is in the right zone.
    """
    plane, rollout = context.plane, context.rollout
    if not rollout.is_active:
        return {}
    outdated = {machine.instance_id for machine in rollout.due}
    covered = {machine.zone_id for machine in context.machines.active if machine.instance_id not in outdated}
    uncovered = set(zones_for(context.pool.spec, context.cluster_zones)) - covered
    # Only a failed drain shows that a pod may need the zone, because a volume need not be in use.
    failed = find_failed_removals(plane.memory)
    return {
        old.instance_id: new
        for old, new in pair_replacements(context)
        if old.zone_id in uncovered and plane.node_data(old).zonal
        if old.instance_id in failed and new.instance_id not in failed
    }


def _find_in_the_way(context: PoolContext) -> dict[str, MachineState]:
    """Like `_find_unused`, for a surge machine of a failed drain if a pending pod's disk needs its place."""
    plane, facts = context.plane, context.facts
    if not context.rollout.is_active or not facts.disk_waits or budget.count_free(context):
        return {}
    launch = grow.launch_for_disks(context.with_size(len(context.machines.active)))
    if not isinstance(launch, Act) or not isinstance(guard_step(plane, launch), Act):
        return {}
    zone = launch.target.launches[0].zone_id
    has_failed_before = find_launch_failures(
        context.pool.name, plane.memory, facts.spec_changed, zone
    ).batches
    failed = find_failed_removals(plane.memory)
    for old, new in pair_replacements(context):
        drain = plane.memory.last(old.instance_id, StepKind.SHRINK_POOL)
        if old.instance_id not in failed or drain is None or drain.started <= new.created:
            continue
        # A sold-out zone costs a machine for each drain. Only drains that count towards a stop limit that.
        if has_failed_before and not is_failed_removal(drain):
            continue
        # The launch needs a spare Node of its own. It may fail, so it must not cost a local volume.
        is_spare = new.node_name in facts.surplus_nodes and not plane.may_have_data(new)
        if is_spare and new.instance_id not in failed:
            return {old.instance_id: new}
    return {}


def _guess_replacements(context: PoolContext) -> dict[str, MachineState]:
    """Guess the surge machines of a failed or stopped rollout, by the id of the machine that each replaces.

    The pool must be above its size. Its newest machines are taken to be the surge machines.
    """
    plane = context.plane
    change = plane.record.change if plane.record else None
    ready = sorted(context.machines.ready, key=lambda machine: (machine.created, machine.instance_id))
    older, newest = ready[: -context.surplus], ready[-context.surplus :]
    if context.rollout.failure:
        # An outdated machine cannot have been launched by the rollout.
        surge = [machine for machine in newest if machine not in context.rollout.due]
    elif change and change.phase in (ChangePhase.STOPPING, ChangePhase.STOPPED):
        ended = change.ended or plane.at
        surge = [machine for machine in newest if change.started <= machine.created <= ended]
    else:
        return {}
    # Pair them with the machines that wdrip has cordoned, and then with the oldest.
    older.sort(key=lambda machine: not plane.nodes[machine.node_name].cordoned_by_wdrip)
    return {old.instance_id: new for old, new in zip(older, surge, strict=False)}
