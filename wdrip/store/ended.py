"""Marks in the bucket that a cluster was deleted, or that a restore of objects has ended.

If Temporal's database is restored from an earlier moment, their workflows run again. Only such a mark tells a
deleted cluster from one whose index entry was lost.
"""

from contextlib import suppress
from datetime import datetime, timedelta

from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.errors import WdripError

MARK_LIFETIME = timedelta(days=366)
"""Longer than a backup of Temporal's database is of any use."""

_PREFIX = f"{names.BUCKET_PREFIX}/ended/"


def mark_ended(bucket: Bucket, uid: str, now: datetime) -> None:
    """Write the mark for a cluster's uid or a workflow's run id, and delete the marks that have expired."""
    bucket.put(_PREFIX + uid, b"")
    # The next call tries again.
    with suppress(WdripError):
        for mark in bucket.list(_PREFIX):
            if mark.modified < now - MARK_LIFETIME and mark.key != _PREFIX + uid:
                bucket.delete(mark.key)


def has_ended(bucket: Bucket, uid: str) -> bool:
    return bucket.get(_PREFIX + uid) is not None
