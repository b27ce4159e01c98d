"""The mark in a cluster's encrypted secrets that says that its documents must be signed.

Whoever can write to the bucket can delete any object, so a missing object cannot prove that a cluster is from
before signatures. Only secrets that decrypt and lack the mark prove that.
"""

import json
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace

from wdrip import names
from wdrip.clients.errors import ImmutableError
from wdrip.clients.oss import Bucket
from wdrip.errors import InvalidInput, PermanentError
from wdrip.security.bundle import SecretsBundle
from wdrip.security.encryption import decrypt_object, encrypt_object, read_key_id
from wdrip.security.key_file import MasterKey
from wdrip.store.keys.encrypted_objects import EncryptedObject, backup_secrets

_MARK = "requires_signatures"


def with_mark(bundle: SecretsBundle, *, marked: bool = True) -> SecretsBundle:
    """Return the secrets with the mark, or without it."""
    others = {name: value for name, value in bundle.stored.items() if name != _MARK}
    return replace(bundle, stored={**others, _MARK: True} if marked else others)


def read_mark(secrets: EncryptedObject, keys: MasterKey) -> bool | None:
    """Return whether the secrets have the mark; None if they are missing or damaged.

    Raises InvalidInput if they are encrypted with another key.
    """
    encrypted = secrets.bucket.get(secrets.key)
    try:
        content = None if encrypted is None else decrypt_object(encrypted, keys, secrets.purpose)
    except InvalidInput:
        raise
    except PermanentError:
        return None
    with suppress(ValueError):
        return None if content is None else _MARK in json.loads(content)
    return False


def add_mark(secrets: EncryptedObject, keys: MasterKey) -> None:
    """Add the mark to secrets in a bucket, unless they cannot be decrypted or are immutable."""
    encrypted = secrets.bucket.get(secrets.key)
    try:
        stored = json.loads(decrypt_object(encrypted or b"", keys, secrets.purpose))
    except (PermanentError, ValueError):
        return
    if encrypted and _MARK not in stored:
        content, key = json.dumps({**stored, _MARK: True}).encode(), keys.select(read_key_id(encrypted))
        with suppress(ImmutableError):
            secrets.bucket.put(secrets.key, encrypt_object(content, key, secrets.purpose))


def find_mark(bucket: Bucket, cluster: str, keys: MasterKey) -> bool | None:
    """Return whether the cluster's secrets have the mark. Without those, whether all of its backups' have.

    None if the bucket has no secrets for this name. Raises InvalidInput if they need another key.
    """
    if (mark := read_mark(EncryptedObject(bucket, names.secrets_key(cluster)), keys)) is not None:
        return mark
    for mark in _read_backups_marks(bucket, cluster, keys):
        if not mark:
            break
    return mark


def _read_backups_marks(bucket: Bucket, cluster: str, keys: MasterKey) -> Iterator[bool]:
    """Yield the marks of the readable secrets. Raises InvalidInput if there are only those of another key."""
    other_key, has_read = None, False
    for secrets in backup_secrets(bucket, cluster):
        try:
            mark = read_mark(secrets, keys)
        except InvalidInput as error:
            other_key = error
            continue
        if mark is not None:
            has_read = True
            yield mark
    if other_key and not has_read:
        raise other_key
