"""Decides which backups to delete, and which objects in the bucket belong to no backup."""

from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from wdrip import names
from wdrip.models.backup.index import BackupEntry, BackupIndex, BackupPurpose, ProofOutcome, Quality
from wdrip.models.config.backup_policy import BackupPolicy

SPECIAL_LIFETIME = timedelta(days=30)
"""How long a backup is retained, whatever the policy, if it is not a routine one."""
MAX_SPECIAL_BACKUPS = 30
"""The limit of such backups for each purpose, so that a script's backups do not displace an upgrade's."""


@dataclass(frozen=True)
class RetentionPlan:
    """One round of retention. Entries are deleted first: after a crash, the next round finds their
    objects."""

    index: BackupIndex
    """The index to write."""
    removed: tuple[BackupEntry, ...]
    """Entries that the policy no longer needs, newest first."""
    lost: tuple[BackupEntry, ...]
    """Entries whose snapshot is gone and was never copied. These must be reported."""
    keys_to_delete: tuple[str, ...]
    """The objects of `removed` and `lost`, and garbage; sorted."""


def plan_retention(
    cluster: str,
    cluster_uid: str,
    index: BackupIndex,
    keys: Collection[str],
    policy: BackupPolicy,
    in_flight: Collection[str] = (),
    unread: Collection[str] = (),
) -> RetentionPlan:
    """Plan which backups and objects one round of retention deletes. A backup is identified by its date.

    keys: every object in the cluster's backup folder, listed *after* the index was read, so that a backup
        taken in between is not treated as garbage.
    in_flight: dates that are being uploaded, verified or restored; they are preserved.
    unread: dates whose entry this version cannot read; they are preserved and not counted, even if the index
        lists them.

    Only this cluster's indexed backups and the objects of dates without an entry are deleted. Everything else
    is preserved: an entry missing from the index could not be read, an entry with another uid belongs to an
    earlier cluster with the same name, and an object without a date belongs to another version of wdrip.
    """
    readable = [entry for entry in index.entries if entry.date not in unread]
    lost = tuple(entry for entry in readable if entry.path not in keys and not entry.is_copied)
    own_backups = [entry for entry in readable if entry not in lost and entry.cluster_uid == cluster_uid]
    retained = select_retained(own_backups, policy) | set(in_flight)
    removed = tuple(entry for entry in own_backups if entry.date not in retained)
    dropped = {entry.date for entry in (*lost, *removed)}
    remaining = index.without(dropped)
    in_use = {entry.date for entry in remaining.entries} | set(in_flight)
    return RetentionPlan(remaining, removed, lost, _list_keys_to_delete(cluster, keys, in_use, dropped))


def _list_keys_to_delete(
    cluster: str, keys: Collection[str], in_use: Collection[str], dropped: Collection[str]
) -> tuple[str, ...]:
    """Return the sorted keys of the objects whose backup is dropped, or has no entry in the bucket.

    in_use: the dates of the backups whose objects must stay in any case.
    dropped: the dates of the backups that this round removes from the index.
    """
    to_delete = []
    for key in sorted(keys):
        date = names.backup_date(cluster, key)
        if not date or date in in_use:
            continue
        if date in dropped or names.backup_entry_key(cluster, date) not in keys:
            to_delete.append(key)
    return tuple(to_delete)


def select_retained(entries: list[BackupEntry], policy: BackupPolicy) -> set[str]:
    """Return the dates of the backups to keep. entries: newest first.

    Retained are the newest `policy.keep` backups that are not bad, the last of each hour, day and week of the
    tiers, the recent ones that are not routine, the newest good one, and the newest that passed a drill. Up
    to `policy.keep` bad ones stay for inspection until a good one is newer.
    """
    usable = [entry for entry in entries if entry.quality is not Quality.BAD]
    retained = [*usable[: policy.keep]]
    retained += _last_per_period(usable, policy.tiers.hourly, lambda taken: f"{taken:%Y%m%d%H}")
    retained += _last_per_period(usable, policy.tiers.daily, lambda taken: f"{taken:%Y%m%d}")
    retained += _last_per_period(usable, policy.tiers.weekly, _format_week)
    if not policy.is_understood:
        # The policy has settings of a newer wdrip, which may retain more. Keep the last backup of every day.
        retained += _last_per_period(usable, len(usable), lambda taken: f"{taken:%Y%m%d}")
    retained += _list_recent_special(usable)
    retained += [entry for entry in usable if entry.good][:1]
    retained += [entry for entry in usable if entry.quality is Quality.VERIFIED][:1]
    retained += _list_recent_bad(entries)[: policy.keep]
    retained += _list_later_proofs(usable, retained)
    return {entry.date for entry in retained}


def _list_recent_special(entries: list[BackupEntry]) -> list[BackupEntry]:
    """Return the backups that users requested or that operations took, within their lifetime and limit.

    The age counts up to the newest backup, which retention always follows. entries: newest first.
    """
    by_purpose: dict[BackupPurpose, list[BackupEntry]] = {}
    for entry in entries:
        is_recent = entries[0].taken_at - entry.taken_at <= SPECIAL_LIFETIME
        if is_recent and entry.purpose is not BackupPurpose.ROUTINE:
            by_purpose.setdefault(entry.purpose, []).append(entry)
    return [entry for alike in by_purpose.values() for entry in alike[:MAX_SPECIAL_BACKUPS]]


def _list_later_proofs(entries: list[BackupEntry], retained: list[BackupEntry]) -> list[BackupEntry]:
    """For each retained backup that marks the deltas as suspect, return the first whose drill cleared them.

    Without that backup, the deltas would count as suspect again. entries: newest first.
    """
    proven = [
        entry
        for entry in reversed(entries)
        if entry.delta_proof and entry.delta_proof.outcome is ProofOutcome.MATCH and not entry.delta_doubt
    ]
    proofs = []
    for doubted in (entry for entry in retained if entry.delta_doubt):
        later = [entry for entry in proven if entry.history == doubted.history and entry.date > doubted.date]
        proofs += later[:1]
    return proofs


def _list_recent_bad(entries: list[BackupEntry]) -> list[BackupEntry]:
    """Return the bad backups that are newer than every good one."""
    newest_good = next((entry.date for entry in entries if entry.good), "")
    return [entry for entry in entries if entry.quality is Quality.BAD and entry.date > newest_good]


def _last_per_period(
    entries: Iterable[BackupEntry], count: int, period: Callable[[datetime], str]
) -> list[BackupEntry]:
    """Return the newest entry of each of the latest `count` periods that have one. entries: newest first.

    Periods use `taken_at`, not `date`: after a clock ran ahead, dates stay in the future and advance by only
    a minute per backup.
    """
    newest: dict[str, BackupEntry] = {}
    for entry in entries:
        newest.setdefault(period(entry.taken_at.astimezone(UTC)), entry)
    return list(newest.values())[:count]


def _format_week(taken: datetime) -> str:
    year, week, _ = taken.isocalendar()
    return f"{year}-{week}"
