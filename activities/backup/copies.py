"""Copies backups to a second bucket.

A copy has the same keys as its backup, so a provider configured with the second bucket can list and restore
it if the first is lost. The second bucket may be immutable: it has no index, and only a key rotation
overwrites objects in it.
"""

from contextlib import suppress

from temporalio import activity

from activities.backup.retention import apply_retention
from activities.backup.snapshots import URL_SECONDS, Snapshots, parsing_output
from activities.machine.run_command import run_operation
from activities.store.memory import read_memory
from activities.store.records import read_record
from activities.support import clock
from activities.support.clients import ActivityGroup
from activities.tasks import CopyTask
from wdrip import names
from wdrip.clients.errors import ImmutableError
from wdrip.clients.oss import Bucket
from wdrip.errors import PermanentError
from wdrip.models.backup.index import BackupEntry
from wdrip.models.backup.requests import RetentionResult
from wdrip.models.cluster.record import ClusterKey, ClusterRecord
from wdrip.models.observation.cluster import MachineState
from wdrip.nodes.backup_operations import PARTS_AHEAD, copy_snapshot, parse_uploaded_parts, remaining_parts
from wdrip.store.backups import BackupStore
from wdrip.store.delta_maintenance import copy_deltas
from wdrip.store.keys.secrets_lock import lock_secrets
from wdrip.store.timeline import TimelineStore

_DELTAS_SECONDS = 300
"""How long one copy may spend on deltas, during which no snapshot is copied. The next one continues."""

_COPIED_KEYS = (
    names.backup_config_key,
    names.backup_secrets_key,
    names.backup_objects_key,
    names.backup_lineage_key,
)


class Copies(ActivityGroup):
    @activity.defn(no_thread_cancel_exception=True)
    def copy_backup(self, task: CopyTask) -> None:
        """Copy a backup to the second bucket through a master, and record that in the backup's entry.

        Then copy the recorded deltas. A retry resumes. Raises PermanentError if the backup is gone or
        damaged, or if the second bucket has another cluster's backup under the same key.
        """
        record = read_record(self._clients, task.cluster)
        first = self._clients.bucket(record.provider)
        store = BackupStore(first, record.name)
        entry = store.entry(task.date)
        if entry is None or entry.second_copy is None:
            raise PermanentError(f"backup {task.date} of {record.name} was deleted before it was copied")
        second = self._clients.second_bucket(record.provider, entry.second_copy)
        second.ensure()
        copies = BackupStore(second, record.name, indexed=False)
        existing_copy = copies.entry(task.date)
        if existing_copy is None:
            # Hold the backup: retention might otherwise delete it during a long copy.
            with store.use(task.date, "copy"):
                self._copy(record, entry, first, second)
            # ImmutableError means that the entry exists: the SDK retried a write whose reply was lost.
            with suppress(ImmutableError):
                copies.write_entry(entry.model_copy(update={"second_copy": None}))
        elif existing_copy.cluster_uid != entry.cluster_uid:
            raise _conflict_error(second, entry)
        # Read the entry again, because a drill may have changed it during the copy.
        entry = store.entry(task.date) or entry
        _mark_as_copied(store, entry)
        # Only the snapshots of a continuous backup have this digest.
        if entry.settings_digest:
            source, target = (TimelineStore(bucket, record.name, record.uid) for bucket in (first, second))
            copy_deltas(source, target, clock.now() - record.config.backup.recovery_window, _DELTAS_SECONDS)

    @activity.defn(no_thread_cancel_exception=True)
    def retain_copies(self, cluster: ClusterKey) -> RetentionResult:
        """Apply the retention policy to the copies, unless etcd is split.

        Only the second bucket is read, so damage to the first never deletes a copy.
        """
        record = read_record(self._clients, cluster)
        target = record.config.backup.copy_to
        if target is None or read_memory(self._clients, cluster).memory.split:
            return RetentionResult()
        second = self._clients.second_bucket(record.provider, target)
        return apply_retention(BackupStore(second, record.name, indexed=False), record)

    def _copy(self, record: ClusterRecord, entry: BackupEntry, first: Bucket, second: Bucket) -> None:
        """Copy everything that a recovery needs, except the entry."""
        claim = BackupStore(second, record.name, indexed=False).claim_copy(entry.date, record.uid)
        # `attempt_id` is the uid of the cluster that first claimed this date in the second bucket.
        if claim.attempt_id != record.uid:
            raise _conflict_error(second, entry)
        copied_snapshot = second.head(entry.path)
        if copied_snapshot is None or copied_snapshot.size != entry.stored.size:
            self._copy_snapshot(record, entry, first, second, claim.upload_id)
        with lock_secrets(first, record.name, "copy"):
            for make_key in _COPIED_KEYS:
                key = make_key(record.name, entry.date)
                content = first.get(key)
                # An object that exists but reads as missing is not authentic.
                if content is not None and not second.create(key, content) and second.get(key) is None:
                    second.put(key, content)

    def _copy_snapshot(
        self, record: ClusterRecord, entry: BackupEntry, first: Bucket, second: Bucket, upload_id: str
    ) -> None:
        """Have a master copy the snapshot between the buckets, in parts, through pre-signed URLs."""
        ecs = self._clients.ecs(record.provider)
        etags: dict[int, str] = {}
        machine = self._choose_master(record, first)
        while remaining := remaining_parts(entry.stored.size, etags):
            urls = {
                part: second.presigned_part(entry.path, upload_id, part, URL_SECONDS)
                for part in remaining[:PARTS_AHEAD]
            }
            url = first.presigned_get(entry.path, URL_SECONDS)
            output = run_operation(ecs, machine.instance_id, copy_snapshot(entry, url, upload_id, urls))
            with parsing_output(f"{machine.instance_id} did not report which parts it copied"):
                etags |= parse_uploaded_parts(output)
        Snapshots(ecs, second, record).complete_upload(entry.date, upload_id, etags, entry.stored.size)

    def _choose_master(self, record: ClusterRecord, first: Bucket) -> MachineState:
        """Choose the master that copies. Try remembered etcd members first: a query costs a command."""
        snapshots = Snapshots(self._clients.ecs(record.provider), first, record)
        likely = snapshots.guess_source(read_memory(self._clients, record.key).memory)
        return likely or snapshots.choose_source()[0]


def _mark_as_copied(store: BackupStore, entry: BackupEntry) -> None:
    """Write the backup's entry with the time at which its copy in the second bucket was completed."""
    copy = entry.second_copy
    finished_copy = copy.model_copy(update={"copied_at": clock.now()}) if copy else None
    store.write_entry(entry.model_copy(update={"second_copy": finished_copy}))


def _conflict_error(second: Bucket, entry: BackupEntry) -> PermanentError:
    return PermanentError(
        f"bucket {second.name} has a backup {entry.date} of another cluster named {entry.name}; choose "
        "another bucket in `backup.copyTo`"
    )
