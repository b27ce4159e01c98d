"""The mark in a cluster's encrypted secrets that says that its documents must be signed.

Whoever can write to the bucket can delete any object, so a missing object cannot prove that a cluster is from
before signatures. Only secrets that decrypt and lack the mark prove that.

In the secrets of a backup, the mark also has the hashes of that backup's documents. No backup can be restored
without its secrets, so it does not depend on any other object to be authentic.
"""

import json
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from datetime import datetime

from wdrip import names
from wdrip.clients.errors import ImmutableError
from wdrip.clients.oss import Bucket
from wdrip.errors import InvalidInput, PermanentError
from wdrip.security.bundle import SecretsBundle
from wdrip.security.encryption import decrypt_object, encrypt_object, read_key_id
from wdrip.security.key_file import MasterKey
from wdrip.security.public_facts import list_authorities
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


def add_mark(secrets: EncryptedObject, keys: MasterKey, documents: Mapping[str, str] | None = None) -> None:
    """Add the mark to secrets in a bucket, unless they cannot be decrypted or are immutable.

    documents: for a backup's secrets, its part of `SignedList.documents`.
    """
    encrypted = secrets.bucket.get(secrets.key)
    try:
        stored = json.loads(decrypt_object(encrypted or b"", keys, secrets.purpose))
    except (PermanentError, ValueError):
        return
    mark = documents or stored.get(_MARK, True)
    if encrypted and stored.get(_MARK) != mark:
        content, key = json.dumps({**stored, _MARK: mark}).encode(), keys.select(read_key_id(encrypted))
        with suppress(ImmutableError):
            secrets.bucket.put(secrets.key, encrypt_object(content, key, secrets.purpose))


def read_backup_hashes(bucket: Bucket, cluster: str, date: str, keys: MasterKey) -> Mapping[str, str]:
    """Return the `documents` that `add_mark` has put into the backup's secrets."""
    bundle = _read_bundle(EncryptedObject(bucket, names.backup_secrets_key(cluster, date)), keys)
    mark = bundle.stored.get(_MARK) if bundle else None
    return mark if isinstance(mark, dict) else {}


def has_unmarked_since(bucket: Bucket, cluster: str, keys: MasterKey, since: datetime) -> bool:
    """True if the cluster's secrets, or those of a backup, lack the mark and have a CA from after `since`.

    Secrets that somebody has saved earlier and puts back cannot have such a CA.
    """
    own = EncryptedObject(bucket, names.secrets_key(cluster))
    bundles = (_read_bundle(secrets, keys) for secrets in (own, *backup_secrets(bucket, cluster)[::-1]))
    unmarked = (bundle for bundle in bundles if bundle and _MARK not in bundle.stored)
    return any(authority.created > since for bundle in unmarked for authority in list_authorities(bundle))


def _read_bundle(secrets: EncryptedObject, keys: MasterKey) -> SecretsBundle | None:
    """Return None if the secrets are missing or damaged, or need another key."""
    encrypted = secrets.bucket.get(secrets.key)
    with suppress(InvalidInput, PermanentError):
        if encrypted:
            return SecretsBundle.from_bytes(decrypt_object(encrypted, keys, secrets.purpose))
    return None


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
