"""The bucket's record of its encryption keys.

OSS cannot replace an object conditionally, so every change creates the next revision, which succeeds for one
writer only. A rotation adds three revisions and its verification one.
"""

from collections.abc import Callable
from logging import getLogger

from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.errors import TemporaryError, WdripError
from wdrip.models.base.stored import is_json, read_stored
from wdrip.models.keys import KeyIndex
from wdrip.planning.keys import reminders

_WRITE_ATTEMPTS = 5

_log = getLogger(__name__)


def read_index(bucket: Bucket) -> KeyIndex | None:
    """Return the latest revision; None if there is none or it is damaged.

    Raises NotUnderstoodError if a newer version wrote one that this version cannot read.
    """
    return _read_latest(bucket)[1]


def update_index(bucket: Bucket, change: Callable[[KeyIndex | None], KeyIndex]) -> KeyIndex:
    """Store `change(latest)` unless it equals the latest revision, and return it.

    If another writer was faster, `change` is called again with that writer's revision.
    """
    for _ in range(_WRITE_ATTEMPTS):
        revision, before = _read_latest(bucket)
        after = change(before)
        content = after.model_dump_json(indent=2).encode()
        if after == before or bucket.create(names.key_index_key(revision + 1), content):
            return after
    raise TemporaryError(f"the key index of bucket {bucket.name} is being changed by another command")


def key_reminders(bucket: Bucket) -> list[str]:
    """Return warnings for `wdrip status`: an unverified key, an unfinished rotation. Raises no WdripError."""
    try:
        index = read_index(bucket)
        if index is None and not _has_encrypted_objects(bucket):
            return []
    except WdripError as error:
        return [f"cannot check whether the encryption key of bucket {bucket.name} was saved: {error}"]
    return reminders(index, bucket.name)


def _has_encrypted_objects(bucket: Bucket) -> bool:
    prefixes = (names.SECRETS_PREFIX, f"{names.BACKUP_PREFIX}/")
    return any(info.key.endswith(".sealed") for prefix in prefixes for info in bucket.list(prefix))


def _read_latest(bucket: Bucket) -> tuple[int, KeyIndex | None]:
    """Return the key index's latest revision number, and its content (None if missing or damaged)."""
    listed = (info.key.removeprefix(names.KEY_INDEX_PREFIX) for info in bucket.list(names.KEY_INDEX_PREFIX))
    revision = max((int(name) for name in listed if name.isdecimal()), default=0)
    key = names.key_index_key(revision)
    content = bucket.get_first(key) if revision else None
    if content is None:
        return revision, None
    if not is_json(content):
        _log.warning(
            "oss://%s/%s is damaged; the keys are derived from the encrypted objects", bucket.name, key
        )
        return revision, None
    return revision, read_stored(KeyIndex, content, key)
