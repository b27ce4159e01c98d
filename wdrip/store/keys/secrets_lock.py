"""Locks in the bucket that exclude a key rotation from all other writers of encrypted secrets.

A rotation reads an object and writes it back, and OSS has no conditional write. Without a lock, it could
overwrite the secrets that a recovery stored in between. Each party writes a marker and then lists the others,
so of two parties at least one sees the other. Workers do not exclude each other: the workflow orders them.
"""

import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import timedelta

from wdrip import names
from wdrip.clients.errors import NotFoundError
from wdrip.clients.oss import Bucket
from wdrip.errors import TemporaryError, WdripError

LEASE = timedelta(seconds=90)
"""A marker of a killed process is ignored after this long, by the bucket's clock."""

_RENEW_SECONDS = 20
"""Leaves most of the lease for the request that follows a renewal."""

_ROTATION = "rotation-"


class LockedError(TemporaryError):
    """Another party holds the lock."""


class Lock:
    """A lock with a lease, held as a marker object in the bucket."""

    def __init__(self, bucket: Bucket, subject: str, holder: str) -> None:
        self._bucket = bucket
        self._subject = subject
        self._prefix = names.key_locks_prefix(subject)
        self._holder = holder
        self._renewed = 0.0

    @contextmanager
    def hold(self) -> Iterator["Lock"]:
        """Hold the lock. Raises LockedError if another party does."""
        try:
            self._acquire()
            yield self
        finally:
            # If the marker cannot be deleted, its lease expires.
            with suppress(WdripError):
                self._bucket.delete(self._prefix + self._holder)

    def renew(self) -> None:
        if not self._is_fresh():
            self._acquire()

    def require_fresh(self) -> None:
        """Raise LockedError if the lease is too old to trust what was read under the lock."""
        if not self._is_fresh():
            raise LockedError(f"the lock on the secrets of {self._subject} is about to expire")

    def _is_fresh(self) -> bool:
        # Use the wall clock, because the monotonic clock stops while a laptop sleeps.
        return 0 <= time.time() - self._renewed < _RENEW_SECONDS

    def _acquire(self) -> None:
        """Write this holder's marker. Raises LockedError on a conflict: only workers may share the lock."""
        own_marker, began = self._prefix + self._holder, time.time()
        # Tolerate a missing bucket, so that its cluster can still be deleted.
        with suppress(NotFoundError):
            self._bucket.put(own_marker, b"")
        markers = {info.key: info.modified for info in self._bucket.list(self._prefix)}
        # The marker that was just written tells the time by the bucket's clock.
        now = markers.pop(own_marker, None)
        for key, modified in markers.items():
            by_rotation = key.removeprefix(self._prefix).startswith(_ROTATION)
            if now is not None and now - modified > LEASE:
                continue
            if by_rotation:
                raise LockedError(f"`wdrip key rotate` is re-encrypting the secrets of {self._subject}")
            if self._holder.startswith(_ROTATION):
                raise LockedError(f"a worker is writing the secrets of {self._subject}")
        self._renewed = began


def rotation_lock(bucket: Bucket, subject: str, holder: str) -> Lock:
    """Return a rotation's lock on a cluster's secrets. `holder` is the same when a rotation is resumed."""
    return Lock(bucket, subject, f"{_ROTATION}{holder}")


@contextmanager
def lock_secrets(bucket: Bucket, cluster: str, activity: str) -> Iterator[None]:
    """Exclude a rotation while a worker reads and writes the cluster's encrypted secrets.

    Raises TemporaryError while a rotation re-encrypts them, which takes a few requests.
    """
    with Lock(bucket, cluster, activity).hold():
        yield
