"""The activities that take a cluster's backups, add them to the index, and apply their retention."""

from collections.abc import Iterator
from contextlib import contextmanager

from temporalio import activity

from activities.backup.retention import apply_retention
from activities.backup.shared_resources import list_shared_resources
from activities.backup.snapshots import LocalSnapshot, Snapshots
from activities.backup.timeline import (
    digest_settings,
    has_gone_back,
    has_mixed_deltas,
    is_lagging,
    record_new_deltas,
)
from activities.machine.recorders import Recorders
from activities.store.index import require_own_entry
from activities.store.memory import read_memory
from activities.store.records import read_record
from activities.store.transit import remove_abandoned_archives
from activities.support import clock
from activities.support.clients import ActivityGroup, Clients
from activities.tasks import BackupTask
from wdrip import names
from wdrip.errors import InvalidInput, PermanentError, TemporaryError
from wdrip.models.backup.index import (
    BackupEntry,
    BackupPurpose,
    SecondCopy,
    Verification,
    VerificationKind,
)
from wdrip.models.backup.requests import (
    BackupClaim,
    BackupRequest,
    OwnedRef,
    RetentionResult,
    UploadedSnapshot,
)
from wdrip.models.base.stored import read_stored
from wdrip.models.change_state.change import StageKind
from wdrip.models.cluster.record import ClusterKey, ClusterRecord, Phase
from wdrip.models.cluster.reference import find_mismatch
from wdrip.models.observation.cluster import MachineState
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.backup.health import uncopied_since
from wdrip.planning.backup.lineage import derive_history
from wdrip.planning.backup.schedule import OVERLOAD_PAUSE, nothing_newer_error
from wdrip.planning.backup.versions import record_of_master
from wdrip.planning.facts.overload import depends_on_overloaded, list_overloaded
from wdrip.planning.ownership import require_installation
from wdrip.security.encryption import read_key_id
from wdrip.store.backups import BackupStore
from wdrip.store.delta_maintenance import delete_all_deltas
from wdrip.store.owners import find_owner


class Backups(ActivityGroup):
    @activity.defn(no_thread_cancel_exception=True)
    def find_cluster(self, request: BackupRequest) -> OwnedRef:
        """Return a reference to the cluster. Raises InvalidInput unless the cluster is Running."""
        record = read_running_cluster(self._clients, request)
        return OwnedRef(**dict(record.ref()), epoch=record.epoch)

    @activity.defn(no_thread_cancel_exception=True)
    def take_backup(self, task: BackupTask) -> BackupEntry:
        """Take a snapshot, verify it, upload it, and write its index entry.

        A retry with the same attempt id resumes, or returns the finished backup. The entry is written last:
        objects without an entry are garbage, which retention deletes. Raises PermanentError if the snapshot
        is damaged, if its upload is incomplete, or if the backup would begin during the cluster's deletion.
        """
        record = read_record(self._clients, task.cluster)
        store = self._store(record)
        begun = store.find_claim(task.attempt_id) if is_torn_down(record) else None
        # A backup that has begun may still finish during a delete, because it would be the cluster's last.
        if begun is None:
            refuse_if_torn_down(record)
        # `from_survivor` marks the backup before a recovery, when etcd may have lost its quorum.
        min_revision = _hold_newest(store, record.uid) if task.from_survivor else None
        date, claim = begun or store.claim(task.attempt_id, clock.now())
        purpose = _find_purpose(task, record)
        entry = store.entry(date) or self._create_backup(record, store, date, claim, min_revision, purpose)
        if task.from_survivor:
            # Protect this backup from retention, so that a recovery from the wrong backup can be undone.
            store.hold(date, "replaced")
        if not entry.good:
            raise PermanentError(
                f"backup {date} of {record.name} is bad: {entry.rejection}; take another backup"
            )
        return entry

    @activity.defn(no_thread_cancel_exception=True)
    def retain_backups(self, cluster: ClusterKey) -> RetentionResult:
        """Record the hashes of new deltas, and delete the backups that the policy no longer needs.

        It also deletes abandoned archives of keys. Raises PermanentError while etcd is split.
        """
        record = read_record(self._clients, cluster)
        record_new_deltas(self._clients, record)
        remove_abandoned_archives(self._clients.bucket(record.provider))
        if read_memory(self._clients, cluster).memory.split:
            # The newer backups may be from the side that will be discarded.
            raise PermanentError(
                "etcd is split in two; no backup is deleted until the masters are one cluster again"
            )
        return apply_retention(self._store(record), record)

    @activity.defn(no_thread_cancel_exception=True)
    def remove_backups(self, record: ClusterRecord) -> None:
        """Delete every backup and delta of the cluster, the index first."""
        require_own_entry(self._clients.bucket(record.provider), record)
        store = self._store(record)
        store.delete(names.backup_index_key(record.name))
        for key in store.sizes():
            store.delete(key)
        delete_all_deltas(store.bucket, record.name)

    def _store(self, record: ClusterRecord) -> BackupStore:
        return BackupStore(self._clients.bucket(record.provider), record.name)

    def _create_backup(
        self,
        record: ClusterRecord,
        store: BackupStore,
        date: str,
        claim: BackupClaim,
        min_revision: int | None,
        purpose: BackupPurpose,
    ) -> BackupEntry:
        """Take and upload the snapshot, and write its entry. `min_revision` is set only by a recovery."""
        bucket = self._clients.bucket(record.provider)
        recorders = Recorders(self._clients, record)
        memory = recall_memory(self._clients, record)
        # A recovery must not wait for the masters that it is about to replace.
        overloaded = list_overloaded(memory, clock.now()) if min_revision is None else frozenset()
        snapshots = Snapshots(self._clients.ecs(record.provider), bucket, record, recorders, overloaded)
        # This is set if an earlier attempt has already uploaded all parts.
        uploaded = claim.sent
        local_file_deleted = False
        if uploaded is None:
            with _pausing_in_overload(memory, overloaded):
                claim, machine, snapshot = _take_snapshot(snapshots, store, memory, date, claim, min_revision)
                etags = snapshots.upload(machine, date, claim.upload_id, snapshot)
            local_file_deleted = snapshot.is_uploaded
            uploaded = UploadedSnapshot(
                member=machine.node_name,
                taken_at=claim.taken_at or clock.now(),
                facts=snapshot.facts,
                ciphertext=snapshot.ciphertext,
                etags=etags,
                spec=machine.spec,
                lineage=snapshot.lineage,
                trust_serial=claim.trust_serial,
            )
            claim = claim.model_copy(update={"sent": uploaded})
            store.update_claim(date, claim)
        snapshots.complete_upload(date, claim.upload_id, uploaded.etags, uploaded.stored.size)
        if min_revision and is_lagging(self._clients, record, uploaded, min_revision):
            # Without an entry, the snapshot is garbage that retention deletes.
            raise nothing_newer_error(max(min_revision, uploaded.facts.revision))
        if record.config.backup.continuous and has_gone_back(self._clients, record, date, uploaded):
            facts = uploaded.facts.model_copy(update={"history": derive_history(uploaded.facts)})
            uploaded = uploaded.model_copy(update={"facts": facts})
            # Without a marker, etcd accepts no writes. Its next snapshot then begins another history.
            if facts.marker:
                recorders.begin_history(claim.instance_id, facts.history)
        entry = self._write_entry(record, store, date, uploaded, purpose)
        if not local_file_deleted:
            snapshots.discard(claim.instance_id, date)
        # Start the recorders of the continuous backup, except in a recovery, which must not wait for the
        # masters that it is about to replace.
        if min_revision is None:
            recorders.start(claim.instance_id)
        return entry

    def _write_entry(
        self,
        record: ClusterRecord,
        store: BackupStore,
        date: str,
        uploaded: UploadedSnapshot,
        purpose: BackupPurpose,
    ) -> BackupEntry:
        """Save the cluster's configuration beside the uploaded snapshot, then write the backup's entry."""
        # During a change, the master that took the snapshot may have another configuration than `record`.
        master_record = record_of_master(record, uploaded.spec)
        key_id = self._save_config(master_record, date)
        entry = self._build_entry(master_record, date, uploaded, key_id)
        # If etcd accepted no write just before the snapshot, listing objects would only time out.
        etcd_was_writable = bool(uploaded.facts.marker)
        shared = list_shared_resources(self._clients, record) if etcd_was_writable else None
        copy = self._plan_copy(record, store, entry)
        entry = entry.model_copy(update={"purpose": purpose, "second_copy": copy, "shared_resources": shared})
        if record.config.backup.continuous:
            digest = digest_settings(store.bucket, master_record, entry)
            split = has_mixed_deltas(self._clients, record)
            entry = entry.model_copy(update={"settings_digest": digest, "during_split": split})
            if uploaded.lineage:
                store.bucket.put(names.backup_lineage_key(record.name, date), uploaded.lineage.encode())
        else:
            # No delta is replayed onto a snapshot without a history.
            entry = entry.model_copy(update={"history": ""})
        store.write_entry(entry)
        return entry

    def _build_entry(
        self, record: ClusterRecord, date: str, sent: UploadedSnapshot, key_id: str
    ) -> BackupEntry:
        now = clock.now()
        return BackupEntry(
            **sent.facts.model_dump(),
            name=record.name,
            cluster_uid=record.uid,
            date=date,
            path=names.backup_key(record.name, date),
            kubernetes_version=(record.actual or record.asked).kubernetes,
            taken_at=sent.taken_at,
            member=sent.member,
            ciphertext=sent.ciphertext,
            key_id=key_id,
            trust_serial=sent.trust_serial,
            uploaded_at=now,
            # Hash and structure were checked before the upload, and the upload was checked by MD5.
            verdicts=(Verification(verified_at=now, kind=VerificationKind.STRUCTURE, ok=True),),
        )

    def _plan_copy(self, record: ClusterRecord, store: BackupStore, entry: BackupEntry) -> SecondCopy | None:
        """Return the pending second copy of a new backup; None if the policy asks for no copy."""
        target = record.config.backup.copy_to
        if target is None:
            return None
        since = uncopied_since(store.index().of_cluster(record.uid)) or entry.taken_at
        region = target.region or record.region
        return SecondCopy(bucket=target.bucket, region=region, due_since=since)

    def _save_config(self, record: ClusterRecord, date: str) -> str:
        """Store the record, objects and encrypted secrets with the snapshot. Return the key's id."""
        bucket = self._clients.bucket(record.provider)
        secrets = bucket.get(names.secrets_key(record.name))
        if secrets is None:
            raise PermanentError(f"{names.secrets_key(record.name)} is missing from the bucket")
        bucket.put(names.backup_secrets_key(record.name, date), secrets)
        objects = bucket.get(names.stored_objects_key(record.name))
        if objects is not None:
            bucket.put(names.backup_objects_key(record.name, date), objects)
        text = record.model_dump_json(by_alias=True, indent=2).encode()
        bucket.put(names.backup_config_key(record.name, date), text)
        return read_key_id(secrets)


def read_running_cluster(clients: Clients, request: BackupRequest) -> ClusterRecord:
    """Return the record. Raises InvalidInput unless the requested cluster is Running and managed here."""
    key, bucket = names.cluster_key(request.cluster), clients.bucket(request.provider)
    document = bucket.get(key)
    if document is None:
        raise InvalidInput("name", f"there is no cluster {request.cluster}", "see `wdrip get`")
    record = read_stored(ClusterRecord, document, key)
    problem = find_mismatch(request.cluster, request, record.ref(clients.provider(request.provider).bucket))
    if problem is not None:
        raise problem
    if record.phase is not Phase.RUNNING:
        raise InvalidInput(
            "name", f"cluster {request.cluster} is {record.phase}", f"wait until it is {Phase.RUNNING}"
        )
    # Another epoch need not mean a takeover: a schedule's epoch may be outdated. So check the owner.
    if request.epoch != record.epoch and (owner := find_owner(bucket, record.uid)):
        require_installation(record.name, owner, clients.installation())
    return record


def is_torn_down(record: ClusterRecord) -> bool:
    """True during a delete, and after a failed one, which may have removed the backups all the same."""
    return record.phase in (Phase.DELETING, Phase.FAILED)


def refuse_if_torn_down(record: ClusterRecord) -> None:
    """Raise PermanentError, so that a retry does not write objects again that a delete has removed."""
    if is_torn_down(record):
        raise PermanentError(f"cluster {record.name} is {record.phase}, so no backup or drill begins")


def recall_memory(clients: Clients, record: ClusterRecord) -> Memory:
    """Return the cluster's memory; an empty one if a newer version has written it. Backups must go on."""
    try:
        return read_memory(clients, record.key).memory
    except PermanentError:
        return Memory()


def _find_purpose(task: BackupTask, record: ClusterRecord) -> BackupPurpose:
    """Return the backup's purpose. The many backups between the steps of a rollout or repair are routine."""
    if task.purpose is not None:
        return task.purpose
    is_for_operation = task.from_survivor or record.stage_kind is StageKind.BACK_UP
    return BackupPurpose.OPERATION if is_for_operation else BackupPurpose.ROUTINE


def _take_snapshot(
    snapshots: Snapshots,
    store: BackupStore,
    memory: Memory,
    date: str,
    claim: BackupClaim,
    min_revision: int | None,
) -> tuple[BackupClaim, MachineState, LocalSnapshot]:
    """Choose a master, record it in the claim (the backup's stored progress), and take a snapshot there.

    Cloud Assistant may have a daily quota of commands. So the first try uses the last known etcd members,
    and etcd is queried only if that fails. A quorum of overloaded masters is not queried even then.
    """
    earlier_choice = claim.instance_id  # Empty unless this is a retry.
    is_for_recovery = min_revision is not None
    spares_etcd = depends_on_overloaded(memory.last_members, snapshots.overloaded)
    may_guess = spares_etcd or not (earlier_choice or is_for_recovery)
    try:
        if may_guess and (guessed_machine := snapshots.guess_source(memory)):
            claim = _assign_machine(claim, guessed_machine, date, snapshots, store)
            return claim, guessed_machine, snapshots.take(guessed_machine, date, claim.upload_id, quorum=True)
    except PermanentError:
        if spares_etcd:
            raise
    machine, quorum = snapshots.choose_source(earlier_choice, min_revision, memory.different_members)
    claim = _assign_machine(claim, machine, date, snapshots, store)
    return claim, machine, snapshots.take(machine, date, claim.upload_id, quorum=quorum)


@contextmanager
def _pausing_in_overload(memory: Memory, overloaded: frozenset[str]) -> Iterator[None]:
    """Delay the retry after a temporary failure, if each try adds to the load of overloaded masters."""
    try:
        yield
    except TemporaryError as error:
        if not depends_on_overloaded(memory.last_members, overloaded):
            raise
        message = f"master {min(overloaded)} is overloaded: {error}"
        raise TemporaryError(message, retry_after=OVERLOAD_PAUSE.total_seconds()) from error


def _assign_machine(
    claim: BackupClaim, machine: MachineState, date: str, snapshots: Snapshots, store: BackupStore
) -> BackupClaim:
    """Return the claim with an upload for this machine's snapshot. Begin and store one if it has none."""
    if machine.instance_id == claim.instance_id and claim.taken_at is not None:
        return claim
    # Parts uploaded from another machine belong to a different snapshot.
    if claim.upload_id:
        snapshots.abort_upload(date, claim.upload_id)
    rotation = snapshots.record.rotation
    serial = rotation.trust.serial if rotation else 0
    update = {"instance_id": machine.instance_id, "taken_at": clock.now(), "trust_serial": serial}
    claim = claim.model_copy(update={**update, "upload_id": snapshots.begin_upload(date)})
    store.update_claim(date, claim)
    return claim


def _hold_newest(store: BackupStore, cluster_uid: str) -> int:
    """Protect the newest good backup from retention, and return its revision (0 if there is none).

    etcd may be down or have nothing newer, so this may be the last backup of the cluster.
    """
    newest = next((entry for entry in store.index().of_cluster(cluster_uid).entries if entry.good), None)
    if newest is None:
        return 0
    store.hold(newest.date, "replaced")
    # The entry is read again, because the index may be older than its latest verification.
    if newest.purpose is BackupPurpose.ROUTINE and (entry := store.entry(newest.date)):
        store.write_entry(entry.model_copy(update={"purpose": BackupPurpose.OPERATION, "base_only": False}))
    # The revisions from before a recovery say nothing about those after it.
    restored = store.last_recovery(cluster_uid).restored
    return 0 if restored and newest.date <= restored.replaced_until else newest.revision
