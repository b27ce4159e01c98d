"""The clients that activities use, by provider key."""

from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from functools import lru_cache
from logging import getLogger
from typing import Protocol

from wdrip.clients.account import AccountClient, OffersClient
from wdrip.clients.ecs import EcsClient
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.clients.kubernetes.stream import ClusterStream
from wdrip.clients.notifications.send import NotificationSettings, read_settings
from wdrip.clients.oss import Bucket
from wdrip.clients.ros import RosClient
from wdrip.clients.slb import SlbClient
from wdrip.clients.temporal.connection import installation
from wdrip.clients.vpc import VpcClient
from wdrip.errors import InvalidInput
from wdrip.models.backup.index import SecondCopy
from wdrip.models.cluster.owner import Installation
from wdrip.models.config.backup_policy import CopyTarget
from wdrip.models.config.provider import Provider, WdripConfig
from wdrip.security.bundle import SecretsBundle
from wdrip.store.keys.signed_bucket import SignedBucket
from wdrip.store.second_copies import second_bucket

_log = getLogger(__name__)


class Clients(Protocol):
    """Provides activities with their clients. Tests substitute in-memory ones."""

    def installation(self) -> str:
        """Return the Temporal namespace of this worker, as it is shown to users of other installations."""

    def provider(self, key: str) -> Provider:
        """Return that provider from the worker's configuration. Raises InvalidInput if there is none."""

    def notifications(self) -> NotificationSettings:
        """Return the receivers of notifications."""

    def ecs(self, key: str) -> EcsClient:
        """Return the client for machines and Cloud Assistant."""

    def ros(self, key: str) -> RosClient:
        """Return the client for ROS stacks."""

    def vpc(self, key: str) -> VpcClient:
        """Return the client that reads VPCs."""

    def slb(self, key: str) -> SlbClient:
        """Return the client that reads load balancers."""

    def offers(self, key: str) -> OffersClient:
        """Return the client that reads stock."""

    def account(self, key: str) -> AccountClient:
        """Return the client that reads quotas."""

    def bucket(self, key: str) -> Bucket:
        """Return the provider's bucket."""

    def second_bucket(self, key: str, target: SecondCopy | CopyTarget) -> Bucket:
        """Return a bucket for second copies of backups. Raises InvalidInput if it is the provider's own."""

    def cluster(self, server: str, bundle: SecretsBundle) -> AbstractContextManager[ClusterApi]:
        """Open a session with the API server at the URL `server`."""

    def stream(self, server: str, bundle: SecretsBundle) -> AbstractAsyncContextManager[ClusterStream]:
        """Open an asynchronous session with that API server, to watch its objects."""


class ConfiguredClients:
    """Clients from the worker's configuration. It is read again for every activity, so a new provider or
    access key needs no restart."""

    def __init__(self, environment: Mapping[str, str], namespace_id: Callable[[], str] = str) -> None:
        """namespace_id: asks Temporal for the id of the worker's namespace. The default returns ""."""
        self._environment = environment
        self._namespace_id = namespace_id
        self._last_valid: WdripConfig | None = None
        self._logged_error = ""

    def _load(self) -> WdripConfig:
        """Load the configuration, or keep the last valid one: a typo must not stop all healing."""
        try:
            config = WdripConfig.load(self._environment)
            if self._last_valid is not None:
                config.require_as_usable_as(self._last_valid)
            self._last_valid, self._logged_error = config, ""
        except InvalidInput as error:
            if self._last_valid is None:
                raise
            if str(error) != self._logged_error:
                self._logged_error = str(error)
                _log.warning("the configuration is invalid, so the previous one stays in use: %s", error)
        return self._last_valid

    def installation(self) -> str:
        return Installation(installation(self._load()), self._namespace_id())

    def provider(self, key: str) -> Provider:
        return self._load().provider(key)

    def notifications(self) -> NotificationSettings:
        return read_settings(self._load())

    def ecs(self, key: str) -> EcsClient:
        return _ecs(self.provider(key))

    def ros(self, key: str) -> RosClient:
        return _ros(self.provider(key))

    def vpc(self, key: str) -> VpcClient:
        return VpcClient(self.provider(key))

    def slb(self, key: str) -> SlbClient:
        return SlbClient(self.provider(key))

    def offers(self, key: str) -> OffersClient:
        return OffersClient(self.provider(key))

    def account(self, key: str) -> AccountClient:
        return AccountClient(self.provider(key))

    def bucket(self, key: str) -> Bucket:
        return _bucket(self.provider(key))

    def second_bucket(self, key: str, target: SecondCopy | CopyTarget) -> Bucket:
        return second_bucket(self.provider(key), target.bucket, target.region)

    def cluster(self, server: str, bundle: SecretsBundle) -> AbstractContextManager[ClusterApi]:
        return ClusterApi.open(server, bundle)

    def stream(self, server: str, bundle: SecretsBundle) -> AbstractAsyncContextManager[ClusterStream]:
        return ClusterStream.open(server, bundle)


class CommandClients(ConfiguredClients):
    """Clients for the checks and estimates that a command runs itself, possibly without the key."""

    def bucket(self, key: str) -> Bucket:
        return _bucket(self.provider(key), requires_key=False)


# A client reuses its connections, so each provider gets one. A new token in the file is a new provider.
_ecs = lru_cache(256)(EcsClient)
_ros = lru_cache(256)(RosClient)
_bucket = lru_cache(256)(SignedBucket)


class ActivityGroup:
    """The base of classes whose methods are activities, and that need only the clients."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients
