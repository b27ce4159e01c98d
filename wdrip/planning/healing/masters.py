"""Healing masters: one at a time, and never with a remediation that would lose the quorum.

The last remediation, a new machine, is not planned here: `ControlPlane.to_replace` names the master, and
`plan_masters` replaces it with the steps that scale up and down.
"""

from datetime import timedelta

from wdrip.models.api.conditions import Reason
from wdrip.models.reconcile.decision import Act, Gate, Settled, Wait, first_of
from wdrip.models.reconcile.memory import MASTERS
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts import symptoms
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.remediation import CONFIRM_AFTER, Remediation
from wdrip.planning.facts.topology import Master
from wdrip.planning.gates.machine_guards import guard_step
from wdrip.planning.healing.backends import take_out_of_service
from wdrip.planning.healing.repairs import repair_joins, restart_controllers
from wdrip.planning.masters.backup_first import backup_first, is_dead
from wdrip.planning.masters.leave import leave_etcd, move_leader


def heal_masters(plane: ControlPlane, gate: Gate = lambda decision: decision) -> Act | Wait | Settled:
    """Return the next step for the master that needs it most. Requires a healthy API server and a quorum."""
    machine_step = (
        _finish_new_disk(plane) or _start_stopped(plane) or _register_nodes(plane) or _remediate(plane)
    )
    steps = (take_out_of_service(plane), restart_controllers(plane), repair_joins(plane), machine_step)
    decision = first_of(gate(guard_step(plane, step)) for step in steps if step is not None)
    return decision if isinstance(decision, Act | Wait) else Settled()


def _finish_new_disk(plane: ControlPlane) -> Act | None:
    """Replace the disk of a master that was removed from etcd for that: it may no longer show a symptom.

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


def _register_nodes(plane: ControlPlane) -> Act | Wait | None:
    """Make kubelets register their Nodes again if many are missing at once.

    That is not a user's deletion: etcd was restored from a snapshot older than these Nodes.
    """
    if not plane.has_lost_master_nodes:
        return None
    missing = [master for master in plane.masters if plane.since(symptoms.NODE_MISSING, master.id)]
    for master in missing:
        if not plane.recent_attempts(master.id, StepKind.RESTART_SERVICES):
            reason = f"{len(plane.masters_without_node)} masters lost their Nodes at once"
            return master.act(StepKind.RESTART_SERVICES, reason)
    return Wait(
        message=f"{len(missing)} of {len(plane.masters)} masters still have no Node after a restart of the "
        "kubelet; check the kubelet's log",
        until=plane.at + timedelta(minutes=1),
        reason_code=Reason.CIRCUIT_BREAKER,
    )


def _remediate(plane: ControlPlane) -> Act | Wait | None:
    unhealthy = [master for master in plane.unhealthy_masters if master in plane.remaining_masters]
    if not unhealthy or plane.next_to_remove is not None:
        # While one leaves, the others wait: one master at a time.
        return None
    for master in plane.masters:
        # Even one that is rejoining: the next master waits until it is healthy or its grace period is over.
        until = plane.grace_until(master)
        if until is not None and master not in plane.healthy_masters:
            message = f"{master.id} needs time to recover {plane.describe_remediations(master.id)}"
            return Wait(message=message, until=until)
    # An unhealthy member comes first, since the next failure could lose the quorum. Then the oldest master.
    master = min(unhealthy, key=lambda master: (master.etcd_healthy, _is_blocked(plane, master)))
    return _plan_remediation(plane, master, plane.next_remediation(master))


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
    why = f"{master.id} is unhealthy {plane.describe_remediations(master.id)}".rstrip()
    if _is_blocked(plane, master):
        return Wait(
            message=f"{len(plane.unready_masters)} of {len(plane.masters)} masters became NotReady at once "
            "although etcd is healthy, and rebooting one did not help, so none is replaced. Check "
            "what they share, e.g. the network. To replace one, run `kubectl delete node NAME`",
            until=plane.at + timedelta(minutes=1),
            reason_code=Reason.CIRCUIT_BREAKER,
        )
    if not remediation.is_due(plane.at):
        return Wait(message=f"{why}; the next step is {remediation.step.value}", until=remediation.ready_at)
    step: Act | Wait | None = None
    match remediation.step:
        case StepKind.DELETE_MACHINE:
            # If it could be replaced now, `to_replace` would have named it.
            return _throttled_wait(plane, master, why)
        case StepKind.REBOOT:
            step = _prepare_reboot(plane, master, why)
        case StepKind.REPLACE_SYSTEM_DISK:
            if plane.master_throttled_until(master) is not None:
                return _throttled_wait(plane, master, why)
            step = leave_etcd(plane, master, why, MASTERS)
    return step or master.act(remediation.step, why)


def _prepare_reboot(plane: ControlPlane, master: Master, why: str) -> Act | Wait | None:
    if master.node is not None and not plane.was_drained(master.id):
        return master.act(StepKind.DRAIN, why)
    dead = is_dead(plane, master)
    return backup_first(plane, master.id, f"rebooting {master.id}", dead=dead) or move_leader(
        plane, master, why
    )


def _throttled_wait(plane: ControlPlane, master: Master, why: str) -> Wait:
    return Wait(
        message=f"{why}; too many masters were replaced within an hour",
        until=plane.master_throttled_until(master),
        reason_code=Reason.THROTTLED,
    )
