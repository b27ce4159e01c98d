"""Healing masters: one at a time, and never with a remediation that would lose the quorum.

The last remediation, a new machine, is not planned here: `ControlPlane.to_replace` names the master, and
`plan_masters` replaces it with the steps that scale up and down.
"""

from collections.abc import Sequence
from datetime import datetime, timedelta

from wdrip.models.api.conditions import Reason
from wdrip.models.observation.cluster import LEADER_LEASES
from wdrip.models.reconcile.attempt import MASTERS
from wdrip.models.reconcile.decision import Act, Target, Wait
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.etcd.quorum import ChangeKind
from wdrip.planning.facts import backoffs, blockers, leases, symptoms
from wdrip.planning.facts.advice import advise_release, advise_replacement
from wdrip.planning.facts.control_plane import LEASE_OVERDUE, ControlPlane
from wdrip.planning.facts.remediation import CONFIRM_AFTER, Remediation
from wdrip.planning.facts.retries import RECENT
from wdrip.planning.facts.topology import Master, describe_masters
from wdrip.planning.gates.overload import SIDE_EFFECTS_LAST, wait_for_overload
from wdrip.planning.masters.backup_first import backup_first, is_dead
from wdrip.planning.masters.leave import leave_etcd, move_leader


def heal_masters(plane: ControlPlane) -> list[Act | Wait]:
    """Return the possible repairs, the most urgent first. Requires a healthy API server and a quorum."""
    machine_step = (
        _finish_new_disk(plane) or _start_stopped(plane) or _register_nodes(plane) or _remediate(plane)
    )
    repairs = (_take_out_of_service(plane), _restart_controllers(plane), _repair_joins(plane), machine_step)
    return [step for step in (_wait_if_overloaded(plane), *repairs, _wait_for_nodes(plane)) if step]


def _wait_if_overloaded(plane: ControlPlane) -> Wait | None:
    """Return a wait if an unhealthy master is not healed because it is overloaded."""
    unhealthy = (master for master in plane.remaining_masters if master not in plane.healthy_masters)
    return next((wait_for_overload(plane, one.id) for one in unhealthy if one.id in plane.overloaded), None)


def _finish_new_disk(plane: ControlPlane) -> Act | None:
    """Give a new system disk to a master that has left etcd for that purpose, even if it looks healthy.

    Skipped while the bucket is unreachable, so that other masters can be healed meanwhile.
    """
    if not plane.observation.bucket_reachable:
        return None
    for master in plane.masters:
        if plane.awaits_new_disk(master) and not plane.is_paused(master.id):
            return master.act(
                StepKind.REPLACE_SYSTEM_DISK, f"{master.id} has left etcd and gets a fresh system disk"
            )
    return None


def _start_stopped(plane: ControlPlane) -> Act | Wait | None:
    """Plan to start the first stopped master that is an etcd member; None if none can be started."""
    for master in plane.masters:
        since = plane.since(symptoms.STOPPED, master.id)
        if since is None or master.member is None or plane.is_paused(master.id):
            continue
        if plane.has_given_up(master.id, StepKind.START_MACHINE):
            continue
        until = plane.pause_until(master.id, StepKind.START_MACHINE)
        if until is not None:
            return Wait(message=f"{master.id} could not be started; the start will be retried", until=until)
        if plane.at - since < CONFIRM_AFTER:
            return Wait(message=f"{master.id} is stopped", until=since + CONFIRM_AFTER)
        return master.act(StepKind.START_MACHINE, f"{master.id} was stopped")
    return None


def _list_lost_nodes(plane: ControlPlane) -> list[Master]:
    """Return the masters without a Node that the circuit breaker keeps from being replaced."""
    masters = plane.remaining_masters if plane.has_lost_master_nodes else ()
    return [master for master in masters if plane.since(symptoms.NODE_MISSING, master.id)]


def _register_nodes(plane: ControlPlane) -> Act | None:
    """Make kubelets register their Nodes again if many are missing at once.

    The likely cause is not a user, but that etcd was restored from a snapshot older than these Nodes.
    """
    for master in _list_lost_nodes(plane):
        since = max(plane.since(symptoms.NODE_MISSING, master.id) or plane.at, plane.at - RECENT)
        if not plane.memory.tried(master.id, (StepKind.RESTART_SERVICES,), since):
            reason = f"{len(plane.masters_without_node)} masters lost their Nodes at once"
            return master.act(StepKind.RESTART_SERVICES, reason)
    # A single master trips no circuit breaker, even if its Node disappeared with those of the worker nodes.
    for master in plane.remaining_masters:
        missing = plane.since(symptoms.NODE_MISSING, master.id)
        is_lost = missing and plane.memory.machine(master.id).lost_node and master.member is not None
        if is_lost and not plane.memory.tried(master.id, (StepKind.RESTART_SERVICES,), missing):
            return master.act(StepKind.RESTART_SERVICES, f"the cluster has lost the Node of {master.id}")
    return None


def _wait_for_nodes(plane: ControlPlane) -> Wait | None:
    """Return a wait if the restarts have not brought the Nodes back. It delays no remediation."""
    missing = _list_lost_nodes(plane)
    if not missing or _register_nodes(plane):
        return None
    dispensable = (
        master.machine
        for master in missing
        if master.member is not None and plane.project_change(ChangeKind.INTERRUPT, master.member.id).safe
    )
    return Wait(
        message=f"{len(missing)} of {len(plane.masters)} masters still have no Node after a restart of the "
        f"kubelet; check the kubelet's log{advise_release(plane, dispensable)}",
        until=plane.at + timedelta(minutes=1),
        reason_code=Reason.CIRCUIT_BREAKER,
    )


def _remediate(plane: ControlPlane) -> Act | Wait | None:
    """Plan the next remediation, for one unhealthy master at a time; None if there is nothing to do."""
    unhealthy = [master for master in plane.unhealthy_masters if master in plane.remaining_masters]
    # A user has probably not deleted these Nodes, so their machines may be sound.
    spared = [one for one in _list_lost_nodes(plane) if plane.next_remediation(one).step.traits.replaces]
    unhealthy = [master for master in unhealthy if master not in spared]
    if not unhealthy or (plane.next_to_remove is not None and _can_leave(plane, plane.next_to_remove)):
        # While a master is being removed, no other master is remediated.
        return None
    for master in plane.masters:
        # Wait until a remediated or rejoining master is healthy, or its grace period is over.
        until = plane.grace_until(master)
        if until is not None and master not in plane.healthy_masters:
            message = f"{master.id} needs time to recover {plane.describe_remediations(master.id)}"
            return Wait(message=message, until=until)
    # Masters with an unhealthy etcd member come first, since another failure could lose the quorum. Next,
    # prefer one that the circuit breaker does not block. A tie goes to the first in the list, the oldest.
    master = min(unhealthy, key=lambda master: (master.etcd_healthy, _is_blocked(plane, master)))
    return _plan_remediation(plane, master, plane.next_remediation(master))


def _can_leave(plane: ControlPlane, leaving: Master) -> bool:
    """False if the load balancer or the quorum needs the master until another one has been healed."""
    if [master for master in plane.masters if master.is_backend] == [leaving]:
        return False
    return leaving.member is None or plane.project_change(ChangeKind.REMOVE, leaving.member.id).safe


def _is_blocked(plane: ControlPlane, master: Master) -> bool:
    """True if the circuit breaker forbids the master's next remediation.

    It allows restarting services, and rebooting one master. If that helps, the next master is rebooted.
    """
    if not plane.is_tripped(master):
        return False
    match plane.next_remediation(master).step:
        case StepKind.RESTART_SERVICES:
            return False
        case StepKind.REBOOT:
            return any(_was_rebooted_without_effect(plane, other) for other in plane.masters)
        case _:
            return True


def _was_rebooted_without_effect(plane: ControlPlane, master: Master) -> bool:
    since = plane.since(symptoms.UNREADY, master.id)
    return since is not None and bool(plane.memory.tried(master.id, (StepKind.REBOOT,), since))


def _plan_remediation(plane: ControlPlane, master: Master, remediation: Remediation) -> Act | Wait:
    """Return the remediation, the step that must precede it, or the reason why it must wait."""
    why = f"{master.id} is unhealthy {plane.describe_remediations(master.id)}".rstrip()
    if _is_blocked(plane, master):
        advice = advise_replacement(plane, (master.machine for master in plane.unhealthy_masters))
        return Wait(
            message=f"{len(plane.unready_masters)} of {len(plane.masters)} masters became NotReady at once, "
            f"and a reboot did not help; look for a shared cause, e.g. the network; {advice}",
            until=plane.at + timedelta(minutes=1),
            reason_code=Reason.CIRCUIT_BREAKER,
        )
    if not remediation.is_due(plane.at):
        return Wait(message=f"{why}; the next step is {remediation.step.value}", until=remediation.ready_at)
    step: Act | Wait | None = None
    match remediation.step:
        case StepKind.DELETE_MACHINE:
            # `plan_masters` replaces masters. One gets here only if the hourly limit postpones that.
            return _throttled_wait(plane, master, why)
        case StepKind.REBOOT:
            step = _prepare_reboot(plane, master, why)
        case StepKind.REPLACE_SYSTEM_DISK:
            if plane.master_throttled_until(master) is not None:
                return _throttled_wait(plane, master, why)
            step = leave_etcd(plane, master, why, MASTERS)
    return step or master.act(remediation.step, why)


def _prepare_reboot(plane: ControlPlane, master: Master, why: str) -> Act | Wait | None:
    """Return the drain, backup or leader move that must precede a reboot; None if none is needed."""
    if master.node is not None and not plane.was_drained(master.id):
        return master.act(StepKind.DRAIN, why)
    reboot, dead = master.act(StepKind.REBOOT, why), is_dead(plane, master)
    backup = backup_first(plane, master.id, f"rebooting {master.id}", dead=dead, before=reboot)
    return backup or move_leader(plane, master, why)


def _throttled_wait(plane: ControlPlane, master: Master, why: str) -> Wait:
    return Wait(
        message=f"{why}; too many masters were replaced within an hour",
        until=plane.master_throttled_until(master),
        reason_code=Reason.THROTTLED,
    )


def _take_out_of_service(plane: ControlPlane) -> Act | Wait | None:
    """Take masters whose API server is probably down out of the load balancer, if another master serves.

    The load balancer checks only the port, which an API server without etcd keeps open. Little evidence is
    needed, because nothing is destroyed: `plan_masters` adds the master back when it is healthy.
    """
    backends = [master for master in plane.masters if master.is_backend and master.running]
    unhealthy = [master for master in backends if _is_probably_down(plane, master)]
    if not plane.serving_masters:
        return None
    if unhealthy:
        return _remove_backends(plane, unhealthy)
    for master in backends:
        since = plane.since(symptoms.API_UNLISTED, master.id)
        # A master that has just left the Endpoints may be failing, so check again soon. Stop after a while,
        # because a webhook may keep a healthy master out of them.
        if since is not None and plane.at - since < LEASE_OVERDUE:
            return Wait(
                message=f"the API server of {master.id} is not an endpoint of the Service kubernetes",
                until=plane.at + timedelta(seconds=3),
            )
    return None


def remove_unhealthy_backends(plane: ControlPlane) -> Act | None:
    """Take masters with an unhealthy etcd member out of the load balancer. Use this if etcd has a quorum but
    the API server did not respond: every request may have gone to these masters."""
    unhealthy = [
        master
        for master in plane.masters
        if master.is_backend and master.member is not None and master.member.health is Health.UNHEALTHY
    ]
    return _remove_backends(plane, unhealthy) if unhealthy else None


def _is_probably_down(plane: ControlPlane, master: Master) -> bool:
    """True if the state of the master's etcd or kubelet suggests that its API server is down."""
    if plane.is_cut_off_from_etcd(master):
        return True
    if not master.etcd_healthy:
        return plane.has_symptom_for(symptoms.MEMBER_UNHEALTHY, master.id, CONFIRM_AFTER)
    # The circuit breaker trips if many are NotReady at once. Then probably only their kubelets have failed.
    return plane.has_symptom_for(symptoms.UNREADY, master.id, CONFIRM_AFTER) and not plane.is_tripped(master)


def _remove_backends(plane: ControlPlane, unhealthy: Sequence[Master]) -> Act | None:
    """Plan to take these masters out of the load balancer; None during the backoff after a failed attempt."""
    if plane.pause_until("", StepKind.SET_BACKENDS) is not None:
        # Return no Wait, because a ROS stack that rejects updates must not delay remediation.
        return None
    remaining = tuple(master.id for master in plane.masters if master.is_backend and master not in unhealthy)
    reason = f"etcd or the kubelet on {describe_masters(unhealthy)} is down, and probably the API server too"
    return Act(step=StepKind.SET_BACKENDS, target=Target(instance_ids=remaining), reason=reason)


def _restart_controllers(plane: ControlPlane) -> Act | Wait | None:
    """Plan the restart of a controller manager or scheduler that has no active instance.

    The step covers all masters at once: repairing only one would hide that there is no standby on the others.
    """
    observation, memory = plane.observation, plane.memory
    stalled = leases.find_stalled(observation, memory)
    if not stalled:
        for name in LEADER_LEASES:
            if until := leases.stalls_at(name, observation, memory):
                return Wait(message=f"the leader lease of {name} is overdue", until=until)
        return None
    since = min(plane.since(leases.LEADER_OLD, name) or plane.at for name in stalled)
    _, retry_at = _next_round(plane, StepKind.RESTART_CONTROLLERS, since, backoffs.RESTART_CONTROLLERS)
    voters = [master for master in plane.masters if master.running and master.is_voter]
    # A master whose Node was deleted may be the only one, and its replacement cannot join without a
    # controller manager.
    masters = [master.id for master in voters if master.node] or [
        master.id for master in voters if master.is_backend
    ]
    if plane.at - since < SIDE_EFFECTS_LAST:
        # A controller that cannot renew its lease in time exits, and the kubelet starts it again.
        masters = [master for master in masters if master not in plane.overloaded]
    if retry_at is not None or not masters:
        message = blockers.describe_controllers(observation, memory)
        return Wait(message=message, until=retry_at, reason_code=Reason.CONTROLLERS_STALLED)
    return Act(
        step=StepKind.RESTART_CONTROLLERS,
        target=Target(instance_ids=tuple(masters)),
        reason=leases.describe_stalled(observation, memory),
        group=MASTERS,
    )


def _repair_joins(plane: ControlPlane) -> Act | Wait | None:
    """Plan the repair of damaged objects that `kubeadm join` needs, even if no machine is joining yet."""
    if not plane.observation.join_problem:
        return None
    rounds, until = _next_round(plane, StepKind.REPAIR_JOINS, plane.at - RECENT, backoffs.REPAIR_JOINS)
    # A master whose Node was deleted still serves, and may be the only one.
    masters = plane.healthy_masters or [
        master for master in plane.masters if master.running and master.etcd_healthy and master.is_backend
    ]
    # An outdated master's kubeadm may not know the version that it would write.
    masters = [master for master in masters if master.id not in plane.outdated.ids] or masters
    masters = [master for master in masters if not plane.is_paused(master.id)] or masters
    if until is not None or not masters:
        message = blockers.describe_damage(plane.observation, plane.memory)
        return Wait(message=message, until=until, reason_code=Reason.JOINS_BROKEN)
    return Act(
        step=StepKind.REPAIR_JOINS,
        # Each round uses another master, in case one accepts no commands.
        target=Target(instance_ids=(masters[rounds % len(masters)].id,)),
        reason=plane.observation.join_problem,
        group=MASTERS,
    )


def _next_round(
    plane: ControlPlane, step: StepKind, since: datetime, backoff: backoffs.Backoff
) -> tuple[int, datetime | None]:
    """Return how often the step has run after `since`, and when it may run again; None means now."""
    attempts = [
        attempt for attempt in plane.memory.attempts if attempt.step is step and attempt.finished > since
    ]
    if not attempts:
        return 0, None
    # A step on several masters records an attempt for each, all with the same start time.
    rounds = len({attempt.started for attempt in attempts})
    until = max(attempt.finished for attempt in attempts) + backoff.after(rounds)
    return rounds, until if until > plane.at else None
