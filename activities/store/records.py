"""Reads a cluster's record through a cache, so that reconcile passes continue while the bucket is down."""

from collections import OrderedDict, defaultdict
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass, replace
from functools import partial
from logging import getLogger
from threading import Lock
from time import monotonic

from activities.support.clients import Clients
from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.errors import PermanentError, RecordGoneError, TakenOverError, TemporaryError, WdripError
from wdrip.models.backup.index import BackupEntry
from wdrip.models.base.stored import NotUnderstoodError, read_stored
from wdrip.models.cluster.record import ClusterKey, ClusterRecord
from wdrip.store.second_copies import select_source_bucket

MAX_DOCUMENTS = 8000
"""The size of the cache, which evicts the least recently used. Each cluster has four documents."""

_log = getLogger(__name__)


@dataclass(frozen=True)
class Document:
    """A small document from the bucket, as this worker has cached it."""

    etag: str
    """The ETag of the object that was last read or written; empty if there was none."""
    content: bytes | None
    """None if the document does not exist."""
    stored: bool = True
    """False if writing this content to the bucket failed. Each read then tries the write again."""
    fresh: bool = True
    """False if the bucket could not be read, so that this is the cached copy."""


class Documents:
    """Reads and writes documents through the cache.

    An unchanged document is not downloaded again. While the bucket is unreachable or rejects requests, reads
    return the last content that this worker read or wrote.
    """

    def __init__(self) -> None:
        self._cache: OrderedDict[tuple[str, str], Document] = OrderedDict()
        self._lock = Lock()

    def read(self, bucket: Bucket, key: str, *, outlives_object: bool = False) -> Document:
        """Return the document. Without a cached copy, raises TemporaryError if the bucket is unreachable, and
        PermanentError if it rejects the request.

        outlives_object: if the object is gone or not authentic, return the cached copy as not `stored`.
        """
        cache_key = (bucket.name, key)
        cached = self._get(cache_key)
        try:
            current = bucket.read(key, cached.etag if cached else "")
        except WdripError as error:
            if cached is None:
                raise
            _log.warning(
                "oss://%s/%s could not be read; using the last known content: %s", bucket.name, key, error
            )
            return replace(cached, fresh=False)
        if cached is not None and current.etag == cached.etag:
            return self._retry_write(bucket, key, cached)
        if outlives_object and current.content is None and cached is not None:
            # A read does not write it again, because the cluster may have been deleted.
            return replace(cached, stored=False)
        return self._put(cache_key, Document(current.etag, current.content))

    def is_stored(self, bucket: Bucket, key: str) -> bool:
        """True unless this worker's last write of the document is still pending."""
        cached = self._get((bucket.name, key))
        return cached is None or cached.stored

    def write(self, bucket: Bucket, key: str, content: bytes, *, cache_on_failure: bool = True) -> None:
        """Write the document. Raises TemporaryError if the bucket is unreachable.

        With `cache_on_failure`, this worker reads the new content even after a failure, until another worker
        writes the document.
        """
        cache_key = (bucket.name, key)
        cached = self._get(cache_key)
        if cache_on_failure:
            self._put(cache_key, Document(cached.etag if cached else "", content, stored=False))
        etag = bucket.put(key, content)
        self._put(cache_key, Document(etag, content))

    def _retry_write(self, bucket: Bucket, key: str, cached: Document) -> Document:
        """Retry a failed write of the cached copy. Call it only if the bucket's object has not changed."""
        if cached.stored or cached.content is None:
            return cached
        try:
            etag = bucket.put(key, cached.content)
        except WdripError as error:
            _log.warning("oss://%s/%s is still not written: %s", bucket.name, key, error)
            return cached
        return self._put((bucket.name, key), Document(etag, cached.content))

    def _get(self, cache_key: tuple[str, str]) -> Document | None:
        with self._lock:
            cached = self._cache.get(cache_key)
            if cached is not None:
                self._cache.move_to_end(cache_key)
            return cached

    def _put(self, cache_key: tuple[str, str], cached: Document) -> Document:
        with self._lock:
            self._cache[cache_key] = cached
            self._cache.move_to_end(cache_key)
            while len(self._cache) > MAX_DOCUMENTS:
                self._cache.popitem(last=False)
        return cached


DOCUMENTS = Documents()
"""This worker's cache, shared by all activities."""

_RECORD_LOCKS = defaultdict[str, Lock](Lock)
_LOCK_SECONDS = 2.0
"""Short, so that a write which hangs does not hold up the passes."""

_READ_AHEAD = ContextVar[dict[tuple[str, str], tuple[float, Document]]]("read_ahead")
"""When `read_ahead` has read for the running activity, and what, by bucket and key."""
_READ_AHEAD_SECONDS = 1.0


@contextmanager
def read_ahead(clients: Clients, cluster: ClusterKey) -> Iterator[ClusterRecord | None]:
    """Provide the cluster's record; None if the entry is missing, not understood or another cluster's.

    A `read_record` that follows at once uses the same answer, so the two cost one request. Raises as
    `Documents.read` does.
    """
    bucket, key = clients.bucket(cluster.provider), names.cluster_key(cluster.name)
    document, record = DOCUMENTS.read(bucket, key), None
    with suppress(NotUnderstoodError):
        record = None if document.content is None else read_stored(ClusterRecord, document.content, key)
    token = _READ_AHEAD.set({(bucket.name, key): (monotonic(), document)})
    try:
        yield record if record is not None and record.uid == cluster.uid else None
    finally:
        _READ_AHEAD.reset(token)


def read_record(clients: Clients, cluster: ClusterKey, *, fresh: bool = False) -> ClusterRecord:
    """Return the cluster's record. With `fresh`, never fall back to the cache, which can hide a takeover.

    Raises RecordGoneError if the entry is missing or older than the key says, PermanentError if it is another
    cluster's or not understood, TakenOverError if another workflow owns the cluster, and TemporaryError if
    the bucket is unreachable and the cached copy cannot be used.
    """
    bucket = clients.bucket(cluster.provider)
    key = names.cluster_key(cluster.name)
    read_at, document = _READ_AHEAD.get({}).pop((bucket.name, key), (0.0, None))
    if document is None or monotonic() > read_at + _READ_AHEAD_SECONDS:
        document = DOCUMENTS.read(bucket, key)
    record = None if document.content is None else read_stored(ClusterRecord, document.content, key)
    read_failed = not document.fresh  # The document is then the last cached copy.
    if read_failed and (fresh or record is None or record.uid != cluster.uid):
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
    # A cached copy may lack a revision that only adds a pause. Healing must go on with it.
    lacks_write = not read_failed and record.revision.number < cluster.revision.confirmed
    is_older = cluster.as_of is not None and (record.updated < cluster.as_of or lacks_write)
    if is_older or record.epoch < cluster.epoch:
        message = f"oss://{bucket.name}/{key} is older than the workflow's record of {cluster.name}"
        raise TemporaryError(message) if read_failed else RecordGoneError(message)
    return record


@contextmanager
def lock_record(uid: str) -> Iterator[None]:
    """Keep this worker's other writers of a record out, from reading it until writing it.

    OSS has no conditional overwrite. Raises TemporaryError if another write does not end in time.
    """
    lock = _RECORD_LOCKS[uid]
    if not lock.acquire(timeout=_LOCK_SECONDS):
        raise TemporaryError("another write of the cluster's record is still running")
    try:
        yield
    finally:
        lock.release()


def require_owner(epoch: int, cluster: ClusterKey | ClusterRecord) -> None:
    """Raise TakenOverError if the latest ownership `epoch` is higher than the epoch in `cluster`."""
    if epoch > cluster.epoch:
        raise TakenOverError(
            f"another workflow manages {cluster.name} now (epoch {epoch}, not {cluster.epoch}): "
            "run `wdrip status` with the installation that took it over"
        )


def find_backup_bucket(clients: Clients, provider: str, entry: BackupEntry) -> Bucket:
    """Return the provider's bucket or, if the backup is missing there, the bucket of its second copy."""
    return select_source_bucket(entry, clients.bucket(provider), partial(clients.second_bucket, provider))
