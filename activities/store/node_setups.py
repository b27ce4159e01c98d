"""Maintains the content of a cluster's set-ups, which is part of its encrypted secrets."""

import json
from collections.abc import Mapping
from dataclasses import replace

from temporalio import activity

from activities.store.index import reject_former_owner
from activities.store.secrets import read_bundle
from activities.support.clients import Clients
from wdrip import names
from wdrip.clients.errors import ForbiddenError
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.node_setup import NodeSetup
from wdrip.security.bundle import SecretsBundle
from wdrip.security.encryption import decrypt_object, encrypt_object, load_key
from wdrip.store.keys.master_key import require_key
from wdrip.store.keys.secrets_lock import lock_secrets


def read_uploaded_setups(clients: Clients, provider: str, reference: str | None) -> dict[str, str]:
    """Return the set-ups that the CLI uploaded, by revision. Raises InvalidInput if the upload is gone."""
    if reference is None:
        return {}
    is_upload = reference.startswith(names.TRANSIT_PREFIX)
    encrypted = clients.bucket(provider).get(reference) if is_upload else None
    if encrypted is None:
        raise InvalidInput("nodeSetup", "the uploaded set-up is not in the bucket", "repeat the command")
    return dict(json.loads(decrypt_object(encrypted, load_key(clients.provider(provider)), reference)))


def add_setups(clients: Clients, record: ClusterRecord, desired: NodeSetup, reference: str | None) -> None:
    """Add uploaded set-ups to the cluster's secrets, and remove those that nothing refers to any more."""
    uploaded = read_uploaded_setups(clients, record.provider, reference)
    bucket, key = clients.bucket(record.provider), names.secrets_key(record.name)
    with lock_secrets(bucket, record.name, "setup"):
        bundle = read_bundle(clients, record)
        setups = _select({**uploaded, **bundle.setups}, _list_revisions(record) | desired.revisions)
        desired.require_known(setups)
        reject_former_owner(bucket, record)
        master_key = require_key(clients.provider(record.provider), bucket)
        bucket.put(key, encrypt_object(replace(bundle, setups=setups).to_bytes(), master_key, key))


def with_current_setups(clients: Clients, record: ClusterRecord, restored: SecretsBundle) -> SecretsBundle:
    """Return a backup's secrets with the set-ups of the recovered cluster, which may be newer."""
    revisions, setups = _list_revisions(record), dict(restored.setups)
    if revisions - setups.keys():
        try:
            setups |= read_bundle(clients, record).setups
        except ForbiddenError:
            raise
        except PermanentError as error:
            # Lost or damaged secrets may be the reason for the recovery.
            activity.logger.warning("only the backup's set-ups are recovered: %s", error)
    return replace(restored, setups=_select(setups, revisions))


def _list_revisions(record: ClusterRecord) -> set[str]:
    """Return the set-up revisions that are in use, or that the current change or a rollback may need."""
    configs = [record.config]
    if change := record.change:
        templates = (change.origin, change.previous, *(stage.template for stage in change.stages))
        configs += [template.config for template in templates if template and template.config]
    if rollback := record.way_back:
        configs += [rollback.old.config, rollback.new.config]
    return {revision for config in configs for revision in config.node_setup.revisions}


def _select(setups: Mapping[str, str], revisions: set[str]) -> dict[str, str]:
    return {revision: content for revision, content in setups.items() if revision in revisions}
