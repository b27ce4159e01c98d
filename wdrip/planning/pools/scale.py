"""What a node pool needs next: to grow, to shrink, to replace failed or outdated machines, or nothing.

* A pool's machines are those that have its tag, or are known to have had it. Their Nodes show if they work.
* A machine whose launch or join failed, or that has no Node after `JOIN_DEADLINE`, is replaced. One that had
  a Node before, or is older than the memory, is left to healing and counts as existing.
* An interrupted join is continued. A join that a webhook or policy refused is retried, and the pool launches
  no other machine meanwhile.
* If the NodePool CRD is being deleted, no user asked to delete the pools: their machines stay (`crds.py`).
* While an edit is refused, no working machine is removed, and lost ones are replaced (`accepted.py`).
* Every pass decides again, so a size that changes meanwhile needs no special handling.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from wdrip.models.api.conditions import Reason
from wdrip.models.base.text import MAX_TEXT_LENGTH, abbreviate_list, singular_or_plural
from wdrip.models.change_state.findings import Finding
from wdrip.models.observation.cluster import NodePoolState
from wdrip.models.observation.pools import PoolObservation, ScalingDecision
from wdrip.models.reconcile.decision import Act, Decision, Settled, Target, Wait, first_of
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.topology import describe_machines
from wdrip.planning.gates.crds import describe_crd_problem
from wdrip.planning.gates.machine_guards import guard_step, wait_for_uncertain
from wdrip.planning.gates.pause import is_node_pause, wait_for_annotation
from wdrip.planning.pools import budget, grow, reclaims, rollout, shrink
from wdrip.planning.pools.accepted import as_accepted
from wdrip.planning.pools.backoff import join_backoff, write_backoff
from wdrip.planning.pools.context import PoolContext
from wdrip.planning.pools.failed import remove_failed, report_unremoved
from wdrip.planning.pools.held import list_held
from wdrip.planning.pools.machines import classify_machines
from wdrip.planning.pools.outdated import Rollout, find_rollout
from wdrip.planning.pools.size import contested_until, effective_size
from wdrip.planning.pools.spec import find_pool_problems
from wdrip.planning.pools.spot_volumes import list_losses
from wdrip.planning.pools.surge import remove_unused_surge


def plan_pools(
    plane: ControlPlane,
    pools: Mapping[str, PoolObservation],
    cluster_zones: Sequence[str],
    scaling: Mapping[str, ScalingDecision],
) -> Iterator[tuple[str, Decision]]:
    """Yield each pool's name with its next step and its waits. The name is empty for a wait of no pool.

    pools, scaling: by pool name. cluster_zones: those with a vSwitch.
    """
    states = sorted(plane.observation.node_pools or (), key=lambda pool: pool.name)
    if problem := describe_crd_problem(plane):
        yield from ((name, _wait_for_crd(problem)) for name in ("", *(pool.name for pool in states)))
        return
    if plane.observation.node_pools is None:
        yield "", Wait(message="the node pools cannot be read", reason_code=Reason.API_UNREACHABLE)
        return
    for pool in states:
        facts = pools.get(pool.name, PoolObservation())
        planned = plan_pool(plane, pool, facts, cluster_zones, scaling.get(pool.name))
        for decision in (*planned, *list_held(plane, pool), *list_losses(facts)):
            yield pool.name, decision
    yield "", _report_machines_without_pool(plane)


def plan_pool(
    plane: ControlPlane,
    pool: NodePoolState,
    facts: PoolObservation,
    cluster_zones: Sequence[str],
    scaling: ScalingDecision | None,
) -> tuple[Decision, ...]:
    """Return the pool's next step or wait, preceded by a wait that needs a user whatever that is."""
    if not plane.nodes_readable:
        message = "the API server does not respond, so the state of the pool's Nodes is unknown"
        return (Wait(message=message, reason_code=Reason.API_UNREACHABLE),)
    if problem := describe_crd_problem(plane, pool):
        return (_wait_for_crd(problem),)
    machines = classify_machines(plane, pool.name)
    context = PoolContext(plane, pool, machines, facts, scaling, cluster_zones, find_rollout(plane, pool))
    if pool.deleting:
        wait = reclaims.plan_during_reclaims(context) or reclaims.wait_for_release(context)
        return (wait or shrink.plan_deletion(context),)
    if problems := find_pool_problems(pool, plane.config, cluster_zones):
        decision: Decision = Wait(message=_describe_problems(problems), reason_code=Reason.REFUSED)
    else:
        decision = _plan_valid_spec(context)
    if isinstance(decision, Wait) and decision.reason_code == Reason.REFUSED:
        # A refused pool removes no working machine, so an interrupted drain would leave its Node cordoned.
        ready = {one.instance_id for one in machines.ready if not plane.is_left_cordoned(one.instance_id)}
        return decision, shrink.uncordon_first(context, ready) or _replace_lost(context)
    # The pool goes on trying to launch what it lacks, but the cause is its new spec.
    lacks_machines = context.rollout.cannot_launch and context.surplus < 0
    # A notice, such as the hold of a surge machine, must not make a rollout look finished.
    if lacks_machines or (isinstance(decision, Wait) and decision.is_notice):
        return rollout.report_rollout(context) or rollout.report_unfinished(context) or Settled(), decision
    return (decision,)


def _plan_valid_spec(context: PoolContext) -> Decision:
    plane, pool = context.plane, context.pool
    size, resize = _plan_size(context)
    if isinstance(resize, Act):
        return resize
    context = context.with_size(size)
    decision = first_of((resize, _plan_uncordon(context), _plan_machines(context)))
    if isinstance(decision, Settled):
        waits = (*_list_other_waits(context), *list_losses(context.facts), *list_held(plane, pool))
        decision = next(filter(None, waits), decision)
    elif is_node_pause(decision):
        # A wait for a paused Node is no stall, so it must not hide another wait.
        decision = next(filter(None, _list_other_waits(context)), decision)
    return decision


def _list_other_waits(context: PoolContext) -> tuple[Wait | None, ...]:
    """Return what a pool may still wait for when it has no step to take, apart from notices."""
    return (
        wait_for_uncertain(context.plane, context.machines.all),
        wait_if_protected(context.pool),
        rollout.report_rollout(context),
        report_unremoved(context),
    )


def _replace_lost(context: PoolContext) -> Decision:
    """Return the next step that gives a refused pool its last accepted size, with its last accepted spec."""
    pool = as_accepted(context.pool, context.facts.accepted, context.plane.config)
    if pool is None:
        return Settled()
    facts = context.facts.model_copy(update={"refusal": ""})
    context = replace(context, pool=pool, facts=facts, scaling=None, rollout=Rollout(), is_refused=True)
    urgent = reclaims.plan_during_reclaims(context) or remove_failed(context)
    if urgent or context.surplus < 0 or context.machines.joining or context.machines.refused:
        return urgent or _plan_without_excess(
            context.with_size(max(pool.desired, len(context.machines.active)))
        )
    return grow.launch_for_disks(context) or Settled()


def _describe_problems(problems: Sequence[Finding]) -> str:
    """Join as many whole problems as fit into a message, but at least one, and count the others."""
    message = ""
    for shown in range(1, len(problems) + 1):
        more = f" | and {len(problems) - shown} more" if shown < len(problems) else ""
        longer = " | ".join(map(str, problems[:shown])) + more
        if message and len(longer) > MAX_TEXT_LENGTH:
            break
        message = longer
    return message


def wait_if_protected(pool: NodePoolState) -> Wait | None:
    """If a protected pool was deleted, return a wait that says how to approve the deletion."""
    if pool.deleted is None or not pool.spec.deletion_protection:
        return None
    patch = '{"spec":{"deletionProtection":false}}'
    return Wait(
        message=f"the pool was deleted, but is protected; to delete it and its machines, "
        f"run `kubectl patch nodepool {pool.name} --type merge -p '{patch}'`",
        reason_code=Reason.DELETION_PROTECTED,
    )


def _plan_size(context: PoolContext) -> tuple[int, Act | Wait | Settled]:
    """Return the size to work towards now, and what to do about the NodePool's `desiredCapacity`.

    The second value is a step that writes the autoscaler's new size there, a wait after a failed write, or
    Settled. A new size is written even if the pool has not reached the current one, which may never happen.
    """
    plane, pool, scaling = context.plane, context.pool, context.scaling
    current, bounds = effective_size(plane, pool), pool.spec.autoscaling
    if bounds is None:
        return current, Settled()
    if scaling is None:
        # The autoscaler made no decision. Do not grow above max: it would remove those machines again.
        return min(current, max(bounds.max, len(context.machines.active))), Settled()
    # If the autoscaler names machines to remove, the size is lowered later, by the step that removes them.
    new_size = current if scaling.remove else scaling.desired
    # If another writer keeps resetting `desiredCapacity`, work towards the size without writing it.
    if contested_until(plane, pool) is not None:
        return new_size, Settled()
    if (wait := write_backoff(plane, pool.name, StepKind.SET_DESIRED)) is not None:
        return min(new_size, current), wait
    if new_size == current:
        return current, Settled()
    return current, context.act(
        StepKind.SET_DESIRED, Target(node_pool=pool.name, desired=new_size), scaling.reason
    )


def _plan_machines(context: PoolContext) -> Decision:
    """Return the next step towards the desired number of machines."""
    machines, desired = context.machines, context.pool.desired
    urgent = reclaims.plan_during_reclaims(context) or remove_failed(context) or remove_unused_surge(context)
    if urgent:
        return urgent
    if context.rollout.is_active and (decision := _plan_rollout(context)) is not None:
        return _uncordon_while_held(context, decision) or decision
    if len(machines.active) <= desired:
        return _plan_without_excess(context)
    moves_first = _moves_before_shrinking(context)
    if context.facts.disk_zones and machines.joining and (moves_first or not context.is_shrink_requested):
        # The machine above the size was launched for a volume's zone, and must join before another goes.
        return _plan_without_excess(context.with_size(len(machines.active)))
    if moves_first and isinstance(launch := grow.launch_for_disks(context), Act):
        return launch
    # Do not shrink if the excess consists only of machines that may no longer exist.
    wait = wait_for_uncertain(context.plane, machines.active) if len(machines.confirmed) <= desired else None
    return wait or shrink.plan_shrinking(context)


def _moves_before_shrinking(context: PoolContext) -> bool:
    """True if a requested scale-down is blocked, and the lower size has room for every zone with disks.

    A pod that lacks a machine in its disk's zone must not wait for those drains.
    """
    plane, active = context.plane, context.machines.active
    if not context.facts.disk_zones or not context.is_shrink_requested:
        return False
    held = [machine.zone_id for machine in active if plane.why_held(machine)]
    zones = {*context.facts.disk_zones, *(one.zone_id for one in active if plane.node_data(one).zonal)}
    is_blocked = any(plane.memory.last(machine.instance_id, StepKind.SHRINK_POOL) for machine in active)
    return is_blocked and len(held) + len(zones.difference(held)) <= context.pool.desired


def _plan_rollout(context: PoolContext) -> Decision | None:
    """Return the rollout's next step; None if the pool must first shrink to a lower size."""
    machines = context.machines
    if context.is_shrink_requested:
        return None
    check = rollout.check_new_machines(context)
    is_incomplete = machines.joining or machines.refused or context.surplus < 0
    # The check of a paused Node holds the next drain, but not the launches and joins of other machines.
    if check and not (is_incomplete and is_node_pause(guard_step(context.plane, check))):
        return check
    if not check and budget.is_exceeded_in_rollout(context):
        return None
    if is_incomplete:
        # First finish the joins and launch missing machines. For that, the size includes the surge machines.
        return _plan_without_excess(context.with_size(max(context.pool.desired, len(machines.active))))
    return (
        wait_for_uncertain(context.plane, machines.active)
        or shrink.remove_unneeded(context)
        or _move_before_replacing(context)
        or rollout.replace_next(context)
    )


def _uncordon_while_held(context: PoolContext, decision: Decision) -> Decision | None:
    """Undo an interrupted drain while a paused or broken machine holds the rollout.

    That can last for hours, and the evicted pods may have no other Node to run on.
    """
    plane, machines = context.plane, context.machines
    wait = guard_step(plane, decision)
    if not isinstance(wait, Wait) or wait.reason_code == Reason.WAITING_FOR_WORKLOADS:
        return None
    if not machines.unhealthy and not is_node_pause(wait):
        return None
    unneeded = shrink.find_autoscaler_drains(context, max(0, context.surplus))
    outdated = {machine.instance_id for machine in context.rollout.replaceable if machine not in unneeded}
    return shrink.uncordon_first(context, {one for one in outdated if not plane.is_left_cordoned(one)})


def _move_before_replacing(context: PoolContext) -> Act | None:
    """Launch the machine for a pending pod's disk before the rollout's next batch, which may take hours."""
    # It is no launch of the rollout, which must not stop because that zone is sold out.
    launch = grow.launch_for_disks(replace(context, rollout=Rollout()))
    return launch if isinstance(launch, Act) else None


def _plan_without_excess(context: PoolContext) -> Decision:
    """Return the next step for a pool that is at or below its desired size."""
    plane, pool, machines = context.plane, context.pool, context.machines
    interrupted = grow.find_interrupted(context)
    if machines.refused:
        # A webhook or policy refused these joins, and would refuse new machines too, so retry the same ones.
        wait = join_backoff(plane, machines.refused, context.facts)
        if wait is None or interrupted:
            retried = [*interrupted, *machines.refused]
            reason = f"the join of {describe_machines(retried)} was refused, and is being retried"
            return grow.resume_joins(context, retried, reason)
        return first_of((wait, shrink.remove_unneeded(context) or _report_unhealthy(context)))
    if interrupted:
        return grow.plan_growth(context)
    if len(machines.active) < pool.desired:
        return (
            plane.wait_to_confirm_gone(pool.name)
            or plane.circuit_breaker_for_gone(pool.name)
            or grow.plan_growth(context)
        )
    if machines.joining:
        return grow.wait_for_joins(context)
    return (
        shrink.remove_unneeded(context)
        or grow.launch_for_disks(context)
        or rollout.replace_for_maintenance(context)
        or _report_unhealthy(context)
    )


def _plan_uncordon(context: PoolContext) -> Decision:
    """Uncordon a machine that an interrupted step was going to remove, and that is needed again.

    A cordon set by a user or by healing stays. Healing also retries an uncordon that failed.
    """
    plane, pool = context.plane, context.pool
    if context.is_shrink_requested:
        return Settled()
    outdated = {machine.instance_id for machine in context.rollout.replaceable if context.rollout.is_active}
    for machine in context.machines.ready:
        may_be_surplus = context.surplus > 0 and not plane.why_held(machine)
        if machine.instance_id in outdated or may_be_surplus or plane.is_paused(machine.instance_id):
            continue
        node = plane.nodes[machine.node_name]
        if node.cordoned_by_wdrip and not plane.is_left_cordoned(machine.instance_id):
            target = Target(instance_id=machine.instance_id, node_name=machine.node_name, node_pool=pool.name)
            return context.act(StepKind.UNCORDON, target, f"{machine.node_name} no longer has to be removed")
    return Settled()


def _report_unhealthy(context: PoolContext) -> Wait | Settled:
    """Return a wait that describes the pool's unhealthy machines; Settled if there are none."""
    plane = context.plane
    unhealthy = [
        machine
        for machine in context.machines.unhealthy
        if machine.is_confirmed and not plane.is_held(machine.instance_id)
    ]
    if not unhealthy:
        return Settled()
    if all(plane.is_paused(machine.instance_id) for machine in unhealthy):
        return wait_for_annotation(f"healing of {describe_machines(unhealthy)} is held")
    for machine in unhealthy:
        if disruption := plane.disrupted_zones.get(machine.zone_id):
            return Wait(message=disruption, reason_code=Reason.CIRCUIT_BREAKER)
    state = singular_or_plural(unhealthy, "is not Ready; wdrip heals it", "are not Ready; wdrip heals them")
    message = f"{describe_machines(unhealthy)} {state}"
    node = plane.nodes.get(unhealthy[0].node_name)
    if node is not None and node.deleted is not None and node.is_ready:
        message = (
            f"{node.name} is replaced once finalizer {abbreviate_list(node.finalizers)} releases its Node"
        )
    return Wait(message=message, reason_code=Reason.NOT_READY)


def _report_machines_without_pool(plane: ControlPlane) -> Decision:
    """Report machines whose pool does not exist. They stay, because a recovery may restore the NodePool."""
    machines = plane.observation.machines
    if (wait := wait_for_uncertain(plane, [machine for machine in machines if not machine.role])) is not None:
        return wait
    known = {pool.name for pool in plane.observation.node_pools or ()}
    orphans = [machine for machine in machines if machine.node_pool and machine.node_pool not in known]
    if not orphans:
        return Settled()
    pools = sorted({machine.node_pool for machine in orphans})
    missing = singular_or_plural(pools, "does not exist, but is", "do not exist, but are")
    return Wait(
        message=f"NodePool {', '.join(pools)} {missing} in the tags of {describe_machines(orphans)}; "
        "create the NodePool to manage them; deleting it afterwards removes those without local data",
        reason_code=Reason.STRAY_MACHINES,
    )


def _wait_for_crd(problem: str) -> Wait:
    return Wait(message=f"{problem}; no machine is changed", reason_code=Reason.CRD_DELETED)
