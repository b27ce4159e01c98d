"""The next step towards as many masters as the MasterSet asks for."""

from collections import Counter
from collections.abc import Iterator, Sequence
from datetime import timedelta

from wdrip.models.api.conditions import Reason
from wdrip.models.observation.refusal import describe_failure
from wdrip.models.reconcile.decision import (
    Act,
    Gate,
    Launch,
    Settled,
    Target,
    Wait,
    first_of,
)
from wdrip.models.reconcile.master_replicas import check_replicas
from wdrip.models.reconcile.memory import MASTERS, Attempt, Outcome
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.control_plane import ControlPlane
from wdrip.planning.etcd.quorum import describe_quorum, has_quorum
from wdrip.planning.machine_guards import guard_step, wait_for_uncertain
from wdrip.planning.masters.join import plan_join
from wdrip.planning.masters.leave import plan_leave
from wdrip.planning.masters.orphans import plan_orphaned_member
from wdrip.planning.topology import Master, in_words

MOST_AT_ONCE = 2
"""Masters that join at a time: from one odd number of voters to the next, since an even number tolerates no
more failures than the odd number below it and should not last."""


_JOINS = frozenset({StepKind.JOIN_ETCD, StepKind.PROMOTE_MEMBER, StepKind.JOIN_CONTROL_PLANE})

FAILED_JOINS = 3
"""New masters in a row that did not join, before wdrip tries fewer."""

LONGEST_WAIT_FOR_JOINS = timedelta(hours=6)


def plan_masters(plane: ControlPlane, gate: Gate = lambda decision: decision) -> Act | Wait | Settled:
    """At most one step, and why.

    Unfinished work is completed before anything new begins, so the target may change at any time: it applies
    from the next step. gate: may replace one step by a wait, so that the next one has its turn.
    """
    if (wait := _cannot_judge(plane)) is not None:
        return wait
    decision = first_of(gate(guard_step(plane, step)) for step in _plan(plane) if step is not None)
    return decision if isinstance(decision, Act | Wait) else Settled()


def _plan(plane: ControlPlane) -> Iterator[Act | Wait | None]:
    """Possible steps, the most urgent first. Changes to the membership wait for each other; a Node that
    cannot be uncordoned delays none of them, and a join that waits does not delay the return of a
    healthy master to the load balancer."""
    cleanup = _repair_load_balancer(plane) or plan_orphaned_member(plane) or _delete_former_master(plane)
    yield cleanup
    if cleanup is not None:
        return
    change = _take_out(plane) or _bring_in(plane)
    yield change
    # While there are too many, the one that is leaving still counts as staying.
    if change is None or _missing(plane) >= 0:
        yield _uncordon(plane)
        backends = _put_in_service(plane)
        yield backends
        if change is None and backends is None:
            yield _unsure(plane) or _grow(plane) or _unwell(plane)


def _cannot_judge(plane: ControlPlane) -> Wait | None:
    if not plane.nodes_readable:
        return Wait(message="the API server does not answer", reason_code=Reason.API_UNREACHABLE)
    if plane.wanted is None:
        return Wait(
            message="the MasterSet could not be read; if it was deleted, apply it again with the replicas "
            "you want",
            reason_code=Reason.NO_MASTER_SET,
        )
    verdict = check_replicas(plane.wanted)
    if not verdict.accepted:
        return Wait(message=verdict.message, reason_code=verdict.reason)
    if plane.observation.members is None:
        return Wait(message="etcd's members could not be read", reason_code=Reason.ETCD_UNKNOWN)
    if not has_quorum(plane.members):
        return Wait(
            message=f"etcd has no quorum: {describe_quorum(plane.members)}", reason_code=Reason.NO_QUORUM
        )
    return None


def _repair_load_balancer(plane: ControlPlane) -> Act | None:
    """Update the stack again when its last update ended halfway: until then nobody knows who gets requests,
    and no master may leave."""
    able = tuple(each.id for each in plane.staying if each in plane.complete)
    failed = plane.observation.stack_failed
    if not failed or not able or plane.pause_until("", StepKind.SET_BACKENDS) is not None:
        return None
    return Act(
        step=StepKind.SET_BACKENDS,
        target=Target(instance_ids=able),
        reason=f"the load balancer's stack is {failed}, so its backends are set again",
    )


def _delete_former_master(plane: ControlPlane) -> Act | Wait | None:
    """Delete a machine that has left etcd before a replacement joins."""
    for master in plane.masters:
        if not master.machine.is_confirmed:
            continue
        if plane.has_left_etcd(master) and not plane.awaits_new_disk(master):
            why = plane.to_replace.get(master.id)
            return plan_leave(plane, master, why or f"{master.id} has left etcd", MASTERS if why else "")
    return None


def _take_out(plane: ControlPlane) -> Act | Wait | None:
    """Remove a master: one that must be replaced, or one too many."""
    if plane.leaving is not None:
        return plan_leave(plane, plane.leaving, plane.to_replace[plane.leaving.id], MASTERS)
    if _missing(plane) < 0:
        return _unsure(plane) or plan_leave(plane, _one_too_many(plane), _balance(plane))
    return None


def _one_too_many(plane: ControlPlane) -> Master:
    """Not yet voting, with other data or unhealthy first, then the one already leaving, then non-leaders,
    then from the fullest zone, then the newest."""
    zones = Counter(each.machine.zone_id for each in plane.staying)

    def rank(master: Master) -> tuple[bool, bool, bool, bool, bool, int, float, str]:
        return (
            master.votes,
            not plane.has_other_data(master),
            master in plane.complete,
            not _is_on_its_way_out(plane, master),
            master.leads,
            -zones[master.machine.zone_id],
            -master.machine.created.timestamp(),
            master.id,
        )

    return min(plane.staying, key=rank)


def _is_on_its_way_out(plane: ControlPlane, master: Master) -> bool:
    return not master.behind or plane.is_left_cordoned(master.id)


def _bring_in(plane: ControlPlane) -> Act | Wait | None:
    """Complete the masters that are still joining: a learner first, since it blocks the others, then those
    that are not members, so that etcd does not stay at an even number of voters; then all voters join in
    parallel."""
    coming = [each for each in plane.staying if each not in plane.complete and each.machine.is_confirmed]
    coming.sort(key=lambda each: (each.votes, each.member is None))
    steps = [plan_join(plane, each) for each in coming]
    acts = [each for each in steps if isinstance(each, Act)]
    if not acts:
        return next((each for each in steps if each is not None), None)
    return _side_by_side(acts) if acts[0].step is StepKind.JOIN_CONTROL_PLANE else acts[0]


def _side_by_side(acts: Sequence[Act]) -> Act:
    """Combine the steps that each let one master join the control plane into one step for all of them."""
    return Act(
        step=StepKind.JOIN_CONTROL_PLANE,
        target=Target(instance_ids=tuple(each.target.instance_id for each in acts)),
        reason="; ".join(each.reason for each in acts),
    )


def _uncordon(plane: ControlPlane) -> Act | Wait | None:
    """Uncordon the masters that were drained and stay."""
    held: Wait | None = None
    for master in plane.staying:
        cordoned = master.node is not None and master.node.unschedulable
        if master not in plane.complete or not cordoned or not plane.is_left_cordoned(master.id):
            continue
        until = plane.pause_until(master.id, StepKind.UNCORDON)
        last = plane.memory.last(master.id, StepKind.UNCORDON)
        if until is None or last is None:
            return Act(step=StepKind.UNCORDON, target=master.target, reason=f"{master.id} is kept")
        reason = describe_failure(f"{master.id} is still cordoned: ", last.detail)
        held = held or Wait(message=reason, until=until, reason_code=Reason.STEP_FAILED)
    return held


def _put_in_service(plane: ControlPlane) -> Act | Wait | None:
    """Put the right masters behind the load balancer."""
    backends = plane.observation.backends
    if backends is None:
        return Wait(
            message="the load balancer's backends could not be read", reason_code=Reason.BACKENDS_UNKNOWN
        )
    able = [each for each in plane.staying if each in plane.complete]
    right = tuple(each.id for each in plane.masters if each.behind or each in able)
    if not right or set(right) == set(backends):
        return None
    added, gone = sorted(set(right) - set(backends)), sorted(set(backends) - set(right))
    words = [f"{', '.join(ids)} {verb}" for ids, verb in ((added, "ready"), (gone, "gone")) if ids]
    return Act(
        step=StepKind.SET_BACKENDS,
        target=Target(instance_ids=right),
        reason=f"load balancer: {'; '.join(words)}",
    )


def _unsure(plane: ControlPlane) -> Wait | None:
    """The wait for masters not known for certain to be the cluster's: no scaling until they are."""
    return wait_for_uncertain(plane, [each.machine for each in plane.masters])


def _grow(plane: ControlPlane) -> Act | Wait | None:
    """Launch more machines once every existing master is healthy."""
    missing = _missing(plane)
    if missing <= 0:
        return None
    unwell = _unwell(plane)
    if unwell is not None:
        return unwell
    if failing := _joins_fail(plane):
        return failing
    throttle = plane.throttled_until(MASTERS, len(plane.masters))
    if throttle is not None:
        return Wait(
            message="too many masters were replaced within an hour; the next one comes later",
            until=throttle,
            reason_code=Reason.THROTTLED,
        )
    zones = plane.config.iaas.all_zones
    pauses = {zone: plane.pause_until(zone, StepKind.LAUNCH_MASTER) for zone in zones}
    usable = [zone for zone in zones if pauses[zone] is None]
    if not usable:
        last = [each for zone in zones if (each := plane.memory.last(zone, StepKind.LAUNCH_MASTER))]
        why = "; ".join(f"{each.subject}: {each.detail or 'no reason given'}" for each in last)
        return Wait(
            message=f"no zone could provide a machine: {why}",
            until=min(until for until in pauses.values() if until is not None),
            reason_code=Reason.QUOTA_EXCEEDED
            if any(each.over_quota for each in last)
            else Reason.LAUNCH_FAILED,
        )
    chosen = _emptiest(plane, usable, min(missing, MOST_AT_ONCE))
    return Act(
        step=StepKind.LAUNCH_MASTER,
        target=Target(launches=tuple(Launch(zone_id=zone) for zone in chosen)),
        reason=_balance(plane),
    )


def _joins_fail(plane: ControlPlane) -> Wait | None:
    """The wait after several new masters in a row did not join: the next one would not, either.

    It grows with their number, from an hour on.
    """
    failed: dict[str, Attempt] = {}
    for each in reversed(plane.memory.attempts):
        if each.step not in _JOINS:
            continue
        if each.outcome is Outcome.DONE and each.step is StepKind.JOIN_CONTROL_PLANE:
            break
        if each.outcome is Outcome.FAILED:
            failed.setdefault(each.subject, each)
    if len(failed) < FAILED_JOINS:
        return None
    last = max(failed.values(), key=lambda each: each.finished)
    until = last.finished + min(timedelta(hours=len(failed) + 1 - FAILED_JOINS), LONGEST_WAIT_FOR_JOINS)
    if until <= plane.at:
        return None
    return Wait(
        message=f"{len(failed)} new masters in a row did not join, the last one because: "
        f"{last.detail or 'no reason was given'}; next try at {until:%H:%M:%S} UTC",
        until=until,
        reason_code=Reason.JOIN_FAILED,
    )


def _missing(plane: ControlPlane) -> int:
    """How many masters are missing; negative when there are too many."""
    return (plane.wanted or 0) - len(plane.staying)


def _balance(plane: ControlPlane) -> str:
    return f"masters: {len(plane.staying)} exist, {plane.wanted} wanted"


def _emptiest(plane: ControlPlane, zones: Sequence[str], count: int) -> list[str]:
    """A zone for each of `count` machines: each time one with the fewest masters, a disrupted one last."""
    full = Counter(each.machine.zone_id for each in plane.staying)
    chosen: list[str] = []
    for _ in range(count):
        chosen.append(min(zones, key=lambda zone: (zone in plane.disrupted_zones, full[zone])))
        full[chosen[-1]] += 1
    return chosen


def _unwell(plane: ControlPlane) -> Wait | None:
    unwell = [each for each in plane.staying if each not in plane.complete]
    if not unwell:
        return None
    return Wait(message=f"{in_words(unwell)} must be healthy first", reason_code=Reason.MASTER_UNHEALTHY)
