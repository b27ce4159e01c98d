"""The clients that activities use, by provider key."""

from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from functools import cache
from typing import Protocol

from wdrip.clients.ecs import EcsClient
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.clients.kubernetes.stream import ClusterStream
from wdrip.clients.oss import Bucket
from wdrip.clients.ros import RosClient
from wdrip.clients.second_copies import second_bucket
from wdrip.clients.temporal.connection import installation
from wdrip.models.backup.index import SecondCopy
from wdrip.models.cluster.owner import Installation
from wdrip.models.config.backup_policy import CopyTarget
from wdrip.models.config.provider import Provider, WdripConfig
from wdrip.security.bundle import SecretsBundle


class Clients(Protocol):
    """Where activities get their clients from; tests provide others."""

    def installation(self) -> str:
        """The Temporal namespace whose workflows this worker carries out, for people of other ones."""

    def provider(self, key: str) -> Provider:
        """The provider of that key in the worker's configuration; InvalidInput when there is none."""

    def ecs(self, key: str) -> EcsClient:
        """Machines and Cloud Assistant."""

    def ros(self, key: str) -> RosClient:
        """Stacks."""

    def bucket(self, key: str) -> Bucket:
        """The provider's bucket."""

    def second_bucket(self, key: str, place: SecondCopy | CopyTarget) -> Bucket:
        """A bucket with second copies of backups. Raises InvalidInput when it is the provider's own."""

    def cluster(self, server: str, bundle: SecretsBundle) -> AbstractContextManager[ClusterApi]:
        """A session with a cluster's API server at the URL `server`."""

    def stream(self, server: str, bundle: SecretsBundle) -> AbstractAsyncContextManager[ClusterStream]:
        """An asynchronous session with it, to follow its objects."""


class ConfiguredClients:
    """Clients of the worker's own configuration, which is read again for every activity: a new provider or a
    changed key needs no restart."""

    def __init__(self, environment: Mapping[str, str], namespace_id: Callable[[], str] = str) -> None:
        """namespace_id: asks Temporal for the id of the worker's namespace; by default it is unknown."""
        self._environment = environment
        self._namespace_id = namespace_id

    def installation(self) -> str:
        """See `Clients`."""
        return Installation(installation(WdripConfig.load(self._environment)), self._namespace_id())

    def provider(self, key: str) -> Provider:
        """See `Clients`."""
        return WdripConfig.load(self._environment).provider(key)

    def ecs(self, key: str) -> EcsClient:
        """See `Clients`."""
        return _ecs(self.provider(key))

    def ros(self, key: str) -> RosClient:
        """See `Clients`."""
        return _ros(self.provider(key))

    def bucket(self, key: str) -> Bucket:
        """See `Clients`."""
        return _bucket(self.provider(key))

    def second_bucket(self, key: str, place: SecondCopy | CopyTarget) -> Bucket:
        """See `Clients`."""
        return second_bucket(self.provider(key), place.bucket, place.region)

    def cluster(self, server: str, bundle: SecretsBundle) -> AbstractContextManager[ClusterApi]:
        """See `Clients`."""
        return ClusterApi.open(server, bundle)

    def stream(self, server: str, bundle: SecretsBundle) -> AbstractAsyncContextManager[ClusterStream]:
        """See `Clients`."""
        return ClusterStream.open(server, bundle)


# A client keeps its connections; one per distinct provider is enough for a worker's life.
_ecs = cache(EcsClient)
_ros = cache(RosClient)
_bucket = cache(Bucket)
