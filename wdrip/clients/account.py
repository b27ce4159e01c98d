"""Reads an account's identity and quotas, and asks ECS which machines it could buy."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from decimal import Decimal
from types import SimpleNamespace
from typing import Any

from wdrip.clients.alibaba import CloudCalls, EcsSdk, Parameters, RpcSender, sdk_config, unwrap
from wdrip.clients.ecs_options import MachineOptions
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.provider import Provider
from wdrip.planning.change.price import BilledMachine, Quote


@dataclass(frozen=True)
class Identity:
    account_id: str
    arn: str
    """E.g. `acs:ram::1234:assumed-role/wdrip/session`."""
    kind: str
    """`Account` for the root user, `RAMUser` or `AssumedRoleUser`."""


@dataclass(frozen=True)
class AccountLimits:
    """An account's quotas in a region. A field is None if ECS does not report it."""

    max_vcpus: int | None
    """The vCPU quota for pay-as-you-go machines. `used_vcpus` counts the same machines."""
    used_vcpus: int | None
    max_daily_commands: int | None
    """Cloud Assistant's quota as ECS reports it. It may not be enforced."""
    verified: bool | None
    """False without real-name authentication, which an account needs to buy machines in mainland China."""
    max_spot_vcpus: int | None = None
    used_spot_vcpus: int | None = None


class GetCallerIdentityRequest(Parameters):
    """The only STS call, sent without the STS SDK to save a dependency."""


class AccountClient:
    """Reads an account's identity and quotas. Every call raises wdrip's errors."""

    def __init__(self, provider: Provider) -> None:
        self._provider = provider
        self._call = CloudCalls(provider)

    def identity(self) -> Identity:
        """Return the identity behind the credentials. The call needs no permission."""
        send = RpcSender(self._provider, self._provider.sts_endpoint, "2015-04-01", regional=False)
        body = self._call(send, GetCallerIdentityRequest(), "identify the credentials")
        return Identity(body["AccountId"], body["Arn"], body["IdentityType"])

    def limits(self) -> AccountLimits:
        from alibabacloud_ecs20140526 import client, models

        ecs = client.Client(sdk_config(self._provider, self._provider.endpoints.ecs))
        request = models.DescribeAccountAttributesRequest(region_id=self._provider.region)
        body = self._call(ecs.describe_account_attributes, request, "read the account's quotas").to_map()
        values = {
            item["AttributeName"]: str(value.get("Value"))
            for item in body.get("AccountAttributeItems", {}).get("AccountAttributeItem", ())
            for value in item.get("AttributeValues", {}).get("ValueItem", ())
        }

        def number(name: str) -> int | None:
            return int(values[name]) if values.get(name, "").isdecimal() else None

        verified = values.get("real-name-authentication")
        return AccountLimits(
            max_vcpus=number("max-postpaid-instance-vcpu-count"),
            used_vcpus=number("used-postpaid-instance-vcpu-count"),
            max_spot_vcpus=number("max-spot-instance-vcpu-count"),
            used_spot_vcpus=number("used-spot-instance-vcpu-count"),
            max_daily_commands=number("max-axt-invocation-daily"),
            # Regions outside mainland China report `unnecessary`, which counts as verified.
            verified=None if verified is None else verified not in ("no", "none"),
        )


@dataclass(frozen=True)
class LaunchNetwork:
    vswitch_id: str
    security_group_id: str


class OffersClient(EcsSdk):
    """Offers and prices in a provider's region. Every call raises wdrip's errors."""

    def stock(self, type_id: str) -> dict[str, bool]:
        """Return, by zone, whether the instance type is in stock. ECS may leave zones out."""
        zones = self._available("InstanceType", type_id, None)
        return {zone: values[type_id] for zone, values in zones.items() if type_id in values}

    def system_disks(self, type_id: str, zone_id: str) -> dict[str, bool]:
        """Return the disk categories that the instance type takes in a zone, and whether each is in stock."""
        return self._available("SystemDisk", type_id, zone_id).get(zone_id, {})

    def types_of_image(self, image_id: str) -> frozenset[str]:
        """Return the instance types that can boot the image."""
        request = self._models.DescribeImageSupportInstanceTypesRequest(
            region_id=self._region, image_id=image_id
        )
        action = f"list the instance types of image {image_id}"
        body = self._call(self._ecs.describe_image_support_instance_types, request, action).to_map()
        return frozenset(entry["InstanceTypeId"] for entry in unwrap(body, "InstanceTypes", "InstanceType"))

    def quote(self, machine: BilledMachine) -> Quote:
        """Return the hourly price of a machine with its disks, after the account's discounts."""
        models = self._models
        system, *data = (
            {"category": disk.category, "size": disk.gigabytes, "performance_level": disk.level or None}
            for disk in machine.disks
        )
        request = models.DescribePriceRequest(
            region_id=self._region,
            zone_id=machine.zone_id,
            resource_type="instance",
            price_unit="Hour",
            instance_type=machine.type_id,
            image_id=machine.image_id,
            system_disk=models.DescribePriceRequestSystemDisk(**system),
            data_disk=[models.DescribePriceRequestDataDisk(**disk) for disk in data] or None,
            # A spot instance pays the market price, whatever its limit.
            spot_strategy="SpotAsPriceGo" if machine.spot else "NoSpot",
            spot_duration=1 if machine.spot else None,
        )
        body = self._call(self._ecs.describe_price, request, f"read the price of {machine.type_id}").to_map()
        price = body["PriceInfo"]["Price"]
        return Quote(Decimal(str(price["TradePrice"])), price["Currency"])

    def find_network(self, zone_id: str, vswitch_id: str | None) -> LaunchNetwork | None:
        """Return the network of any machine in the zone, or in that vSwitch; None if there is no machine."""
        request = self._models.DescribeInstancesRequest(
            region_id=self._region, zone_id=zone_id, v_switch_id=vswitch_id, max_results=10
        )
        body = self._call(self._ecs.describe_instances, request, "list machines").to_map()
        for entry in unwrap(body, "Instances", "Instance"):
            groups = unwrap(entry, "SecurityGroupIds", "SecurityGroupId")
            if groups and (machine_vswitch := entry.get("VpcAttributes", {}).get("VSwitchId")):
                return LaunchNetwork(machine_vswitch, groups[0])
        return None

    def dry_run(self, config: ClusterConfig, network: LaunchNetwork | None, tags: Mapping[str, str]) -> None:
        """Dry-run the first master's launch. The RAM role is omitted, because it does not exist yet."""
        models, iaas = self._models, config.iaas
        request = models.RunInstancesRequest(
            dry_run=True,
            region_id=self._region,
            zone_id=iaas.zoneid,
            amount=1,
            image_id=iaas.image,
            instance_type=iaas.instance,
            instance_charge_type="PostPaid",
            v_switch_id=network.vswitch_id if network else None,
            security_group_id=network.security_group_id if network else None,
            system_disk=models.RunInstancesRequestSystemDisk(
                category=iaas.disk.type, size=str(iaas.disk.gigabytes)
            ),
            http_endpoint="enabled",
            http_tokens=iaas.metadata_tokens,
            tag=[models.RunInstancesRequestTag(key=key, value=value) for key, value in tags.items()],
        )
        # Omit the extra security groups: `network` is another machine's, whose group may be of another type.
        replace(MachineOptions.of_master(iaas), security_group_ids=()).add_to(request, models)
        self._call(self._send_dry_run, request, f"launch {iaas.instance} in {iaas.zoneid}")

    def _send_dry_run(self, request: Any) -> Any:
        """Send a RunInstances dry run. Return an empty response if the launch would succeed."""
        try:
            return self._ecs.run_instances(request)
        except Exception as error:
            # ECS reports success as an error.
            if getattr(error, "code", None) != "DryRunOperation":
                raise
            return SimpleNamespace(body=None)

    def _available(self, resource: str, type_id: str, zone_id: str | None) -> dict[str, dict[str, bool]]:
        """Return, by zone, whether each instance type or disk category (`resource`) is in stock."""
        request = self._models.DescribeAvailableResourceRequest(
            region_id=self._region,
            zone_id=zone_id,
            destination_resource=resource,
            instance_type=type_id,
            instance_charge_type="PostPaid",
        )
        body = self._call(self._ecs.describe_available_resource, request, f"read the stock of {type_id}")
        return {
            zone["ZoneId"]: {
                offer["Value"]: offer.get("Status") != "SoldOut"
                for available in unwrap(zone, "AvailableResources", "AvailableResource")
                for offer in unwrap(available, "SupportedResources", "SupportedResource")
            }
            for zone in unwrap(body.to_map(), "AvailableZones", "AvailableZone")
        }
