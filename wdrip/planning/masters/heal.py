"""Healing masters: one at a time, and never with a remedy that would lose the quorum.

The last remedy, a new machine, is not planned here: `ControlPlane.to_replace` names the master, and
`plan_masters` replaces it in the same way as it scales up and down.
"""

from datetime import timedelta

from wdrip.models.api.conditions import Reason
from wdrip.models.reconcile.decision import Act, Gate, Settled, Wait, first_of
from wdrip.models.reconcile.memory import MASTERS
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.control_plane import ControlPlane
from wdrip.planning.healing import symptoms
from wdrip.planning.healing.remediation import CONFIRM_AFTER, Remedy
from wdrip.planning.healing.retries import RECENT
from wdrip.planning.machine_guards import guard_step
from wdrip.planning.masters.backends import take_out_of_service
from wdrip.planning.masters.backup_first import backup_first, is_dead
from wdrip.planning.masters.leave import leave_etcd, move_leader
from wdrip.planning.masters.repairs import repair_joins, restart_controllers
from wdrip.planning.topology import Master


def heal_masters(plane: ControlPlane, gate: Gate = lambda decision: decision) -> Act | Wait | Settled:
    """The next step for the master that needs it most. The API server answers, and etcd has its quorum.

    gate: may replace one step by a wait, so that the next one has its turn.
    """
    machines = _finish_new_disk(plane) or _start(plane) or _register_nodes(plane) or _heal(plane)
    steps = (take_out_of_service(plane), restart_controllers(plane), repair_joins(plane), machines)
    decision = first_of(gate(guard_step(plane, step)) for step in steps if step is not None)
    return decision if isinstance(decision, Act | Wait) else Settled()


def _finish_new_disk(plane: ControlPlane) -> Act | None:
    """Finish the remedy that removed a master from etcd: without a member, the master may show no symptom.

    Not while the bucket is silent: the other masters do not wait for that.
    """
    if not plane.observation.bucket_reachable:
        return None
    for master in plane.masters:
        if plane.awaits_new_disk(master):
            return master.act(
                StepKind.REPLACE_SYSTEM_DISK,
                f"{master.id} has left etcd and gets a fresh system disk",
            )
    return None


def _start(plane: ControlPlane) -> Act | Wait | None:
    for master in plane.masters:
        since = plane.since(symptoms.STOPPED, master.id)
        if since is None or master.member is None:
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
    """Make kubelets register their Nodes again when many are missing at once.

    No person wanted that: etcd went back in time. After a recovery, the Nodes that joined since the backup
    are missing.
    """
    if not plane.has_lost_master_nodes:
        return None
    missing = [each for each in plane.masters if plane.since(symptoms.NODE_MISSING, each.id)]
    for master in missing:
        if not plane.memory.tried(master.id, (StepKind.RESTART_SERVICES,), plane.at - RECENT):
            reason = f"{len(plane.masters_without_node)} masters lost their Nodes at once"
            return master.act(StepKind.RESTART_SERVICES, reason)
    return Wait(
        message=f"{len(missing)} of {len(plane.masters)} masters have no Node, even after kubelet was "
        "restarted; check kubelet's log",
        until=plane.at + timedelta(minutes=1),
        reason_code=Reason.CIRCUIT_BREAKER,
    )


def _heal(plane: ControlPlane) -> Act | Wait | None:
    ill = [each for each in plane.ill if each in plane.staying]
    if not ill or plane.leaving is not None:
        # While one leaves, the others wait: one master at a time.
        return None
    for master in plane.masters:
        # This includes one that rejoins: the next master waits until this one is healthy or its time is over.
        until = plane.given_time(master)
        if until is not None and master not in plane.complete:
            return Wait(
                message=f"{master.id} has time to recover {plane.describe_remediations(master.id)}",
                until=until,
            )
    # Masters without a healthy member first: with them, the next failure could lose the quorum.
    master = min(
        ill, key=lambda each: (each.etcd_healthy, _is_held(plane, each), each.machine.created, each.id)
    )
    return _apply(plane, master, plane.remedy_for(master))


def _is_held(plane: ControlPlane, master: Master) -> bool:
    """Whether the brake forbids the next remedy.

    Services are restarted all the same, and one master is rebooted: if that helps, the next one follows.
    """
    if not plane.is_tripped(master):
        return False
    match plane.remedy_for(master).step:
        case StepKind.RESTART_SERVICES:
            return False
        case StepKind.REBOOT:
            return any(_was_rebooted_without_effect(plane, each) for each in plane.masters)
        case _:
            return True


def _was_rebooted_without_effect(plane: ControlPlane, master: Master) -> bool:
    since = plane.since(symptoms.UNREADY, master.id)
    return since is not None and bool(plane.memory.tried(master.id, (StepKind.REBOOT,), since))


def _apply(plane: ControlPlane, master: Master, remedy: Remedy) -> Act | Wait:
    why = f"{master.id} is unhealthy {plane.describe_remediations(master.id)}".rstrip()
    if _is_held(plane, master):
        return Wait(
            message=f"{len(plane.unready_masters)} of {len(plane.masters)} masters were not Ready at once, "
            "while etcd is healthy, and rebooting one did not help, so their machines are kept; check what "
            "they share, e.g. the network. `kubectl delete node` replaces a single one",
            until=plane.at + timedelta(minutes=1),
            reason_code=Reason.CIRCUIT_BREAKER,
        )
    if not remedy.due(plane.at):
        return Wait(message=f"{why}; next {remedy.step.value}", until=remedy.ready_at)
    step: Act | Wait | None = None
    match remedy.step:
        case StepKind.DELETE_MACHINE:
            # If it could be replaced now, `to_replace` would have named it.
            return _throttled(plane, master, why)
        case StepKind.REBOOT:
            step = _before_reboot(plane, master, why)
        case StepKind.REPLACE_SYSTEM_DISK:
            if plane.master_throttled_until(master) is not None:
                return _throttled(plane, master, why)
            step = leave_etcd(plane, master, why, MASTERS)
    return step or master.act(remedy.step, why)


def _before_reboot(plane: ControlPlane, master: Master, why: str) -> Act | Wait | None:
    if master.node is not None and not plane.was_drained(master.id):
        return master.act(StepKind.DRAIN, why)
    dead = is_dead(plane, master)
    return backup_first(plane, master.id, f"rebooting {master.id}", dead=dead) or move_leader(
        plane, master, why
    )


def _throttled(plane: ControlPlane, master: Master, why: str) -> Wait:
    return Wait(
        message=f"{why}; too many masters were replaced within an hour",
        until=plane.master_throttled_until(master),
        reason_code=Reason.THROTTLED,
    )
