"""The index in the bucket: one entry per cluster, by which it is found when everything else is lost."""

from contextlib import suppress
from datetime import UTC, datetime

from pydantic import ValidationError
from temporalio import activity

from activities.store.logs import remove_logs
from activities.store.records import DOCUMENTS, require_owner
from activities.support.clients import Clients
from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.clients.owners import find_owner, write_owner
from wdrip.errors import InvalidInput, PermanentError, TakenOverError, WdripError
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.base.stored import Stored, read_stored
from wdrip.models.cluster.owner import Owner
from wdrip.models.cluster.record import ClusterRecord


class Index:
    """Writes index entries. An entry of another cluster of the same name is never touched."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    @activity.defn(no_thread_cancel_exception=True)
    def claim_name(self, record: ClusterRecord) -> None:
        """Write the entry of a new cluster; raise InvalidInput when the name is taken.

        The bucket rejects overwriting, so of two simultaneous creates one wins. Logs of earlier clusters of
        this name are removed: those of a failed create stay until then.
        """
        bucket = self._clients.bucket(record.provider)
        key = names.cluster_key(record.name)
        if bucket.create(key, _text(record)):
            with suppress(WdripError):
                remove_logs(bucket, record.name)
        elif not is_own_entry(bucket, record):
            # An earlier attempt of this very activity may have taken the name.
            raise InvalidInput(
                "clusterid",
                f"cluster {record.name} already exists in bucket {bucket.name}",
                f"choose another name, or `wdrip delete -n {record.name}` first",
            )
        first = Owner.of(
            self._clients.installation(),
            epoch=record.epoch,
            run=activity.info().workflow_run_id or "",
            since=datetime.now(UTC),
        )
        write_owner(bucket, record.uid, first)

    @activity.defn(no_thread_cancel_exception=True)
    def save_record(self, record: ClusterRecord) -> None:
        """Update the entry, or write it again when it is gone or damaged. Workers stay as the entry has them.

        Raises PermanentError when it belongs to another cluster of the same name: then the worker's provider
        is not the intended one. Raises NotUnderstoodError when a newer version wrote it: nothing of it is
        lost. Raises TakenOverError when another workflow keeps the cluster by now.
        """
        store_record(self._clients.bucket(record.provider), record)


def is_own_entry(bucket: Bucket, record: ClusterRecord) -> bool:
    """Whether the index has an entry of this very cluster, and no later owner has written it."""
    found = bucket.get(names.cluster_key(record.name))
    owned = None if found is None else _owned(found)
    return owned is not None and owned.uid == record.uid and owned.epoch <= record.epoch


def store_record(bucket: Bucket, record: ClusterRecord) -> None:
    """See `Index.save_record`."""
    key = names.cluster_key(record.name)
    if (found := require_own_entry(bucket, record)) is not None:
        record = record.with_workers_of(read_stored(ClusterRecord, found, key))
    bucket.put(key, _text(record))


def require_own_entry(bucket: Bucket, record: ClusterRecord) -> bytes | None:
    """The cluster's entry; None when it is gone or damaged.

    Raises PermanentError when another cluster has the name, TakenOverError when another workflow keeps it.
    """
    key = names.cluster_key(record.name)
    found = bucket.get(key)
    if found is None or (owned := _owned(found)) is None:
        # A takeover outlasts the entry: the new owner may have deleted the cluster.
        owner = find_owner(bucket, record.uid)
        require_owner(owner.epoch if owner else 0, record)
        return None
    if owned.uid != record.uid:
        raise PermanentError(
            f"oss://{bucket.name}/{key} belongs to another cluster (uid {owned.uid}, not {record.uid}); "
            f"check whether the worker's provider {record.provider} names the right bucket"
        )
    require_owner(owned.epoch, record)
    return found


def reject_former_owner(bucket: Bucket, record: ClusterRecord) -> None:
    """Raise TakenOverError when the bucket shows a takeover. Before deleting what has the cluster's uid and
    costs money: no other problem of the bucket keeps that running."""
    try:
        require_own_entry(bucket, record)
    except TakenOverError:
        raise
    except WdripError:
        return


def parse_uid(entry: bytes) -> str:
    """The uid in an index entry, whatever else it contains; empty when it has none or is damaged."""
    owned = _owned(entry)
    return owned.uid if owned else ""


def _owned(entry: bytes) -> "_Owned | None":
    try:
        return _Owned.model_validate_json(entry)
    except ValidationError:
        return None


class _Owned(Stored):
    """What identifies the cluster and its owner in an entry of any version."""

    uid: str
    epoch: int = 1


def read_stored_objects(clients: Clients, record: ClusterRecord) -> StoredObjects | None:
    """The copy in the bucket of the cluster's MasterSet and NodePools; None when there is none of this very
    cluster, or it is damaged.

    Raises TemporaryError when the bucket does not answer and this worker has not read it before.
    """
    key = names.stored_objects_key(record.name)
    found = DOCUMENTS.read(clients.bucket(record.provider), key).content
    try:
        kept = None if found is None else StoredObjects.model_validate_json(found)
    except ValidationError:
        return None
    return kept if kept is not None and kept.cluster_uid == record.uid else None


def _text(record: ClusterRecord) -> bytes:
    return record.model_dump_json(by_alias=True, indent=2).encode()
