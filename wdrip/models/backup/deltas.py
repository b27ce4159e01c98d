"""Deltas: the changes of etcd that the masters record between snapshots, and their keys in the bucket."""

import re
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from wdrip import names

UPLOAD_SECONDS = 4
"""How often the recorder uploads a delta while recorded keys change."""

HEARTBEAT_SECONDS = 45
"""How often it uploads a delta without events otherwise, which proves that nothing has changed."""

MAX_DELTA_BYTES = 256 * 1024 * 1024
"""The largest object that the recorder's credential can write."""

RECORDER_PREFIX = "/wdrip/recorder/"
"""The etcd keys with which the masters' recorders coordinate."""

UNRECORDED_PREFIXES = (
    b"/registry/events/",
    b"/registry/leases/",
    b"/registry/masterleases/",
    b"/registry/peerserverleases/",
    b"compact_rev_key",
    RECORDER_PREFIX.encode(),
)
"""The etcd keys that deltas leave out. They change all the time, and a recovery does not need them."""

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_KEY = re.compile(r".*/([0-9a-f]{16})/(\d{19})-(\d{19})-(\d{13})-(\d{13})\.delta", re.ASCII)


@dataclass(frozen=True, slots=True)
class Delta:
    """A delta as a listing shows it. Only reading it proves that its key tells the truth.

    It has every recorded event of its revisions, so no transaction is split. Deltas overlap after another
    master has taken over. Their events are then the same, and the earlier receive time is the better one.
    """

    key: str
    history: str
    """16 hex digits: etcd's cluster id, which is new after each recovery, or the id that wdrip chose after
    etcd went back to older data."""
    first_revision: int
    last_revision: int
    """Inclusive, and at least `first_revision`."""
    started_at: datetime
    """The previous delta's `ended_at`. It equals its own `ended_at` if the changes were received late, for
    example after the recorder's start, so that their times are unknown."""
    ended_at: datetime
    """When `last_revision` was received."""
    size: int
    """Bytes."""
    uploaded_at: datetime
    """By the bucket's clock, in whole seconds."""

    @property
    def has_times(self) -> bool:
        """False if the master had not compared its clock with the bucket's yet."""
        return self.ended_at > _EPOCH

    @classmethod
    def parse(cls, key: str, size: int, uploaded_at: datetime) -> "Delta | None":
        """Return the delta that an object's key describes, or None for any other object."""
        found = _KEY.fullmatch(key)
        if found is None:
            return None
        first, last, started, ended = map(int, found.groups()[1:])
        if first > last or started > ended:
            return None
        times = from_milliseconds(started), from_milliseconds(ended)
        return cls(key, found[1], first, last, *times, size, uploaded_at)


@dataclass(frozen=True, slots=True, repr=False)
class DeltaEvent:
    """One change of one key. The events of a transaction share a revision."""

    revision: int
    received_at: datetime
    """When the recorder saw the change: normally within a quarter of a second after it."""
    key: bytes
    value: bytes | None
    """None for a deletion."""
    create_revision: int = 0
    """Equal to `revision` if this event created the key; 0 for a deletion."""
    lease: int = 0

    def __repr__(self) -> str:
        """Describe the event without its value, which may be a Secret."""
        return f"<{'delete' if self.value is None else 'put'} {self.key!r} at revision {self.revision}>"


def is_recorded(key: bytes) -> bool:
    """True if deltas have the changes of this etcd key."""
    return not key.startswith(UNRECORDED_PREFIXES)


def deltas_prefix(cluster: str) -> str:
    """Prefix of the deltas of all clusters of this name."""
    return f"{names.BUCKET_PREFIX}/deltas/{cluster}/"


def deltas_folder(cluster: str, uid: str) -> str:
    """Prefix of one cluster's deltas. Its masters can write any object here, and nowhere else."""
    return f"{deltas_prefix(cluster)}{uid}/"


def delta_key(
    cluster: str, uid: str, history: str, first: int, last: int, started_at: datetime, ended_at: datetime
) -> str:
    """Bucket key of a delta. The keys of one history are sorted by their first revision."""
    times = f"{to_milliseconds(started_at):013d}-{to_milliseconds(ended_at):013d}"
    return f"{deltas_folder(cluster, uid)}{history}/{first:019d}-{last:019d}-{times}.delta"


def to_milliseconds(time: datetime) -> int:
    return (time - _EPOCH) // timedelta(milliseconds=1)


def from_milliseconds(milliseconds: int) -> datetime:
    return _EPOCH + timedelta(milliseconds=milliseconds)
