"""The master key of a bucket. It is generated once, and the bucket records its fingerprint."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from logging import getLogger
from pathlib import Path

from wdrip.clients.oss import Bucket
from wdrip.errors import InvalidInput
from wdrip.models.base.stored import NotUnderstoodError
from wdrip.models.base.text import abbreviate_list
from wdrip.models.config.provider import Provider
from wdrip.models.keys import KeyIndex, KeyState
from wdrip.planning.keys import SAVE_A_COPY
from wdrip.security.encryption import generate_key_file, lacks_keys, load_key, read_key_id
from wdrip.security.key_file import FIELD, LOSS, MasterKey, missing_file_error
from wdrip.store.keys.encrypted_objects import PARALLEL_READS, backup_secrets, cluster_secrets
from wdrip.store.keys.index import read_index, update_index

_log = getLogger(__name__)


class WrongKeyError(InvalidInput):
    """The key file is intact, but lacks the bucket's active key."""


def resolve_key_index(bucket: Bucket) -> KeyIndex | None:
    """Return the bucket's key index, or derive one from its encrypted objects. None if it has no key yet."""
    try:
        return read_index(bucket) or derive_index(bucket)
    except NotUnderstoodError as error:
        # A recovery must not depend on this document.
        _log.warning("%s; the keys are derived from the encrypted objects", error)
        return derive_index(bucket)


def derive_index(bucket: Bucket) -> KeyIndex | None:
    """Derive the key index of a bucket that an earlier version wrote: from its clusters' secrets or, if it
    has only backups, from each cluster's newest backup."""
    objects = cluster_secrets(bucket)
    if not objects:
        # Backups are listed oldest first, so each cluster's newest one remains.
        newest = {encrypted.cluster: encrypted for encrypted in backup_secrets(bucket)}
        objects = list(newest.values())
    with ThreadPoolExecutor(PARALLEL_READS) as pool:
        contents = pool.map(bucket.get, [encrypted.key for encrypted in objects])
        key_ids = {read_key_id(content) for content in contents if content} - {""}
    return KeyIndex.of(key_ids) if key_ids else None


def record_index(bucket: Bucket, index: KeyIndex) -> KeyIndex:
    """Store `index` if the bucket has no key index yet, and return the bucket's current index."""
    try:
        return update_index(bucket, lambda latest: latest or index)
    except NotUnderstoodError:
        return index  # A newer version wrote the stored index, and this one cannot read it.


def require_active_key(
    keys: MasterKey, index: KeyIndex, source: Path | str, bucket: str, field: str = FIELD
) -> MasterKey:
    """Return `keys` with the bucket's active key selected. Raises InvalidInput if they lack it."""
    for fingerprint in keys.ids:
        if fingerprint in index.active:
            return keys.select(fingerprint)
    difference = f"is encrypted with key {' or '.join(index.active)}, the file has {', '.join(keys.ids)}"
    restore = "; with the worker's access key, wdrip restores the file if you move this one away"
    restore = restore if field == FIELD else ""
    if set(keys.ids) & set(index.fingerprints(KeyState.RETIRED)):
        raise WrongKeyError(
            field,
            f"{source} is from before a rotation: bucket {bucket} {difference}",
            f"use the key file that `wdrip key rotate` wrote, or a copy exported after the rotation{restore}",
        )
    raise WrongKeyError(
        field,
        f"{source} is not the key of bucket {bucket}: the bucket {difference}",
        f"use this bucket's key file, either from your saved copy or from a worker{restore}",
    )


def require_key(provider: Provider, bucket: Bucket) -> MasterKey:
    """Load the provider's keys and check them against the bucket, without writing anything.

    Raises InvalidInput if the file is missing or damaged, or lacks the bucket's active key.
    """
    keys, index = load_key(provider), resolve_key_index(bucket)
    return (
        keys if index is None else require_active_key(keys, index, provider.encryption_key_file, bucket.name)
    )


def load_active_key(provider: Provider, bucket: Bucket) -> MasterKey:
    """Load the key with which to encrypt now. A bucket without a key adopts the first key of the file.

    Raises InvalidInput like `require_key`.
    """
    keys, path = load_key(provider), provider.encryption_key_file
    index = resolve_key_index(bucket) or KeyIndex.of([keys.id])
    # Check twice: a wrong key file must not record the index, and another writer may record its key first.
    require_active_key(keys, index, path, bucket.name)
    return require_active_key(keys, record_index(bucket, index), path, bucket.name)


def ensure_key(provider: Provider, bucket: Bucket, notify: Callable[[str], None] = _log.warning) -> MasterKey:
    """Like `load_active_key`, but generate the key file if the bucket has no key yet, and call `notify`."""
    path = provider.encryption_key_file
    if lacks_keys(provider):
        require_bucket_without_key(path, bucket)
        if not provider.generates_key:
            raise generation_disabled_error(path)
        if generate_key_file(path):
            notify(creation_notice(path))
    return load_active_key(provider, bucket)


def require_bucket_without_key(path: Path, bucket: Bucket) -> None:
    """Raise InvalidInput if the bucket has a key: the missing file `path` must not be generated then."""
    require_nothing_encrypted(path, bucket)
    index = resolve_key_index(bucket)
    if index is not None:
        raise InvalidInput(
            FIELD,
            f"{path} is missing, and bucket {bucket.name} has key {' and '.join(index.active)}",
            "copy the file with that key to this path; if it is lost, run `wdrip key create --replace`. "
            "The bucket holds no secrets of clusters or backups, so only its set-up logs and the signatures "
            "of its packages are lost; upload the packages again to sign them",
        )


def require_nothing_encrypted(path: Path, bucket: Bucket) -> None:
    """Raise InvalidInput about the missing file `path` if the bucket has encrypted secrets."""
    encrypted = list_encrypted_objects(bucket)
    if encrypted:
        raise missing_file_error(path, f"; bucket {bucket.name} has {abbreviate_list(encrypted, 1)}")


def generation_disabled_error(path: Path) -> InvalidInput:
    """Return the error for a missing key file in a process that must not generate one."""
    return InvalidInput(
        FIELD,
        f"{path} is missing, and a key that was generated in a container would be lost with the container",
        "run `wdrip key create` on the host, or restore the saved copy if the bucket has clusters; then "
        "mount the file",
    )


def creation_notice(path: Path) -> str:
    """Return the warning that the user must see when a key is generated."""
    return f"created the encryption key {path}; {LOSS}. To save a copy of your own, {SAVE_A_COPY}"


def usable_fingerprints(provider: Provider, bucket: Bucket) -> frozenset[str]:
    """Return the values of `BackupEntry.key_id` that the key file may be able to decrypt. With the active
    key, they include retired keys: a rotation re-encrypts a backup's secrets but leaves its `key_id`."""
    index = resolve_key_index(bucket) or KeyIndex()
    in_file = frozenset(load_key(provider).ids)
    if in_file.isdisjoint(index.active):
        return in_file
    return in_file.union(index.fingerprints(KeyState.RETIRED))


def list_encrypted_objects(bucket: Bucket) -> list[str]:
    """Return the bucket keys of the encrypted secrets of all clusters and backups."""
    return [encrypted.key for encrypted in (*cluster_secrets(bucket), *backup_secrets(bucket))]
