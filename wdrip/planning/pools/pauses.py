"""How long a pool waits after a failed launch, removal or write, and why."""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import takewhile

from wdrip.models.observation.cluster import MachineState, NodePoolState
from wdrip.models.observation.refusal import describe_failure, find_refusal
from wdrip.models.observation.workload import PoolObservation
from wdrip.models.reconcile.decision import Wait
from wdrip.models.reconcile.memory import Attempt, Memory, Outcome, pool_group
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.control_plane import ControlPlane
from wdrip.planning.pools.machines import pool_machines, refused_join

REQUEST_REFUSED = "RequestRefused"
"""The condition of a pool whose join, cordon or write a webhook or policy refuses."""

MAX_WRITE_PAUSE = timedelta(minutes=10)
"""A refused write costs nothing, so it is retried often enough to recover soon."""

FIRST_JOIN_PAUSE = timedelta(minutes=2)
MAX_JOIN_PAUSE = timedelta(minutes=15)
"""A refused join takes minutes, during which no other step runs."""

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


def why_unavailable(plane: ControlPlane, pool: NodePoolState, outlook: PoolObservation) -> str:
    """Why the pool gets no machines at present, so that pods must look to other pools; empty when it does."""
    if outlook.refusal:
        return outlook.refusal
    if refused := pool_machines(plane, pool.name).refused:
        return _why_refused("a join failed: ", plane, refused[0])
    if (paused := step_pause(plane, pool.name, StepKind.SET_DESIRED)) is not None:
        return paused.reason
    return _why_left_out(launch_failures(pool.name, plane.memory, outlook.changed), plane.at)


def why_zone_is_unavailable(
    plane: ControlPlane, pool: NodePoolState, outlook: PoolObservation, zone: str
) -> str:
    """Why pods that can go only to this zone get no machine of the pool at present; empty when they do."""
    return _why_left_out(launch_failures(pool.name, plane.memory, outlook.changed, zone), plane.at)


def why_zonal_launch_failed(plane: ControlPlane, pool: NodePoolState) -> str:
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
    # Such machines are joined again after `join_pause`, and delay no launch once that has worked.
    refused = {
        join.subject for join in attempts if join.subject.startswith("i-") and find_refusal(join.detail)
    }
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
        and each.subject not in refused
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


def left_alone(
    plane: ControlPlane, machine: MachineState, outlook: PoolObservation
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
    if last.not_deletable and find_refusal(last.detail) is not None:
        # Its cordon was refused, so nothing was drained.
        until = last.finished + _doubled(FIRST_PAUSE, rejections, MAX_WRITE_PAUSE)
    return (until, last.detail) if plane.at < until else None


def failed_removals(memory: Memory) -> frozenset[str]:
    """The instance ids of all machines that may be `left_alone`."""
    removals = (each for each in memory.attempts if each.step is StepKind.SHRINK_POOL)
    return frozenset(each.subject for each in removals if each.outcome is not Outcome.DONE)


def is_undeletable(plane: ControlPlane, machine: MachineState, outlook: PoolObservation) -> bool:
    """Whether deleting it was rejected a short while ago."""
    last = plane.memory.last(machine.instance_id, StepKind.SHRINK_POOL)
    return last is not None and last.not_deletable and left_alone(plane, machine, outlook) is not None


def step_pause(plane: ControlPlane, pool: str, step: StepKind) -> Wait | None:
    """The wait after a write of the pool has failed; None if it may be tried now.

    The first failure is retried at once, unless it was a refusal.
    """
    tried = [each for each in plane.memory.tried("", (step,)) if each.group == pool_group(pool)]
    failures = _failed_in_a_row(tried)
    if not failures:
        return None
    last = tried[-1]
    refused = find_refusal(last.detail) is not None
    until = last.finished + _doubled(FIRST_PAUSE, failures, MAX_WRITE_PAUSE)
    if plane.at >= until or (failures == 1 and not refused):
        return None
    prefix = f"pool {pool}: {step.value} is retried at {until:%H:%M:%S} UTC: "
    condition = REQUEST_REFUSED if refused else "StepFailed"
    return Wait(reason=describe_failure(prefix, last.detail), until=until, condition=condition)


def join_pause(plane: ControlPlane, refused: Sequence[MachineState], outlook: PoolObservation) -> Wait | None:
    """The wait before machines whose join was refused are joined again; None if that is due.

    It ends with a change of the spec, whose labels or taints may be what was refused.
    """
    joins = [plane.memory.tried(machine.instance_id, (StepKind.GROW_POOLS,)) for machine in refused]
    tried = max(joins, key=lambda attempts: attempts[-1].finished, default=None)
    if tried is None or (outlook.changed is not None and tried[-1].finished <= outlook.changed):
        return None
    until = tried[-1].finished + _doubled(FIRST_JOIN_PAUSE, _failed_in_a_row(tried), MAX_JOIN_PAUSE)
    if plane.at >= until:
        return None
    prefix = f"pool {refused[0].node_pool} buys nothing; next join at {until:%H:%M:%S} UTC: "
    return Wait(reason=_why_refused(prefix, plane, refused[0]), until=until, condition=REQUEST_REFUSED)


def _why_refused(prefix: str, plane: ControlPlane, machine: MachineState) -> str:
    join = refused_join(plane, machine)
    return describe_failure(prefix, join.detail if join else "")


def _failed_in_a_row(tried: Sequence[Attempt]) -> int:
    return len(list(takewhile(lambda attempt: attempt.outcome is Outcome.FAILED, reversed(tried))))


def _doubled(first: timedelta, failures: int, longest: timedelta) -> timedelta:
    pause: timedelta = first * 2 ** min(failures - 1, 10)
    return min(pause, longest)
