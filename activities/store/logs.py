"""The logs of what failed on machines, in the bucket: elsewhere only excerpts are quoted.

Cloud Assistant returns the last 16 KB of each.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from logging import getLogger
from threading import Event, Thread
from uuid import uuid4

from activities.support import clock
from activities.support.clients import Clients
from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.models.cluster.record import ClusterKey
from wdrip.security.redaction import redact

MAX_LOGS = 200
"""Logs kept per cluster, some 16 KB each; the oldest are removed first."""

MAX_WRITE_SECONDS = 5.0
"""How long a failure waits for its log to be written."""

_log = getLogger(__name__)


_destination: ContextVar[tuple[Clients, ClusterKey] | None] = ContextVar(
    "wdrip-log-destination", default=None
)


@contextmanager
def log_destination(clients: Clients | None, cluster: ClusterKey | None) -> Iterator[None]:
    """Within, also in threads that copy the context, `store_log` writes to this cluster's folder."""
    token = _destination.set(None if clients is None or cluster is None else (clients, cluster))
    try:
        yield
    finally:
        _destination.reset(token)


def store_log(subject: str, log: str) -> str:
    """Write a log, without secrets, and return its key; empty when it could not be written.

    Never fails: the failure on the machine must be reported, not that its log could not be kept.
    """
    destination = _destination.get()
    if destination is None or not log.strip():
        return ""
    clients, cluster = destination
    folder = names.logs_folder(cluster.name, cluster.uid)
    key = names.log_key(folder, clock.now(), subject, uuid4().hex[:4])
    written = Event()

    def write() -> None:
        try:
            bucket = clients.bucket(cluster.provider)
            bucket.put(key, redact(log).encode())
            written.set()
            for each in sorted(each.key for each in bucket.list(folder))[:-MAX_LOGS]:
                bucket.delete(each)
        except Exception as error:  # noqa: BLE001
            _log.warning("the log of %s could not be kept: %s", subject, error)

    # A bucket that hangs must not take the time in which the failure itself is reported.
    writing = Thread(target=write, name="keep-log", daemon=True)
    writing.start()
    writing.join(MAX_WRITE_SECONDS)
    return key if written.is_set() else ""


def remove_logs(bucket: Bucket, cluster: str) -> None:
    """Delete every log of any cluster that has had this name."""
    for each in list(bucket.list(names.logs_prefix(cluster))):
        bucket.delete(each.key)
