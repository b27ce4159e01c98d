"""How long a pool waits after a failed launch, join, removal or write, and why."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import takewhile

from wdrip.models.api.conditions import Reason
from wdrip.models.observation.cluster import MachineState, NodePoolState
from wdrip.models.observation.pools import PoolObservation
from wdrip.models.reconcile.attempt import Attempt, Outcome, pool_group
from wdrip.models.reconcile.decision import Wait
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts import backoffs
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.pools.machines import PoolMachines, find_refused_join
from wdrip.planning.pools.spec import find_pool_problems

MAX_IDENTICAL_FAILURES = 6
"""After this many batches in a row failed for the same reason, only one machine is tried at a time."""


@dataclass(frozen=True)
class LaunchFailures:
    """The launch batches that failed since the last success.

    A batch counts once, however many of its machines failed: they mostly fail for the same reason.
    """

    batches: int = 0
    last: datetime | None = None
    message: str = ""
    """The error of the last batch."""
    identical: int = 0
    """How many of the latest batches created machines that failed for the same reason. Launches that create
    no machine, e.g. when out of stock, cost nothing and do not count."""
    over_quota: bool = False
    """True if the last batch failed because the account's quota is used up."""
    empty: bool = False
    """True if the last batch created no machine."""

    @property
    def retry_at(self) -> datetime | None:
        """When the next launch may be tried; None means now, as it does after only one failed batch."""
        if self.last is None or self.batches <= 1:
            return None
        if self.identical >= MAX_IDENTICAL_FAILURES:
            return self.last + backoffs.IDENTICAL_LAUNCH.limit
        return self.last + (backoffs.EMPTY_LAUNCH if self.empty else backoffs.LAUNCH).after(self.batches - 1)


def why_unavailable(
    plane: ControlPlane, pool: NodePoolState, facts: PoolObservation, machines: PoolMachines
) -> str:
    """Return why the pool cannot add machines now, so that other pools must; empty if it can."""
    if problems := find_pool_problems(pool, plane.config, plane.config.iaas.all_zones):
        return str(problems[0])
    if facts.refusal:
        return facts.refusal
    if refused := machines.refused:
        return _describe_refused_join("a join failed: ", plane, refused[0])
    if (wait := write_backoff(plane, pool.name, StepKind.SET_DESIRED)) is not None:
        return wait.message
    return why_zone_is_unavailable(plane, pool, facts, "")


def why_zone_is_unavailable(
    plane: ControlPlane, pool: NodePoolState, facts: PoolObservation, zone: str
) -> str:
    """Return why the autoscaler skips the pool for pods that need `zone`, or "". No zone means all pods."""
    failures = find_launch_failures(pool.name, plane.memory, facts.spec_changed, zone)
    if failures.last is None or failures.retry_at is None:
        return ""
    backoff = backoffs.AUTOSCALER_EMPTY_LAUNCH if failures.empty else backoffs.AUTOSCALER_LAUNCH
    until = max(failures.retry_at, failures.last + backoff.after(failures.batches - 1))
    if plane.at >= until:
        return ""
    error = failures.message or "no reason was given"
    return f"its launches failed; backing off until {until:%H:%M:%S} UTC: {error}"


def why_zonal_launch_failed(plane: ControlPlane, pool: NodePoolState) -> str:
    """Return the last launch's error if it was restricted to one zone. A later resize clears the error."""
    attempts = (attempt for attempt in plane.memory.attempts if attempt.group == pool_group(pool.name))
    resizes = [attempt for attempt in attempts if attempt.step in (StepKind.GROW_POOLS, StepKind.SET_DESIRED)]
    last_start = max((resize.started for resize in resizes), default=None)
    # `only_in` is set only on a launch that required one zone and failed there.
    zonal_failures = (resize for resize in resizes if resize.only_in)
    return next((failure.detail for failure in zonal_failures if failure.started == last_start), "")


def find_launch_failures(pool: str, memory: Memory, since: datetime | None, zone: str = "") -> LaunchFailures:
    """Return the pool's failures after `since`; with a zone, those of launches restricted to that zone."""
    attempts = [
        attempt
        for attempt in memory.attempts
        if attempt.group == pool_group(pool)
        and attempt.step is StepKind.GROW_POOLS
        and (since is None or attempt.finished > since)
    ]
    # Ignore machines whose join was refused, because `join_backoff` applies to them instead.
    refused_machines = {
        attempt.subject for attempt in attempts if attempt.is_about_machine and attempt.refusal
    }
    successes = [
        attempt.started
        for attempt in attempts
        if attempt.outcome is Outcome.DONE and (not zone or _zone_of(memory, attempt.subject) == zone)
    ]
    last_success = max(successes, default=None)
    failures = [
        attempt
        for attempt in attempts
        if attempt.outcome is Outcome.FAILED
        and attempt.only_in == zone
        and attempt.subject not in refused_machines
        and (last_success is None or attempt.started > last_success)
    ]
    return _summarize_batches(failures)


def _summarize_batches(failures: Sequence[Attempt]) -> LaunchFailures:
    """Count the batches of these failed launches, and how many of the latest failed with the same error."""
    if not failures:
        return LaunchFailures()
    last = max(failures, key=lambda attempt: attempt.finished)
    # The launches of a batch share their start time. The one that failed last stands for the batch.
    batches = {attempt.started: attempt for attempt in sorted(failures, key=lambda attempt: attempt.finished)}
    errors = [_fingerprint(batches[started]) for started in sorted(batches, reverse=True)]
    latest_error = errors[0]
    identical = len(list(takewhile(lambda error: error == latest_error, errors))) if latest_error else 0
    empty = all(attempt.is_empty_launch for attempt in failures if attempt.started == last.started)
    return LaunchFailures(len(batches), last.finished, last.detail, identical, last.over_quota, empty)


def find_vacated_zones(pool: str, memory: Memory) -> list[str]:
    """Return the zone of each removed machine whose replacement must still be launched in the same zone."""
    zones: list[str] = []
    for attempt in memory.attempts:
        if attempt.group != pool_group(pool) or attempt.outcome is not Outcome.DONE:
            continue
        if attempt.vacated_zone:
            zones.append(attempt.vacated_zone)
        elif attempt.step is StepKind.GROW_POOLS and (zone := _zone_of(memory, attempt.subject)) in zones:
            zones.remove(zone)  # This launch was the replacement.
    return zones


def _zone_of(memory: Memory, instance_id: str) -> str:
    known = memory.machines.get(instance_id)
    return known.zone_id if known is not None else ""


def _fingerprint(attempt: Attempt) -> str:
    """Return the fingerprint of the attempt's error; empty if the attempt created no machine."""
    return attempt.cause.fingerprint if attempt.is_about_machine else ""


def removal_backoff(
    plane: ControlPlane, machine: MachineState, facts: PoolObservation
) -> tuple[datetime, Attempt] | None:
    """Return (retry time, failed attempt) while the machine's removal is backing off; otherwise None.

    A change of the pool's spec ends the backoff.
    """
    last = plane.memory.last(machine.instance_id, StepKind.SHRINK_POOL)
    if last is None or last.outcome is Outcome.DONE:
        return None
    if facts.spec_changed is not None and last.finished <= facts.spec_changed:
        return None
    until = last.finished + _removal_delay(plane.memory, last, facts.spec_changed)
    if plane.nodes_readable and machine.node_name not in plane.nodes and not last.not_deletable:
        failures = plane.count_failures(machine.instance_id, StepKind.SHRINK_POOL)
        until = min(until, last.finished + backoffs.REMOVAL_WITHOUT_NODE.after(failures))
    return (until, last) if plane.at < until else None


def _removal_delay(memory: Memory, failed: Attempt, spec_changed: datetime | None) -> timedelta:
    """Return how long to wait after a machine's failed removal. It is shorter if nothing was drained."""
    if failed.cause.workloads or failed.cause.held:
        # The drain did not begin, because the pods fit on no other Node or local volumes were found.
        starting = failed.cause.starting
        tries = memory.tried(failed.subject, (failed.step,), spec_changed)
        alike = [one for one in tries if one.outcome is Outcome.DONE or one.cause.starting == starting]
        backoff = backoffs.STARTING_REPLICA if starting else backoffs.UNMOVABLE_PODS
        return backoff.after(_count_consecutive_failures(alike))
    rejections = sum(
        attempt.not_deletable and attempt.subject == failed.subject for attempt in memory.attempts
    )
    cordon_was_refused = failed.not_deletable and failed.refusal is not None
    return (backoffs.WRITE if cordon_was_refused else backoffs.REMOVAL).after(rejections)


def find_failed_removals(memory: Memory) -> frozenset[str]:
    """Return the instance ids of all machines for which `removal_backoff` may apply."""
    removals = (attempt for attempt in memory.attempts if attempt.step is StepKind.SHRINK_POOL)
    return frozenset(attempt.subject for attempt in removals if attempt.outcome is not Outcome.DONE)


def is_undeletable(plane: ControlPlane, machine: MachineState, facts: PoolObservation) -> bool:
    """True if deleting the machine was rejected recently."""
    last = plane.memory.last(machine.instance_id, StepKind.SHRINK_POOL)
    return last is not None and last.not_deletable and removal_backoff(plane, machine, facts) is not None


def counts_as_removal(plane: ControlPlane, machine: MachineState, facts: PoolObservation) -> bool:
    """True if the machine's removal failed recently, and no other machine may be removed in its place."""
    if is_undeletable(plane, machine, facts):
        return True
    # Without a Node, no drain is blocked. The machine may even be deleted already, while ECS still lists it.
    has_no_node = machine.is_confirmed and machine.node_name not in plane.nodes
    return has_no_node and removal_backoff(plane, machine, facts) is not None


def write_backoff(plane: ControlPlane, pool: str, step: StepKind) -> Wait | None:
    """Return the backoff after a failed write to the NodePool, if any.

    The first failure is retried at once, unless a webhook or policy rejected the write.
    """
    attempts = [attempt for attempt in plane.memory.tried("", (step,)) if attempt.group == pool_group(pool)]
    failures = _count_consecutive_failures(attempts)
    if not failures:
        return None
    last = attempts[-1]
    refused = last.refusal is not None
    until = last.finished + backoffs.WRITE.after(failures)
    if plane.at >= until or (failures == 1 and not refused):
        return None
    prefix = f"pool {pool}: {step.value} is retried at {until:%H:%M:%S} UTC: "
    reason = Reason.REQUEST_REFUSED if refused else Reason.STEP_FAILED
    return Wait(message=last.describe_failure(prefix), until=until, reason_code=reason)


def join_backoff(plane: ControlPlane, refused: Sequence[MachineState], facts: PoolObservation) -> Wait | None:
    """Return the wait before refused joins are retried; None if they are due.

    A change of the spec ends the wait, because its labels or taints may be what was refused.
    """
    if not refused:
        return None
    joins_per_machine = [
        plane.memory.tried(machine.instance_id, (StepKind.GROW_POOLS,)) for machine in refused
    ]
    # The machine that was tried most recently decides the backoff for all of them.
    joins = max(filter(None, joins_per_machine), key=lambda attempts: attempts[-1].finished, default=())
    if not joins:
        return None
    last_tried = joins[-1].finished
    if facts.spec_changed is not None and last_tried <= facts.spec_changed:
        return None
    failures = _count_consecutive_failures(joins)
    until = last_tried + backoffs.REFUSED_JOIN.after(failures)
    if plane.at >= until:
        return None
    prefix = f"pool {refused[0].node_pool} cannot grow; the join is retried at {until:%H:%M:%S} UTC: "
    message = _describe_refused_join(prefix, plane, refused[0])
    return Wait(message=message, until=until, reason_code=Reason.REQUEST_REFUSED)


def _describe_refused_join(prefix: str, plane: ControlPlane, machine: MachineState) -> str:
    join = find_refused_join(plane, machine)
    return join.describe_failure(prefix) if join else prefix


def _count_consecutive_failures(attempts: Sequence[Attempt]) -> int:
    return len(list(takewhile(lambda attempt: attempt.outcome is Outcome.FAILED, reversed(attempts))))
