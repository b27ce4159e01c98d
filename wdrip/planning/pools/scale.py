"""What a node pool needs next: to grow, to shrink, to replace failed machines, or nothing.

* The pool's machines are those with its tag, and those known to have had it. A machine's Node shows whether
  it works.
* A machine whose launch or join failed, or that has no Node when `JOIN_DEADLINE` has passed, is replaced. One
  that had a Node before, or is older than the memory, is left to healing (restart, reboot, …) and counts as
  existing. One whose growth was interrupted is continued by the next growth.
* A pool grows in parallel batches, spread evenly over the zones. When launches keep failing, the pauses grow.
* Shrinking removes broken machines first, then empty ones, then the newest. A machine whose drain was given
  up is left alone for a while; another is removed instead. No other is removed in place of one that could
  not be deleted: what rejects that, e.g. a missing permission, mostly rejects the next one, too, and each
  would be drained for nothing.
* A pool whose definition is being deleted was not deleted by anybody: its machines stay
  (planning/definitions.py).
* Every pass decides again, so a number that changes meanwhile needs no special handling: `still_to_go` checks
  once more before each machine is deleted.

Masters come first: the caller puts their decisions before these (`decision.first_of`).
"""

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta

from wdrip.models.decision import (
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
from wdrip.models.members import Health
from wdrip.models.memory import Attempt, Memory, Outcome, pool_group
from wdrip.models.node_pool import NodePoolSpec
from wdrip.models.observation import MachineState, NodePoolState
from wdrip.models.workload import NodeLoad, PoolOutlook
from wdrip.planning.brakes import BRAKE, BRAKED, is_braked
from wdrip.planning.control_plane import ControlPlane
from wdrip.planning.definitions import pools_trouble
from wdrip.planning.evidence import spared, unsure
from wdrip.planning.pools.spec import name_problems, spec_problems
from wdrip.planning.symptoms import JOIN_DEADLINE
from wdrip.planning.topology import some_of

MOST_LAUNCHES = 10
"""Machines that start in parallel, over all pools: ECS throttles RunInstances, and all of them load the
package download and the API server."""

MOST_REMOVALS = 5
"""Machines that are drained in parallel: evicted pods need new places at once."""

FIRST_PAUSE = timedelta(minutes=1)
LONGEST_PAUSE = timedelta(minutes=30)
"""Launches that keep failing wait 1, 2, 4, … minutes. The first failure is retried at once."""

PAUSE_AFTER_STUCK_DRAIN = timedelta(minutes=30)
"""How long a machine whose drain was given up, or whose deletion was rejected, is left alone."""

LEFT_OUT_FOR = timedelta(minutes=5)
"""How long the autoscaler prefers other pools to one whose launches failed twice in a row; it doubles up to
LONGEST_PAUSE. As `--initial-node-group-backoff-duration` of Kubernetes' own."""

SAME_FAILURES = 6
"""How many batches of machines may fail for the same reason in a row. Then only one machine is tried now and
then, until the spec changes: each of them costs money, and the next one would most likely fail as well."""

PAUSE_AFTER_SAME_FAILURES = timedelta(hours=6)

DOUBLINGS = 4
"""How often that pause doubles while deleting the machine is rejected again and again: up to 8 hours."""


@dataclass(frozen=True)
class PoolMachines:
    """The machines of one pool, by state."""

    ready: tuple[MachineState, ...] = ()
    joining: tuple[MachineState, ...] = ()
    """Starting: they have no Ready Node yet."""
    unhealthy: tuple[MachineState, ...] = ()
    """They were Ready or have a Node, and are not Ready now: healing handles them."""
    failed: tuple[MachineState, ...] = ()
    """They did not become Ready in time, or reported a failure."""

    @property
    def there(self) -> tuple[MachineState, ...]:
        """Those that count towards the desired number."""
        return (*self.ready, *self.joining, *self.unhealthy)

    @property
    def certain(self) -> tuple[MachineState, ...]:
        """Those of them that are known to exist: none is removed because there is one that may be gone."""
        return tuple(each for each in self.there if each.sure)

    @property
    def all(self) -> tuple[MachineState, ...]:
        """Every machine that costs money."""
        return (*self.there, *self.failed)


def pool_machines(plane: ControlPlane, pool: str) -> PoolMachines:
    """The pool's machines. The observation must have Nodes."""
    found: dict[str, list[MachineState]] = {"ready": [], "joining": [], "unhealthy": [], "failed": []}
    for machine in plane.machines_of.get(pool, ()):
        found[_state(plane, machine)].append(machine)
    return PoolMachines(**{state: tuple(machines) for state, machines in found.items()})


def plan_pools(
    plane: ControlPlane, outlooks: Mapping[str, PoolOutlook], cluster_zones: Sequence[str]
) -> Decision:
    """The next step for all pools: at most one, in the order of their names.

    When the step is growth, other pools that must grow do so in the same step. A pool that must wait delays
    no other. outlooks: by name of the pool; without one, nothing is known of the pool's workload.
    cluster_zones: those with a vSwitch.
    """
    observation = plane.observation
    trouble = pools_trouble(plane)
    if trouble:
        return _untouched(trouble)
    if observation.node_pools is None:
        return Wait(reason="the node pools cannot be read", condition="ApiUnreachable")
    pools = sorted(observation.node_pools, key=lambda each: each.name)
    decisions = [
        spared(plane, plan_pool(plane, pool, outlooks.get(pool.name, PoolOutlook()), cluster_zones))
        for pool in pools
    ]
    first = first_of([*decisions, _unclaimed(plane)])
    if isinstance(first, Act) and first.step is StepKind.GROW_POOLS:
        grows = [each for each in decisions if isinstance(each, Act) and each.step is StepKind.GROW_POOLS]
        return _together(grows)
    return first


def plan_pool(
    plane: ControlPlane, pool: NodePoolState, outlook: PoolOutlook, cluster_zones: Sequence[str]
) -> Decision:
    """The next step for one pool, as if it were alone."""
    if not plane.answers:
        return Wait(
            reason="the API server does not answer, so nothing is known of the pool's Nodes",
            condition="ApiUnreachable",
        )
    trouble = pools_trouble(plane, pool)
    if trouble:
        return _untouched(trouble)
    machines = pool_machines(plane, pool.name)
    if pool.deleting:
        return _delete(plane, pool, machines, outlook)
    problems = (
        *name_problems(pool.name),
        *spec_problems(pool.spec, tuple(cluster_zones), plane.config.kubernetes.version),
    )
    if problems:
        return Wait(reason=" | ".join(map(str, problems)), condition=REFUSED)
    decision = (
        _autoscaled_number(pool, outlook)
        or _uncordon(plane, pool, machines)
        or _towards_desired(plane, pool, machines, outlook, cluster_zones)
    )
    waits = unsure(plane, machines.all) if isinstance(decision, Settled) else None
    return waits or decision


def still_to_go(plane: ControlPlane, pool: str, planned: Sequence[str]) -> tuple[str, ...]:
    """Which instances of a running SHRINK_POOL must still be removed, judged by a fresh observation.

    Called before each machine is deleted: a person may have raised the number during a long drain. Machines
    that may stay are uncordoned. When nothing can be read, none is removed.
    """
    state = next((each for each in plane.observation.node_pools or () if each.name == pool), None)
    if state is None or plane.observation.nodes is None or pools_trouble(plane, state):
        return ()
    machines = pool_machines(plane, pool)
    failed = [machine.instance_id for machine in machines.failed]
    there = {machine.instance_id for machine in machines.there}
    excess = len(there) if state.deleting else max(0, len(machines.certain) - state.desired)
    due = [instance_id for instance_id in planned if instance_id in there][:excess]
    return tuple(instance_id for instance_id in planned if instance_id in failed or instance_id in due)


def zones_for(spec: NodePoolSpec, cluster_zones: Sequence[str]) -> tuple[str, ...]:
    """The zones over which a pool is spread: its own, else those of the cluster."""
    return tuple(dict.fromkeys(spec.infra.zones)) or tuple(cluster_zones)


@dataclass(frozen=True)
class LaunchFailures:
    """The batches of launches that failed since one succeeded.

    A batch counts once, however many of its machines failed: they mostly fail for the same reason."""

    batches: int = 0
    last: datetime | None = None
    why: str = ""
    """Of the last one."""
    alike: int = 0
    """How many of the latest brought machines that all failed for the same reason. Launches that bring none,
    e.g. without stock, cost nothing and are not counted."""
    over_quota: bool = False
    """Whether the last one failed because the account's quota is used up."""

    @property
    def retry_at(self) -> datetime | None:
        """When the next launch may be tried; None: at once."""
        if self.last is None or self.batches <= 1:
            return None
        if self.alike >= SAME_FAILURES:
            return self.last + PAUSE_AFTER_SAME_FAILURES
        pause: timedelta = FIRST_PAUSE * 2 ** min(self.batches - 2, 10)
        return self.last + min(pause, LONGEST_PAUSE)


def why_unavailable(plane: ControlPlane, pool: NodePoolState, outlook: PoolOutlook) -> str:
    """Why the pool gets no machines at present, so that pods must look to other pools; empty when it does."""
    if outlook.refusal:
        return outlook.refusal
    return _why_left_out(launch_failures(pool.name, plane.memory, outlook.changed), plane.at)


def why_closed(plane: ControlPlane, pool: NodePoolState, outlook: PoolOutlook, zone: str) -> str:
    """Why pods that can go only to this zone get no machine of the pool at present; empty when they do."""
    return _why_left_out(launch_failures(pool.name, plane.memory, outlook.changed, zone), plane.at)


def why_not_coming(plane: ControlPlane, pool: NodePoolState) -> str:
    """Why some machines that the pool should have do not come: they would have helped in one zone only.
    Empty when they do, and once the number was written again."""
    steps = StepKind.GROW_POOLS, StepKind.SET_DESIRED
    own = [each for each in plane.memory.attempts if each.group == pool_group(pool.name)]
    own = [each for each in own if each.step in steps]
    last = max((each.started for each in own), default=None)
    return next((each.detail for each in own if each.only_in and each.started == last), "")


def _why_left_out(failures: LaunchFailures, now: datetime) -> str:
    if failures.last is None or failures.retry_at is None:
        return ""
    pause: timedelta = LEFT_OUT_FOR * 2 ** min(failures.batches - 2, 10)
    until = max(failures.retry_at, failures.last + min(pause, LONGEST_PAUSE))
    if now >= until:
        return ""
    return f"its launches fail until {until:%H:%M:%S} UTC at least: {failures.why or 'no reason was given'}"


def launch_failures(pool: str, memory: Memory, since: datetime | None, zone: str = "") -> LaunchFailures:
    """Those of a pool; with a zone those of machines that could come only there.

    since: when its spec changed; failures before that do not count."""
    attempts = [
        each
        for each in memory.attempts
        if each.group == pool_group(pool)
        and each.step is StepKind.GROW_POOLS
        and (since is None or each.finished > since)
    ]
    good = [
        each
        for each in attempts
        if each.outcome is Outcome.DONE and (not zone or _zone_of(memory, each.subject) == zone)
    ]
    last_good = max((each.started for each in good), default=None)
    bad = [
        each
        for each in attempts
        if each.outcome is Outcome.FAILED
        and each.only_in == zone
        and (last_good is None or each.started > last_good)
    ]
    if not bad:
        return LaunchFailures()
    last = max(bad, key=lambda each: each.finished)
    batches = {each.started: each for each in sorted(bad, key=lambda each: each.finished)}
    same = [_kind_of_failure(each) for _, each in sorted(batches.items(), reverse=True)]
    alike = next((number for number, kind in enumerate(same) if not kind or kind != same[0]), len(same))
    return LaunchFailures(len(batches), last.finished, last.detail, alike, last.over_quota)


def _zone_of(memory: Memory, instance_id: str) -> str:
    known = memory.machines.get(instance_id)
    return known.zone_id if known is not None else ""


def _kind_of_failure(attempt: Attempt) -> str:
    """Why a machine failed, without what differs from one to the next (ids, addresses, times); empty when
    there was no machine."""
    if not attempt.subject.startswith("i-"):
        return ""
    return re.sub(r"\S*\d\S*", "#", attempt.detail) or "#"


def _state(plane: ControlPlane, machine: MachineState) -> str:
    node = plane.nodes.get(machine.node_name)
    if node is not None and node.ready is Health.HEALTHY:
        return "ready"
    if not machine.sure:
        # It counts as existing, but is not judged.
        return "unhealthy"
    growth = plane.memory.last(machine.instance_id, StepKind.GROW_POOLS)
    launched_badly = growth is not None and growth.outcome is Outcome.FAILED
    overdue = plane.at >= machine.created + JOIN_DEADLINE
    if node is None:
        if machine.instance_id in plane.memory.joined:
            return "unhealthy"
        return "failed" if launched_badly or overdue else "joining"
    if growth is None:
        return "unhealthy" if overdue else "joining"
    # Once its Ready condition has changed after the launch, the launch no longer describes its state.
    unchanged = node.ready_changed is None or node.ready_changed <= growth.finished
    return "failed" if launched_badly and unchanged else "unhealthy"


def _towards_desired(
    plane: ControlPlane,
    pool: NodePoolState,
    machines: PoolMachines,
    outlook: PoolOutlook,
    cluster_zones: Sequence[str],
) -> Decision:
    removable = [each for each in machines.failed if left_alone(plane, each, outlook) is None]
    had_node = [each for each in removable if each.instance_id in plane.memory.joined]
    braked = is_braked(len(had_node), len(machines.all))
    if braked:
        removable = [each for each in removable if each not in had_node]
    if removable:
        return _replace(pool, removable)
    if braked:
        return _braked(had_node, machines, plane.at)
    if len(machines.there) <= pool.desired and _interrupted(plane, machines):
        return _grow(plane, pool, machines, outlook, cluster_zones)
    if len(machines.there) == pool.desired:
        return _wait_for(machines.joining) if machines.joining else _autoscale(plane, pool, machines, outlook)
    if len(machines.there) > pool.desired:
        held = unsure(plane, machines.there) if len(machines.certain) <= pool.desired else None
        return held or _shrink(plane, pool, machines, outlook)
    gone = plane.gone_just_now(pool.name) or plane.brake_on_gone(pool.name)
    return gone or _grow(plane, pool, machines, outlook, cluster_zones)


def _delete(
    plane: ControlPlane, pool: NodePoolState, machines: PoolMachines, outlook: PoolOutlook
) -> Decision:
    if not machines.all:
        return Act(
            step=StepKind.RELEASE_POOL,
            target=Target(node_pool=pool.name),
            reason=f"pool {pool.name} is deleted and has no machines left",
            group=pool_group(pool.name),
        )
    candidates = [*machines.failed, *_by_dispensability(plane, machines, outlook)]
    return _remove(plane, pool, candidates, MOST_REMOVALS, outlook, f"pool {pool.name} is deleted")


def _replace(pool: NodePoolState, failed: Sequence[MachineState]) -> Act:
    """Failed machines are removed before others are launched, so that a pool never costs more than it
    should."""
    gone = failed[:MOST_LAUNCHES]
    minutes = JOIN_DEADLINE.total_seconds() / 60
    return _removal(
        pool,
        gone,
        f"{some_of(gone)} failed, or had no Node {minutes:g} minutes after the start; being replaced",
    )


def _braked(had_node: Sequence[MachineState], machines: PoolMachines, now: datetime) -> Wait:
    return Wait(
        reason=f"{len(had_node)} of {len(machines.all)} machines failed at once, more than {BRAKE:.0%}: "
        f"{some_of(had_node)} had Nodes and are not replaced; `kubectl delete node` replaces a single one",
        until=now + timedelta(minutes=1),
        condition=BRAKED,
    )


def _grow(
    plane: ControlPlane,
    pool: NodePoolState,
    machines: PoolMachines,
    outlook: PoolOutlook,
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
    room = (1 if failures.alike >= SAME_FAILURES else MOST_LAUNCHES) - len(machines.joining)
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
        reason += f"; the growth that brought {some_of(interrupted)} was interrupted"
    return Act(
        step=StepKind.GROW_POOLS,
        target=Target(launches=tuple(launches[:MOST_LAUNCHES])),
        reason=reason,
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
    plane: ControlPlane, pool: NodePoolState, machines: PoolMachines, outlook: PoolOutlook
) -> Decision:
    excess = len(machines.certain) - pool.desired
    reason = f"pool {pool.name} has {len(machines.there)} machines, {pool.desired} wanted"
    candidates = _by_dispensability(plane, machines, outlook)
    kept = [each for each in candidates if _is_kept(plane, each, outlook)]
    most = min(max(0, excess - len(kept)), MOST_REMOVALS)
    return _remove(plane, pool, candidates, most, outlook, reason)


def _by_dispensability(
    plane: ControlPlane, machines: PoolMachines, outlook: PoolOutlook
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
    outlook: PoolOutlook,
    reason: str,
) -> Decision:
    """The first of the candidates whose drain was not given up a short while ago."""
    waits = unsure(plane, candidates)
    candidates = [machine for machine in candidates if machine.sure]
    if waits is not None and not candidates:
        return waits
    stuck = {machine.instance_id: left_alone(plane, machine, outlook) for machine in candidates}
    going = [machine for machine in candidates if stuck[machine.instance_id] is None][:most]
    if going:
        return _removal(pool, going, reason)
    until, why, machine = min(
        ((*found, each) for each in candidates if (found := stuck[each.instance_id]) is not None),
        key=lambda found: found[0],
    )
    words = f"{reason}, but {machine.instance_id} stays: {why or 'its drain was given up'}; next try at"
    condition = "NotDeletable" if _is_kept(plane, machine, outlook) else "DrainBlocked"
    return Wait(reason=f"{words} {until:%H:%M:%S} UTC", until=until, condition=condition)


def left_alone(
    plane: ControlPlane, machine: MachineState, outlook: PoolOutlook
) -> tuple[datetime, str] | None:
    """Until when, and why, the machine is left alone; None when it may be tried: also after the spec
    changed."""
    last = plane.memory.last(machine.instance_id, StepKind.SHRINK_POOL)
    if last is None or last.outcome is Outcome.DONE:
        return None
    if outlook.changed is not None and last.finished <= outlook.changed:
        return None
    # Each try drains the machine again: those that cannot succeed become rare.
    rejections = sum(each.not_deletable and each.subject == last.subject for each in plane.memory.attempts)
    until = last.finished + PAUSE_AFTER_STUCK_DRAIN * 2 ** min(max(0, rejections - 1), DOUBLINGS)
    return (until, last.detail) if plane.at < until else None


def failed_removals(memory: Memory) -> frozenset[str]:
    """The instance ids of all machines that may be `left_alone`."""
    removals = (each for each in memory.attempts if each.step is StepKind.SHRINK_POOL)
    return frozenset(each.subject for each in removals if each.outcome is not Outcome.DONE)


def _is_kept(plane: ControlPlane, machine: MachineState, outlook: PoolOutlook) -> bool:
    """Whether deleting it was rejected a short while ago."""
    last = plane.memory.last(machine.instance_id, StepKind.SHRINK_POOL)
    return last is not None and last.not_deletable and left_alone(plane, machine, outlook) is not None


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


def _autoscaled_number(pool: NodePoolState, outlook: PoolOutlook) -> Act | None:
    """The autoscaler's change of the desired number, unless it names the machines to remove. It does not wait
    for the pool to have the present number: that may never come."""
    verdict = outlook.scale
    if verdict is None or pool.spec.autoscaling is None or verdict.remove or verdict.desired == pool.desired:
        return None
    return Act(
        step=StepKind.SET_DESIRED,
        target=Target(node_pool=pool.name, desired=verdict.desired),
        reason=verdict.reason,
        group=pool_group(pool.name),
    )


def _uncordon(plane: ControlPlane, pool: NodePoolState, machines: PoolMachines) -> Act | None:
    """Uncordon a machine that an interrupted step was going to remove, and that is needed again. A cordon set
    by a person or by healing stays."""
    if len(machines.there) > pool.desired:
        return None

    def is_left(machine: MachineState) -> bool:
        healing = plane.is_left_cordoned(machine.instance_id)
        return plane.nodes[machine.node_name].cordoned_by_wdrip and not healing

    machine = next(filter(is_left, machines.ready), None)
    if machine is None:
        return None
    return Act(
        step=StepKind.UNCORDON,
        target=Target(instance_id=machine.instance_id, node_name=machine.node_name, node_pool=pool.name),
        reason=f"{machine.node_name} no longer has to be removed",
        group=pool_group(pool.name),
    )


def _autoscale(
    plane: ControlPlane, pool: NodePoolState, machines: PoolMachines, outlook: PoolOutlook
) -> Decision:
    """The machines that the autoscaler removes from a pool that has its desired number."""
    verdict = outlook.scale
    if verdict is not None and pool.spec.autoscaling is not None:
        named = frozenset(verdict.remove)
        going = [machine for machine in machines.there if machine.node_name in named]
        if going and len(going) == pool.desired - verdict.desired:
            return _removal(pool, going[:MOST_LAUNCHES], verdict.reason, verdict.desired)
    unhealthy = [machine for machine in machines.unhealthy if machine.sure]
    if unhealthy:
        disrupted = (plane.disrupted_zones.get(machine.zone_id) for machine in unhealthy)
        if why := next(filter(None, disrupted), None):
            return Wait(reason=why, condition=BRAKED)
        reason = f"{some_of(unhealthy)} is not Ready; healing handles it"
        return Wait(reason=reason, condition="NotReady")
    return Settled()


def _unclaimed(plane: ControlPlane) -> Decision:
    """Machines of a pool that does not exist. They are reported, not deleted: a recovery may bring the pool's
    object back, and deleted machines would be lost with their work."""
    observation = plane.observation
    nobodys = unsure(plane, [each for each in observation.machines if not each.role])
    if nobodys is not None:
        return nobodys
    known = {pool.name for pool in observation.node_pools or ()}
    unclaimed = [each for each in observation.machines if each.node_pool and each.node_pool not in known]
    if not unclaimed:
        return Settled()
    pools = ", ".join(sorted({machine.node_pool for machine in unclaimed}))
    return Wait(
        reason=f"{some_of(unclaimed)} carry the tag of {pools}, which does not exist; apply such a NodePool "
        "to keep them; to remove them, delete it afterwards",
        condition=STRAY_MACHINES,
    )


def _untouched(trouble: str) -> Wait:
    return Wait(reason=f"{trouble}; no machine is touched", condition="DefinitionDeleted")


def _wait_for(joining: Sequence[MachineState]) -> Wait:
    until = min(machine.created for machine in joining) + JOIN_DEADLINE
    words = f"{some_of(joining)} must be Ready by {until:%H:%M:%S} UTC, else replaced"
    return Wait(reason=words, until=until, condition="Joining")


def _together(grows: Sequence[Act]) -> Act:
    """One step for all growing pools, in order when there is not room for all."""
    launches = tuple(launch for act in grows for launch in act.target.launches)[:MOST_LAUNCHES]
    served = {launch.node_pool for launch in launches}
    acts = [act for act in grows if act.target.launches[0].node_pool in served]
    if len(acts) == 1:
        return acts[0]
    return Act(
        step=StepKind.GROW_POOLS,
        target=Target(launches=launches),
        reason="; ".join(act.reason for act in acts),
    )
