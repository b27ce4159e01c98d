"""The backup that is taken before etcd's membership or a master is changed."""

from datetime import datetime, timedelta

from wdrip.models.api.conditions import Reason
from wdrip.models.reconcile.attempt import Outcome
from wdrip.models.reconcile.decision import Act, Decision, Wait
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts import symptoms
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.remediation import CONFIRM_AFTER
from wdrip.planning.facts.topology import Master
from wdrip.planning.gates.machine_guards import RECHECK_AFTER, require_reads, wait_if_blocked
from wdrip.planning.gates.pause import spare_paused_nodes

MAX_BACKUP_AGE = timedelta(minutes=5)
"""The maximum age of the backup before a change: a restore would lose everything written since."""

SHORT_BACKUP_SECONDS = 180
"""The timeout of the backup before a change to a dead member; a minute is usual."""


def is_dead(plane: ControlPlane, master: Master) -> bool:
    """True if two observations found the master's etcd member unhealthy."""
    confirmed = plane.has_symptom_for(symptoms.MEMBER_UNHEALTHY, master.id, CONFIRM_AFTER)
    return confirmed and not master.etcd_healthy


def needs_backup(plane: ControlPlane, subject: str = "", after: datetime | None = None) -> bool:
    """True if a backup is needed before etcd's membership or a master is changed.

    Any change since the last backup makes it stale, except changes to the master `subject`, if given. One
    backup thus covers both a master's join and its promotion. Only backups that began `after` count.
    """
    backups = [
        attempt
        for attempt in plane.memory.tried("", (StepKind.BACK_UP,))
        if after is None or attempt.started >= after
    ]
    backed_up = next(
        (attempt.finished for attempt in reversed(backups) if attempt.outcome is Outcome.DONE), None
    )
    if backed_up is None or plane.at - backed_up > MAX_BACKUP_AGE:
        return True
    return any(
        attempt.finished > backed_up and attempt.step.traits.needs_backup and attempt.subject != subject
        for attempt in plane.memory.attempts
    )


def backup_first(
    plane: ControlPlane,
    subject: str,
    change: str,
    *,
    dead: bool = False,
    after: datetime | None = None,
    before: Act | Wait | None = None,
) -> Act | Wait | None:
    """Return the backup or wait that must precede `change`; None if there is a fresh backup.

    subject: the master to change. Earlier changes to the same master do not make a backup stale.
    dead: the change affects only a member that does not work. That risks little, so the backup has a short
        timeout, and the change goes ahead without it after one failed attempt.
    before: the step that makes the change. While that must wait, its wait is returned instead of a backup.
    """
    if not needs_backup(plane, subject, after) or (dead and plane.count_failures("", StepKind.BACK_UP)):
        return None
    if not dead and not plane.observation.bucket_reachable:
        # An attempt would last for half an hour, and nothing would be healed meanwhile.
        message = f"{change} waits for a backup, but the bucket is unreachable"
        return Wait(message=message, until=plane.at + RECHECK_AFTER, reason_code=Reason.BUCKET_SILENT)
    if before is not None and (wait := _find_wait(plane, before)) is not None:
        # The backup would be repeated every few minutes for as long as the step waits.
        return wait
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


def _find_wait(plane: ControlPlane, step: Act | Wait) -> Wait | None:
    """Return why the step cannot run even with a fresh backup; None if it can."""
    decision: Decision = spare_paused_nodes(plane.memory, step)
    if isinstance(decision, Act):
        decision = wait_if_blocked(plane, decision) or require_reads(plane, decision)
    return decision if isinstance(decision, Wait) else None
