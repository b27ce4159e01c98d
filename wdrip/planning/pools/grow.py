"""Growing a pool: in parallel batches, spread evenly over the zones, with a backoff after failed launches."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import timedelta

from wdrip.models.api.conditions import Reason
from wdrip.models.observation.cluster import MachineState
from wdrip.models.reconcile.attempt import RETAINED_EMPTY_BATCHES
from wdrip.models.reconcile.decision import Act, Decision, Launch, Target, Wait, first_of
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.topology import describe_machines
from wdrip.planning.pools.backoff import (
    MAX_IDENTICAL_FAILURES,
    LaunchFailures,
    find_launch_failures,
    find_vacated_zones,
)
from wdrip.planning.pools.budget import count_free
from wdrip.planning.pools.context import PoolContext
from wdrip.planning.pools.machines import has_launch_ended, join_deadline
from wdrip.planning.pools.spec import zones_for

MAX_LAUNCHES = 10
"""How many machines start in parallel, across all pools: ECS throttles RunInstances, and each machine puts
load on the package download and the API server."""

_SOLD_OUT_FOR = timedelta(minutes=10)
"""How long a failed launch in a volume's zone lets a pool that lacks machines buy them in other zones."""


def plan_growth(context: PoolContext, replaced: Sequence[MachineState] = ()) -> Decision:
    """Launch the missing machines, and continue the joins that were interrupted.

    replaced: the machines for which the new ones are launched.
    """
    plane, pool, machines = context.plane, context.pool, context.machines
    if refusal := context.refusal:
        return Wait(message=refusal, reason_code=Reason.REFUSED)
    failures = find_launch_failures(pool.name, plane.memory, context.facts.spec_changed)
    if wait := _launch_backoff(context, failures):
        return wait
    interrupted = find_interrupted(context)
    max_parallel = 1 if failures.identical >= MAX_IDENTICAL_FAILURES else MAX_LAUNCHES
    free_slots = max_parallel - len(machines.joining)
    if free_slots <= 0 and not interrupted:
        return wait_for_joins(context)
    missing = min(pool.desired - len(machines.active), max(free_slots, 0))
    new = _place_replacements(context, replaced[:missing]) if replaced else _place_launches(context, missing)
    due, waits = _apply_zonal_backoffs(context, new)
    launches = [*_resume_launches(pool.name, interrupted), *due]
    if waits and not launches:
        return first_of(waits)
    reason = f"pool {pool.name} has {len(machines.active)} of {pool.desired} machines"
    if interrupted:
        reason += f"; the launch of {describe_machines(interrupted)} was interrupted"
    return _launch(context, launches, reason)


def launch_replacements(context: PoolContext, machines: Sequence[MachineState], reason: str) -> Decision:
    """Launch replacements above the pool's size, for as many of these machines as the budget allows."""
    machines = machines[: count_free(context)]
    larger = context.with_size(len(context.machines.active) + len(machines))
    decision = plan_growth(replace(larger, scaling=None), machines)
    return decision.model_copy(update={"reason": reason}) if isinstance(decision, Act) else decision


def launch_for_disks(context: PoolContext) -> Act | Wait | None:
    """Launch a machine above the pool's size, in the zone of a pending pod's volume. See `disk_zones.py`."""
    name, facts, memory = context.pool.name, context.facts, context.plane.memory
    waits = []
    for disk in facts.disk_waits if count_free(context) else ():
        reason = f"pod {disk.pod} needs a machine of pool {name} in {disk.zone}, where its volume is"
        if not facts.spare_nodes:
            message = (
                f"{reason}, but no other machine can be removed for it: {facts.why_none_is_spare}; "
                f"raise {context.size_field}"
            )
            return Wait(message=message, reason_code=Reason.DISK_ZONE_MISSING)
        if context.refusal:
            return Wait(message=context.refusal, reason_code=Reason.REFUSED)
        failures = (find_launch_failures(name, memory, facts.spec_changed, zone) for zone in ("", disk.zone))
        backoff = next(filter(None, (_launch_backoff(context, failed) for failed in failures)), None)
        if backoff is None:
            return _launch(context, [Launch(node_pool=name, zone_id=disk.zone, only_here=True)], reason)
        message = f"{reason}; {backoff.message}"
        waits.append(Wait(message=message, until=backoff.until, reason_code=Reason.DISK_ZONE_MISSING))
    return min(waits, key=lambda wait: wait.until or context.plane.at, default=None)


def resume_joins(context: PoolContext, machines: Sequence[MachineState], reason: str) -> Act:
    return _launch(context, _resume_launches(context.pool.name, machines), reason)


def find_interrupted(context: PoolContext) -> list[MachineState]:
    """Return the joining machines whose step was interrupted. No step runs during planning."""
    return [machine for machine in context.machines.joining if not has_launch_ended(context.plane, machine)]


def wait_for_joins(context: PoolContext) -> Wait:
    joining = context.machines.joining
    until = min(join_deadline(context.plane, machine) for machine in joining)
    message = f"{describe_machines(joining)} must be Ready by {until:%H:%M:%S} UTC, or will be replaced"
    return Wait(message=message, until=until, reason_code=Reason.JOINING)


def _launch_backoff(context: PoolContext, failures: LaunchFailures) -> Wait | None:
    """Return the backoff after failed launches; None if the next one is due."""
    if (until := failures.retry_at) is None or context.plane.at >= until:
        return None
    count = f"{failures.batches}{' or more' if failures.batches >= RETAINED_EMPTY_BATCHES else ''}"
    message = (
        f"{count} launches failed in a row, last error: "
        f"{failures.message or 'no reason was given'}; next try at {until:%H:%M:%S} UTC"
        f"{', or when the spec changes' if failures.identical >= MAX_IDENTICAL_FAILURES else ''}"
    )
    reason_code = Reason.QUOTA_EXCEEDED if failures.over_quota else Reason.LAUNCH_FAILED
    return Wait(message=message, until=until, reason_code=reason_code)


def _apply_zonal_backoffs(
    context: PoolContext, launches: Sequence[Launch]
) -> tuple[list[Launch], list[Wait]]:
    """Hold back the launches that need a zone in backoff. Return the others, and the wait of each zone."""
    required_zones = {launch.zone_id for launch in launches if launch.only_here}
    if context.scaling:
        # The autoscaler has its own backoff for the zones that it requires.
        required_zones -= set(context.scaling.required_zones)
    memory, since = context.plane.memory, context.facts.spec_changed
    waits: dict[str, Wait] = {}
    for zone in sorted(required_zones):
        if wait := _launch_backoff(context, find_launch_failures(context.pool.name, memory, since, zone)):
            waits[zone] = wait
    due = [launch for launch in launches if not (launch.only_here and launch.zone_id in waits)]
    return due, list(waits.values())


def _place_launches(context: PoolContext, number: int) -> list[Launch]:
    """Choose the zones of new machines: first those that pods need, then the emptiest."""
    name = context.pool.name
    zones, healthy = _list_zones(context)
    needed = list(context.scaling.required_zones if context.scaling else ())
    # Add the zones of removed machines, unless the autoscaler already asks for a machine there.
    needed += (Counter(find_vacated_zones(name, context.plane.memory)) - Counter(needed)).elements()
    for_disks = (Counter(disk.zone for disk in context.facts.disk_waits) - Counter(needed)).elements()
    launches = [
        *(Launch(node_pool=name, zone_id=zone, only_here=True) for zone in needed if zone in zones),
        # While a volume's zone is sold out, a machine elsewhere at least runs the other pods.
        *(
            Launch(node_pool=name, zone_id=zone, only_here=not _is_sold_out(context, zone))
            for zone in for_disks
        ),
    ][:number]
    count = Counter(machine.zone_id for machine in context.machines.active)
    count.update(launch.zone_id for launch in launches)
    spread = _spread_over_zones(_prefer_reclaimed_zones(context, healthy), count, number - len(launches))
    return [*launches, *(Launch(node_pool=name, zone_id=zone) for zone in spread)]


def _is_sold_out(context: PoolContext, zone: str) -> bool:
    failures = find_launch_failures(context.pool.name, context.plane.memory, context.facts.spec_changed, zone)
    return failures.last is not None and context.plane.at < failures.last + _SOLD_OUT_FOR


def _prefer_reclaimed_zones(context: PoolContext, zones: Sequence[str]) -> list[str]:
    """Put first the zones in which the pool has last lost a spot instance: pods may have volumes there."""
    existing = {machine.instance_id for machine in context.machines.all}
    last_seen = {
        known.zone_id: known.seen.timestamp()
        for instance_id, known in sorted(context.plane.memory.machines.items(), key=lambda item: item[1].seen)
        if known.spot and known.node_pool == context.pool.name and instance_id not in existing
    }
    return sorted(zones, key=lambda zone: -last_seen.get(zone, 0))


def _place_replacements(context: PoolContext, machines: Sequence[MachineState]) -> list[Launch]:
    """Choose each replacement's zone. Prefer the old machine's zone, and require it for zonal volumes."""
    zones, healthy = _list_zones(context)
    count = Counter(machine.zone_id for machine in context.machines.active)
    launches = []
    for machine in machines:
        needs_zone = context.plane.node_data(machine).zonal and machine.zone_id in zones
        keeps_zone = needs_zone or machine.zone_id in healthy
        zone = machine.zone_id if keeps_zone else _spread_over_zones(healthy, count, 1)[0]
        count[zone] += 1
        launches.append(
            Launch(
                node_pool=context.pool.name, zone_id=zone, only_here=needs_zone, replaces=machine.instance_id
            )
        )
    return launches


def _list_zones(context: PoolContext) -> tuple[Sequence[str], Sequence[str]]:
    """Return the pool's zones and its undisrupted zones. If all are disrupted, return all for both."""
    zones = zones_for(context.pool.spec, context.cluster_zones)
    return zones, [zone for zone in zones if zone not in context.plane.disrupted_zones] or zones


def _launch(context: PoolContext, launches: Sequence[Launch], reason: str) -> Act:
    update = {"rollout": context.rollout.is_active}
    batch = tuple(launch.model_copy(update=update) for launch in launches[:MAX_LAUNCHES])
    return context.act(StepKind.GROW_POOLS, Target(launches=batch), reason)


def _resume_launches(pool: str, machines: Sequence[MachineState]) -> tuple[Launch, ...]:
    return tuple(
        Launch(node_pool=pool, zone_id=machine.zone_id, instance_id=machine.instance_id)
        for machine in machines
    )


def _spread_over_zones(zones: Sequence[str], existing: Mapping[str, int], number: int) -> list[str]:
    """Choose a zone for each new machine: the one with the fewest machines, or the first of several."""
    count = Counter(existing)
    chosen = []
    for _ in range(number):
        zone = min(zones, key=count.__getitem__)
        count[zone] += 1
        chosen.append(zone)
    return chosen
