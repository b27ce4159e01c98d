"""Extends the cluster's secrets bundle for a change, and encrypts existing Secrets."""

from dataclasses import replace
from functools import partial

from temporalio import activity

from activities.api.session import cluster_api
from activities.machine.bootstrap import find_trusted_addons, find_trusted_package
from activities.store.secrets import update_bundle
from activities.support.clients import Clients
from activities.support.parallel import run_parallel
from activities.support.waiting import Pending, raise_if_cancelled
from wdrip.clients.kubernetes.own_objects import OwnObjectsApi
from wdrip.errors import PermanentError, TemporaryError, WdripError
from wdrip.models.base.refusal import extract_refusal
from wdrip.models.cluster.record import ClusterRecord
from wdrip.security.bundle import SecretsBundle
from wdrip.store.keys.package_hashes import package_hash

PARALLEL_NAMESPACES = 4
MAX_REFUSALS = 3
"""Skip the rest of a namespace after this many rejections, since each may take a webhook's timeout."""


def complete_bundle(clients: Clients, record: ClusterRecord) -> None:
    """Add the key for Secrets at rest and the pinned package hashes to the secrets bundle, where needed.

    Nothing in the bundle is ever removed or replaced.
    """

    def complete(bundle: SecretsBundle) -> SecretsBundle:
        if record.reads_encrypted:
            bundle = bundle.for_encryption(True)
        # A cluster that has no pinned hashes does not get any.
        if not bundle.packages:
            return bundle
        hashes = [package_hash(find_trusted_package(clients, record))]
        hashes += map(package_hash, find_trusted_addons(clients, record))
        return replace(bundle, packages=tuple(dict.fromkeys((*bundle.packages, *hashes))))

    update_bundle(clients, record, complete)


def rewrite_secrets(clients: Clients, record: ClusterRecord) -> list[str]:
    """Rewrite every Secret, so that the API servers store it encrypted. Return no notes for the user."""
    with cluster_api(clients, record) as session:
        api = OwnObjectsApi.sharing(session)
        by_namespace = api.list_secret_names()
        calls = [partial(_rewrite_namespace, api, *entry) for entry in by_namespace.items()]
        results = run_parallel(calls, PARALLEL_NAMESPACES)
    not_rewritten = sum(map(len, by_namespace.values())) - sum(count for count, _ in results)
    if not_rewritten:
        first = next(refusals[0] for _, refusals in results if refusals)
        state = "lack the current encryption key" if record.rotation else "be unencrypted"
        raise PermanentError(f"{not_rewritten} of the Secrets may still {state}: {first}") from first
    return []


def _rewrite_namespace(
    api: OwnObjectsApi, namespace: str, secrets: list[str]
) -> tuple[int, list[WdripError]]:
    """Rewrite a namespace's Secrets. Return how many succeeded, and the errors of the others."""
    count = 0
    refusals: list[WdripError] = []
    for name in secrets:
        raise_if_cancelled()
        activity.heartbeat(Pending(seen=f"{count} of {len(secrets)} Secrets in {namespace} are rewritten"))
        try:
            api.rewrite_secret(namespace, name)
            count += 1
        except WdripError as error:
            # Let Temporal retry a temporary error, unless it comes from admission or RBAC.
            if isinstance(error, TemporaryError) and extract_refusal(error) is None:
                raise
            refusals.append(error)
            if len(refusals) == MAX_REFUSALS:
                break
    return count, refusals
