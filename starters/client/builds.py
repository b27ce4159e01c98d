"""Finds the packages that a configuration needs and the bucket lacks."""

from activities.store.packages import read_package_index
from wdrip.clients.oss import Bucket
from wdrip.errors import InvalidInput
from wdrip.models.base.version import minor
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.optional_addon import OptionalAddon
from wdrip.models.config.provider import Provider
from wdrip.models.package import AddonEntry, PackageEntry
from wdrip.package.versions import companions
from wdrip.planning.create.builds import choose_build, list_addon_builds
from wdrip.store.keys.package_hashes import is_trusted, read_signed


def plan_builds(
    config: ClusterConfig, provider: Provider, bucket: Bucket
) -> tuple[str | None, list[OptionalAddon]]:
    """Return the Kubernetes version and the add-ons to build. Raises InvalidInput if that would not help."""
    index, signed = read_package_index(bucket), read_signed(provider, bucket)

    def is_usable(entry: PackageEntry | AddonEntry) -> bool:
        # An upload may have been interrupted before its signature.
        return is_trusted(entry, signed, unsigned=not provider.require_signed_packages)

    version = choose_build(config, list(filter(is_usable, index.packages)), provider.version_policy)
    if version and minor(etcd := companions(version).etcd) != minor(config.etcd.version):
        problem = f"{config.etcd.version} was requested, and Kubernetes {version} comes with etcd {etcd}"
        raise InvalidInput("etcd.version", problem, f"write v{etcd}")
    return version, list_addon_builds(config, [entry.name for entry in index.addons if is_usable(entry)])
