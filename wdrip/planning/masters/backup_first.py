"""The backup that is taken before etcd's membership or a master is changed."""

from wdrip.models.api.conditions import Reason
from wdrip.models.reconcile.decision import Act, Wait
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.control_plane import ControlPlane
from wdrip.planning.healing import symptoms
from wdrip.planning.healing.remediation import CONFIRM_AFTER
from wdrip.planning.machine_guards import LOOK_AGAIN
from wdrip.planning.topology import Master

BRIEFLY = 180
"""Seconds for the backup before a change to a member that is dead; a minute is usual."""


def is_dead(plane: ControlPlane, master: Master) -> bool:
    """Whether two observations found the master's member not healthy."""
    return not master.etcd_healthy and plane.shows(symptoms.MEMBER_ILL, master.id, CONFIRM_AFTER)


def backup_first(plane: ControlPlane, subject: str, change: str, *, dead: bool = False) -> Act | Wait | None:
    """What must happen before `change`; None when there is a fresh backup. subject: see
    `ControlPlane.needs_backup`.

    dead: the change is to a member that does not serve. It takes nothing from the cluster, so a backup is
    tried briefly, and the change does not wait for a bucket that is away.
    """
    if not plane.needs_backup(subject) or (dead and plane.failures("", StepKind.BACK_UP)):
        return None
    if not dead and not plane.observation.bucket_reachable:
        # An attempt would last for half an hour, and nothing would be healed meanwhile.
        reason = f"{change} waits for a backup, and the bucket does not answer"
        return Wait(message=reason, until=plane.at + LOOK_AGAIN, reason_code=Reason.BUCKET_SILENT)
    until = plane.pause_until("", StepKind.BACK_UP)
    if until is not None:
        last = plane.memory.last("", StepKind.BACK_UP)
        detail = last.detail if last is not None else ""
        return Wait(
            message=f"{change} waits for a backup, which wdrip tries again; check that the masters reach the "
            f"bucket; the last attempt failed: {detail or 'no reason given'}",
            until=until,
            reason_code=Reason.BACKUP_FAILED,
        )
    seconds = BRIEFLY if dead else None
    return Act(step=StepKind.BACK_UP, reason=f"a backup comes before {change}", seconds=seconds)
