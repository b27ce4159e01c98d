"""Finds reasons why a plan is not what was asked for, such as an older state instead of the newest.

Each function returns a value for `RecoveryPlan.doubts`, or an empty string. The deltas report their own
doubts, in `PointInTime.warning`.
"""

from collections.abc import Sequence

from wdrip.models.api.stored_objects import StoredObject, StoredObjects
from wdrip.models.backup.index import BackupEntry, BackupIndex
from wdrip.models.backup.last_recovery import RestoredState
from wdrip.models.base.text import abbreviate_list
from wdrip.models.reconcile.members import EtcdMember
from wdrip.models.recovery.plan import RecoveryPlan
from wdrip.planning.recovery.sizes import deletes_local_volumes


def describe_newer_backup(plan: RecoveryPlan, index: BackupIndex) -> str:
    """Name a backup of the same cluster whose state the plan does not reach, not even with its deltas."""

    def is_reached(entry: BackupEntry) -> bool:
        point = plan.point
        return point is not None and entry.history == point.history and entry.revision <= point.revision

    entries = index.of_cluster(plan.backup.cluster_uid).entries
    dates = [*(entry.date for entry in entries if not is_reached(entry)), *index.not_understood]
    newest = max(dates, default="")
    return describe_unusable_backup(newest) if newest > plan.backup.date else ""


def describe_unusable_backup(date: str) -> str:
    return f"backup {date} has a newer state, but it cannot be used"


def describe_unsaved_data(
    plan: RecoveryPlan, failure: str, members: Sequence[EtcdMember] | None, *, api_responds: bool
) -> str:
    """Say that the old masters have newer data than the plan, after their backup has failed.

    A backup also fails if the masters are gone or have nothing newer. That is no reason for doubt.

    members: None if no master lists them.
    """
    revision = (plan.point or plan.backup).revision
    if api_responds or any((member.revision or 0) > revision for member in members or ()):
        return f"the old masters have newer data, but their backup has failed: {failure}"
    return ""


def describe_unasked_masters(refusal: str) -> str:
    """Say that newer data cannot be ruled out. refusal: why the cloud did not let wdrip ask the masters."""
    return refusal and f"the old masters may have newer data, and were not backed up: {refusal}"


def describe_later_changes(restored: RestoredState) -> str:
    """Say that the state of the last recovery cannot be restored completely."""
    doubt = "the last recovery also took changes from its old masters, which no backup or delta has"
    return doubt if restored.has_later_changes else ""


def describe_recovered_before(plan: RecoveryPlan, index: BackupIndex, restored: RestoredState | None) -> str:
    """Say that the target already continues the earlier cluster of its name, and so has the newer state.

    index: the backups of that name.
    restored: the target's last recovery.
    """
    backup = index.find_entry(restored.date) if restored and restored.source == plan.source else None
    if not plan.earlier or backup is None or backup.cluster_uid != plan.backup.cluster_uid:
        return ""
    return f"{plan.target} was already recovered from that cluster, and has changed since"


def describe_withdrawn_consent(at_backup: StoredObjects | None, now: StoredObjects | None) -> str:
    """Name the pools that `--sizes backup` shrinks with a consent that a user has withdrawn since."""

    def was_withdrawn(before: StoredObject) -> bool:
        current = now.pool(before.name) if now else None
        return deletes_local_volumes(before.spec) and bool(
            current and not deletes_local_volumes(current.spec)
        )

    pools = [pool.name for pool in (at_backup.node_pools if at_backup else ()) if was_withdrawn(pool)]
    if not pools:
        return ""
    return (
        f"the backup turns drain.deleteLocalVolumes on again for node pool {abbreviate_list(pools)}, so "
        "surplus machines are deleted with their local data"
    )
