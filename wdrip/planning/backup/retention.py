"""Which backups are removed, and which objects in the bucket belong to no backup."""

from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass
from datetime import UTC, datetime

from wdrip import names
from wdrip.models.backup.index import BackupEntry, BackupIndex, Quality
from wdrip.models.config.backup_policy import BackupPolicy


@dataclass(frozen=True)
class RetentionPlan:
    """What one round does: first the index is written, then objects are deleted.

    In this order, a crash leaves objects without an entry, which the next round finds, and never the reverse.
    """

    index: BackupIndex
    """The index to write."""
    removed: tuple[BackupEntry, ...]
    """Entries removed because there are enough without them; newest first."""
    lost: tuple[BackupEntry, ...]
    """Entries removed because their object is gone and was never copied: that must be reported."""
    keys_to_delete: tuple[str, ...]
    """Objects to delete, in the keys' order: those of `removed` and `lost`, and garbage."""


def plan_retention(
    cluster: str,
    cluster_uid: str,
    index: BackupIndex,
    keys: Collection[str],
    policy: BackupPolicy,
    in_flight: Collection[str] = (),
    unread: Collection[str] = (),
) -> RetentionPlan:
    """Decide a round.

    keys: every object below the cluster's backup folder, listed *after* the index was read, so that a backup
    taken in between is not treated as garbage. in_flight: dates that are being uploaded, verified or restored
    now; nothing of theirs is touched. unread: dates whose own entry was not understood; they are neither
    touched nor counted, though the index may have an entry for them.

    Only what is understood is removed: backups of this cluster that the index has, and objects of dates that
    have no entry of their own. A date whose entry is not in the index was not understood, one with another
    uid belongs to an earlier cluster of the same name, and an object under no date belongs to another version
    of wdrip.

    It keeps the `policy.keep` newest backups that are not bad, the last of each hour, day and week of the
    tiers, and always the newest good one and the newest that was restored in a drill. A bad one stays for
    inspection until a good one is newer, and at most `policy.keep` of them. While the policy has settings of
    a newer version, which may keep backups for longer, the last of each day stays as well.
    """
    read = [each for each in index.entries if each.date not in unread]
    lost = tuple(each for each in read if each.path not in keys and not each.is_copied)
    own = [each for each in read if each not in lost and each.cluster_uid == cluster_uid]
    wanted = _kept(own, policy) | set(in_flight)
    removed = tuple(each for each in own if each.date not in wanted)
    going = {each.date for each in (*lost, *removed)}
    left = index.without(going)
    dates = {date for date in (names.backup_date(cluster, key) for key in keys) if date}
    entered = {date for date in dates if names.backup_entry_key(cluster, date) in keys}
    stay = {each.date for each in left.entries} | set(in_flight) | (entered - going)
    to_delete = sorted(key for key in keys if names.backup_date(cluster, key) in dates - stay)
    return RetentionPlan(left, removed, lost, tuple(to_delete))


def _kept(entries: list[BackupEntry], policy: BackupPolicy) -> set[str]:
    usable = [each for each in entries if each.quality is not Quality.BAD]
    kept = [*usable[: policy.keep]]
    kept += _last_of_each(usable, policy.tiers.hourly, lambda taken: f"{taken:%Y%m%d%H}")
    kept += _last_of_each(usable, policy.tiers.daily, lambda taken: f"{taken:%Y%m%d}")
    kept += _last_of_each(usable, policy.tiers.weekly, _week)
    if not policy.is_understood:
        kept += _last_of_each(usable, len(usable), lambda taken: f"{taken:%Y%m%d}")
    kept += [each for each in usable if each.good][:1]
    kept += [each for each in usable if each.quality is Quality.VERIFIED][:1]
    return {each.date for each in kept} | {each.date for each in _bad_for_a_look(entries)[: policy.keep]}


def _bad_for_a_look(entries: list[BackupEntry]) -> list[BackupEntry]:
    """The bad ones that are newer than every good one."""
    newest_good = next((each.date for each in entries if each.good), "")
    return [each for each in entries if each.quality is Quality.BAD and each.date > newest_good]


def _last_of_each(
    entries: Iterable[BackupEntry], count: int, period: Callable[[datetime], str]
) -> list[BackupEntry]:
    """The newest entry of each of the `count` latest periods that have one.

    By the time when it was taken: after a clock was ahead, dates go on in its future, a minute a backup.
    """
    found: dict[str, BackupEntry] = {}
    for entry in entries:
        found.setdefault(period(entry.taken_at.astimezone(UTC)), entry)
    return list(found.values())[:count]


def _week(taken: datetime) -> str:
    year, week, _ = taken.isocalendar()
    return f"{year}-{week}"
