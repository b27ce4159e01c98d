"""Checks that the cloud offers what a configuration asks for, and that the account can buy it now.

If the cloud returns an empty list, the check passes.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from datetime import datetime, timedelta
from difflib import get_close_matches
from typing import Protocol

from wdrip.errors import InvalidInput
from wdrip.models.base.cron import Cron
from wdrip.models.base.text import abbreviate_list
from wdrip.models.config.backup_policy import BackupPolicy
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.disk import find_retired_disk_type

_MAX_LISTED = 8

IDLE_COMMANDS_A_DAY = 31
"""Cloud Assistant commands of an idle cluster, without its backups (docs/reference/deployment/sizing.md)."""

_IDLE_SHARE = 2 / 3
"""The share of the quota that idle clusters may use. The rest is for creates, steps and healing."""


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
    # A zone's list does not tell system disks from data disks, and may be empty.
    if iaas.etcd_disk and (cause := find_retired_disk_type(iaas.etcd_disk.type)):
        raise InvalidInput("iaas.etcdDisk.type", *cause)
    for zone in iaas.all_zones:
        field = "iaas.zoneid" if zone == iaas.zoneid else "iaas.zones"
        if zone not in offers:
            remedy = f"choose one of {suggest_alternatives(zone, offers)}"
            raise InvalidInput(field, f"region {iaas.region} has no zone {zone}", remedy)
        _require_sold("iaas.instance", "instance type", iaas.instance, zone, offers[zone].instance_types)
        for path, disk in iaas.disks_by_field.items():
            _require_sold(f"{path}.type", "disk type", disk.type, zone, offers[zone].disk_types)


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
        requested, zone_ids = config.iaas.instance, config.iaas.all_zones
        offered = {name for zone in zones if zone.zone_id in zone_ids for name in zone.instance_types}
        similar = suggest_alternatives(requested, offered)
        choice = f"of {similar}" if similar else "that `aliyun ecs DescribeInstanceTypes` lists"
        raise InvalidInput("iaas.instance", f"there is no instance type {requested}", f"choose one {choice}")


def _require_sold(field: str, what: str, requested: str, zone: str, offered: frozenset[str]) -> None:
    """Raise InvalidInput unless the zone offers the requested type. An empty `offered` skips the check."""
    if offered and requested not in offered:
        raise InvalidInput(
            field,
            f"zone {zone} does not sell {what} {requested}",
            f"choose one of {suggest_alternatives(requested, offered)}",
        )


def suggest_alternatives(wanted: str, existing: Iterable[str]) -> str:
    """List the names most similar to `wanted`, or else the first ones; empty if there are none."""
    known = sorted(existing)
    similar = get_close_matches(wanted, known, n=_MAX_LISTED, cutoff=0.5) or known[:_MAX_LISTED]
    return ", ".join(similar) + (", …" if len(similar) < len(known) else "")


def require_stock(config: ClusterConfig, stock: Mapping[str, bool]) -> list[str]:
    """Raise InvalidInput if the first zone is sold out. Return a warning for each other sold-out zone."""
    iaas = config.iaas
    if stock.get(iaas.zoneid) is False:
        remedy = "choose another instance type, or try later"
        if others := sorted(zone for zone, has_stock in stock.items() if has_stock):
            remedy = f"choose another instance type, or a zone that has it: {abbreviate_list(others)}"
        raise InvalidInput("iaas.instance", f"{iaas.instance} is out of stock in {iaas.zoneid}", remedy)
    return [
        f"{iaas.instance} is out of stock in {zone}, so no master can start there now"
        for zone in iaas.all_zones
        if stock.get(zone) is False
    ]


def require_zone_has(service: str, zone: str, zones: Collection[str], usable: Collection[str]) -> None:
    """Raise InvalidInput unless `zone` is in the service's `zones`, if known. usable: zones to suggest."""
    if zones and zone not in zones:
        remedy = f"choose one of {abbreviate_list(sorted(usable or zones))}; {zone} can be in iaas.zones"
        raise InvalidInput("iaas.zoneid", f"{zone} has no {service}, which the first zone needs", remedy)


def require_image_fits(config: ClusterConfig, types: Collection[str]) -> None:
    """Raise InvalidInput unless the instance type is among `types`, which can boot the image."""
    iaas = config.iaas
    if types and iaas.instance not in types:
        raise InvalidInput(
            "iaas.image",
            f"instance type {iaas.instance} cannot boot image {iaas.image}",
            f"choose another image, or a type such as {suggest_alternatives(iaas.instance, types)}",
        )


def require_disk_fits(config: ClusterConfig, zone: str, disks: Mapping[str, bool]) -> None:
    """Raise InvalidInput unless the disk type is usable. disks: the stock of each supported disk type."""
    iaas = config.iaas
    if not disks or disks.get(iaas.disk.type):
        return
    problem = f"instance type {iaas.instance} does not support a {iaas.disk.type} disk in {zone}"
    if iaas.disk.type in disks:
        problem = f"{iaas.disk.type} is out of stock in {zone}"
    others = ", ".join(sorted(category for category, has_stock in disks.items() if has_stock))
    remedy = f"choose one of {others}, or another instance type" if others else "choose another zone"
    raise InvalidInput("iaas.disk.type", problem, remedy)


def require_vcpus(needed: int, used: int, quota: int) -> None:
    """Raise InvalidInput unless the quota of pay-as-you-go vCPUs has room for `needed` more."""
    if used + needed > quota:
        raise InvalidInput(
            "quota",
            f"{used} of the account's {quota} pay-as-you-go vCPUs in this region are used, and a master "
            f"needs {needed}",
            "request more quota in the Quota Center, or release machines",
        )


def count_daily_commands(policy: BackupPolicy, now: datetime) -> int:
    """Return how many commands a day an idle cluster needs; with cron, on a day that has backups."""
    day = timedelta(days=1)
    if policy.cron is None:
        return IDLE_COMMANDS_A_DAY + round(day / policy.interval)
    cron = Cron(policy.cron)
    backups = 0
    first = moment = cron.first_after(now)
    while moment - first < day:
        backups += 1
        moment = cron.first_after(moment)
    return IDLE_COMMANDS_A_DAY + backups


def count_clusters_in_quota(quota: int, daily_commands: int) -> int:
    """Return how many clusters fit into a daily quota of commands, leaving a third of it free."""
    return int(quota * _IDLE_SHARE / daily_commands)
