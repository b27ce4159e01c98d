"""Whether the account can buy a cluster's first master now: stock, what fits the type, and quotas.

An empty answer of the cloud rejects nothing.
"""

from collections.abc import Collection, Mapping
from datetime import datetime, timedelta

from wdrip.errors import InvalidInput
from wdrip.models.base.cron import Cron
from wdrip.models.base.text import abbreviate_list
from wdrip.models.config.backup_policy import BackupPolicy
from wdrip.models.config.cluster import ClusterConfig
from wdrip.planning.create.alternatives import suggest_alternatives

IDLE_COMMANDS_A_DAY = 31
"""Cloud Assistant commands of an idle cluster, without its backups (docs/sizing.md)."""

_IDLE_SHARE = 2 / 3
"""The rest of the quota is for creates, steps and unhealthy clusters."""


def require_stock(config: ClusterConfig, stock: Mapping[str, bool]) -> list[str]:
    """Raise InvalidInput if the first zone is sold out. Return a warning for each other zone that is."""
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
    """Raise InvalidInput unless the first zone is among the service's `zones`. usable: those to suggest."""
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
    """Raise InvalidInput unless the type takes the disk. disks: its categories, and which are in stock."""
    iaas = config.iaas
    if not disks or disks.get(iaas.disk.type):
        return
    problem = f"instance type {iaas.instance} does not take a {iaas.disk.type} disk in {zone}"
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
    cron, backups = Cron(policy.cron), 0
    first = moment = cron.first_after(now)
    while moment - first < day:
        backups, moment = backups + 1, cron.first_after(moment)
    return IDLE_COMMANDS_A_DAY + backups


def count_clusters_in_quota(quota: int, daily_commands: int) -> int:
    """Return how many such clusters a daily quota of commands allows, with a third of it free."""
    return int(quota * _IDLE_SHARE / daily_commands)
