"""Freeing space in etcd's database: immediately if it is full, otherwise one member at a time."""

from datetime import timedelta

from wdrip.models.api.conditions import Reason
from wdrip.models.reconcile.decision import Act, Settled, Wait
from wdrip.models.reconcile.members import EtcdMember
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.etcd.quorum import ChangeKind, voters
from wdrip.planning.etcd.space import describe_database_size, free_bytes, is_nearly_full
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.topology import Master
from wdrip.planning.masters.backup_first import backup_first
from wdrip.planning.masters.leave import move_leader

MIN_FREE_BYTES = 512 * 1024**2
"""Free bytes that justify pausing a member. The pause is about ten seconds per GiB in use."""

FULL_RETRY_INTERVAL = timedelta(minutes=10)
"""How often the members of a full etcd are defragmented, until a user has deleted what fills it."""


def plan_full(plane: ControlPlane) -> Act | Wait | None:
    """Return what to do while etcd is full; None if it is not.

    Nothing else can be evaluated or changed then: no kubelet can report, and no machine can join.
    """
    if not plane.is_etcd_full:
        return None
    last_attempts = {master.id: plane.memory.last(master.id, StepKind.DEFRAGMENT) for master in plane.masters}
    recent = {
        machine: attempt.finished
        for machine, attempt in last_attempts.items()
        if attempt is not None and plane.at - attempt.finished < FULL_RETRY_INTERVAL
    }
    why = f"etcd is full and rejects writes: {describe_database_size(plane.members) or 'alarm NOSPACE'}"
    if (removal := _remove_learner(plane, why)) is not None:
        return removal
    for master in _healthy_voters_leader_last(plane):
        if master.id not in recent:
            # Defragment even if the quorum needs this member: a full etcd is read-only and cannot be healed.
            return master.act(StepKind.DEFRAGMENT, why)
    return Wait(
        message=f"{why}; delete Events, ConfigMaps or whatever fills etcd: deletions still work, and wdrip "
        "frees their space",
        until=min(recent.values(), default=plane.at) + FULL_RETRY_INTERVAL,
        reason_code=Reason.ETCD_FULL,
    )


def _remove_learner(plane: ControlPlane, why: str) -> Act | Wait | None:
    """Remove a learner from a full etcd. It cannot be defragmented, so it would raise the alarm again.

    A new learner joins later.
    """
    for master in plane.masters:
        is_learner = master.member is not None and master.member.learner and master.machine.is_confirmed
        if is_learner and plane.pause_until(master.id, StepKind.REMOVE_MEMBER) is None:
            # Removing a learner risks as little as removing a dead member, so a backup is only tried briefly.
            backup = backup_first(plane, "", f"removing learner {master.id}", dead=True)
            reason = f"{why}, and a learner cannot be defragmented"
            return backup or master.act(StepKind.REMOVE_MEMBER, reason)
    return None


def plan_defragmentation(plane: ControlPlane, *, urgent: bool = False) -> Act | Settled:
    """Plan to defragment one etcd member, if that frees enough of its database file.

    A file qualifies if most of it is unused, or if it is near its size limit and some of it is unused. The
    leader comes last, and hands over its leadership first.

    urgent: consider only files near the size limit, which cannot wait for a maintenance window.
    """
    if len(plane.healthy_masters) < len(plane.masters):
        return Settled()
    for master in _healthy_voters_leader_last(plane):
        # Defragmenting the only member stops the API server, so do that only if it is nearly full.
        if (
            master.member is not None
            and _is_worthwhile(master.member, only_nearly_full=urgent or len(plane.masters) == 1)
            and plane.pause_until(master.id, StepKind.DEFRAGMENT) is None
            and _may_interrupt_member(plane, master)
        ):
            why = f"its database has free space: {describe_database_size([master.member])}"
            return move_leader(plane, master, why) or master.act(StepKind.DEFRAGMENT, why)
    return Settled()


def _healthy_voters_leader_last(plane: ControlPlane) -> list[Master]:
    healthy = [
        master for master in plane.masters if master.is_healthy_voter and not plane.is_paused(master.id)
    ]
    return sorted(healthy, key=lambda master: (master.is_leader, master.id))


def _may_interrupt_member(plane: ControlPlane, master: Master) -> bool:
    """True if the quorum holds without the master's etcd member, or that is the only member."""
    member = master.member.id if master.member is not None else ""
    return len(voters(plane.members)) == 1 or plane.project_change(ChangeKind.INTERRUPT, member).safe


def _is_worthwhile(member: EtcdMember, *, only_nearly_full: bool) -> bool:
    """True if defragmentation would free enough space to justify pausing the member."""
    free = free_bytes(member)
    mostly_free = not only_nearly_full and free >= (member.db_size or 0) / 2
    return free >= MIN_FREE_BYTES and (mostly_free or is_nearly_full(member))
