"""The protections that a new cluster has unless its file turns them off.

The key of each one is true, false or unset. A create turns on those that are unset. In a record, unset means
off, because the cluster is older than the default or could not have it. `wdrip apply` keeps the cluster's
value for a key that the file leaves out, and `wdrip apply --safe-defaults` turns on what the cluster lacks.
"""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass

from wdrip.errors import InvalidInput
from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.api.stored_objects import StoredObject
from wdrip.models.base.version import minor
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.disk import ZONES_WITHOUT_ENCRYPTION
from wdrip.models.config.optional_addon import OLDEST_KUBERNETES
from wdrip.models.package import PackageEntry
from wdrip.planning.create.optional_addons import choose_policy_package, explain_no_policies
from wdrip.planning.workloads.reservation import TIERS, list_own_reservations


@dataclass(frozen=True)
class SafeDefault:
    key: str
    """Its path in the configuration file."""
    title: str
    """What a cluster lacks without it."""
    read: Callable[[ClusterConfig], bool | None]
    """Returns the key's value."""
    is_needless: Callable[[ClusterConfig], bool] = lambda _: False
    """True if other keys give the cluster the same protection, or if it does not apply."""
    find_obstacle: Callable[[ClusterConfig, PackageEntry | None], str] = lambda _config, _package: ""
    """Says why a cluster with this package cannot have it; empty if it can. The key then stays unset."""

    def is_lacking(self, config: ClusterConfig) -> bool:
        """True if a stored configuration lacks the protection, and its user has not turned it off."""
        return self.read(config) is None and not self.is_needless(config)


SAFE_DEFAULTS = (
    SafeDefault(
        "kubernetes.encryptSecrets", "encrypted Secrets", lambda config: config.kubernetes.encrypt_secrets
    ),
    SafeDefault("iaas.encryptDisks", "encrypted disks", lambda config: config.iaas.encrypt_disks),
    SafeDefault(
        "kubernetes.auditLog",
        "an audit log",
        lambda config: config.kubernetes.audit_log,
        is_needless=lambda config: config.kubernetes.audit_policy is not None,
    ),
    SafeDefault(
        "kubernetes.reserveResources",
        "reserved resources",
        lambda config: config.kubernetes.reserve_resources,
        is_needless=lambda config: list_own_reservations(config.kubernetes).keys() == TIERS.keys(),
    ),
    SafeDefault(
        "addons.networkPolicy",
        "enforced NetworkPolicies",
        lambda config: config.addons.network_policy,
        is_needless=lambda config: not config.network.is_ours,
        find_obstacle=explain_no_policies,
    ),
    SafeDefault(
        "network.blockMetadata",
        "a metadata service that is closed to pods",
        lambda config: config.network.block_metadata,
        is_needless=lambda config: not config.network.is_ours,
        find_obstacle=lambda config, _: "" if config.network.is_ours else "that is up to its own pod network",
    ),
)


def choose_package(record: ClusterRecord, packages: Iterable[PackageEntry]) -> PackageEntry | None:
    """Return the package that decides which defaults an existing cluster can have.

    If its own is too old to enforce NetworkPolicies, another of the bucket's `packages` provides the image.
    """
    source = choose_policy_package([record.software, *packages]) or record.software
    is_usable = source is record.software or minor(record.kubernetes_version) >= OLDEST_KUBERNETES
    return source if is_usable else record.software


def list_available(
    config: ClusterConfig, package: PackageEntry | None, *, is_new: bool = False
) -> list[SafeDefault]:
    """Return the defaults to turn on. A new cluster also gets those that other keys make needless for now."""
    return [
        default
        for default in SAFE_DEFAULTS
        if (default.read(config) is None if is_new else default.is_lacking(config))
        and not default.find_obstacle(config, package)
    ]


def describe_obstacles(config: ClusterConfig, package: PackageEntry | None) -> Iterator[str]:
    """Yield a sentence for each default that the cluster lacks and cannot have."""
    for default in SAFE_DEFAULTS:
        if default.is_lacking(config) and (obstacle := default.find_obstacle(config, package)):
            yield f"the cluster cannot have {default.title}: {obstacle}"


def describe_plain_disks(config: ClusterConfig) -> Iterator[str]:
    """Yield a sentence for each disk of a master that ECS cannot encrypt in spite of `iaas.encryptDisks`."""
    iaas = config.iaas
    if not iaas.encrypt_disks or iaas.disk.encrypted is not None:
        return
    if not iaas.system_disk().encrypted:
        yield (
            f"the system disks are not encrypted: ECS encrypts a new system disk only if it is cloud_essd, "
            f"and iaas.disk.type is {iaas.disk.type}"
        )
    elif zones := [zone for zone in iaas.all_zones if zone in ZONES_WITHOUT_ENCRYPTION]:
        yield f"the system disks in {zones[0]} are not encrypted: ECS does not offer that in this zone"


def describe_plain_pool_disks(config: ClusterConfig, pools: Iterable[StoredObject]) -> Iterator[str]:
    """Yield a sentence for each pool whose own system disk is of a category that ECS cannot encrypt."""
    for pool in pools if config.iaas.encrypt_disks else ():
        try:
            disk = NodePoolSpec.read(pool.spec).infra.disk
        except InvalidInput:
            continue
        if disk and disk.encrypted is None and not config.iaas.system_disk(disk).encrypted:
            yield (
                f"the system disks of pool {pool.name} are not encrypted: ECS encrypts a new system disk "
                f"only if it is cloud_essd, and spec.infra.disk.type is {disk.type}"
            )
