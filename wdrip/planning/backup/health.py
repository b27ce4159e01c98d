"""Whether backups are taken on time, are good and are recent enough."""

from datetime import datetime, timedelta
from itertools import takewhile

from wdrip.models.api.conditions import Reason
from wdrip.models.backup.health import BackupDue, BackupHealth
from wdrip.models.backup.index import DATE_FORMAT, BackupEntry, BackupIndex, VerificationKind
from wdrip.models.backup.timeline import Recording
from wdrip.models.base.cron import Cron
from wdrip.models.base.text import truncate_bytes
from wdrip.models.config.backup_policy import BackupPolicy
from wdrip.models.sandbox.drill import FullDrills

_GRACE = timedelta(minutes=5)
"""How long taking, uploading and verifying a backup may take before it counts as late."""
_MAX_MISSED = 1000
"""Stop counting here: a cron schedule of every minute misses half a million backups in a year."""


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
    recording: Recording | None = None,
    failed_drill: str = "",
) -> BackupHealth:
    """Check the cluster's backups against the policy.

    since: when the schedule was created; no backup was due before.
    failure: why the latest attempt failed, if it did.
    exposed: the warning that the bucket is public, if it is.
    recording: the state of continuous backup, with its problem if it has one.
    failed_drill: the result of `describe_failed_drill`.
    """
    recording = recording or Recording()
    last_good = next((entry for entry in index.entries if entry.good), None)
    # A backup dated in the future by a wrong clock must not hide that new ones are missing.
    past = [entry for entry in index.entries if entry.taken_at <= now + _GRACE]
    newest = max((entry.taken_at for entry in past), default=since)
    missed = _count_missed(policy, max(newest, since), now)
    good_backup_age = now - next((entry.taken_at for entry in past if entry.good), since)
    rejection = index.entries[0].rejection if index.entries and not index.entries[0].good else ""
    last_drill = _find_last_drill(index, since, now)
    max_drill_age = max(
        2 * timedelta(seconds=policy.drill_every_seconds), _age_after_two_missed_backups(policy, now)
    )
    uncopied = _describe_overdue_copy(index, policy, now)
    # Each row is (applies, reason, message). Only the first that applies is reported.
    problems = (
        (bool(exposed), Reason.BACKUPS_PUBLIC, exposed),
        (not scheduled, Reason.BACKUPS_UNSCHEDULED, "there is no schedule"),
        (paused, Reason.BACKUPS_PAUSED, "the schedule is paused"),
        (bool(rejection), Reason.BACKUP_BAD, f"the newest backup is bad: {rejection}"),
        (
            good_backup_age > _max_age(policy, now),
            Reason.BACKUP_TOO_OLD,
            f"{missed} missed" if missed else "no good backup was taken in time",
        ),
        (bool(failure), Reason.BACKUP_FAILED, f"the latest attempt failed: {failure}"),
        (missed > 0, Reason.BACKUP_MISSED, f"{missed} missed"),
        (bool(recording.reason), recording.reason, recording.message),
        (bool(uncopied), Reason.BACKUP_NOT_COPIED, uncopied),
        (
            now - last_drill > max_drill_age,
            Reason.DRILL_MISSED,
            f"no backup has been restored in a drill since {last_drill:{DATE_FORMAT}}",
        ),
        (
            bool(index.not_understood),
            Reason.BACKUPS_NOT_UNDERSTOOD,
            f"this version of wdrip cannot read {len(index.not_understood)} of the backups, "
            "and never deletes those: "
            f"{', '.join(index.not_understood[:3])}",
        ),
        # Last, because it stays until a drill passes, and must hide no newer problem.
        (bool(failed_drill), Reason.DRILL_FAILED, failed_drill),
    )
    reason, message = next(
        ((reason, message) for applies, reason, message in problems if applies),
        (Reason.BACKUP_RECENT, "") if last_good else (Reason.BACKUP_EXPECTED, "no backup was due yet"),
    )
    if reason == Reason.BACKUP_TOO_OLD and failure:
        message += f"; the latest attempt failed: {failure}"
    ok = reason in (Reason.BACKUP_RECENT, Reason.BACKUP_EXPECTED)
    return BackupHealth(
        ok=ok,
        reason=reason,
        message=message if ok else f"{message}; {_describe_last_good(last_good)}",
        last_good=last_good.taken_at if last_good is not None else None,
        scheduled=scheduled,
    )


def describe_failed_drill(drills: FullDrills | None, cluster: str) -> str:
    """Return the problem and its remedy if the latest full drill has failed; otherwise an empty string."""
    if drills is None or drills.result is None or drills.result.ok:
        return ""
    # Short enough for a `Text`, with the date of the last good backup.
    cause = truncate_bytes(drills.result.reason, 120)
    return f"the latest full drill failed ({cause}); repeat it: `wdrip backup verify {cluster} --full`"


def find_due_backup(
    index: BackupIndex, policy: BackupPolicy, now: datetime, since: datetime, attempted: datetime | None
) -> BackupDue | None:
    """Decide whether to start a backup without waiting for the schedule.

    since: when the schedule was last written.
    attempted: when the latest attempt started, or now if it is still running. A failed attempt counts too,
        because it shows that the schedule fires.
    """
    if attempted is None and not index.entries and not index.not_understood:
        return BackupDue.FIRST
    taken = [entry.taken_at for entry in index.entries if entry.taken_at <= now + _GRACE]
    last_activity = max(since, attempted or since, *taken)
    return BackupDue.OVERDUE if _count_missed(policy, last_activity, now) else None


def uncopied_since(index: BackupIndex) -> datetime | None:
    """Return the time since which no backup was copied to the second bucket; None if no copy is pending."""
    copies = [(entry, entry.second_copy) for entry in index.entries if entry.second_copy is not None]
    # The entries are sorted newest first, so these are the backups since the last successful copy.
    pending = list(takewhile(lambda pair: pair[1].copied_at is None, copies))
    if not pending:
        return None
    oldest_pending, copy = pending[-1]
    has_earlier_copy = len(pending) < len(copies)
    # If no backup has a copy, retention may have deleted older uncopied ones; `due_since` includes them.
    return oldest_pending.taken_at if has_earlier_copy else copy.due_since


def _describe_overdue_copy(index: BackupIndex, policy: BackupPolicy, now: datetime) -> str:
    since = uncopied_since(index)
    if policy.copy_to is None or since is None or now - since <= _max_age(policy, now):
        return ""
    return f"no backup was copied to bucket {policy.copy_to.bucket} since {since:{DATE_FORMAT}}"


def _describe_last_good(good: BackupEntry | None) -> str:
    return "there is no good backup" if good is None else f"the last good backup is {good.date}"


def _find_last_drill(index: BackupIndex, since: datetime, now: datetime) -> datetime:
    """Return when a drill last succeeded, or `since` if none did."""
    results = (result for entry in index.entries for result in entry.verdicts)
    drills = (result.verified_at for result in results if result.kind is VerificationKind.DRILL and result.ok)
    return max((time for time in drills if time <= now + _GRACE), default=since)


def _count_missed(policy: BackupPolicy, last: datetime, now: datetime) -> int:
    """Count the scheduled backups that became due after `last` and are now late."""
    cutoff = now - _GRACE
    if policy.cron is None:
        return max(0, (cutoff - last) // policy.interval)
    cron, missed = Cron(policy.cron), 0
    while missed < _MAX_MISSED and (due_at := cron.last_before(cutoff)) is not None and due_at > last:
        missed += 1
        cutoff = due_at - timedelta(minutes=1)
    return missed


def _max_age(policy: BackupPolicy, now: datetime) -> timedelta:
    if policy.max_age_seconds is not None:
        return timedelta(seconds=policy.max_age_seconds)
    return _age_after_two_missed_backups(policy, now)


def _age_after_two_missed_backups(policy: BackupPolicy, now: datetime) -> timedelta:
    """Return the age that the newest backup reaches when two scheduled backups in a row are missed."""
    if policy.cron is None:
        return 2 * policy.interval + _GRACE
    cron = Cron(policy.cron)
    last_due = cron.last_before(now - _GRACE)
    previous_due = cron.last_before(last_due - timedelta(minutes=1)) if last_due is not None else None
    return now - previous_due if previous_due is not None else timedelta.max
