"""What a node pool needs next: to grow, to shrink, to replace failed machines, or nothing.

* The pool's machines are those with its tag, and those known to have had it. A machine's Node shows whether
  it works.
* A machine whose launch or join failed, or that has no Node when `JOIN_DEADLINE` has passed, is replaced. One
  that had a Node before, or is older than the memory, is left to healing (restart, reboot, …) and counts as
  existing. One whose growth was interrupted is continued by the next growth. One whose join a webhook or
  policy refused is joined again, and the pool buys no other meanwhile.
* A pool grows in parallel batches, spread evenly over the zones. When launches keep failing, the pauses grow.
* Shrinking removes broken machines first, then empty ones, then the newest. A machine whose drain was given
  up is left alone for a while; another is removed instead. No other is removed in place of one that could
  not be deleted: what rejects that, e.g. a missing permission, mostly rejects the next one, too, and each
  would be drained for nothing.
* A pool whose definition is being deleted was not deleted by anybody: its machines stay
  (planning/definitions.py).
* Every pass decides again, so a number that changes meanwhile needs no special handling: `confirm_removals` checks
  once more before each machine is deleted.

Masters come first: the caller puts their decisions before these (`decision.first_of`).
"""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime, timedelta

from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.base.text import abbreviate_list
from wdrip.models.observation.cluster import ApiRead, MachineState, NodePoolState
from wdrip.models.observation.refusal import describe_failure, find_refusal
from wdrip.models.observation.workload import NodeLoad, PoolObservation
from wdrip.models.reconcile.decision import (
    LAUNCH_FAILED,
    QUOTA_EXCEEDED,
    REFUSED,
    STRAY_MACHINES,
    Act,
    Decision,
    Launch,
    Settled,
    StepKind,
    Target,
    Wait,
    first_of,
)
from wdrip.models.reconcile.memory import pool_group
from wdrip.planning.control_plane import ControlPlane
from wdrip.planning.crds import describe_crd_problem
from wdrip.planning.healing.circuit_breakers import BRAKED, TRIP_THRESHOLD, is_tripped
from wdrip.planning.healing.symptoms import JOIN_DEADLINE
from wdrip.planning.machine_guards import guard_step, wait_for_uncertain
from wdrip.planning.pools.machines import PoolMachines, pool_machines
from wdrip.planning.pools.pauses import (
    PAUSE_AFTER_STUCK_DRAIN,
    REQUEST_REFUSED,
    SAME_FAILURES,
    LaunchFailures,
    failed_removals,
    is_undeletable,
    join_pause,
    launch_failures,
    left_alone,
    step_pause,
    why_unavailable,
    why_zonal_launch_failed,
    why_zone_is_unavailable,
)
from wdrip.planning.pools.size import contested_until, is_leaving, size_in_force, sized
from wdrip.planning.pools.spec import find_name_problems, find_spec_problems
from wdrip.planning.pools.turns import next_step
from wdrip.planning.topology import describe_machines

__all__ = [
    "DELETION_PROTECTED",
    "MAX_LAUNCHES",
    "MAX_REMOVALS",
    "PAUSE_AFTER_STUCK_DRAIN",
    "LaunchFailures",
    "PoolMachines",
    "wait_for_unprotect",
    "failed_removals",
    "launch_failures",
    "left_alone",
    "plan_pool",
    "plan_pools",
    "pool_machines",
    "confirm_removals",
    "why_zone_is_unavailable",
    "why_zonal_launch_failed",
    "why_unavailable",
    "zones_for",
]

DELETION_PROTECTED = "DeletionProtected"

MAX_LAUNCHES = 10
"""Machines that start in parallel, over all pools: ECS throttles RunInstances, and all of them load the
package download and the API server."""

MAX_REMOVALS = 5
"""Machines that are drained in parallel: evicted pods need new places at once."""


def plan_pools(
    plane: ControlPlane,
    outlooks: Mapping[str, PoolObservation],
    cluster_zones: Sequence[str],
    gate: Callable[[Decision], Decision] = lambda decision: decision,
) -> Decision:
    """The next step for all pools: at most one. Pools take turns (`turns.py`).

    When the step is growth, other pools that must grow do so in the same step. A pool that must wait delays
    no other. outlooks: by name of the pool; without one, nothing is known of the pool's workload.
    cluster_zones: those with a vSwitch. gate: may replace one pool's step by a wait, before the pools are
    compared.
    """
    observation = plane.observation
    trouble = describe_crd_problem(plane)
    if trouble:
        return _untouched(trouble)
    if observation.node_pools is None:
        return Wait(reason="the node pools cannot be read", condition="ApiUnreachable")
    pools = sorted(observation.node_pools, key=lambda each: each.name)
    decisions = [
        gate(
            guard_step(
                plane, plan_pool(plane, pool, outlooks.get(pool.name, PoolObservation()), cluster_zones)
            )
        )
        for pool in pools
    ]
    acts = [decision for decision in decisions if isinstance(decision, Act)]
    return next_step(plane, acts, MAX_LAUNCHES) if acts else first_of([*decisions, _unclaimed(plane)])


def plan_pool(
    plane: ControlPlane, pool: NodePoolState, outlook: PoolObservation, cluster_zones: Sequence[str]
) -> Decision:
    """The next step for one pool, as if it were alone."""
    if not plane.nodes_readable:
        return Wait(
            reason="the API server does not answer, so nothing is known of the pool's Nodes",
            condition="ApiUnreachable",
        )
    trouble = describe_crd_problem(plane, pool)
    if trouble:
        return _untouched(trouble)
    machines = pool_machines(plane, pool.name)
    if pool.deleting:
        return _delete(plane, pool, machines, outlook)
    problems = (
        *find_name_problems(pool.name),
        *find_spec_problems(pool.spec, tuple(cluster_zones), plane.config.kubernetes.version),
    )
    if problems:
        return Wait(reason=" | ".join(map(str, problems)), condition=REFUSED)
    pool, resize = _resized(plane, sized(plane, pool), outlook)
    if isinstance(resize, Act):
        return resize
    decision = first_of(
        (
            resize,
            _uncordon(plane, pool, machines),
            _towards_desired(plane, pool, machines, outlook, cluster_zones),
        )
    )
    waits = (
        (wait_for_uncertain(plane, machines.all) or wait_for_unprotect(pool))
        if isinstance(decision, Settled)
        else None
    )
    return waits or decision


def wait_for_unprotect(pool: NodePoolState) -> Wait | None:
    """How to consent to the deletion of a protected pool; None unless such a deletion waits."""
    if pool.deleted is None or not pool.spec.deletion_protection:
        return None
    patch = '{"spec":{"deletionProtection":false}}'
    return Wait(
        reason=f"the pool was deleted, but is protected; to delete its machines, run "
        f"`kubectl patch nodepool {pool.name} --type merge -p '{patch}'`",
        condition=DELETION_PROTECTED,
    )


def confirm_removals(plane: ControlPlane, pool: str, planned: Sequence[str]) -> tuple[str, ...]:
    """Which instances of a running SHRINK_POOL must still be removed, judged by a fresh observation.

    Called before each machine is deleted: a person may have raised the number during a long drain. Machines
    that may stay are uncordoned. When nothing can be read, none is removed.
    """
    state = next((each for each in plane.observation.node_pools or () if each.name == pool), None)
    if state is None or plane.observation.nodes is None or describe_crd_problem(plane, state):
        return ()
    machines = pool_machines(plane, pool)
    failed = [machine.instance_id for machine in machines.failed]
    there = {machine.instance_id for machine in machines.there}
    size = size_in_force(plane, state, going=planned)
    if state.spec.autoscaling is not None:
        # A number above max may stay in the spec: another writer resets it, or wdrip's write is refused.
        size = min(size, state.spec.autoscaling.max)
    excess = len(there) if state.deleting else max(0, len(machines.certain) - size)
    due = [instance_id for instance_id in planned if instance_id in there][:excess]
    return tuple(instance_id for instance_id in planned if instance_id in failed or instance_id in due)


def zones_for(spec: NodePoolSpec, cluster_zones: Sequence[str]) -> tuple[str, ...]:
    """The zones over which a pool is spread: its own, else those of the cluster."""
    return tuple(dict.fromkeys(spec.infra.zones)) or tuple(cluster_zones)


def _towards_desired(
    plane: ControlPlane,
    pool: NodePoolState,
    machines: PoolMachines,
    outlook: PoolObservation,
    cluster_zones: Sequence[str],
) -> Decision:
    removable = [each for each in machines.failed if left_alone(plane, each, outlook) is None]
    had_node = [each for each in removable if each.instance_id in plane.memory.joined]
    braked = is_tripped(len(had_node), len(machines.all))
    if braked:
        removable = [each for each in removable if each not in had_node]
    if removable:
        return _replace(pool, removable)
    if braked:
        return _braked(had_node, machines, plane.at)
    if len(machines.there) <= pool.desired:
        return _fill(plane, pool, machines, outlook, cluster_zones)
    held = wait_for_uncertain(plane, machines.there) if len(machines.certain) <= pool.desired else None
    return held or _shrink(plane, pool, machines, outlook)


def _fill(
    plane: ControlPlane,
    pool: NodePoolState,
    machines: PoolMachines,
    outlook: PoolObservation,
    cluster_zones: Sequence[str],
) -> Decision:
    """The next step for a pool that has no machine too many."""
    interrupted = _interrupted(plane, machines)
    if machines.refused:
        paused = join_pause(plane, machines.refused, outlook)
        if paused is None or interrupted:
            return _join_again(pool, [*interrupted, *machines.refused])
        return first_of((paused, _autoscale(plane, pool, machines, outlook)))
    if interrupted:
        return _grow(plane, pool, machines, outlook, cluster_zones)
    if len(machines.there) == pool.desired:
        return _wait_for(machines.joining) if machines.joining else _autoscale(plane, pool, machines, outlook)
    gone = plane.wait_to_confirm_gone(pool.name) or plane.circuit_breaker_for_gone(pool.name)
    return gone or _grow(plane, pool, machines, outlook, cluster_zones)


def _delete(
    plane: ControlPlane, pool: NodePoolState, machines: PoolMachines, outlook: PoolObservation
) -> Decision:
    if not machines.all:
        return step_pause(plane, pool.name, StepKind.RELEASE_POOL) or Act(
            step=StepKind.RELEASE_POOL,
            target=Target(node_pool=pool.name),
            reason=f"pool {pool.name} is deleted and has no machines left",
            group=pool_group(pool.name),
        )
    candidates = [*machines.failed, *_by_dispensability(plane, machines, outlook)]
    return _remove(plane, pool, candidates, MAX_REMOVALS, outlook, f"pool {pool.name} is deleted")


def _replace(pool: NodePoolState, failed: Sequence[MachineState]) -> Act:
    """Failed machines are removed before others are launched, so that a pool never costs more than it
    should."""
    gone = failed[:MAX_LAUNCHES]
    minutes = JOIN_DEADLINE.total_seconds() / 60
    return _removal(
        pool,
        gone,
        f"{describe_machines(gone)} failed, or had no Node {minutes:g} minutes after the start; being replaced",
    )


def _braked(had_node: Sequence[MachineState], machines: PoolMachines, now: datetime) -> Wait:
    return Wait(
        reason=f"{len(had_node)} of {len(machines.all)} machines failed at once, more than {TRIP_THRESHOLD:.0%}: "
        f"{describe_machines(had_node)} had Nodes and are not replaced; `kubectl delete node` replaces a single one",
        until=now + timedelta(minutes=1),
        condition=BRAKED,
    )


def _grow(
    plane: ControlPlane,
    pool: NodePoolState,
    machines: PoolMachines,
    outlook: PoolObservation,
    cluster_zones: Sequence[str],
) -> Decision:
    if outlook.refusal:
        return Wait(reason=outlook.refusal, condition=REFUSED)
    failures = launch_failures(pool.name, plane.memory, outlook.changed)
    until = failures.retry_at
    if until is not None and plane.at < until:
        words = f"{failures.batches} launches failed in a row, the last one because: "
        words += failures.why or "no reason was given"
        then = "next try, or when the spec changes," if failures.alike >= SAME_FAILURES else "next try"
        condition = QUOTA_EXCEEDED if failures.over_quota else LAUNCH_FAILED
        return Wait(reason=f"{words}; {then} at {until:%H:%M:%S} UTC", until=until, condition=condition)
    interrupted = _interrupted(plane, machines)
    missing = pool.desired - len(machines.there)
    room = (1 if failures.alike >= SAME_FAILURES else MAX_LAUNCHES) - len(machines.joining)
    if room <= 0 and not interrupted:
        return _wait_for(machines.joining)
    missing = min(missing, max(room, 0))
    zones = zones_for(pool.spec, cluster_zones)
    bound = [each for each in (outlook.scale.bound if outlook.scale else ()) if each in zones][:missing]
    count = Counter([*(each.zone_id for each in machines.there), *bound])
    quiet = [each for each in zones if each not in plane.disrupted_zones] or zones
    launches = [
        *(
            Launch(node_pool=pool.name, zone_id=each.zone_id, instance_id=each.instance_id)
            for each in interrupted
        ),
        *(Launch(node_pool=pool.name, zone_id=zone, only_here=True) for zone in bound),
        *(Launch(node_pool=pool.name, zone_id=zone) for zone in _spread(quiet, count, missing - len(bound))),
    ]
    reason = f"pool {pool.name} has {len(machines.there)} of {pool.desired} machines"
    if interrupted:
        reason += f"; the growth that brought {describe_machines(interrupted)} was interrupted"
    return Act(
        step=StepKind.GROW_POOLS,
        target=Target(launches=tuple(launches[:MAX_LAUNCHES])),
        reason=reason,
        group=pool_group(pool.name),
    )


def _join_again(pool: NodePoolState, machines: Sequence[MachineState]) -> Act:
    launches = [
        Launch(node_pool=pool.name, zone_id=machine.zone_id, instance_id=machine.instance_id)
        for machine in machines[:MAX_LAUNCHES]
    ]
    return Act(
        step=StepKind.GROW_POOLS,
        target=Target(launches=tuple(launches)),
        reason=f"the join of {describe_machines(machines)} was refused, and is tried again",
        group=pool_group(pool.name),
    )


def _interrupted(plane: ControlPlane, machines: PoolMachines) -> list[MachineState]:
    """Starting machines that no step continues: no step runs while the next one is planned, and a growth that
    ended has left an attempt on each of its machines."""
    return [
        each for each in machines.joining if plane.memory.last(each.instance_id, StepKind.GROW_POOLS) is None
    ]


def _spread(zones: Sequence[str], there: Mapping[str, int], more: int) -> list[str]:
    """A zone for each further machine: the one with the fewest machines, the first of the list among
    equals. there: machines by zone."""
    count = Counter(there)
    chosen = []
    for _ in range(more):
        zone = min(zones, key=lambda each: count[each])
        count[zone] += 1
        chosen.append(zone)
    return chosen


def _shrink(
    plane: ControlPlane, pool: NodePoolState, machines: PoolMachines, outlook: PoolObservation
) -> Decision:
    excess = len(machines.certain) - pool.desired
    reason = f"pool {pool.name} has {len(machines.there)} machines, {pool.desired} wanted"
    bounds = pool.spec.autoscaling
    leaving = [machine for machine in machines.certain if is_leaving(plane, machine)][
        : min(excess, MAX_REMOVALS)
    ]
    if bounds is not None and leaving and len(machines.certain) <= bounds.max:
        # The autoscaler chose these; with its number the step checks their pods by its rules again.
        return _workload_unknown(plane, pool, leaving) or _removal(pool, leaving, reason, pool.desired)
    candidates = _by_dispensability(plane, machines, outlook)
    kept = [each for each in candidates if is_undeletable(plane, each, outlook)]
    most = min(max(0, excess - len(kept)), MAX_REMOVALS)
    return _remove(plane, pool, candidates, most, outlook, reason)


def _by_dispensability(
    plane: ControlPlane, machines: PoolMachines, outlook: PoolObservation
) -> list[MachineState]:
    """The order of removal: broken machines, then cordoned ones, then empty ones, then those that lose no pod
    for good, then the newest."""
    cordoned = {node.name for node in plane.observation.nodes or () if node.unschedulable}
    ready = frozenset(machine.instance_id for machine in machines.ready)
    nothing = NodeLoad(pods=0, bare=0)

    def order(machine: MachineState) -> tuple[bool, bool, bool, bool, float, str]:
        load = outlook.loads.get(machine.node_name, nothing)
        return (
            machine.instance_id in ready,
            machine.node_name not in cordoned,
            load.pods > 0,
            load.bare > 0,
            -machine.created.timestamp(),
            machine.instance_id,
        )

    return sorted(machines.there, key=order)


def _remove(
    plane: ControlPlane,
    pool: NodePoolState,
    candidates: Sequence[MachineState],
    most: int,
    outlook: PoolObservation,
    reason: str,
) -> Decision:
    """The first of the candidates whose drain was not given up a short while ago."""
    waits = wait_for_uncertain(plane, candidates)
    candidates = [machine for machine in candidates if machine.is_confirmed]
    if waits is not None and not candidates:
        return waits
    stuck = {machine.instance_id: left_alone(plane, machine, outlook) for machine in candidates}
    going = [machine for machine in candidates if stuck[machine.instance_id] is None][:most]
    if going:
        return _workload_unknown(plane, pool, going) or _removal(pool, going, reason)
    until, why, machine = min(
        ((*found, each) for each in candidates if (found := stuck[each.instance_id]) is not None),
        key=lambda found: found[0],
    )
    if find_refusal(why) is not None:
        prefix = f"{machine.instance_id} of pool {pool.name} stays until {until:%H:%M:%S} UTC: "
        condition = REQUEST_REFUSED if is_undeletable(plane, machine, outlook) else "DrainBlocked"
        return Wait(reason=describe_failure(prefix, why), until=until, condition=condition)
    words = f"{reason}, but {machine.instance_id} stays: {why or 'its drain was given up'}; next try at"
    condition = "NotDeletable" if is_undeletable(plane, machine, outlook) else "DrainBlocked"
    return Wait(reason=f"{words} {until:%H:%M:%S} UTC", until=until, condition=condition)


def _workload_unknown(plane: ControlPlane, pool: NodePoolState, going: Sequence[MachineState]) -> Wait | None:
    """The wait while it cannot be read what these machines run, or what protects it."""
    unreadable = plane.observation.unreadable
    read = next((read.value for read in (ApiRead.PODS, ApiRead.BUDGETS) if read.value in unreadable), None)
    if read is None or not any(machine.node_name in plane.nodes for machine in going):
        return None
    prefix = f"pool {pool.name} does not shrink while {read} cannot be read: "
    return Wait(reason=describe_failure(prefix, unreadable[read]), condition="WorkloadUnreadable")


def _removal(
    pool: NodePoolState, going: Sequence[MachineState], reason: str, desired: int | None = None
) -> Act:
    ids = tuple(machine.instance_id for machine in going)
    return Act(
        step=StepKind.SHRINK_POOL,
        target=Target(node_pool=pool.name, instance_ids=ids, desired=desired),
        reason=reason,
        group=pool_group(pool.name),
    )


def _resized(
    plane: ControlPlane, pool: NodePoolState, outlook: PoolObservation
) -> tuple[NodePoolState, Act | Wait | Settled]:
    """The pool with the size to work towards, and the write of the autoscaler's new number if one is due.

    A verdict that names machines to remove is left to `_autoscale`. The write does not wait for the pool to
    have its present number: that may never come.
    """
    verdict, bounds = outlook.scale, pool.spec.autoscaling
    if bounds is None:
        return pool, Settled()
    if verdict is None:
        # Nothing corrects a number above max then, and machines bought for it would be removed again.
        most = max(bounds.max, len(pool_machines(plane, pool.name).there))
        return pool.model_copy(update={"desired": min(pool.desired, most)}), Settled()
    number = pool.desired if verdict.remove else verdict.desired
    if contested_until(plane, pool) is not None:
        return pool.model_copy(update={"desired": number}), Settled()
    if (paused := step_pause(plane, pool.name, StepKind.SET_DESIRED)) is not None:
        return pool.model_copy(update={"desired": min(number, pool.desired)}), paused
    if number == pool.desired:
        return pool, Settled()
    return pool, Act(
        step=StepKind.SET_DESIRED,
        target=Target(node_pool=pool.name, desired=number),
        reason=verdict.reason,
        group=pool_group(pool.name),
    )


def _uncordon(plane: ControlPlane, pool: NodePoolState, machines: PoolMachines) -> Decision:
    """Uncordon a machine that an interrupted step was going to remove, and that is needed again. A cordon set
    by a person or by healing stays. Healing also retries an uncordon that failed."""
    if len(machines.there) > pool.desired:
        return Settled()

    def is_left(machine: MachineState) -> bool:
        healing = plane.is_left_cordoned(machine.instance_id)
        return plane.nodes[machine.node_name].cordoned_by_wdrip and not healing

    machine = next(filter(is_left, machines.ready), None)
    if machine is None:
        return Settled()
    return Act(
        step=StepKind.UNCORDON,
        target=Target(instance_id=machine.instance_id, node_name=machine.node_name, node_pool=pool.name),
        reason=f"{machine.node_name} no longer has to be removed",
        group=pool_group(pool.name),
    )


def _autoscale(
    plane: ControlPlane, pool: NodePoolState, machines: PoolMachines, outlook: PoolObservation
) -> Decision:
    """The machines that the autoscaler removes from a pool that has its desired number."""
    verdict = outlook.scale
    writable = step_pause(plane, pool.name, StepKind.SET_DESIRED) is None
    if verdict is not None and pool.spec.autoscaling is not None and writable:
        named = frozenset(verdict.remove)
        going = [machine for machine in machines.there if machine.node_name in named]
        if going and len(going) == len(machines.there) - verdict.desired:
            return _removal(pool, going[:MAX_LAUNCHES], verdict.reason, verdict.desired)
    unhealthy = [machine for machine in machines.unhealthy if machine.is_confirmed]
    if unhealthy:
        disrupted = (plane.disrupted_zones.get(machine.zone_id) for machine in unhealthy)
        if why := next(filter(None, disrupted), None):
            return Wait(reason=why, condition=BRAKED)
        reason = f"{describe_machines(unhealthy)} is not Ready; healing handles it"
        node = plane.nodes.get(unhealthy[0].node_name)
        if node is not None and node.deleted is not None and node.is_ready:
            reason = (
                f"{node.name} is replaced once finalizer {abbreviate_list(node.finalizers)} releases its Node"
            )
        return Wait(reason=reason, condition="NotReady")
    return Settled()


def _unclaimed(plane: ControlPlane) -> Decision:
    """Machines of a pool that does not exist. They are reported, not deleted: a recovery may bring the pool's
    object back, and deleted machines would be lost with their work."""
    observation = plane.observation
    nobodys = wait_for_uncertain(plane, [each for each in observation.machines if not each.role])
    if nobodys is not None:
        return nobodys
    known = {pool.name for pool in observation.node_pools or ()}
    unclaimed = [each for each in observation.machines if each.node_pool and each.node_pool not in known]
    if not unclaimed:
        return Settled()
    pools = ", ".join(sorted({machine.node_pool for machine in unclaimed}))
    return Wait(
        reason=f"{describe_machines(unclaimed)} carry the tag of {pools}, which does not exist; apply such a NodePool "
        "to keep them; to remove them, delete it afterwards",
        condition=STRAY_MACHINES,
    )


def _untouched(trouble: str) -> Wait:
    return Wait(reason=f"{trouble}; no machine is touched", condition="DefinitionDeleted")


def _wait_for(joining: Sequence[MachineState]) -> Wait:
    until = min(machine.created for machine in joining) + JOIN_DEADLINE
    words = f"{describe_machines(joining)} must be Ready by {until:%H:%M:%S} UTC, else replaced"
    return Wait(reason=words, until=until, condition="Joining")
