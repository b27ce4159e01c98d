"""Checks a configuration against what the cloud and the bucket offer.

`wdrip create` runs these checks first, so that a typo starts no workflow. The Temporal worker repeats them
with its own credentials.
"""

from activities.store.packages import read_manifest, read_package_index
from wdrip import names
from wdrip.clients.ecs import EcsClient
from wdrip.clients.errors import NotFoundError
from wdrip.clients.oss import Bucket
from wdrip.errors import InvalidInput
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.optional_addon import enabled_addons
from wdrip.models.config.provider import Provider
from wdrip.models.package import PackageEntry
from wdrip.planning.create import arguments, availability
from wdrip.planning.create.optional_addons import require_addons
from wdrip.planning.create.versions import PackageChoice, choose_package
from wdrip.store.keys.package_hashes import require_trusted


def require_offered(config: ClusterConfig, provider: Provider, ecs: EcsClient) -> None:
    """Raise InvalidInput unless ECS offers the requested instance type, disk and image in these zones."""
    availability.require_region(config, provider.region)
    try:
        zones = ecs.zones()
    except NotFoundError:
        raise InvalidInput(
            "iaas.region", f"there is no region {config.iaas.region}", "write one such as cn-hangzhou"
        ) from None
    availability.require_instance_type(config, ecs.instance_type(config.iaas.instance), zones)
    availability.require_zones(config, zones)
    availability.require_image(config, ecs.image(config.iaas.image))


def require_new(cluster: str, bucket: Bucket) -> None:
    """Raise InvalidInput when the index has a cluster of that name."""
    if bucket.get(names.cluster_key(cluster)) is not None:
        raise InvalidInput(
            "clusterid",
            f"cluster {cluster} already exists in bucket {bucket.name}",
            f"choose another name, or `wdrip delete -n {cluster}` first",
        )


def require_software(config: ClusterConfig, provider: Provider, bucket: Bucket) -> PackageChoice:
    """Choose the package. Raises InvalidInput unless it has the requested versions, arguments and add-ons."""
    index = read_package_index(bucket)
    choice = choose_package(config, index.packages, provider.version_policy)
    require_addons(config, choice.package.versions.kubernetes, [addon.name for addon in index.addons])
    addons = [index.addon(addon.package) for addon in enabled_addons(config.addons)]
    require_trusted(provider, bucket, [choice.package, *addons])
    require_arguments(config, bucket, choice.package)
    return choice


def require_arguments(config: ClusterConfig, bucket: Bucket, package: PackageEntry) -> None:
    """Raise InvalidInput for the first argument or kubelet field that the package lacks."""
    version = f"v{package.versions.kubernetes}"
    known = read_manifest(bucket, package).arguments if config.kubernetes.has_arguments else {}
    arguments.require_arguments(config, version, known)
    arguments.require_kubelet_fields(config, version)
