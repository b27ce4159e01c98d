"""When a cluster is backed up, what the next backup is called, and when one is restored as a drill."""

import hashlib
from collections.abc import Collection
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from wdrip.models.backup.index import (
    DATE_FORMAT,
    BackupEntry,
    BackupIndex,
    FailedDrills,
    Quality,
    VerificationKind,
)
from wdrip.models.base.cron import Cron
from wdrip.models.config.backup_policy import BackupPolicy

CATCH_UP = timedelta(minutes=1)
"""Backups missed while Temporal was down are not caught up, except one that has only just become due."""


@dataclass(frozen=True)
class BackupSpec:
    """What a Temporal schedule needs; overlapping runs are always skipped. One of the first two is given."""

    interval: timedelta | None
    crons: tuple[str, ...]
    """Temporal's seven fields (second … year), of which any may match; empty with an interval."""
    offset: timedelta
    """Shift of an interval's ticks from the epoch; zero with a cron expression."""
    catch_up: timedelta
    note: str
    """What the Web UI shows beside the schedule."""


def build_backup_spec(cluster: str, policy: BackupPolicy) -> BackupSpec:
    """The schedule of a cluster, shifted by an amount of its own so that many clusters do not start at once.

    An interval is shifted by any part of itself; a cron expression names a minute, and is shifted within it.
    """
    shift = int.from_bytes(hashlib.sha256(cluster.encode()).digest()[:8], "big")
    kept = f"keeps {policy.keep}" + "".join(
        f", {count} {tier}" for tier, count in policy.tiers.model_dump().items() if count
    )
    if policy.cron is not None:
        crons = tuple(f"{shift % 60} {each} *" for each in Cron(policy.cron).schedules)
        return BackupSpec(
            None, crons, timedelta(), CATCH_UP, f"Backs up {cluster} at `{policy.cron}`; {kept}"
        )
    offset = timedelta(seconds=shift % policy.interval_seconds)
    note = f"Backs up {cluster} every {format_duration(policy.interval)}; {kept}"
    return BackupSpec(policy.interval, (), offset, CATCH_UP, note)


def next_date(now: datetime, taken: Collection[str]) -> str:
    """The date under which a backup that begins now is stored.

    taken: dates of the index and of objects in the bucket. The result is later than all of them: two backups
    in one minute, or a clock that went back, neither overwrite one nor make a new one look old.
    """
    date = now.astimezone(UTC).replace(second=0, microsecond=0)
    if taken:
        latest = datetime.strptime(max(taken), DATE_FORMAT).replace(tzinfo=UTC)
        date = max(date, latest + timedelta(minutes=1))
    return date.strftime(DATE_FORMAT)


def choose_backup_to_drill(
    index: BackupIndex, policy: BackupPolicy, now: datetime, failed: FailedDrills | None = None
) -> BackupEntry | None:
    """The newest backup, when the last successful drill is longer ago than the policy allows.

    After a failed drill the next backup is due at once: it is then open whether any backup restores. After
    more failures there are pauses of 1, 4, 16 hours, up to the policy's: a drill loads a master. failed: the
    drills since the last successful one. Drills of the future, by a clock that was ahead, do not count.
    """
    if failed is not None and timedelta() <= now - failed.last < _pause_after(failed.count, policy):
        return None
    drills = [
        verdict.verified_at
        for entry in index.entries
        for verdict in entry.verdicts
        if verdict.kind is VerificationKind.DRILL and verdict.ok
    ]
    every = timedelta(seconds=policy.drill_every_seconds)
    recent = any(timedelta() <= now - at < every for at in drills)
    newest = next(iter(index.entries), None)
    return None if recent or newest is None or newest.quality is Quality.BAD else newest


def _pause_after(failures: int, policy: BackupPolicy) -> timedelta:
    if failures < 2:
        return timedelta()
    return min(timedelta(hours=4 ** min(failures - 2, 6)), timedelta(seconds=policy.drill_every_seconds))


def format_duration(duration: timedelta) -> str:
    """`90 s`, `10 min`, `3 h 20 min`, `2 d 4 h`: the two largest units that matter."""
    seconds = max(0, int(duration.total_seconds()))
    if seconds < 120:
        return f"{seconds} s"
    units = (("d", 86_400), ("h", 3600), ("min", 60))
    first = next(index for index, (_, size) in enumerate(units) if seconds >= size)
    parts = []
    for unit, size in units[first : first + 2]:
        count, seconds = divmod(seconds, size)
        if count:
            parts.append(f"{count} {unit}")
    return " ".join(parts)
