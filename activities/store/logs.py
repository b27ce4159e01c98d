"""Stores the logs of failures on machines in the bucket. Error messages quote only excerpts.

Cloud Assistant returns the last 16 KB of each log.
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
from wdrip.nodes.node_setup import is_setup_log
from wdrip.security.encryption import encrypt_object
from wdrip.security.redaction import redact
from wdrip.store.keys.master_key import require_key

MAX_LOGS = 200
"""The number of logs kept for each cluster. The oldest are deleted first."""

MAX_WRITE_SECONDS = 5.0
"""How long the report of a failure waits for its log to be written."""

_log = getLogger(__name__)

_destination: ContextVar[tuple[Clients, ClusterKey] | None] = ContextVar(
    "wdrip-log-destination", default=None
)


@contextmanager
def log_destination(clients: Clients | None, cluster: ClusterKey | None) -> Iterator[None]:
    """Make `store_log` write to this cluster's folder, also in threads that copy the context."""
    token = _destination.set(None if clients is None or cluster is None else (clients, cluster))
    try:
        yield
    finally:
        _destination.reset(token)


def store_log(subject: str, log: str) -> str:
    """Redact and write a log. Return its key, or an empty string if it could not be written.

    It never raises, because that would hide the failure on the machine.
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
            content = redact(log).encode()
            is_secret = is_setup_log(key)
            if is_secret:
                master_key = require_key(clients.provider(cluster.provider), bucket)
                content = encrypt_object(content, master_key, key)
            bucket.put(key, content)
            written.set()
            # Every new machine adds set-up logs, which must not displace those of failures.
            same_kind = (info.key for info in bucket.list(folder) if is_setup_log(info.key) == is_secret)
            for old_key in sorted(same_kind)[:-MAX_LOGS]:
                bucket.delete(old_key)
        except Exception as error:  # noqa: BLE001
            _log.warning("the log of %s could not be stored: %s", subject, error)

    # A bucket that hangs must not delay the report of the failure.
    writing = Thread(target=write, name="store-log", daemon=True)
    writing.start()
    writing.join(MAX_WRITE_SECONDS)
    return key if written.is_set() else ""


def remove_logs(bucket: Bucket, cluster: str) -> None:
    """Delete every log of any cluster that has had this name."""
    for log_object in list(bucket.list(names.logs_prefix(cluster))):
        bucket.delete(log_object.key)
