"""Drills: a backup is restored into a separate etcd, and the verdict is stored beside it."""

from temporalio import activity

from activities.backup.backups import read_running_cluster
from activities.backup.snapshots import Snapshots
from activities.store.backup_source import find_backup_bucket
from activities.store.records import read_record
from activities.support import clock
from activities.support.clients import Clients
from activities.tasks import VerifyTask
from wdrip.clients.backup_store import BackupStore
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.backup.index import BackupEntry, BackupIndex, Quality, Verification, VerificationKind
from wdrip.models.backup.requests import BackupRequest, VerifyResult
from wdrip.models.cluster.record import ClusterRecord
from wdrip.planning.backup.schedule import choose_backup_to_drill
from wdrip.security.redaction import redact


class Drills:
    """Verifies that backups restore."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    @activity.defn(no_thread_cancel_exception=True)
    def find_due_drill(self, request: BackupRequest) -> str:
        """The date of the backup whose drill is due by the cluster's policy; empty: none."""
        record = read_running_cluster(self._clients, request)
        store = self._store(record)
        index, failed = store.index().of_cluster(record.uid), store.failed_drills(record.uid)
        due = choose_backup_to_drill(index, record.config.backup, clock.now(), failed)
        return "" if due is None else due.date

    @activity.defn(no_thread_cancel_exception=True)
    def verify_backup(self, task: VerifyTask) -> VerifyResult:
        """Let a healthy master restore a backup, and write the verdict into its entry and the index.

        A bad backup is a result. A missing or damaged index is rebuilt.

        Raises InvalidInput when there is no such backup, TemporaryError when no master is suitable,
        PermanentError when the machine could not finish the drill, which says nothing about the backup.
        """
        record = read_record(self._clients, task.cluster)
        store = self._store(record)
        index, damage = store.inspect_index()
        if damage:
            index = store.rewrite_index()
            if index.not_understood:
                damage += f" (not understood, and left unchanged: {', '.join(index.not_understood)})"
        entry = _chosen(index, task)
        if activity.info().attempt == 1:
            store.begin_drill(record.uid, clock.now())
        with store.use(entry.date):
            verdict, log = self._verdict(record, entry)
            judged = store.record_verification(entry.date, verdict)
        if judged is None:
            raise PermanentError(f"backup {entry.date} of {entry.name} was removed during the drill")
        store.store_drill_log(entry.date, redact(log))
        if judged.quality is Quality.VERIFIED:
            store.end_drill()
        return VerifyResult(entry=judged, mended=damage)

    def _verdict(self, record: ClusterRecord, entry: BackupEntry) -> tuple[Verification, str]:
        """The verdict, and the machine's log."""
        bucket = find_backup_bucket(self._clients, record.provider, entry)
        found = bucket.head(entry.path)
        mismatch = entry.mismatch(None if found is None else found.size)
        if mismatch:
            now = clock.now()
            return Verification(
                verified_at=now, kind=VerificationKind.DRILL, ok=False, reason=mismatch
            ), mismatch
        snapshots = Snapshots(self._clients.ecs(record.provider), bucket, record)
        machine, _ = snapshots.source()
        return snapshots.verify(machine, entry)

    def _store(self, record: ClusterRecord) -> BackupStore:
        return BackupStore(self._clients.bucket(record.provider), record.name)


def _chosen(index: BackupIndex, task: VerifyTask) -> BackupEntry:
    name = task.cluster.name
    if task.date in index.not_understood or (index.not_understood and not index.entries):
        raise InvalidInput(
            "backup",
            f"backup {task.date or index.not_understood[0]} of {name} is not understood by this version",
            "use the version of wdrip that took it",
        )
    # Of a cluster that has none yet, an earlier one's may be there.
    within = index if task.date else index.of_cluster(task.cluster.uid)
    if not within.entries:
        raise InvalidInput("name", f"{name} has no backups", f"take one with `wdrip backup -n {name}`")
    found = index.dated(task.date) if task.date else within.entries[0]
    if found is None:
        raise InvalidInput(
            "backup", f"{name} has no backup {task.date}", f"choose one of `wdrip get -r backup -n {name}`"
        )
    return found
