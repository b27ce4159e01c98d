"""The record of a cluster, read from the index by activities that get only its key."""

from activities.store.documents import Documents
from activities.support.clients import Clients
from wdrip import names
from wdrip.errors import PermanentError, RecordGoneError, TakenOverError, TemporaryError
from wdrip.models.base.stored import read_stored
from wdrip.models.cluster.record import ClusterKey, ClusterRecord

DOCUMENTS = Documents()
"""This worker's documents, shared by all activities."""


def read_record(clients: Clients, cluster: ClusterKey, *, fresh: bool = False) -> ClusterRecord:
    """The cluster's record. now: only as the bucket has it now, since another workflow may have taken the
    cluster over.

    Raises RecordGoneError when the index has none, or an older one than was written once; PermanentError when
    it has another cluster's or one that is not understood; TakenOverError when another workflow keeps the
    cluster by now; TemporaryError when the bucket does not answer and this worker has no copy of this
    cluster's record that is new enough, or may use none.
    """
    bucket = clients.bucket(cluster.provider)
    key = names.cluster_key(cluster.name)
    found = DOCUMENTS.read(bucket, key)
    record = None if found.content is None else read_stored(ClusterRecord, found.content, key)
    if not found.fresh and (fresh or record is None or record.uid != cluster.uid):
        # The copy is of another time; the index may have the record by now.
        raise TemporaryError(f"oss://{bucket.name}/{key} cannot be read now")
    if record is None:
        raise RecordGoneError(f"oss://{bucket.name}/{key} is gone")
    if record.uid != cluster.uid:
        raise PermanentError(
            f"oss://{bucket.name}/{key} belongs to another cluster (uid {record.uid}, not "
            f"{cluster.uid}); check "
            f"whether the worker's provider {cluster.provider} names the right bucket"
        )
    if cluster.epoch:
        require_owner(record.epoch, cluster)
    if record.epoch < cluster.epoch or (cluster.as_of is not None and record.updated < cluster.as_of):
        older = f"oss://{bucket.name}/{key} is older than what is known of {cluster.name}"
        raise RecordGoneError(older) if found.fresh else TemporaryError(older)
    return record


def require_owner(epoch: int, cluster: ClusterKey | ClusterRecord) -> None:
    """Raise TakenOverError when another workflow keeps the cluster by now. epoch: the latest known one."""
    if epoch > cluster.epoch:
        raise TakenOverError(
            f"another workflow keeps {cluster.name} now (epoch {epoch}, not {cluster.epoch}): `wdrip status` "
            "of its installation shows it"
        )
