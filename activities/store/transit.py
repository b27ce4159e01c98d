"""The encrypted archives of keys that wait in the bucket until a machine has downloaded them."""

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import timedelta
from uuid import uuid4

from activities.support import clock
from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.errors import TemporaryError, WdripError

ABANDONED_AFTER = timedelta(days=1)
"""An archive's URL expires within minutes. The rest allows for a wrong clock."""

_SUFFIX = ".cms"
_log = logging.getLogger(__name__)


def new_archive_key(cluster_uid: str) -> str:
    return f"{_prefix(cluster_uid)}{uuid4().hex}{_SUFFIX}"


def remove_abandoned_archives(bucket: Bucket, deleted_uid: str | None = None) -> None:
    """Delete the archives that a killed worker has left behind, and all those of a deleted cluster.

    A failure is only logged, because the next retention tries again. But no retention may follow the deletion
    of a cluster, so then a TemporaryError is raised.
    """
    must_retry = deleted_uid is not None
    with _log_failure(names.TRANSIT_PREFIX, must_retry=must_retry):
        for info in list(bucket.list(names.TRANSIT_PREFIX)):
            is_of_deleted = deleted_uid is not None and info.key.startswith(_prefix(deleted_uid))
            is_old = clock.now() - info.modified > ABANDONED_AFTER
            if info.key.endswith(_SUFFIX) and (is_of_deleted or is_old):
                with _log_failure(info.key, must_retry=must_retry):
                    bucket.delete(info.key)


@contextmanager
def _log_failure(key: str, *, must_retry: bool) -> Iterator[None]:
    try:
        yield
    except WdripError as error:
        if must_retry and isinstance(error, TemporaryError):
            raise
        _log.warning("the abandoned keys at %s could not be deleted: %s", key, error)


def _prefix(cluster_uid: str) -> str:
    return f"{names.TRANSIT_PREFIX}{cluster_uid}-"
