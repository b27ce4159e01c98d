"""Starts to enforce signatures for the clusters and backups that wdrip 0.6.0 or earlier has left.

Temporal starts a cluster's backups on the current or the ramping version, whichever version runs the cluster.
So this must wait until no version that writes unsigned documents can get any work of that cluster.
"""

import asyncio
from collections.abc import Collection, Mapping
from datetime import timedelta
from functools import partial
from logging import getLogger
from threading import Event
from time import monotonic

from temporalio.client import Client
from temporalio.exceptions import TemporalError

from activities.support.clients import Clients
from wdrip import names
from wdrip.clients.oss import Bucket, ObjectInfo
from wdrip.clients.temporal.worker_deployment import describe_deployment, get_storage_format, open_workflows
from wdrip.errors import TemporaryError, WdripError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.backup_policy import CopyTarget
from wdrip.models.config.provider import WdripConfig
from wdrip.security.bundle import SecretsBundle
from wdrip.security.encryption import lacks_keys
from wdrip.store.backups import list_backed_up_clusters
from wdrip.store.keys.encrypted_objects import EncryptedObject
from wdrip.store.keys.package_hashes import sign_existing_packages
from wdrip.store.keys.signed_lists import enforce_signatures, predates_signatures
from wdrip.store.keys.signing_mark import with_mark

CHECK_SECONDS = 60.0
_SIGNING_FORMAT = 7
"""The first storage format whose workers sign documents."""
_DELETED_SECONDS = 3600.0
"""Interval between searches for deleted clusters, which list every backup in the bucket."""
_QUERY_TIMEOUT = timedelta(seconds=10)

UNSIGNED_WRITERS = Event()
"""Set while new workflows may start on a version that does not sign."""

_log = getLogger("wdrip.worker")


def enforce_for(clients: Clients, provider: str, cluster: str) -> None:
    """Sign what the provider's bucket has for this name, unless that was done. See `enforce_signatures`."""

    def open_second(bucket: str, region: str) -> Bucket:
        return clients.second_bucket(provider, CopyTarget.model_construct(bucket=bucket, region=region))

    enforce_signatures(clients.provider(provider), clients.bucket(provider), cluster, open_second)


def mark_new_secrets(clients: Clients, record: ClusterRecord, bundle: SecretsBundle) -> SecretsBundle:
    """Return the secrets of a new cluster, which require signatures unless a rollout is unfinished."""
    if UNSIGNED_WRITERS.is_set():
        return bundle
    # The mark would lock out the unsigned packages, and the backups of a deleted cluster of the same name.
    sign_existing_packages(clients.provider(record.provider), clients.bucket(record.provider))
    try:
        enforce_for(clients, record.provider, record.name)
    except TemporaryError as error:
        # A recovery must not wait for the bucket of the second copies. `SigningWatch` tries again.
        _log.warning("unsigned documents of %s are still accepted: %s", record.name, error)
        return bundle
    return with_mark(bundle)


class SigningWatch:
    """Finds the clusters that predate signatures, and signs each one as soon as that is safe."""

    def __init__(self, client: Client, clients: Clients, environment: Mapping[str, str], build: str) -> None:
        self._client = client
        self._clients = clients
        self._environment = environment
        self._signing_builds = {build}
        self._checked: dict[str, set[ObjectInfo]] = {}
        """By provider, the secrets that were found to require signatures."""
        self._signed = set[tuple[str, str]]()
        """The providers and names that are done. Immutable secrets of a deleted cluster never show that."""
        self._next_search: dict[str, float] = {}
        """By provider, when to search for deleted clusters again."""

    async def watch(self) -> None:
        """Run `check` forever."""
        while True:
            try:
                await self.check()
            except (WdripError, TemporalError) as error:
                _log.warning("cannot check for clusters whose documents are not signed yet: %s", error)
            except Exception:  # noqa: BLE001 - a bug here must not end the checks
                _log.exception("the check for clusters whose documents are not signed yet has failed")
            await asyncio.sleep(CHECK_SECONDS)

    async def check(self) -> None:
        """Sign the clusters that are ready for it. Raises RPCError, or InvalidInput for the configuration."""
        deployment = await describe_deployment(self._client)
        accepting = {deployment.current, deployment.ramping if deployment.percentage else ""} - {""}
        if await self._find_unsigned_builds(accepting):
            UNSIGNED_WRITERS.set()
            return
        UNSIGNED_WRITERS.clear()
        if not deployment.current:
            return
        for entry in WdripConfig.load(self._environment).file.providers:
            try:
                await self._check_provider(entry.name)
            except WdripError as error:
                _log.debug("the clusters of provider %s cannot be listed: %s", entry.name, error)

    async def _check_provider(self, provider: str) -> None:
        existing, deleted = await asyncio.to_thread(self._list_unsigned, provider)
        if not existing and not deleted:
            return
        workflows = await open_workflows(self._client)
        unsigned_builds = await self._find_unsigned_builds({workflow.build_id for workflow in workflows})
        busy = {workflow.cluster for workflow in workflows if workflow.build_id in unsigned_builds}
        managed = {workflow.cluster for workflow in workflows if workflow.type == "Cluster"}
        # A cluster that no workflow here manages may belong to an older installation with the same bucket.
        for cluster in sorted(((existing & managed) | deleted) - busy):
            try:
                if cluster in deleted or await self._is_in_bucket_of(provider, cluster):
                    await asyncio.to_thread(enforce_for, self._clients, provider, cluster)
                    self._signed.add((provider, cluster))
            except (WdripError, TemporalError) as error:
                _log.warning("unsigned documents of %s are still accepted: %s", cluster, error)

    def _list_unsigned(self, key: str) -> tuple[set[str], set[str]]:
        """Return the names of the existing and of the deleted clusters that predate signatures."""
        provider, bucket = self._clients.provider(key), self._clients.bucket(key)
        if lacks_keys(provider):
            return set(), set()
        is_old = partial(predates_signatures, provider, bucket)
        secrets = bucket.list(names.SECRETS_PREFIX)
        listed = {info: EncryptedObject(bucket, info.key).cluster for info in secrets}
        checked = self._checked.get(key, set())
        existing = set(filter(is_old, {name for info, name in listed.items() if info not in checked}))
        self._checked[key] = {info for info, name in listed.items() if name not in existing}
        if monotonic() < self._next_search.get(key, 0):
            return existing, set()
        others = set(list_backed_up_clusters(bucket)) - set(listed.values())
        others -= {name for signed_key, name in self._signed if signed_key == key}
        deleted = {name for name in others if _is_deleted(bucket, name) and is_old(name)}
        if not deleted:
            self._next_search[key] = monotonic() + _DELETED_SECONDS
        return existing, deleted

    async def _is_in_bucket_of(self, provider: str, cluster: str) -> bool:
        """True if the workflow of this name manages a cluster in the provider's bucket."""
        handle = self._client.get_workflow_handle(names.cluster_workflow_id(cluster))
        record = await handle.query(names.QUERY_RECORD, result_type=ClusterRecord, rpc_timeout=_QUERY_TIMEOUT)
        own_bucket = self._clients.provider(provider).bucket
        return record is not None and self._clients.provider(record.provider).bucket == own_bucket

    async def _find_unsigned_builds(self, builds: Collection[str]) -> set[str]:
        """Return the versions that do not sign. The empty ID stands for unversioned workers."""
        for build in set(builds) - self._signing_builds - {""}:
            if await get_storage_format(self._client, build) >= _SIGNING_FORMAT:
                self._signing_builds.add(build)
        return set(builds) - self._signing_builds


def _is_deleted(bucket: Bucket, cluster: str) -> bool:
    # Without an index, these are second copies, and an older worker may still be adding to them.
    has_index = bucket.head(names.backup_index_key(cluster)) is not None
    return has_index and bucket.head(names.cluster_key(cluster)) is None
