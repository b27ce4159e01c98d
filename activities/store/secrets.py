"""Reads and updates a cluster's secrets. They are decrypted only in activities, and never enter a payload."""

from collections.abc import Callable

from activities.store.index import reject_former_owner
from activities.store.records import DOCUMENTS
from activities.support.clients import Clients
from wdrip import names
from wdrip.clients.errors import UnreadableError
from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.security.bundle import SecretsBundle
from wdrip.security.encryption import decrypt_object, encrypt_object, load_key
from wdrip.store.keys.master_key import require_key
from wdrip.store.keys.secrets_lock import lock_secrets


def read_bundle(clients: Clients, record: ClusterRecord, key: str = "") -> SecretsBundle:
    """Return the cluster's decrypted secrets, or those at `key`. Raises PermanentError if there are none."""
    key = key or names.secrets_key(record.name)
    return _decrypt(clients, record, key, clients.bucket(record.provider).get(key))


def read_session_bundle(clients: Clients, record: ClusterRecord) -> SecretsBundle:
    """Return the secrets for an API session, from the cache if the bucket is unreachable. Do not send them to
    a machine: a recovery may have replaced them.

    Raises PermanentError if there are none, and UnreadableError if neither the bucket nor the cache has them.
    """
    return _decrypt(clients, record, names.secrets_key(record.name), read_encrypted_bundle(clients, record))


def read_encrypted_bundle(clients: Clients, record: ClusterRecord) -> bytes | None:
    """Return the cluster's encrypted secrets through the cache; None if the bucket has none."""
    key = names.secrets_key(record.name)
    try:
        return DOCUMENTS.read(clients.bucket(record.provider), key).content
    except TemporaryError as error:
        # Callers would mistake any other temporary error for an unreachable API server.
        raise UnreadableError(str(error), error.retry_after) from error


def update_bundle(
    clients: Clients, record: ClusterRecord, update: Callable[[SecretsBundle], SecretsBundle]
) -> SecretsBundle:
    """Apply `update` to the cluster's secrets in the bucket, and return the result."""
    bucket, key = clients.bucket(record.provider), names.secrets_key(record.name)
    with lock_secrets(bucket, record.name, "change"):
        stored = read_bundle(clients, record)
        if (updated := update(stored)) != stored:
            reject_former_owner(bucket, record)
            master_key = require_key(clients.provider(record.provider), bucket)
            bucket.put(key, encrypt_object(updated.to_bytes(), master_key, key))
    return updated


def _decrypt(clients: Clients, record: ClusterRecord, key: str, encrypted: bytes | None) -> SecretsBundle:
    if encrypted is None:
        raise PermanentError(f"{key} is missing from the bucket; without it the cluster's identity is lost")
    master_key = load_key(clients.provider(record.provider))
    return SecretsBundle.from_bytes(decrypt_object(encrypted, master_key, key))
