"""Whether the cloud offers what a configuration asks for: zone, instance type, disk type, image."""

from collections.abc import Sequence
from typing import Protocol

from wdrip.errors import InvalidInput
from wdrip.models.config.cluster import ClusterConfig
from wdrip.planning.create.alternatives import suggest_alternatives


class ZoneOffer(Protocol):
    """What a zone of the region sells."""

    @property
    def zone_id(self) -> str:
        """E.g. `cn-hangzhou-k`."""

    @property
    def instance_types(self) -> frozenset[str]:
        """Empty if the cloud does not report them."""

    @property
    def disk_types(self) -> frozenset[str]:
        """Disk categories; empty if the cloud does not report them."""


class ImageOffer(Protocol):
    """A machine image."""

    @property
    def status(self) -> str:
        """`Available` if machines can be launched from it."""

    @property
    def size(self) -> int:
        """GiB."""


def require_region(config: ClusterConfig, provider_region: str) -> None:
    """Raise InvalidInput unless the cluster is requested in the provider's own region."""
    if config.iaas.region != provider_region:
        raise InvalidInput(
            "iaas.region",
            f"{config.iaas.region} is not the provider's region, {provider_region}",
            f"write {provider_region}, or choose a context whose provider is in that region",
        )


def require_zones(config: ClusterConfig, zones: Sequence[ZoneOffer]) -> None:
    """Raise InvalidInput unless every zone exists and sells the instance type and the disk type."""
    offers = {zone.zone_id: zone for zone in zones}
    iaas = config.iaas
    for zone in iaas.all_zones:
        field = "iaas.zoneid" if zone == iaas.zoneid else "iaas.zones"
        if zone not in offers:
            remedy = f"choose one of {suggest_alternatives(zone, offers)}"
            raise InvalidInput(field, f"region {iaas.region} has no zone {zone}", remedy)
        _require_sold("iaas.instance", "instance type", iaas.instance, zone, offers[zone].instance_types)
        _require_sold("iaas.disk.type", "disk type", iaas.disk.type, zone, offers[zone].disk_types)


def require_image(config: ClusterConfig, image: ImageOffer | None) -> None:
    """Raise InvalidInput unless the image exists (is not None), is available, and fits on the disk."""
    iaas = config.iaas
    if image is None:
        remedy = "choose one that `aliyun ecs DescribeImages` lists"
        raise InvalidInput("iaas.image", f"region {iaas.region} has no image {iaas.image}", remedy)
    if image.status and image.status != "Available":
        raise InvalidInput("iaas.image", f"image {iaas.image} is {image.status}", "choose an available image")
    if iaas.disk.gigabytes < image.size:
        problem = f"{iaas.disk.size} is too small for image {iaas.image}"
        raise InvalidInput("iaas.disk.size", problem, f"choose {image.size}G or more")


def require_instance_type(config: ClusterConfig, found: object | None, zones: Sequence[ZoneOffer]) -> None:
    """Raise InvalidInput when ECS has no such instance type (`found` is None)."""
    if found is None:
        wanted, own_zones = config.iaas.instance, config.iaas.all_zones
        sold = {name for zone in zones if zone.zone_id in own_zones for name in zone.instance_types}
        similar = suggest_alternatives(wanted, sold)
        choice = f"of {similar}" if similar else "that `aliyun ecs DescribeInstanceTypes` lists"
        raise InvalidInput("iaas.instance", f"there is no instance type {wanted}", f"choose one {choice}")


def _require_sold(field: str, what: str, wanted: str, zone: str, sold: frozenset[str]) -> None:
    if sold and wanted not in sold:
        raise InvalidInput(
            field,
            f"zone {zone} does not sell {what} {wanted}",
            f"choose one of {suggest_alternatives(wanted, sold)}",
        )
