"""Chooses the backup that a sandbox opens, and decides when a full drill is due and whether it passed."""

from collections.abc import Mapping
from datetime import datetime, timedelta

from wdrip.errors import InvalidInput
from wdrip.models.backup.index import BackupEntry, BackupIndex, Quality
from wdrip.models.config.backup_policy import BackupPolicy
from wdrip.models.sandbox.drill import FullDrills

RETRY_AFTER = timedelta(hours=6)
"""The wait after a failed drill, unless the policy's interval is shorter. Each drill launches a machine."""


def _list_usable_backups(index: BackupIndex, uid: str) -> list[BackupEntry]:
    """Return the good backups of the cluster with this uid, newest first; with no uid, of any cluster."""
    return [entry for entry in (index.of_cluster(uid) if uid else index).entries if entry.good]


def choose_backup(index: BackupIndex, name: str, uid: str, date: str) -> BackupEntry:
    """Return the backup of `date`, or else the newest good one. Raises InvalidInput if it cannot be opened.

    uid: that of the cluster that has the name now; empty if it is deleted. A date can select the backup of an
    earlier cluster of that name.
    """
    usable = _list_usable_backups(index, uid)
    if not date:
        if not usable:
            raise InvalidInput("name", f"{name} has no good backup", f"see `wdrip get -r backup {name}`")
        return usable[0]
    entry = index.find_entry(date)
    if entry is not None and entry.quality is not Quality.BAD:
        return entry
    if entry is not None:
        raise bad_backup_error(index, entry, entry.rejection)
    if date in index.not_understood:
        problem = f"backup {date} of {name} is not understood by this version"
        raise InvalidInput("--backup", problem, "use the version of wdrip that took it")
    raise InvalidInput(
        "--backup", f"{name} has no backup {date}", f"choose one of `wdrip get -r backup {name}`"
    )


def bad_backup_error(index: BackupIndex, bad: BackupEntry, reason: str) -> InvalidInput:
    """Return the error for a bad backup. It names the next older good one, or else the newest."""
    others = [entry for entry in _list_usable_backups(index, bad.cluster_uid) if entry.date != bad.date]
    offered = next((entry for entry in others if entry.date < bad.date), next(iter(others), None))
    remedy = (
        f"the next good backup is {offered.date}: --backup {offered.date}"
        if offered
        else f"the cluster has no other good backup; see `wdrip get -r backup {bad.name}`"
    )
    return InvalidInput("--backup", f"backup {bad.date} of {bad.name} is bad: {reason}", remedy)


def is_full_drill_due(policy: BackupPolicy, drills: FullDrills | None, now: datetime) -> bool:
    """True if a full drill is due by the policy; sooner if the last one did not pass or is future-dated."""
    if policy.full_drill_every_seconds is None:
        return False
    if drills is None:
        return True
    every = timedelta(seconds=policy.full_drill_every_seconds)
    result = drills.result
    passed = result is not None and result.ok and result.finished_at >= drills.last_started
    interval = every if passed else min(every, RETRY_AFTER)
    return now < drills.last_started or now - drills.last_started >= interval


def describe_unreadable(unreadable: Mapping[str, str]) -> str:
    """Describe the resources that cannot be listed because the backup is damaged; empty if none.

    A custom resource is not damaged if it only needs its conversion webhook, which cannot run in the sandbox.
    """
    damaged = sorted(name for name, error in unreadable.items() if "conversion webhook" not in error)
    if not damaged:
        return ""
    others = f" (and {len(damaged) - 1} more)" if len(damaged) > 1 else ""
    return f"{damaged[0]}{others} cannot be listed: {unreadable[damaged[0]]}"
