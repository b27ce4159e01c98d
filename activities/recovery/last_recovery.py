"""Remembers the state that a recovery has restored. Until the next backup, nothing else records it."""

from contextlib import suppress

from activities.runtime.stage_activity import StageCall
from wdrip import names
from wdrip.clients.errors import ImmutableError
from wdrip.clients.oss import Bucket
from wdrip.models.backup.last_recovery import LastRecovery, RestoredState, last_recovery_key
from wdrip.nodes.backup_operations import REVISION_BUMP
from wdrip.store.backups import BackupStore


def remember_recovery(bucket: Bucket, task: StageCall) -> None:
    """Store what this recovery restores, and which of the cluster's backups precede it."""
    name, backup, point = task.record.name, task.backup, task.plan.point
    last = BackupStore(bucket, name).last_recovery(task.record.uid)
    if last.restored and last.restored.attempt_id == task.attempt_id:
        return
    # Count unfinished backups too, because their snapshots come from the old masters.
    dates = (names.backup_date(name, key) for key in BackupStore(bucket, name).sizes())
    revision, time = (point.revision, point.time) if point else (backup.revision, backup.taken_at)
    # After an earlier recovery from this backup, the old masters' revisions are not those of its deltas.
    is_repeated = last.restored is not None and backup.date <= last.restored.replaced_until
    if task.last_changes and not is_repeated:
        revision, time = task.last_changes.revision, task.last_changes.time
    has_later_changes = task.last_changes is not None and task.last_changes.revision > revision
    restored = RestoredState(
        attempt_id=task.attempt_id,
        source=backup.name,
        date=backup.date,
        history=backup.history,
        revision=revision,
        time=time,
        replaced_until=max(dates, default=""),
        raised_revision=task.plan.highest_revision + REVISION_BUMP,
        has_later_changes=has_later_changes,
    )
    if point is not None:
        # An earlier replay that failed must not keep the next recovery from repeating this one.
        with suppress(ImmutableError):
            bucket.delete(names.backup_replay_failure_key(backup.name, backup.date))
    _write(bucket, name, LastRecovery(cluster_uid=task.record.uid, restored=restored, previous=last.restored))


def forget_recovery(bucket: Bucket, task: StageCall) -> None:
    """Roll back `remember_recovery`."""
    last = BackupStore(bucket, task.record.name).last_recovery(task.record.uid)
    if last.restored and last.restored.attempt_id == task.attempt_id:
        _write(bucket, task.record.name, LastRecovery(cluster_uid=task.record.uid, restored=last.previous))


def _write(bucket: Bucket, cluster: str, last: LastRecovery) -> None:
    bucket.put(last_recovery_key(cluster), last.model_dump_json(indent=2).encode())
