"""The backup that is taken before etcd's membership or a master is changed."""

from wdrip.models.api.conditions import Reason
from wdrip.models.reconcile.decision import Act, Wait
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.control_plane import ControlPlane
from wdrip.planning.healing import symptoms
from wdrip.planning.healing.remediation import CONFIRM_AFTER
from wdrip.planning.machine_guards import RECHECK_AFTER
from wdrip.planning.topology import Master

SHORT_BACKUP_SECONDS = 180
"""The timeout of the backup before a change to a dead member; a minute is usual."""


def is_dead(plane: ControlPlane, master: Master) -> bool:
    """True if two observations found the master's etcd member unhealthy."""
    confirmed = plane.has_symptom_for(symptoms.MEMBER_UNHEALTHY, master.id, CONFIRM_AFTER)
    return confirmed and not master.etcd_healthy


def backup_first(plane: ControlPlane, subject: str, change: str, *, dead: bool = False) -> Act | Wait | None:
    """Return the backup or wait that must precede `change`; None if there is a fresh backup.

    subject: see `ControlPlane.needs_backup`. dead: the change affects only a member that does not work. It
    risks little, so the backup has a short timeout, and the change does not wait for an unreachable bucket.
    """
    if not plane.needs_backup(subject) or (dead and plane.count_failures("", StepKind.BACK_UP)):
        return None
    if not dead and not plane.observation.bucket_reachable:
        # An attempt would last for half an hour, and nothing would be healed meanwhile.
        message = f"{change} waits for a backup, but the bucket is unreachable"
        return Wait(message=message, until=plane.at + RECHECK_AFTER, reason_code=Reason.BUCKET_SILENT)
    until = plane.pause_until("", StepKind.BACK_UP)
    if until is not None:
        return Wait(
            message=f"{change} waits for a backup, which will be retried; check that the masters can reach "
            f"the bucket; the last attempt failed: {plane.last_error('', StepKind.BACK_UP)}",
            until=until,
            reason_code=Reason.BACKUP_FAILED,
        )
    seconds = SHORT_BACKUP_SECONDS if dead else None
    return Act(step=StepKind.BACK_UP, reason=f"a backup is required before {change}", seconds=seconds)
