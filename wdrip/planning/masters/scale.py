"""Scaling the masters to the MasterSet's `spec.replicas`."""

from collections import Counter
from collections.abc import Iterator, Sequence

from wdrip.models.api.conditions import Reason
from wdrip.models.reconcile.attempt import MASTERS, Attempt, Outcome
from wdrip.models.reconcile.decision import Act, Launch, Target, Wait
from wdrip.models.reconcile.master_replicas import check_replicas
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.etcd.quorum import describe_quorum, has_quorum
from wdrip.planning.facts import backoffs, symptoms
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.outdated_masters import list_failed_drains
from wdrip.planning.facts.remediation import CONFIRM_AFTER
from wdrip.planning.facts.topology import Master, describe_masters
from wdrip.planning.gates.machine_guards import wait_for_uncertain
from wdrip.planning.gates.pause import wait_for_annotation
from wdrip.planning.masters.held import plan_held, report_hold
from wdrip.planning.masters.join import plan_attempt, plan_join
from wdrip.planning.masters.leave import plan_leave, plan_orphaned_member

MAX_PARALLEL_JOINS = 2
"""Masters that join together: from one odd number of voters to the next. An even number tolerates no more
failures than the odd number below it, so it should not last."""


_JOINS = frozenset({StepKind.JOIN_ETCD, StepKind.PROMOTE_MEMBER, StepKind.JOIN_CONTROL_PLANE})

MAX_FAILED_JOINS = 3
"""After this many new masters in a row failed to join, wdrip backs off."""


def plan_masters(plane: ControlPlane) -> list[Act | Wait]:
    """Return the steps towards the desired number and configuration of the masters, the most urgent first.

    Unfinished work is completed before anything new begins, so `spec.replicas` may change at any time: it
    applies from the next step.
    """
    held = list(plan_held(plane))
    if wait := _check_preconditions(plane):
        return [wait, *(step for step in held if isinstance(step, Wait))]
    steps = [step for step in (*_plan(plane), *held) if step is not None]
    # A refused MasterSet is reported, and the masters are kept at the last accepted number meanwhile.
    if (master_set := plane.observation.master_set) and master_set.problem:
        steps.insert(0, Wait(message=master_set.problem, reason_code=Reason.REPLICAS_REFUSED))
    return steps


def _plan(plane: ControlPlane) -> Iterator[Act | Wait | None]:
    """Yield the possible steps, the most urgent first.

    Each helper returns None if it has nothing to do. The caller runs the first step that is not a wait, so a
    wait blocks the later steps only where this function returns.
    """
    cleanup = _repair_load_balancer(plane) or plan_orphaned_member(plane) or _delete_former_master(plane)
    yield cleanup
    if cleanup is not None:
        return

    membership_change = _remove_master(plane) or _continue_joins(plane) or _check_new_master(plane)
    yield membership_change
    has_surplus_to_remove = membership_change is not None and _count_missing(plane) < 0
    waits_for_other_backend = (
        isinstance(membership_change, Wait) and membership_change.reason_code == Reason.LAST_BACKEND
    )
    if has_surplus_to_remove and not waits_for_other_backend:
        # The next steps would uncordon the master being removed, and add it to the load balancer again.
        return

    yield _uncordon(plane)
    backend_update = _update_backends(plane)
    yield backend_update
    if membership_change is not None or backend_update is not None:
        return

    yield _wait_for_uncertain(plane) or _launch_masters(plane) or _wait_for_health(plane)
    yield _wait_for_paused(plane)


def _check_preconditions(plane: ControlPlane) -> Wait | None:
    if not plane.nodes_readable:
        return Wait(message="the API server is not responding", reason_code=Reason.API_UNREACHABLE)
    if plane.desired_masters is None:
        return Wait(
            message="the MasterSet could not be read; if it was deleted, apply it again with the replicas "
            "you want",
            reason_code=Reason.NO_MASTER_SET,
        )
    check = check_replicas(plane.desired_masters)
    if not check.accepted:
        return Wait(message=check.message, reason_code=check.reason)
    if plane.observation.members is None:
        return Wait(message="etcd's members could not be read", reason_code=Reason.ETCD_UNKNOWN)
    if not has_quorum(plane.members):
        return Wait(
            message=f"etcd has no quorum: {describe_quorum(plane.members)}", reason_code=Reason.NO_QUORUM
        )
    return None


def _repair_load_balancer(plane: ControlPlane) -> Act | None:
    """Update the stack again if its last update failed halfway. Until then the backends are unknown, and no
    master may be removed."""
    healthy = tuple(master.id for master in _eligible_backends(plane))
    failed_status = plane.observation.stack_failed
    if not failed_status or not healthy or plane.pause_until("", StepKind.SET_BACKENDS) is not None:
        return None
    return Act(
        step=StepKind.SET_BACKENDS,
        target=Target(instance_ids=healthy),
        reason=f"the load balancer's stack is {failed_status}, so its backends are set again",
    )


def _delete_former_master(plane: ControlPlane) -> Act | Wait | None:
    """Delete a machine that has left etcd before a replacement joins."""
    for master in plane.masters:
        if not master.machine.is_confirmed:
            continue
        if plane.has_left_etcd(master) and not plane.awaits_new_disk(master):
            why = plane.to_replace.get(master.id)
            # Only a replacement gets the group MASTERS, which counts towards healing's hourly limit.
            return plan_leave(plane, master, why or f"{master.id} has left etcd", MASTERS if why else "")
    return None


def _remove_master(plane: ControlPlane) -> Act | Wait | None:
    """Remove a master that must be replaced, or a surplus one."""
    if plane.next_to_remove is not None:
        # Replacing an outdated master does not count towards healing's hourly limit.
        group = "" if plane.is_replaced_as_outdated(plane.next_to_remove) else MASTERS
        return plan_leave(plane, plane.next_to_remove, plane.to_replace[plane.next_to_remove.id], group)
    if _count_missing(plane) < 0:
        wait = _wait_for_uncertain(plane) or _wait_for_missing_node(plane) or _wait_for_paused_surplus(plane)
        surplus = _choose_surplus_master(plane)
        # Uncordon the masters that stay first, so that the surplus master's pods can move there.
        if isinstance(uncordon := _uncordon(plane, besides=surplus), Act):
            return wait or uncordon
        return wait or _hold_surplus(plane, surplus) or plan_leave(plane, surplus, _describe_scaling(plane))
    return None


def _hold_surplus(plane: ControlPlane, surplus: Master) -> Wait | None:
    """Return a notice if a scale-down would take a working master whose volumes cannot be read.

    The pods of a former master are unreachable, so it does not leave while it may have data.
    """
    is_working = plane.is_scaling_down and surplus in plane.healthy_masters
    is_unknown = not plane.has_cause_for_hold(surplus.machine)
    why = plane.why_data_held(surplus.machine) if is_working and is_unknown else ""
    return report_hold(surplus.id, why) if why else None


def _wait_for_missing_node(plane: ControlPlane) -> Wait | None:
    """Return a wait until it is confirmed that a master's Node was deleted.

    Each outage of the API server restarts that time. Meanwhile, the master's replacement looks surplus.
    """
    for master in plane.remaining_masters:
        since = plane.since(symptoms.NODE_MISSING, master.id)
        if since is not None and plane.at < since + CONFIRM_AFTER:
            return Wait(message=f"the Node of {master.id} is missing", until=since + CONFIRM_AFTER)
    return None


def _wait_for_paused_surplus(plane: ControlPlane) -> Wait | None:
    """Return a wait if the master that should be removed has a paused Node.

    That is a master outside the load balancer that is outdated, or is new and has not passed its check.
    Without the wait, a serving master would be removed in its place.
    """
    outdated_or_unchecked = plane.outdated.ids | plane.outdated.unchecked
    for master in plane.masters:
        if plane.is_paused(master.id) and master.id in outdated_or_unchecked and not master.is_backend:
            return wait_for_annotation(f"the removal of the surplus master {master.id} is held")
    return None


def _choose_surplus_master(plane: ControlPlane) -> Master:
    """Choose the master to remove. The criteria, from most to least important:

    not paused, not a voter, has different data, unhealthy, unchecked, not needed by workloads, outdated, no
    local volumes, already being removed, not the leader, in the zone with the most masters, newest.
    """
    zones = Counter(master.machine.zone_id for master in plane.remaining_masters)

    def rank(master: Master) -> tuple[float | str, ...]:
        """Return the sort key. The master with the lowest is removed, and False is lower than True."""
        return (
            plane.is_paused(master.id),
            master.is_voter,
            not plane.has_different_data(master),
            master in plane.healthy_masters,
            master.id not in plane.outdated.unchecked,
            _is_needed_by_workloads(plane, master),
            master.id not in plane.outdated.ids,
            bool(plane.why_held(master.machine)),
            not _is_being_removed(plane, master),
            master.is_leader,
            -zones[master.machine.zone_id],
            -master.machine.created.timestamp(),
            master.id,
        )

    return min(plane.remaining_masters, key=rank)


def _is_needed_by_workloads(plane: ControlPlane, master: Master) -> bool:
    """True if the master should stay because it has local volumes or a subscription, or failed to drain."""
    if plane.is_scaling_down:
        # A user has asked for fewer masters, so a failed drain is no reason to stay.
        return bool(plane.why_held(master.machine))
    # Otherwise the surplus comes from a replacement, the newest master, which never counts as needed.
    newest = plane.masters[-1]
    if master is newest:
        return False
    failed_drains = list_failed_drains(plane.memory, master.id, since=newest.machine.created)
    return bool(failed_drains or plane.why_held(master.machine))


def _is_being_removed(plane: ControlPlane, master: Master) -> bool:
    return not master.is_backend or plane.is_left_cordoned(master.id)


def _continue_joins(plane: ControlPlane) -> Act | Wait | None:
    """Return the next step for the masters that are joining.

    A learner comes first, because it blocks the others. Masters that are not in etcd yet come next, so that
    the number of voters does not stay even. Then all voters join the control plane in parallel.
    """
    joining = [
        master
        for master in plane.remaining_masters
        if master not in plane.healthy_masters and master.machine.is_confirmed
    ]
    joining.sort(key=lambda master: (master.is_voter, master.member is None))
    decisions = [plan_join(plane, master) for master in joining]
    acts = [step for step in decisions if isinstance(step, Act)]
    if not acts:
        return next((step for step in decisions if step is not None), None)
    return _combine_joins(acts) if acts[0].step is StepKind.JOIN_CONTROL_PLANE else acts[0]


def _check_new_master(plane: ControlPlane) -> Act | Wait | None:
    """Check a master that a change has added, once it is healthy."""
    for master in plane.remaining_masters:
        if master.id in plane.outdated.unchecked and master in plane.healthy_masters:
            return plan_attempt(plane, master, StepKind.CHECK_MASTER, "a new master must be checked first")
    return None


def _combine_joins(acts: Sequence[Act]) -> Act:
    return Act(
        step=StepKind.JOIN_CONTROL_PLANE,
        target=Target(
            instance_ids=tuple(act.target.instance_id for act in acts),
            optional_setup=tuple(master for act in acts for master in act.target.optional_setup),
        ),
        reason="; ".join(act.reason for act in acts),
    )


def _uncordon(plane: ControlPlane, besides: Master | None = None) -> Act | Wait | None:
    """Return a step that uncordons a healthy master that was drained but stays, other than `besides`."""
    wait: Wait | None = None
    for master in plane.remaining_masters:
        cordoned = master is not besides and master.node is not None and master.node.unschedulable
        if master not in plane.healthy_masters or not cordoned or not plane.is_left_cordoned(master.id):
            continue
        if plane.is_paused(master.id):
            continue
        retry_at = plane.pause_until(master.id, StepKind.UNCORDON)
        last = plane.memory.last(master.id, StepKind.UNCORDON)
        if retry_at is None or last is None:
            return Act(
                step=StepKind.UNCORDON, target=master.target, reason=f"{master.id} is healthy and stays"
            )
        message = last.describe_failure(f"{master.id} is still cordoned: ")
        wait = wait or Wait(message=message, until=retry_at, reason_code=Reason.STEP_FAILED)
    return wait


def _update_backends(plane: ControlPlane) -> Act | Wait | None:
    """Add healthy masters to the load balancer, and remove backends that no longer exist."""
    backends = plane.observation.backends
    if backends is None:
        return Wait(
            message="the load balancer's backends could not be read", reason_code=Reason.BACKENDS_UNKNOWN
        )
    healthy = _eligible_backends(plane)
    desired = tuple(master.id for master in plane.masters if master.is_backend or master in healthy)
    if not desired or set(desired) == set(backends):
        return None
    added, gone = sorted(set(desired) - set(backends)), sorted(set(backends) - set(desired))
    changes = [f"{', '.join(ids)} {state}" for ids, state in ((added, "ready"), (gone, "gone")) if ids]
    return Act(
        step=StepKind.SET_BACKENDS,
        target=Target(instance_ids=desired),
        reason=f"load balancer: {'; '.join(changes)}",
    )


def _eligible_backends(plane: ControlPlane) -> list[Master]:
    """Return the healthy masters, without new ones that await CheckMaster, unless no other can serve."""
    healthy = [master for master in plane.remaining_masters if master in plane.healthy_masters]
    checked = [master for master in healthy if master.id not in plane.outdated.unchecked]
    return checked if checked or plane.serving_masters else healthy


def _wait_for_uncertain(plane: ControlPlane) -> Wait | None:
    """Return a wait while it is uncertain whether a master belongs to the cluster: no scaling until then."""
    return wait_for_uncertain(plane, [master.machine for master in plane.masters])


def _launch_masters(plane: ControlPlane) -> Act | Wait | None:
    """Launch more machines once every existing master is healthy."""
    missing = _count_missing(plane)
    if missing <= 0:
        return None
    if plane.outdated.failure:
        # Wait until the failed change has stopped, so that a new master gets the last working configuration.
        return None
    if wait := _wait_for_health(plane) or _back_off_failed_joins(plane):
        return wait
    throttle = plane.throttled_until(MASTERS, len(plane.masters))
    if throttle is not None:
        return Wait(
            message="too many masters were replaced within an hour; the next replacement is delayed",
            until=throttle,
            reason_code=Reason.THROTTLED,
        )
    zones = plane.config.iaas.all_zones
    retry_at = {zone: plane.pause_until(zone, StepKind.LAUNCH_MASTER) for zone in zones}
    usable = [zone for zone in zones if retry_at[zone] is None]
    if not usable:
        last = [attempt for zone in zones if (attempt := plane.memory.last(zone, StepKind.LAUNCH_MASTER))]
        why = "; ".join(f"{attempt.subject}: {attempt.detail or 'no reason given'}" for attempt in last)
        over_quota = any(attempt.over_quota for attempt in last)
        return Wait(
            message=f"no zone could provide a machine: {why}",
            until=min(until for until in retry_at.values() if until is not None),
            reason_code=Reason.QUOTA_EXCEEDED if over_quota else Reason.LAUNCH_FAILED,
        )
    chosen = _choose_zones(plane, usable, min(missing, MAX_PARALLEL_JOINS))
    return Act(
        step=StepKind.LAUNCH_MASTER,
        target=Target(launches=tuple(Launch(zone_id=zone) for zone in chosen)),
        reason=_describe_scaling(plane),
    )


def _back_off_failed_joins(plane: ControlPlane) -> Wait | None:
    """Return a wait if several new masters in a row failed to join: the next one would fail too."""
    failed = _find_failed_joins(plane)
    if len(failed) < MAX_FAILED_JOINS:
        return None
    last = max(failed.values(), key=lambda attempt: attempt.finished)
    until = last.finished + backoffs.MASTER_JOINS.after(len(failed) + 1 - MAX_FAILED_JOINS)
    if until <= plane.at:
        return None
    return Wait(
        message=f"{len(failed)} new masters in a row failed to join; last error: "
        f"{last.detail or 'no reason given'}; next attempt at {until:%H:%M:%S} UTC",
        until=until,
        reason_code=Reason.JOIN_FAILED,
    )


def _find_failed_joins(plane: ControlPlane) -> dict[str, Attempt]:
    """Return the latest failure of each up-to-date master since the last successful join, by instance id."""
    failed: dict[str, Attempt] = {}
    # Failed set-ups do not count if the next master may join without its set-up.
    is_setup_optional = plane.replaces_broken_master()
    for attempt in reversed(plane.memory.attempts):
        if attempt.step not in _JOINS or (is_setup_optional and attempt.cause.setup):
            continue
        if attempt.outcome is Outcome.DONE and attempt.step is StepKind.JOIN_CONTROL_PLANE:
            break
        if attempt.outcome is Outcome.FAILED and attempt.subject not in plane.outdated.ids:
            failed.setdefault(attempt.subject, attempt)
    return failed


def _count_missing(plane: ControlPlane) -> int:
    """Return how many masters are missing; negative if there are too many."""
    return (plane.desired_masters or 0) - len(plane.remaining_masters)


def _describe_scaling(plane: ControlPlane) -> str:
    if outdated := [master.id for master in plane.masters if plane.is_replaced_as_outdated(master)]:
        return f"replacing the outdated master {outdated[0]}"
    count = len(plane.remaining_masters)
    direction = "up" if _count_missing(plane) > 0 else "down"
    return f"scaling {direction}: {count} master{'' if count == 1 else 's'}, {plane.desired_masters} desired"


def _choose_zones(plane: ControlPlane, zones: Sequence[str], count: int) -> list[str]:
    """Choose a zone for each of `count` masters. Prefer undisrupted zones, then those with fewest masters."""
    masters_by_zone = Counter(master.machine.zone_id for master in plane.remaining_masters)
    chosen: list[str] = []
    for _ in range(count):
        chosen.append(min(zones, key=lambda zone: (zone in plane.disrupted_zones, masters_by_zone[zone])))
        masters_by_zone[chosen[-1]] += 1
    return chosen


def _wait_for_paused(plane: ControlPlane) -> Wait | None:
    """Return a wait if a change cannot replace an outdated master because its Node is paused."""
    held = plane.outdated.choose(plane.memory.select(lambda known: known.is_paused))
    return wait_for_annotation(f"the replacement of the outdated master {held.id} is held") if held else None


def _wait_for_health(plane: ControlPlane) -> Wait | None:
    unhealthy = [
        master
        for master in plane.remaining_masters
        if master not in plane.healthy_masters and master.id not in plane.excused_masters
    ]
    if not unhealthy:
        return None
    return Wait(
        message=f"{describe_masters(unhealthy)} must become healthy first",
        reason_code=Reason.MASTER_UNHEALTHY,
    )
