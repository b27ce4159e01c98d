"""Registers each cluster and its owner in the bucket, where they can be found if everything else is lost."""

from contextlib import suppress
from datetime import UTC, datetime

from pydantic import ValidationError
from temporalio import activity

from activities.store.failed_creates import read_failed_create
from activities.store.logs import remove_logs
from activities.store.records import DOCUMENTS, lock_record, read_record, require_owner
from activities.support.clients import Clients
from activities.tasks import OwnershipTask
from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.errors import (
    InvalidInput,
    PermanentError,
    RecordGoneError,
    TakenOverError,
    TemporaryError,
    WdripError,
)
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.base.stored import Stored, read_stored
from wdrip.models.cluster.owner import Owner
from wdrip.models.cluster.record import ClusterKey, ClusterRecord
from wdrip.models.cluster.revision import Revision
from wdrip.planning.ownership import choose_epoch, choose_record
from wdrip.store.owners import find_later_epoch, find_owner, write_owner


class Index:
    """Writes index entries. It never changes the entry of another cluster of the same name."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    @activity.defn(no_thread_cancel_exception=True)
    def claim_name(self, record: ClusterRecord) -> None:
        """Write the entry of a new cluster. Raises InvalidInput if the name is taken.

        The write is conditional, so only one of two simultaneous creates succeeds. It also deletes the logs
        of earlier clusters of this name, which a failed create leaves behind for the user.
        """
        bucket = self._clients.bucket(record.provider)
        key = names.cluster_key(record.name)
        if bucket.create(key, _serialize(record)):
            # Old logs that cannot be deleted must not fail the create.
            with suppress(WdripError):
                remove_logs(bucket, record.name)
        elif not is_own_entry(bucket, record):
            # The entry is another cluster's, and not from an earlier attempt of this activity.
            raise InvalidInput(
                "clusterid",
                f"cluster {record.name} already exists in bucket {bucket.name}",
                f"choose another name, or `wdrip delete -n {record.name}` first, "
                "which deletes its machines and their data",
            )
        first_owner = Owner.of(
            self._clients.installation(),
            epoch=record.epoch,
            run=activity.info().workflow_run_id or "",
            since=datetime.now(UTC),
        )
        write_owner(bucket, record.uid, first_owner)

    @activity.defn(no_thread_cancel_exception=True)
    def save_record(self, record: ClusterRecord) -> Revision:
        """Update the entry, or rewrite it if it is gone or damaged. Return the revision that it has then.

        A newer entry is left unchanged, and so are the worker nodes of any entry.

        Raises PermanentError if it belongs to another cluster of the same name, NotUnderstoodError if it is
        from a newer version whose data would be lost, and TakenOverError if another workflow owns the
        cluster.
        """
        return _store_record(self._clients.bucket(record.provider), record)

    @activity.defn(no_thread_cancel_exception=True)
    def check_record(self, cluster: ClusterKey) -> None:
        """Do nothing but pass the fence, which fails this activity if the workflow is behind the bucket."""


class Owners:
    """Records which workflow owns a cluster. A workflow must become the owner before it changes anything. If
    two workflows try at the same time, the bucket's conditional write lets only one succeed."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    @activity.defn(no_thread_cancel_exception=True)
    def take_cluster(self, task: OwnershipTask) -> ClusterRecord:
        """Make the workflow the cluster's owner by raising the epoch. Return the record, without workers.

        The previous owner is rejected at its next step. Raises InvalidInput if another installation manages
        the cluster and `take_over` is not set.
        """
        any_epoch = task.cluster.model_copy(update={"epoch": 0, "as_of": None})
        try:
            # Bypass the cache: the record is written back below, and a stale copy would undo later changes.
            record = read_record(self._clients, any_epoch, fresh=True)
        except RecordGoneError:
            if (failed := read_failed_create(self._clients, any_epoch)) is None:
                raise
            record = failed
        bucket, now = self._clients.bucket(record.provider), datetime.now(UTC)
        owner, installation = find_owner(bucket, record.uid), self._clients.installation()
        epoch = choose_epoch(
            record.name,
            record.epoch,
            owner,
            run=task.run,
            installation=installation,
            take_over=task.take_over,
        )
        if owner is None or owner.epoch != epoch:
            new_owner = Owner.of(installation, epoch=epoch, run=task.run, since=now)
            if not write_owner(bucket, record.uid, new_owner):
                raise TemporaryError(f"another workflow is taking over {record.name} right now")
        if record.epoch != epoch:
            record = record.model_copy(update={"epoch": epoch, "updated": now})
            _store_record(bucket, record)
        return record.without_workers

    @activity.defn(no_thread_cancel_exception=True)
    def record_owner(self, task: OwnershipTask) -> None:
        """Record the owner of a cluster whose wdrip version recorded none. Without an owner, any installation
        could adopt the cluster without `--take-over`."""
        record = read_record(self._clients, task.cluster)
        bucket = self._clients.bucket(record.provider)
        if find_owner(bucket, record.uid) is None:
            owner = Owner.of(
                self._clients.installation(),
                epoch=record.epoch,
                run=task.run,
                since=datetime.now(UTC),
            )
            write_owner(bucket, record.uid, owner)


def is_own_entry(bucket: Bucket, record: ClusterRecord) -> bool:
    """True if the index entry is this cluster's, and no later owner has written it."""
    content = bucket.get(names.cluster_key(record.name))
    identity = None if content is None else _parse_identity(content)
    return identity is not None and identity.uid == record.uid and identity.epoch <= record.epoch


def _store_record(bucket: Bucket, record: ClusterRecord) -> Revision:
    """Write the cluster's index entry. See `Index.save_record`."""
    key = names.cluster_key(record.name)
    with lock_record(record.uid):
        content = require_own_entry(bucket, record)
        stored = None if content is None else read_stored(ClusterRecord, content, key)
        chosen = choose_record(stored, record)
        if chosen is not stored:
            bucket.put(key, _serialize(chosen))
    return chosen.revision


def require_own_entry(bucket: Bucket, record: ClusterRecord) -> bytes | None:
    """Return the cluster's entry; None if it is gone or damaged.

    Raises PermanentError if another cluster has the name, and TakenOverError if another workflow owns it.
    """
    key = names.cluster_key(record.name)
    content = bucket.get(key)
    if content is None or (identity := _parse_identity(content)) is None:
        # Check the owner documents: a new owner may have deleted the cluster, and its entry with it.
        require_owner(find_later_epoch(bucket, record), record)
        return None
    if identity.uid != record.uid:
        raise PermanentError(
            f"oss://{bucket.name}/{key} belongs to another cluster (uid {identity.uid}, not {record.uid}); "
            f"check whether the worker's provider {record.provider} names the right bucket"
        )
    require_owner(identity.epoch, record)
    return content


def reject_former_owner(bucket: Bucket, record: ClusterRecord) -> None:
    """Raise TakenOverError if another workflow has taken the cluster over. Call this before deleting billed
    resources. Other errors are ignored, so that a broken bucket does not leave those resources running."""
    try:
        require_own_entry(bucket, record)
    except TakenOverError:
        raise
    except WdripError:
        return


def parse_uid(entry: bytes) -> str:
    """Return the uid in an index entry of any version; empty if it has none or is damaged."""
    identity = _parse_identity(entry)
    return identity.uid if identity else ""


def _parse_identity(entry: bytes) -> "_EntryIdentity | None":
    try:
        return _EntryIdentity.model_validate_json(entry)
    except ValidationError:
        return None


class _EntryIdentity(Stored):
    """The fields that identify the cluster and its owner in an entry of any version."""

    uid: str
    epoch: int = 1


def read_stored_objects(clients: Clients, record: ClusterRecord) -> StoredObjects | None:
    """Return the bucket's copy of the cluster's MasterSet and NodePools; None if it is missing or damaged.

    Raises TemporaryError if the bucket is unreachable and this worker has no cached copy.
    """
    key = names.stored_objects_key(record.name)
    content = DOCUMENTS.read(clients.bucket(record.provider), key).content
    try:
        objects = None if content is None else StoredObjects.model_validate_json(content)
    except ValidationError:
        return None
    return objects if objects is not None and objects.cluster_uid == record.uid else None


def _serialize(record: ClusterRecord) -> bytes:
    return record.model_dump_json(by_alias=True, indent=2).encode()
