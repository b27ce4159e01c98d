"""Separates the secret content of `nodeSetup` from the configuration that a request carries."""

import json
import secrets
from collections.abc import Mapping

from starters.client.create import EncryptedUpload
from starters.client.session import open_bucket
from wdrip import names
from wdrip.errors import PermanentError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.node_setup import Setup
from wdrip.models.config.provider import Provider
from wdrip.security.bundle import SecretsBundle
from wdrip.security.encryption import decrypt_object, load_key


def separate_setups(
    provider: Provider, config: ClusterConfig, record: ClusterRecord | None = None
) -> tuple[ClusterConfig, EncryptedUpload]:
    """Replace each secret `nodeSetup` entry with a revision ID. Return that configuration, and the pending
    upload of the new revisions' content.

    record: the cluster that is changed. Content that it already has retains its revision.
    Raises InvalidInput if the key file is unusable, or the file names an unknown revision.
    """
    if not any(setup.has_content for setup in config.node_setup.by_field.values()):
        return config, EncryptedUpload(provider, None)
    stored = _read_stored(provider, record) if record else {}
    present = record.config.node_setup.by_field if record else {}
    new: dict[str, str] = {}

    def choose_revision(field: str, setup: Setup) -> str:
        """Return the stored revision with the same content, or add a revision with a random ID to `new`."""
        content = setup.reveal()
        # Try the field's current revision first: another ID, even of equal content, would replace machines.
        for revision in (present.get(field, setup).revision, *stored):
            if stored.get(revision) == content:
                return revision
        # The ID is random: with a digest, readers of the record could guess a password in the content.
        revision = f"r{secrets.token_hex(6)}-{setup.command_count}"
        new[revision] = content
        return revision

    public = config.node_setup.with_revisions(choose_revision)
    public.require_known({*stored, *new})
    upload = EncryptedUpload(provider, json.dumps(new).encode() if new else None)
    return config.model_copy(update={"node_setup": public}), upload


def _read_stored(provider: Provider, record: ClusterRecord) -> Mapping[str, str]:
    """Return the cluster's decrypted `nodeSetup` content, by revision."""
    key = names.secrets_key(record.name)
    encrypted = open_bucket(provider).get(key)
    if encrypted is None:
        raise PermanentError(f"{key} is missing from the bucket, so nodeSetup cannot be compared")
    return SecretsBundle.from_bytes(decrypt_object(encrypted, load_key(provider), key)).setups
