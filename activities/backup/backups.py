"""Backups of a cluster: taken, verified, entered in the index, and removed when there are enough."""

from contextlib import suppress

from temporalio import activity

from activities.backup.shared_resources import list_shared_resources
from activities.backup.snapshots import LocalSnapshot, Snapshots
from activities.store.index import require_own_entry
from activities.store.memory import read_memory
from activities.store.records import read_record
from activities.support import clock
from activities.support.clients import Clients
from activities.tasks import BackupTask
from wdrip import names
from wdrip.clients.backup_store import BackupStore
from wdrip.clients.errors import ImmutableError
from wdrip.clients.owners import find_owner
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.backup.index import BackupEntry, SecondCopy, Verification, VerificationKind
from wdrip.models.backup.requests import (
    BackupClaim,
    BackupRequest,
    OwnedRef,
    RetentionResult,
    UploadedSnapshot,
)
from wdrip.models.base.stored import read_stored
from wdrip.models.cluster.matching import find_mismatch
from wdrip.models.cluster.record import ClusterKey, ClusterRecord, Phase
from wdrip.models.observation.cluster import MachineState
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.backup.health import uncopied_since
from wdrip.planning.backup.retention import plan_retention
from wdrip.planning.ownership import require_installation
from wdrip.security.encryption import read_key_id


class Backups:
    """Takes and removes backups."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    @activity.defn(no_thread_cancel_exception=True)
    def find_cluster(self, request: BackupRequest) -> OwnedRef:
        """The cluster, if it can be backed up. Raises InvalidInput when there is none, or another
        installation keeps it."""
        record = read_running_cluster(self._clients, request)
        return OwnedRef(**dict(record.ref()), epoch=record.epoch)

    @activity.defn(no_thread_cancel_exception=True)
    def take_backup(self, task: BackupTask) -> BackupEntry:
        """Take a backup, check it, send it, and write its index entry.

        Repeated with the same attempt id, it continues where it was; a backup already entered is returned
        unchanged. The entry is written last: objects without one are garbage, which retention removes.

        Raises PermanentError when the snapshot turns out to be damaged, or does not arrive whole.
        """
        record = read_record(self._clients, task.cluster)
        store = self._store(record)
        beyond = _hold_newest(store, record.uid) if task.from_survivor else None
        date, claim = store.claim(task.attempt_id, clock.now())
        entry = store.entry(date) or self._taken(record, store, date, claim, beyond)
        if task.from_survivor:
            # Whoever recovers from the wrong backup notices it only afterwards.
            store.hold(date, "replaced")
        if not entry.good:
            raise PermanentError(
                f"backup {date} of {record.name} is bad: {entry.rejection}; take another backup"
            )
        return entry

    @activity.defn(no_thread_cancel_exception=True)
    def retain_backups(self, cluster: ClusterKey) -> RetentionResult:
        """Remove surplus backups, and objects that never became a backup; nothing that is not understood.

        Raises PermanentError while etcd is split: newer backups may be of the side that is given up.
        """
        record = read_record(self._clients, cluster)
        if read_memory(self._clients, cluster).memory.split:
            raise PermanentError(
                "etcd was split, and all backups stay until the masters are one cluster again"
            )
        return apply_retention(self._store(record), record)

    @activity.defn(no_thread_cancel_exception=True)
    def remove_backups(self, record: ClusterRecord) -> None:
        """Delete every backup of the cluster, the index first."""
        require_own_entry(self._clients.bucket(record.provider), record)
        store = self._store(record)
        store.delete(names.backup_index_key(record.name))
        for key in store.sizes():
            store.delete(key)

    def _store(self, record: ClusterRecord) -> BackupStore:
        return BackupStore(self._clients.bucket(record.provider), record.name)

    def _taken(
        self, record: ClusterRecord, store: BackupStore, date: str, claim: BackupClaim, beyond: int | None
    ) -> BackupEntry:
        """Take and send the snapshot of that date, and enter it. beyond: see `Snapshots.source`."""
        bucket = self._clients.bucket(record.provider)
        snapshots = Snapshots(self._clients.ecs(record.provider), bucket, record)
        sent, removed = claim.sent, False
        if sent is None:
            claim, machine, taken = self._snapshot(snapshots, store, date, claim, beyond)
            removed = taken.has_arrived
            sent = UploadedSnapshot(
                member=machine.node_name,
                taken_at=claim.taken_at or clock.now(),
                facts=taken.facts,
                ciphertext=taken.ciphertext,
                etags=snapshots.send(machine, date, claim.upload_id, taken),
            )
            claim = claim.model_copy(update={"sent": sent})
            store.update_claim(date, claim)
        snapshots.complete(date, claim.upload_id, sent.etags, sent.stored.size)
        key_id = self._save_config(record, date)
        entry = self._entry(record, date, sent, key_id)
        # Without a marker etcd took no write, and a recovery may be waiting: the lists would only time out.
        shared = list_shared_resources(self._clients, record) if sent.facts.marker else None
        copy = self._planned_copy(record, store, entry)
        entry = entry.model_copy(update={"second_copy": copy, "shared_resources": shared})
        store.write_entry(entry)
        if not removed:
            snapshots.discard(claim.instance_id, date)
        return entry

    def _snapshot(
        self, snapshots: Snapshots, store: BackupStore, date: str, claim: BackupClaim, beyond: int | None
    ) -> tuple[BackupClaim, MachineState, LocalSnapshot]:
        """Take the snapshot of that date, on the machine that is in the returned claim.

        The cloud limits the commands on machines per day. So the first try trusts what is remembered of
        etcd's members; only if it fails, they are queried.
        """
        chosen, memory = claim.instance_id, Memory()
        with suppress(PermanentError):
            memory = read_memory(self._clients, snapshots.record.key).memory
        if not chosen and beyond is None:
            with suppress(PermanentError):
                if likely := snapshots.likely_source(memory):
                    claim = _claimed(claim, likely, date, snapshots, store)
                    return claim, likely, snapshots.take(likely, date, claim.upload_id, quorum=True)
        machine, quorum = snapshots.source(chosen, beyond, memory.different_members)
        claim = _claimed(claim, machine, date, snapshots, store)
        return claim, machine, snapshots.take(machine, date, claim.upload_id, quorum=quorum)

    def _entry(self, record: ClusterRecord, date: str, sent: UploadedSnapshot, key_id: str) -> BackupEntry:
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
            uploaded_at=now,
            # Hash and structure were checked before the upload, and what arrived is what was sent.
            verdicts=(Verification(verified_at=now, kind=VerificationKind.STRUCTURE, ok=True),),
        )

    def _planned_copy(
        self, record: ClusterRecord, store: BackupStore, entry: BackupEntry
    ) -> SecondCopy | None:
        target = record.config.backup.copy_to
        if target is None:
            return None
        since = uncopied_since(store.index().of_cluster(record.uid)) or entry.taken_at
        region = target.region or record.region
        return SecondCopy(bucket=target.bucket, region=region, due_since=since)

    def _save_config(self, record: ClusterRecord, date: str) -> str:
        """Store what else a recovery needs beside the snapshot; the secrets stay sealed. Returns the id of
        the key that they are sealed with."""
        bucket = self._clients.bucket(record.provider)
        sealed = bucket.get(names.secrets_key(record.name))
        if sealed is None:
            raise PermanentError(f"{names.secrets_key(record.name)} is missing from the bucket")
        bucket.put(names.backup_secrets_key(record.name, date), sealed)
        objects = bucket.get(names.stored_objects_key(record.name))
        if objects is not None:
            bucket.put(names.backup_objects_key(record.name, date), objects)
        text = record.model_dump_json(by_alias=True, indent=2).encode()
        bucket.put(names.backup_config_key(record.name, date), text)
        return read_key_id(sealed)


def apply_retention(store: BackupStore, record: ClusterRecord) -> RetentionResult:
    """Remove the surplus backups of a store, and objects that never became a backup.

    Those that a retention policy of the bucket protects stay until it ends. Raises TemporaryError when the
    bucket's list of them is incomplete.
    """
    # Not the index: whatever an index lacks would be treated as garbage.
    index = store.scan_entries()
    unread = store.unreadable_dates()
    policy = record.config.backup
    sizes, in_flight = store.sizes_and_busy_dates(clock.now())
    store.require_complete(sizes, index, in_flight)
    chosen = plan_retention(record.name, record.uid, index, sizes, policy, in_flight, unread)
    gone: set[str] = set()
    # Entries are removed first, so that none is ever without its snapshot. The protection of the oldest ends
    # first, and that of a backup's entry last, because it was written last.
    with suppress(ImmutableError):
        for date in sorted(each.date for each in (*chosen.removed, *chosen.lost)):
            store.delete(names.backup_entry_key(record.name, date))
            gone.add(date)
    if store.indexed and (gone or store.index() != index):
        store.rewrite_index()
    protected = {each.date for each in index.entries} - gone
    for key in chosen.keys_to_delete:
        if names.backup_date(record.name, key) not in protected:
            with suppress(ImmutableError):
                store.delete(key)
    return RetentionResult(
        removed=tuple(each.date for each in chosen.removed if each.date in gone),
        lost=tuple(each.date for each in chosen.lost if each.date in gone),
        not_understood=unread,
    )


def read_running_cluster(clients: Clients, request: BackupRequest) -> ClusterRecord:
    """The record of the cluster as the index has it now. Raises InvalidInput unless it is Running, is the
    cluster that the request means, and is kept by this installation."""
    key, bucket = names.cluster_key(request.cluster), clients.bucket(request.provider)
    found = bucket.get(key)
    if found is None:
        raise InvalidInput("name", f"there is no cluster {request.cluster}", "see `wdrip get`")
    record = read_stored(ClusterRecord, found, key)
    another = find_mismatch(request.cluster, request, record.ref(clients.provider(request.provider).bucket))
    if another is not None:
        raise another
    if record.phase is not Phase.RUNNING:
        raise InvalidInput(
            "name", f"cluster {request.cluster} is {record.phase}", f"wait until it is {Phase.RUNNING}"
        )
    # A schedule may be older than the epoch with which this installation keeps the cluster.
    if request.epoch != record.epoch and (owner := find_owner(bucket, record.uid)):
        require_installation(record.name, owner, clients.installation())
    return record


def _claimed(
    claim: BackupClaim, machine: MachineState, date: str, snapshots: Snapshots, store: BackupStore
) -> BackupClaim:
    """The claim, stored, with an upload for this machine's snapshot."""
    if machine.instance_id == claim.instance_id and claim.taken_at is not None:
        return claim
    # Parts of another machine's snapshot do not match this one's.
    if claim.upload_id:
        snapshots.abort(date, claim.upload_id)
    new = {
        "instance_id": machine.instance_id,
        "taken_at": clock.now(),
        "upload_id": snapshots.begin(date),
    }
    claim = claim.model_copy(update=new)
    store.update_claim(date, claim)
    return claim


def _hold_newest(store: BackupStore, cluster_uid: str) -> int:
    """Hold the newest good backup of this very cluster, since etcd may have nothing newer to save, or not
    answer; returns its revision, 0 when there is none."""
    newest = next((each for each in store.index().of_cluster(cluster_uid).entries if each.good), None)
    if newest is None:
        return 0
    store.hold(newest.date, "replaced")
    return newest.revision
