"""The cluster's secrets: opened only inside activities, never in a payload."""

from activities.store.records import DOCUMENTS
from activities.support.clients import Clients
from wdrip import names
from wdrip.clients.errors import UnreadableError
from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.security.bundle import SecretsBundle
from wdrip.security.encryption import decrypt_object, load_key


def read_bundle(clients: Clients, record: ClusterRecord, key: str = "") -> SecretsBundle:
    """The cluster's opened secrets, or those under another key. Raises PermanentError when there are none."""
    key = key or names.secrets_key(record.name)
    return _opened(clients, record, key, clients.bucket(record.provider).get(key))


def read_session_bundle(clients: Clients, record: ClusterRecord) -> SecretsBundle:
    """The cluster's opened secrets, to sign in to its API server: while the bucket does not answer, those
    that this worker read last. Not for machines, since a recovery may have replaced them.

    Raises PermanentError when there are none, UnreadableError when neither bucket nor worker has them now.
    """
    return _opened(clients, record, names.secrets_key(record.name), read_encrypted_bundle(clients, record))


def read_encrypted_bundle(clients: Clients, record: ClusterRecord) -> bytes | None:
    """What `read_session_bundle` opens; None when the bucket has none."""
    key = names.secrets_key(record.name)
    try:
        return DOCUMENTS.read(clients.bucket(record.provider), key).content
    except TemporaryError as error:
        # Callers would take any other temporary error for the API server's silence.
        raise UnreadableError(str(error), error.retry_after) from error


def _opened(clients: Clients, record: ClusterRecord, key: str, sealed: bytes | None) -> SecretsBundle:
    if sealed is None:
        raise PermanentError(f"{key} is missing from the bucket; without it the cluster's identity is lost")
    return SecretsBundle.from_bytes(decrypt_object(sealed, load_key(clients.provider(record.provider)), key))
