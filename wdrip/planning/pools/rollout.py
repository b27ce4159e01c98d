"""Replaces a pool's machines that are outdated or due for maintenance, by growing and shrinking the pool.

A rollout adds up to `maxSurge` machines, and checks that a pod on each can reach a Service. It then removes
that many outdated machines, plus `maxUnavailable`. A new machine that fails is removed as usual. Before the
next batch, the evicted workloads must be Ready again (`batch.py`).
"""

from collections.abc import Mapping, Sequence

from wdrip.models.api.conditions import Reason
from wdrip.models.base.text import prepend_whole
from wdrip.models.change_state.change import RolloutStatus
from wdrip.models.observation.cluster import MachineState, NodePoolState
from wdrip.models.observation.pools import PoolObservation
from wdrip.models.reconcile.attempt import Outcome
from wdrip.models.reconcile.decision import Act, Decision, Settled, Wait
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.system_events import find_due
from wdrip.planning.facts.topology import describe_machines
from wdrip.planning.gates.pause import wait_for_annotation
from wdrip.planning.pools import grow, shrink
from wdrip.planning.pools.backoff import counts_as_removal, removal_backoff
from wdrip.planning.pools.batch import wait_for_workloads
from wdrip.planning.pools.context import PoolContext
from wdrip.planning.pools.machines import classify_machines
from wdrip.planning.pools.outdated import Rollout, find_rollout, why_stalled
from wdrip.planning.pools.size import effective_size
from wdrip.planning.pools.surge import pair_replacements


def pools_rollout(plane: ControlPlane, pools: Mapping[str, PoolObservation]) -> RolloutStatus:
    """Sum up the rollouts of all pools, for the stage of a change that replaces the worker nodes.

    The result's `failure` says why a rollout has stopped, and `held` why an outdated machine cannot be
    deleted. Each comes from the first pool that has such a reason. `pools` has the observations by name.
    """
    if not plane.nodes_readable or plane.observation.node_pools is None:
        return RolloutStatus(outdated=(), total=0, done=False)
    outdated: list[str] = []
    total = 0
    done = True
    failure = held = ""
    for pool in plane.observation.node_pools:
        rollout = find_rollout(plane, pool)
        facts = pools.get(pool.name, PoolObservation())
        outdated += [machine.instance_id for machine in rollout.due]
        total += 0 if pool.deleting else effective_size(plane, pool)
        if rollout.due or rollout.lacks_last or wait_for_workloads(plane, pool, facts):
            done = False
        if rollout.held and not rollout.replaceable:
            held = held or plane.why_held(rollout.held[0])
        why = _why_stopped(plane, pool, rollout, facts)
        # A failure ends the stage, so let the pool remove its failed machines first.
        if why and not failure and not _can_remove_failed(plane, pool, facts):
            failure = f"pool {pool.name}: {why}"
    return RolloutStatus(outdated=tuple(outdated), total=total, done=done, failure=failure, held=held)


def _can_remove_failed(plane: ControlPlane, pool: NodePoolState, facts: PoolObservation) -> bool:
    return any(
        removal_backoff(plane, machine, facts) is None and not plane.why_held(machine)
        for machine in classify_machines(plane, pool.name).failed
    )


def check_new_machines(context: PoolContext) -> Act | None:
    """Return the step that tests Service connectivity on new machines that were not tested at launch."""

    def was_checked(machine: MachineState) -> bool:
        """True if a rollout launched the machine successfully, which includes the connectivity test."""
        launch = context.plane.memory.machine(machine.instance_id).steps.launch
        return launch is not None and launch.rollout and not launch.failed

    # A failed step may have left a working machine. Once that has passed, no surge machine is needed.
    _, max_unavailable = context.limits if context.refusal else context.declared_limits
    newest = _list_newest(context, context.surplus + max_unavailable)
    unchecked = [machine for machine in newest if not was_checked(machine)]
    if not unchecked:
        return None
    reason = f"a pod on {describe_machines(unchecked)} must reach a Service before the next drain"
    return grow.resume_joins(context, unchecked, reason)


def replace_next(context: PoolContext) -> Decision:
    """Launch or drain the next batch. Requires that the pool has its full size and no machine is joining."""
    rollout, name, due = context.rollout, context.pool.name, context.rollout.due
    if not rollout.replaceable:
        return Settled()
    being_healed = (
        machine for machine in context.machines.unhealthy if not context.plane.is_held(machine.instance_id)
    )
    if unhealthy := context.select_staying(being_healed):
        return _wait_for_healing(context, unhealthy)
    if context.pool.spec.autoscaling is not None and context.scaling is None:
        message = f"the rollout of pool {name} waits until the autoscaler can decide on its size"
        return Wait(message=message, reason_code=Reason.WORKLOAD_UNREADABLE)
    reason = f"pool {name} replaces outdated machines, {len(due)} of {context.pool.desired} are left"
    return _wait_for_volumes(context) or _plan_batch(context, reason)


def _wait_for_healing(context: PoolContext, unhealthy: Sequence[MachineState]) -> Wait:
    if all(context.plane.is_paused(machine.instance_id) for machine in unhealthy):
        return wait_for_annotation(f"healing of {describe_machines(unhealthy)} is held")
    message = f"the rollout of pool {context.pool.name} waits until {describe_machines(unhealthy)} is Ready"
    return Wait(message=message, reason_code=Reason.NOT_READY)


def _plan_batch(context: PoolContext, reason: str) -> Decision:
    """Launch surge machines or, once they exist, remove the ones they replace plus `maxUnavailable`."""
    plane, facts = context.plane, context.facts
    max_surge, max_unavailable = context.limits
    if max_surge and not context.surplus:
        wait = wait_for_workloads(plane, context.pool, facts)
        return wait or grow.launch_replacements(context, context.rollout.replaceable, reason)
    return _plan_removals(context, max_unavailable, reason)


def _plan_removals(context: PoolContext, max_unavailable: int, reason: str) -> Decision:
    """Remove the outdated machines that have a replacement, and up to `max_unavailable` that have none."""
    pairs = pair_replacements(context)
    new_nodes = {old.instance_id: new.node_name for old, new in pairs}
    paired = [old for old, _ in pairs]
    unpaired = [machine for machine in context.rollout.replaceable if machine.instance_id not in new_nodes]
    # A broken machine that this step cannot remove is unavailable already.
    unhealthy = context.machines.unhealthy
    skipped = [machine for machine in unhealthy if machine not in context.rollout.replaceable]
    blocked = [machine for machine in unhealthy if machine in unpaired and _is_blocked(context, machine)]
    limit = sum(not _is_blocked(context, old) for old in paired)
    limit += max(0, max_unavailable - len(skipped) - len(blocked))
    # A failed removal is reported first, because a wait for a paused Node would hide that stall.
    if skipped and not (limit or paired or blocked):
        return _wait_for_healing(context, skipped)
    decision = shrink.remove_some(context, [*paired, *unpaired], limit, reason)
    if not isinstance(decision, Act):
        return decision
    replacements = tuple(new_nodes[old] for old in decision.target.instance_ids if old in new_nodes)
    # `heirs` are the new Nodes, which inherit the labels and taints that users set on the old ones.
    decision = shrink.with_target(
        decision, heirs=replacements, rollout=True, ignores_pinned=context.plane.change_ignores_nodes
    )
    return shrink.watch_workloads(context, decision)


def _is_blocked(context: PoolContext, machine: MachineState) -> bool:
    """True if the machine's removal is in backoff. Its surge machine stays reserved for it meanwhile.

    False for one that `counts_as_removal`, because `shrink.remove_some` subtracts that itself.
    """
    plane, facts = context.plane, context.facts
    return bool(removal_backoff(plane, machine, facts)) and not counts_as_removal(plane, machine, facts)


def _wait_for_volumes(context: PoolContext) -> Wait | None:
    """Return a wait if it is unknown whether the next machine has local volumes."""
    machine = context.rollout.replaceable[0]
    # A replaceable machine can only be held because its volumes cannot be read.
    if not context.plane.why_held(machine):
        return None
    prefix = f"the rollout of pool {context.pool.name} waits until volumes can be read: "
    message = prepend_whole(prefix, context.plane.node_data(machine).unknown, "")
    return Wait(message=message, reason_code=Reason.WORKLOAD_UNREADABLE)


def _why_stopped(plane: ControlPlane, pool: NodePoolState, rollout: Rollout, facts: PoolObservation) -> str:
    """Return why the rollout has stopped; empty if it has not.

    `rollout.failure` is empty once the last machine is replaced, so also check for overdue evicted pods.
    """
    return rollout.failure or (why_stalled(plane, pool) if facts.workload_wait else "")


def report_rollout(context: PoolContext) -> Wait | None:
    """Return a wait that explains why an inactive rollout is not finished; None if there is no reason."""
    rollout, name = context.rollout, context.pool.name
    if failure := _why_stopped(context.plane, context.pool, rollout, context.facts):
        message = f"the rollout of pool {name} has stopped until its spec changes: {failure}"
        return Wait(message=message, reason_code=Reason.ROLLOUT_STOPPED)
    paused = [machine for machine in rollout.due if context.plane.is_paused(machine.instance_id)]
    if paused and not rollout.replaceable:
        return wait_for_annotation(f"the replacement of {describe_machines(paused)} is held")
    return wait_for_workloads(context.plane, context.pool, context.facts)


def report_unfinished(context: PoolContext) -> Wait | None:
    """Return a wait if the rollout has machines left to replace. Call it if the pool has no step to take."""
    if not context.rollout.is_active or not context.rollout.replaceable:
        return None
    message = f"the rollout of pool {context.pool.name} waits until a held machine is released"
    return _wait_for_volumes(context) or Wait(message=message)


def _list_newest(context: PoolContext, number: int) -> list[MachineState]:
    """Return the `number` newest Ready machines that are up to date, oldest first."""
    staying = context.select_up_to_date(context.machines.ready)
    staying.sort(key=lambda machine: (machine.created, machine.instance_id))
    return staying[-number:] if number > 0 else []


def replace_for_maintenance(context: PoolContext) -> Act | None:
    """Launch a replacement for the machine with the earliest maintenance event, if all machines are Ready.

    The pool is then above its size, and a later pass removes the old machine.
    """
    plane, pool, machines = context.plane, context.pool, context.machines
    ready = {machine.instance_id: machine for machine in machines.ready if machine.is_confirmed}
    # The pool must have exactly its `desiredCapacity`. An autoscaled pool that is already larger would keep
    # the additional machine instead of removing the old one.
    desired = next(
        (state.desired for state in plane.observation.node_pools or () if state.name == pool.name), None
    )
    if len(ready) != desired or len(machines.all) - len(machines.held) != desired:
        return None
    launched_for = {attempt.replaces for attempt in plane.memory.attempts if attempt.outcome is Outcome.DONE}
    for event in find_due(plane.memory, ready, plane.config.maintenance_windows, plane.at):
        # Skip a machine whose drain failed, or each pass would launch another replacement.
        if plane.memory.last(event.instance_id, StepKind.SHRINK_POOL) or event.instance_id in launched_for:
            continue
        if plane.why_held(ready[event.instance_id]):
            continue
        act = grow.launch_replacements(
            context, [ready[event.instance_id]], f"{event.describe()}, so it is replaced"
        )
        # Do not report a wait if the launch is not possible: the pool has its desired size.
        return act if isinstance(act, Act) else None
    return None
