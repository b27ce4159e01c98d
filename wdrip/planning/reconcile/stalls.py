"""Finds the parts of a cluster that have been short of their declared state for too long without progress.

Only the time decides, and never the reason of a wait, so a new reason cannot stall a cluster unnoticed.
Progress means coming closer to the declared state than before, or advancing a replacement while nothing else
is missing. Retries and failed launches are no progress.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from wdrip.models.api.conditions import Reason
from wdrip.models.base.event_kind import EventKind
from wdrip.models.base.text import abbreviate_list
from wdrip.models.reconcile.attempt import Attempt, Outcome, pool_group
from wdrip.models.reconcile.decision import Act, QuorumLost, Wait
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.problem import Problem
from wdrip.models.reconcile.shortfall import Shortfall
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.gates.pause import is_node_pause
from wdrip.planning.reconcile.findings import CLUSTER, MASTER_SET, NODE_POOL
from wdrip.planning.reconcile.gaps import Gap

STALLED_AFTER = timedelta(minutes=30)

OTHER_POOLS = "nodepool/*"
"""The subject of the stalled pools that are too many for a report of their own."""

MAX_STALLED_POOLS = 5
"""How many stalled pools are reported one by one, the oldest first. The others share one report."""

_VAGUE_REASONS = (
    Reason.WAITING,
    Reason.NOT_SEEN_YET,
    Reason.JOINING,
    Reason.NOT_READY,
    Reason.REPLACING,
    Reason.MASTER_UNHEALTHY,
)
"""These waits say what happens next. The last failure, if there is one, says better why nothing helps."""

_LAUNCHES = (StepKind.GROW_POOLS, StepKind.LAUNCH_MASTER)

_FAILED_STEPS: Mapping[str, tuple[StepKind, ...]] = {
    Reason.LAUNCH_FAILED: _LAUNCHES,
    Reason.QUOTA_EXCEEDED: _LAUNCHES,
    Reason.DISK_ZONE_MISSING: _LAUNCHES,
    Reason.DRAIN_BLOCKED: (StepKind.SHRINK_POOL,),
}
"""The steps whose failures cause these waits. For other specific waits, the last failure may be unrelated."""


@dataclass(frozen=True)
class Stalls:
    """The result of `track_progress`."""

    shortfalls: Mapping[str, Shortfall] = field(default_factory=dict)
    """See `Memory.shortfalls`."""
    problems: tuple[Problem, ...] = ()
    """One for each stall. Each has its own subject, and so its own notification."""


def track_progress(plane: ControlPlane, gaps: Sequence[Gap], step: Act | None = None) -> Stalls:
    """Update the time of each part's last progress, and return the parts that have stalled.

    step: the one that is running. It may still undo its work, so the shortfalls of its parts are kept.
    """
    memory = plane.memory
    if memory.pause is not None:
        return Stalls()
    kept = _list_subjects(step) if step else ()
    remembered = ((subject, before) for subject, before in memory.shortfalls.items() if subject in kept)
    # This holds for the parts without a gap. The others are updated below.
    shortfalls = {subject: _note_completion(before, plane.at) for subject, before in remembered}
    stalled = []
    for gap in gaps:
        if is_node_pause(gap.decision):
            shortfalls.pop(gap.subject, None)
            continue
        shortfall = shortfalls[gap.subject] = _update(memory.shortfalls.get(gap.subject), gap, plane.at)
        # A lost quorum is announced at once, with the offer of a recovery.
        if plane.at - shortfall.since >= STALLED_AFTER and not isinstance(gap.decision, QuorumLost):
            stalled.append(gap)
    return _report(plane, stalled, shortfalls)


def _report(plane: ControlPlane, stalled: Sequence[Gap], shortfalls: dict[str, Shortfall]) -> Stalls:
    """Return the shortfalls, and a problem for each stall."""
    stalled = sorted(stalled, key=lambda gap: (shortfalls[gap.subject].since, gap.subject))
    others = [gap.subject for gap in stalled if gap.subject.startswith(NODE_POOL)][MAX_STALLED_POOLS:]
    problems = []
    for gap in (gap for gap in stalled if gap.subject not in others[1:]):
        subject, shortfall = gap.subject, shortfalls[gap.subject]
        message, remedy = _explain(plane, gap, shortfall.since)
        if subject in others:
            pools = abbreviate_list([other.removeprefix(NODE_POOL) for other in others])
            subject, message = OTHER_POOLS, f"more pools make no progress ({pools}); {message}"
        problems.append(
            Problem(
                kind=EventKind.UNHEALTHY,
                reason=Reason.STALLED,
                subject=subject,
                message=message,
                detail=f"no progress since {shortfall.since:%Y-%m-%d %H:%M} UTC; {remedy}",
                urgent=True,
            )
        )
    return Stalls(shortfalls, tuple(problems))


def _list_subjects(step: Act) -> set[str]:
    """Return the parts of the cluster on which the step may work."""
    pools = {step.target.node_pool, *(launch.node_pool for launch in step.target.launches)} - {""}
    return {CLUSTER, *([NODE_POOL + pool for pool in pools] or [MASTER_SET])}


def _note_completion(before: Shortfall, now: datetime) -> Shortfall:
    """Return the shortfall of a part that looks complete during a step. That is progress, but only once."""
    return (
        before
        if before.distance == 0
        else Shortfall(since=now, size=before.size, spec=before.spec, distance=0)
    )


def _update(before: Shortfall | None, gap: Gap, now: datetime) -> Shortfall:
    """Return the shortfall after this observation. An edit of the declared state is no progress by itself."""
    if before is not None and gap.spec == before.spec:
        gap = gap.with_lost_machines(before.leftover)
    distance = gap.distance_to(gap.size)
    measured = distance if gap.is_measured else None
    current = Shortfall(since=now, size=gap.size, spec=gap.spec, distance=measured, leftover=gap.leftover)
    if before is None or before.since > now + STALLED_AFTER:  # Such a time came from a wrong clock.
        return current
    if not gap.is_measured:
        return before
    if before.distance is None:
        return current.model_copy(update={"since": before.since})
    # Compare at the earlier size, because the autoscaler changes the size with every machine it removes.
    if gap.spec == before.spec and gap.distance_to(before.size) < before.distance:
        return current
    if gap.replaced is not None and gap.replaced > before.since:
        return current.model_copy(update={"since": min(gap.replaced, now)})
    # A stage of a change asks nothing new of a group unless it outdates a machine. A pool's digest is first.
    is_unedited = gap.subject == MASTER_SET or gap.spec.split()[:1] == before.spec.split()[:1]
    is_same_spec = gap.spec == before.spec or (is_unedited and not gap.leftover)
    is_same_goal = gap.size == before.size and is_same_spec
    closest = min(distance, before.distance) if is_same_goal else distance
    return current.model_copy(update={"since": min(before.since, now), "distance": closest})


def _explain(plane: ControlPlane, gap: Gap, since: datetime) -> tuple[str, str]:
    """Return the message and the remedy of a stall."""
    if gap.remedy:
        return _describe_cause(gap, None), gap.remedy
    failure = _find_last_failure(plane.memory, gap, since)
    name = plane.record.name if plane.record else "NAME"
    return f"{gap.subject} has stalled: {_describe_cause(gap, failure)}", _advise(name, gap, failure)


def _find_last_failure(memory: Memory, gap: Gap, since: datetime) -> Attempt | None:
    """Return the last failure that can explain the stall."""
    subject, decision, masters = gap.subject, gap.decision, memory.shortfalls.get(MASTER_SET)
    reason = decision.reason_code if isinstance(decision, Wait) else Reason.WAITING

    def concerns_subject(attempt: Attempt) -> bool:
        if reason not in _VAGUE_REASONS and attempt.step not in _FAILED_STEPS.get(reason, ()):
            return False
        if subject.startswith(NODE_POOL):
            return attempt.group == pool_group(subject.removeprefix(NODE_POOL))
        if subject == CLUSTER and masters is not None and masters.since <= attempt.finished:
            # Any other failure may belong to the masters' own stall.
            return isinstance(decision, Act) and decision.step is attempt.step
        return not attempt.group.startswith(pool_group(""))

    failures = (attempt for attempt in reversed(memory.attempts) if attempt.outcome is Outcome.FAILED)
    return next((one for one in failures if one.finished >= since and concerns_subject(one)), None)


def _describe_cause(gap: Gap, failure: Attempt | None) -> str:
    decision = gap.decision
    if isinstance(decision, Wait) and (failure is None or decision.reason_code not in _VAGUE_REASONS):
        # The wait may be about another machine than the one whose budget the remedy names.
        if failure is not None and failure.blocked_by:
            return failure.describe_failure(f"{failure.subject} stays: ")
        return decision.message
    if failure is not None:
        return failure.describe_failure(f"{failure.step.value} failed: ")
    if isinstance(decision, Act):
        machines = abbreviate_list(decision.target.instance_ids) or decision.target.instance_id
        step = " of ".join(filter(None, (decision.step.value, machines)))
        return f"{step} has not finished ({decision.reason})"
    return "its state is unknown"


def _advise(cluster: str, gap: Gap, failure: Attempt | None) -> str:
    """Return what a user can do. A reason without a remedy of its own gets the way to find one."""
    decision, pool = gap.decision, gap.subject.removeprefix(NODE_POOL)
    reason = decision.reason_code if isinstance(decision, Wait) else ""
    if reason == Reason.ROLLOUT_STOPPED and gap.subject.startswith(NODE_POOL):
        return f"correct the spec in NodePool {pool}, or remove this cause and change spec.id to try again"
    if reason == Reason.QUOTA_EXCEEDED or (failure is not None and failure.over_quota):
        return "request more quota in the Quota Center, or release resources"
    if failure is not None and failure.step in _LAUNCHES and not failure.is_about_machine:
        where = "the cluster's configuration" if gap.subject in (MASTER_SET, CLUSTER) else f"NodePool {pool}"
        return f"resolve the cloud's error; if it lacks stock, allow other instance types or zones in {where}"
    is_draining = isinstance(decision, Act) and decision.step is StepKind.SHRINK_POOL and failure is None
    if failure is not None and failure.blocked_by:
        return f"relax the PodDisruptionBudget {failure.blocked_by}, or add the replicas that it needs"
    if is_draining and gap.subject.startswith(NODE_POOL):
        return (
            f"`kubectl describe nodepool {pool}` names what blocks the drain; relax that "
            "PodDisruptionBudget, or add the replicas that it needs"
        )
    return (
        f"remove this cause; `wdrip get operations {cluster}` lists what wdrip has tried, and "
        f"`wdrip logs {cluster}` shows the output of the last failure on a machine"
    )
