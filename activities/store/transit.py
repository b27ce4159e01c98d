"""The encrypted archives of keys that wait in the bucket until a machine has downloaded them."""

import logging
from datetime import timedelta
from uuid import uuid4

from activities.support import clock
from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.errors import WdripError

ABANDONED_AFTER = timedelta(days=1)
"""An archive's URL expires within minutes. The rest allows for a wrong clock."""

_SUFFIX = ".cms"
_log = logging.getLogger(__name__)


def new_archive_key(cluster_uid: str) -> str:
    return f"{_prefix(cluster_uid)}{uuid4().hex}{_SUFFIX}"


def remove_abandoned_archives(bucket: Bucket, deleted_uid: str | None = None) -> None:
    """Delete the archives that a killed worker has left behind, and all those of a deleted cluster.

    A failure is only logged, because the next retention of any cluster tries again.
    """
    try:
        for info in list(bucket.list(names.TRANSIT_PREFIX)):
            is_of_deleted = deleted_uid is not None and info.key.startswith(_prefix(deleted_uid))
            is_old = clock.now() - info.modified > ABANDONED_AFTER
            if info.key.endswith(_SUFFIX) and (is_of_deleted or is_old):
                bucket.delete(info.key)
    except WdripError as error:
        _log.warning("the abandoned objects under %s could not be deleted: %s", names.TRANSIT_PREFIX, error)


def _prefix(cluster_uid: str) -> str:
    return f"{names.TRANSIT_PREFIX}{cluster_uid}-"
