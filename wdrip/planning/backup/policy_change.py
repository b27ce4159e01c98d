"""Says what a cluster loses when it gets another backup policy."""

from collections.abc import Iterator
from datetime import datetime, timedelta

from wdrip.models.backup.index import BackupIndex
from wdrip.models.base.cron import Cron
from wdrip.models.base.times import describe_duration
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.backup_policy import BackupPolicy
from wdrip.planning.backup.continuous import plan_delta_retention
from wdrip.planning.backup.retention import select_retained
from wdrip.planning.backup.timeline import Timeline
from wdrip.planning.backup.versions import list_held_backups

_MAX_LISTED = 100
"""More dates than the default policy retains."""

_CRON_SAMPLES = 100
"""How many times of a cron expression are used to find its average interval."""


def shortens_retention(old: BackupPolicy, new: BackupPolicy, now: datetime) -> bool:
    """True if the new policy retains fewer backups or deltas, or if its backups reach less far back.

    A shorter interval is enough for the latter, because the newest backups then cover less time.
    """
    old_counts, new_counts = (
        (policy.keep, policy.tiers.hourly, policy.tiers.daily, policy.tiers.weekly) for policy in (old, new)
    )
    retains_fewer = any(after < before for before, after in zip(old_counts, new_counts, strict=True))
    has_shorter_window = bool(old.continuous) and new.recovery_window < old.recovery_window
    return retains_fewer or has_shorter_window or _estimate_reach(new, now) < _estimate_reach(old, now)


def describe_shorter_retention(
    record: ClusterRecord, new: BackupPolicy, index: BackupIndex, timeline: Timeline, now: datetime
) -> Iterator[str]:
    """Say which backups the new policy deletes, and how far back snapshots and deltas then reach."""
    old, entries = record.config.backup, list(index.of_cluster(record.uid).entries)

    def list_retained(policy: BackupPolicy) -> set[str]:
        return select_retained(entries, policy) | plan_delta_retention(timeline, policy, now).bases

    for_rollback = {entry.date for entry in list_held_backups(record, index, now)}
    deleted = sorted(list_retained(old) - list_retained(new) - for_rollback, reverse=True)
    reach = _compare_reach(_estimate_reach(old, now), _estimate_reach(new, now))
    yield f"retention is shortened: the scheduled backups will {reach}"
    if deleted:
        dates = ", ".join(deleted[:_MAX_LISTED])
        if len(deleted) > _MAX_LISTED:
            dates += f", and more back to {deleted[-1]}"
        copies = ", also from the second bucket" if old.copy_to and new.copy_to == old.copy_to else ""
        yield f"the next backup deletes {len(deleted)} of the {len(entries)} backups{copies}: {dates}"
    else:
        yield "this deletes none of the present backups right away"
    if old.continuous and new.continuous:
        yield f"point-in-time recovery will {_compare_reach(old.recovery_window, new.recovery_window)}"


def describe_turned_off(old: BackupPolicy, new: BackupPolicy) -> Iterator[str]:
    """Say that the new policy turns off the second copy or continuous backup, if it does."""
    if old.copy_to and not new.copy_to:
        yield (
            f"the second copy is turned off: no later backup is copied to bucket {old.copy_to.bucket}, "
            "where the existing copies remain"
        )
    if old.continuous and not new.continuous:
        yield (
            "continuous backup is turned off: a recovery then loses every change since the last snapshot, "
            f"and the recorded changes expire within {describe_duration(new.recovery_window)}"
        )


def _compare_reach(before: timedelta, after: timedelta) -> str:
    if before == after:
        return f"still reach back {describe_duration(after)}"
    return f"reach back {describe_duration(after)}, not {describe_duration(before)}"


def _estimate_reach(policy: BackupPolicy, now: datetime) -> timedelta:
    """Return about how old the oldest scheduled backup gets. A tier skips the periods without a backup."""
    interval, tiers = _find_average_interval(policy, now), policy.tiers
    periods = (
        (policy.keep, interval),
        (tiers.hourly, timedelta(hours=1)),
        (tiers.daily, timedelta(days=1)),
        (tiers.weekly, timedelta(weeks=1)),
    )
    # Counts have no upper limit, but a timedelta has.
    seconds = max(count * int(max(period, interval).total_seconds()) for count, period in periods)
    return timedelta(seconds=min(seconds, timedelta.max.days * 86_400))


def _find_average_interval(policy: BackupPolicy, now: datetime) -> timedelta:
    if policy.cron is None:
        return policy.interval
    cron = Cron(policy.cron)
    first = last = cron.first_after(now)
    for _ in range(_CRON_SAMPLES):
        last = cron.first_after(last)
    return (last - first) / _CRON_SAMPLES
