"""Whether backups are taken on time, are good and are recent enough."""

from datetime import datetime, timedelta
from itertools import takewhile

from wdrip.models.backup.health import BackupDue, BackupHealth
from wdrip.models.backup.index import DATE_FORMAT, BackupEntry, BackupIndex, VerificationKind
from wdrip.models.base.cron import Cron
from wdrip.models.config.backup_policy import BackupPolicy

_GRACE = timedelta(minutes=5)
"""How long taking, uploading and verifying a backup may take before it counts as late."""


def evaluate_backup_health(
    index: BackupIndex,
    policy: BackupPolicy,
    now: datetime,
    since: datetime,
    *,
    scheduled: bool = True,
    paused: bool = False,
    failure: str = "",
    exposed: str = "",
) -> BackupHealth:
    """Whether the cluster's backups meet the policy.

    since: when the schedule was created; before that no backup was due. failure: why the latest attempt
    failed; empty when it did not. exposed: who else may read them, see `exposure`.
    """
    good = next((entry for entry in index.entries if entry.good), None)
    # A backup dated by a clock that was ahead must not hide that new ones are missing.
    past = [entry for entry in index.entries if entry.taken_at <= now + _GRACE]
    newest = max((entry.taken_at for entry in past), default=since)
    missed = _missed(policy, max(newest, since), now)
    age = now - next((entry.taken_at for entry in past if entry.good), since)
    bad = index.entries[0].rejection if index.entries and not index.entries[0].good else ""
    drilled = _last_drill(index, since, now)
    uncopied = _copy_overdue(index, policy, now)
    problems = (
        (bool(exposed), "BackupsPublic", exposed),
        (not scheduled, "BackupsUnscheduled", "there is no schedule"),
        (paused, "BackupsPaused", "the schedule is paused"),
        (bool(bad), "BackupBad", f"the newest backup is bad: {bad}"),
        (
            age > _alarm_age(policy, now),
            "BackupTooOld",
            f"{missed} missed" if missed else "no good one was taken in time",
        ),
        (bool(failure), "BackupFailed", f"the latest attempt failed: {failure}"),
        (missed > 0, "BackupMissed", f"{missed} missed"),
        (bool(uncopied), "BackupNotCopied", uncopied),
        (
            now - drilled > max(2 * timedelta(seconds=policy.drill_every_seconds), _two_backups(policy, now)),
            "DrillMissed",
            f"none was restored as a drill since {drilled:{DATE_FORMAT}}",
        ),
        (
            bool(index.not_understood),
            "BackupsNotUnderstood",
            f"{len(index.not_understood)} cannot be read by this version of wdrip and are never removed, "
            f"{', '.join(index.not_understood[:3])}",
        ),
    )
    reason, words = next(
        ((reason, words) for found, reason, words in problems if found),
        ("BackupRecent", "") if good else ("BackupExpected", "no backup was due yet"),
    )
    if reason == "BackupTooOld" and failure:
        words += f"; the latest attempt failed: {failure}"
    return BackupHealth(
        ok=reason in ("BackupRecent", "BackupExpected"),
        reason=reason,
        message=words if reason in ("BackupRecent", "BackupExpected") else f"{words}; {_known(good)}",
        last_good=good.taken_at if good is not None else None,
        scheduled=scheduled,
    )


def find_due_backup(
    index: BackupIndex, policy: BackupPolicy, now: datetime, since: datetime, attempted: datetime | None
) -> BackupDue | None:
    """Whether to start a backup without waiting for an active schedule.

    since: when the schedule was last written. attempted: when the cluster's latest attempt started, or now
    if it is still running. A failed attempt counts: it shows that the schedule fires.
    """
    if attempted is None and not index.entries and not index.not_understood:
        return BackupDue.FIRST
    taken = [entry.taken_at for entry in index.entries if entry.taken_at <= now + _GRACE]
    return BackupDue.OVERDUE if _missed(policy, max(since, attempted or since, *taken), now) else None


def uncopied_since(index: BackupIndex) -> datetime | None:
    """Since when backups that should have a second copy have none; None while the newest one has it, or
    none should."""
    wanted = [(each, each.second_copy) for each in index.entries if each.second_copy is not None]
    waiting = list(takewhile(lambda pair: pair[1].copied_at is None, wanted))
    if not waiting:
        return None
    entry, copy = waiting[-1]
    return entry.taken_at if len(waiting) < len(wanted) else copy.due_since


def _copy_overdue(index: BackupIndex, policy: BackupPolicy, now: datetime) -> str:
    since = uncopied_since(index)
    if policy.copy_to is None or since is None or now - since <= _alarm_age(policy, now):
        return ""
    return f"none was copied into bucket {policy.copy_to.bucket} since {since:{DATE_FORMAT}}"


def _known(good: BackupEntry | None) -> str:
    return "there is no good backup" if good is None else f"the last good backup is {good.date}"


def _last_drill(index: BackupIndex, since: datetime, now: datetime) -> datetime:
    """When a drill last succeeded; the start of backups when none did."""
    verdicts = (each for entry in index.entries for each in entry.verdicts)
    drills = (each.verified_at for each in verdicts if each.kind is VerificationKind.DRILL and each.ok)
    return max((each for each in drills if each <= now + _GRACE), default=since)


def _missed(policy: BackupPolicy, last: datetime, now: datetime) -> int:
    due = now - _GRACE
    if policy.cron is None:
        return max(0, (due - last) // policy.interval)
    cron, missed = Cron(policy.cron), 0
    while missed < _MANY and (due_at := cron.last_before(due)) is not None and due_at > last:
        missed += 1
        due = due_at - timedelta(minutes=1)
    return missed


_MANY = 1000
"""Nobody counts further; a cron expression of every minute and a year without backups would."""


def _alarm_age(policy: BackupPolicy, now: datetime) -> timedelta:
    if policy.max_age_seconds is not None:
        return timedelta(seconds=policy.max_age_seconds)
    return _two_backups(policy, now)


def _two_backups(policy: BackupPolicy, now: datetime) -> timedelta:
    """The time from which two backups in a row are missing."""
    if policy.cron is None:
        return 2 * policy.interval + _GRACE
    cron = Cron(policy.cron)
    last = cron.last_before(now - _GRACE)
    before = cron.last_before(last - timedelta(minutes=1)) if last is not None else None
    return now - before if before is not None else timedelta.max
