"""Drills (restore tests): restore a backup into a temporary etcd, and store the result in its entry."""

from functools import partial

from temporalio import activity

from activities.backup.backups import read_running_cluster, recall_memory, refuse_if_torn_down
from activities.backup.delta_proof import find_previous, prove_deltas
from activities.backup.snapshots import Snapshots
from activities.store.records import find_backup_bucket, read_record
from activities.support import clock
from activities.support.clients import ActivityGroup
from activities.tasks import VerifyTask
from wdrip.clients.oss import Bucket
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.backup.index import (
    BackupEntry,
    BackupIndex,
    ProofOutcome,
    Quality,
    Verification,
    VerificationKind,
)
from wdrip.models.backup.requests import BackupRequest, VerifyResult
from wdrip.models.cluster.record import ClusterRecord
from wdrip.nodes.replay import NO_CHANGES, ReplayFile
from wdrip.planning.backup.schedule import choose_backup_to_drill
from wdrip.planning.facts.overload import list_overloaded
from wdrip.security.redaction import redact
from wdrip.store.backups import BackupStore
from wdrip.store.timeline import TimelineStore


class Drills(ActivityGroup):
    @activity.defn(no_thread_cancel_exception=True)
    def find_due_drill(self, request: BackupRequest) -> str:
        """Return the date of the backup that is due for a drill, or an empty string."""
        record = read_running_cluster(self._clients, request)
        if list_overloaded(recall_memory(self._clients, record), clock.now()):
            # A drill restores a whole database on a master. The next backup checks again.
            return ""
        store = self._store(record)
        index = store.index().of_cluster(record.uid)
        failed_drills = store.failed_drills(record.uid)
        due = choose_backup_to_drill(index, record.config.backup, clock.now(), failed_drills)
        return "" if due is None else due.date

    @activity.defn(no_thread_cancel_exception=True)
    def verify_backup(self, task: VerifyTask) -> VerifyResult:
        """Restore a backup on a healthy master, and write the result to its entry and the index.

        A bad backup is a result, not an error. A missing or damaged index is rebuilt. Raises InvalidInput if
        there is no such backup, TemporaryError if no master is suitable, and PermanentError if the machine
        could not finish the drill (which does not make the backup bad) or the cluster is being deleted.
        """
        record = read_record(self._clients, task.cluster)
        refuse_if_torn_down(record)
        store = self._store(record)
        index, damage = _read_or_rebuild_index(store)
        entry = _choose_backup(index, task)
        if activity.info().attempt == 1:
            # This counts the drill as failed until `end_drill`, in case the worker dies.
            store.begin_drill(record.uid, clock.now())
        # With continuous backup, also check that the previous snapshot plus its deltas equals this snapshot.
        base = find_previous(index, entry) if record.config.backup.continuous else None
        with store.use(entry.date):
            result, log = self._run_drill(record, entry, hash_keys=base is not None)
            verified = store.record_verification(entry.date, result)
        if verified is None:
            raise PermanentError(f"backup {entry.date} of {entry.name} was removed during the drill")
        store.store_drill_log(entry.date, redact(log))
        if verified.quality is Quality.VERIFIED:
            store.end_drill()
            if base is not None:
                verified = self._add_delta_proof(record, base, verified, log)
        return VerifyResult(entry=verified, mended=damage)

    def _add_delta_proof(
        self, record: ClusterRecord, base: BackupEntry, entry: BackupEntry, log: str
    ) -> BackupEntry:
        """Check that replaying the deltas on snapshot `base` gives the same data as snapshot `entry`.

        Store the result as the entry's `delta_proof`, and return the updated entry. `log` is the output of
        the entry's own drill, which includes a hash of its data.
        """
        store = self._store(record)
        timeline = TimelineStore(self._clients.bucket(record.provider), entry.name, entry.cluster_uid)
        replay = partial(self._run_drill, record, base, hash_keys=True)
        with store.use(entry.date):
            proof = prove_deltas(timeline, base, entry, log, replay)
            if entry.delta_proof and entry.delta_doubt and proof.outcome is not ProofOutcome.MATCH:
                # Keep an earlier result that casts doubt on the deltas: only a match may replace it.
                proof = entry.delta_proof
            update = {"delta_proof": proof}
            # Read the entry again, because a copy to the second bucket may have updated it meanwhile.
            if current := store.entry(entry.date):
                store.write_entry(current.model_copy(update=update))
        return entry.model_copy(update=update)

    def _run_drill(
        self, record: ClusterRecord, entry: BackupEntry, changes: ReplayFile = NO_CHANGES, *, hash_keys: bool
    ) -> tuple[Verification, str]:
        """Test-restore the backup on a master. Return the result and the machine's log."""
        bucket = find_backup_bucket(self._clients, record.provider, entry)
        if failure := check_object_size(bucket, entry):
            return failure, failure.reason
        snapshots = Snapshots(self._clients.ecs(record.provider), bucket, record)
        machine, _ = snapshots.choose_source(to_restore=entry)
        return snapshots.verify(machine.instance_id, entry, changes=changes, hash_keys=hash_keys)

    def _store(self, record: ClusterRecord) -> BackupStore:
        return BackupStore(self._clients.bucket(record.provider), record.name)


def check_object_size(bucket: Bucket, entry: BackupEntry) -> Verification | None:
    """Return a failed drill result if the backup's object is missing or has the wrong size."""
    snapshot = bucket.head(entry.path)
    if reason := entry.describe_mismatch(None if snapshot is None else snapshot.size):
        return Verification(verified_at=clock.now(), kind=VerificationKind.DRILL, ok=False, reason=reason)
    return None


def _read_or_rebuild_index(store: BackupStore) -> tuple[BackupIndex, str]:
    """Return the index of backups, and why it had to be rebuilt (empty if it was intact)."""
    index, damage = store.inspect_index()
    if damage:
        index = store.rewrite_index()
        if index.not_understood:
            damage += f" (not understood, and left unchanged: {', '.join(index.not_understood)})"
    return index, damage


def _choose_backup(index: BackupIndex, task: VerifyTask) -> BackupEntry:
    """Return the requested backup, or else the cluster's newest. Raises InvalidInput if there is none."""
    name = task.cluster.name
    all_unreadable = index.not_understood and not index.entries
    if task.date in index.not_understood or all_unreadable:
        raise InvalidInput(
            "backup",
            f"backup {task.date or index.not_understood[0]} of {name} is not understood by this version",
            "use the version of wdrip that took it",
        )
    # The index may also list the backups of an earlier cluster with the same name.
    candidates = index if task.date else index.of_cluster(task.cluster.uid)
    if not candidates.entries:
        raise InvalidInput("name", f"{name} has no backups", f"take one with `wdrip backup -n {name}`")
    entry = index.find_entry(task.date) if task.date else candidates.entries[0]
    if entry is None:
        raise InvalidInput(
            "backup", f"{name} has no backup {task.date}", f"choose one of `wdrip get -r backup -n {name}`"
        )
    return entry
