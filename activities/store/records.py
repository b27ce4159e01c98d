"""Reads a cluster's record and opens a backup's bucket, for activities that get only the cluster's key."""

from functools import partial

from activities.store.documents import Documents
from activities.support.clients import Clients
from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.errors import PermanentError, RecordGoneError, TakenOverError, TemporaryError
from wdrip.models.backup.index import BackupEntry
from wdrip.models.base.stored import read_stored
from wdrip.models.cluster.record import ClusterKey, ClusterRecord
from wdrip.store.second_copies import select_source_bucket

DOCUMENTS = Documents()
"""This worker's cache, shared by all activities."""


def read_record(clients: Clients, cluster: ClusterKey, *, fresh: bool = False) -> ClusterRecord:
    """Return the cluster's record. With `fresh`, bypass the cache, which can hide a takeover.

    Raises RecordGoneError if the entry is missing or older than the key says, PermanentError if it is another
    cluster's or not understood, TakenOverError if another workflow owns the cluster, and TemporaryError if
    the bucket is unreachable and the cached copy cannot be used.
    """
    bucket = clients.bucket(cluster.provider)
    key = names.cluster_key(cluster.name)
    document = DOCUMENTS.read(bucket, key)
    record = None if document.content is None else read_stored(ClusterRecord, document.content, key)
    if not document.fresh and (fresh or record is None or record.uid != cluster.uid):
        # The cached copy is stale; the index may have the record by now.
        raise TemporaryError(f"oss://{bucket.name}/{key} cannot be read now")
    if record is None:
        raise RecordGoneError(f"oss://{bucket.name}/{key} is gone")
    if record.uid != cluster.uid:
        raise PermanentError(
            f"oss://{bucket.name}/{key} belongs to another cluster (uid {record.uid}, not {cluster.uid}); "
            f"check whether the worker's provider {cluster.provider} names the right bucket"
        )
    if cluster.epoch:
        require_owner(record.epoch, cluster)
    if record.epoch < cluster.epoch or (cluster.as_of is not None and record.updated < cluster.as_of):
        message = f"oss://{bucket.name}/{key} is older than what is known of {cluster.name}"
        raise RecordGoneError(message) if document.fresh else TemporaryError(message)
    return record


def require_owner(epoch: int, cluster: ClusterKey | ClusterRecord) -> None:
    """Raise TakenOverError if `epoch`, the highest known one, shows that the cluster was taken over."""
    if epoch > cluster.epoch:
        raise TakenOverError(
            f"another workflow manages {cluster.name} now (epoch {epoch}, not {cluster.epoch}): "
            "`wdrip status` of its installation shows it"
        )


def find_backup_bucket(clients: Clients, provider: str, entry: BackupEntry) -> Bucket:
    """Return the provider's bucket or, if the backup is missing there, the bucket of its second copy."""
    return select_source_bucket(entry, clients.bucket(provider), partial(clients.second_bucket, provider))
