"""Marks in the bucket that a cluster was deleted, or that a restore of objects has ended.

If Temporal's database is restored from an earlier moment, their workflows run again. Only such a mark tells a
deleted cluster from one whose index entry was lost. A `SignedBucket` signs it, because a forged mark would
end the workflow that has the last copy of that entry.
"""

import json
from contextlib import suppress
from datetime import datetime, timedelta

from wdrip import names
from wdrip.clients.errors import ImmutableError
from wdrip.clients.oss import Bucket
from wdrip.errors import WdripError

MARK_LIFETIME = timedelta(days=366)
"""Longer than a backup of Temporal's database is of any use."""


def mark_ended(bucket: Bucket, uid: str, now: datetime) -> None:
    """Write the mark for a cluster's uid or a workflow's run id, and delete the marks that have expired."""
    key = names.ENDED_PREFIX + uid
    bucket.put(key, json.dumps({"ended": now.isoformat()}).encode())
    # The next call tries again.
    with suppress(WdripError):
        for mark in bucket.list(names.ENDED_PREFIX):
            if mark.modified < now - MARK_LIFETIME and mark.key != key:
                bucket.delete(mark.key)


def has_ended(bucket: Bucket, uid: str) -> bool:
    return bucket.get(names.ENDED_PREFIX + uid) is not None


def sign_marks_again(bucket: Bucket, now: datetime) -> None:
    """Rewrite the authentic marks that have not expired, so that they stay valid without the old key.

    bucket: a `SignedBucket` that requires the key.
    """
    for mark in list(bucket.list(names.ENDED_PREFIX)):
        content = bucket.get(mark.key)
        if content and datetime.fromisoformat(json.loads(content)["ended"]) >= now - MARK_LIFETIME:
            with suppress(ImmutableError):
                bucket.put(mark.key, content)
