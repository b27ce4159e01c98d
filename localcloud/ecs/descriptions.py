"""Instances as DescribeInstances returns them, and which of them match a call."""

from collections.abc import Callable, Mapping
from typing import Any

from localcloud.core.config import Config
from localcloud.core.errors import ApiError
from localcloud.core.rpc_request import RpcRequest, invalid
from localcloud.ecs.launch import parse_tags
from localcloud.network.records import Document

_MAX_IDS = 100
TAG_FILTER_LIMIT = 1000
_LOCKS = ("financial", "security", "Recycling", "dedicatedhostfinancial", "refunded")
_STATUSES = ("Pending", "Starting", "Running", "Stopping", "Stopped")


def describe_instance(instance: Document, address: str, mac: str, config: Config) -> dict[str, Any]:
    """Return one element of `Instances.Instance`."""
    kind = next(
        offered_type for offered_type in config.instance_types if offered_type.id == instance["InstanceType"]
    )
    image = next((image for image in config.images if image.id == instance["ImageId"]), None)
    shown = (
        *("InstanceId", "InstanceName", "HostName", "Description", "RegionId", "ZoneId", "ImageId"),
        *("InstanceType", "Status", "CreationTime", "StartTime", "SerialNumber", "DeletionProtection"),
    )
    card = {
        "MacAddress": mac,
        "PrimaryIpAddress": address,
        "Type": "Primary",
        "PrivateIpSets": {"PrivateIpSet": [{"PrivateIpAddress": address, "Primary": True}]},
    }
    return {
        **{name: instance[name] for name in shown},
        "Cpu": kind.cores,
        "Memory": int(kind.memory_gib * 1024),
        "InstanceTypeFamily": kind.family,
        "OSName": image.os_name if image else "",
        "OSNameEn": image.os_name if image else "",
        "OSType": "linux",
        "IoOptimized": True,
        "InstanceChargeType": "PrePaid" if instance.get("ExpiredTime") else "PostPaid",
        "ExpiredTime": instance.get("ExpiredTime") or "2099-12-31T15:59Z",
        **(instance.get("Spot") or {"SpotStrategy": "NoSpot", "SpotPriceLimit": 0.0}),
        "InstanceNetworkType": "vpc",
        "InternetChargeType": "PayByTraffic",
        "InternetMaxBandwidthIn": 0,
        "InternetMaxBandwidthOut": 0,
        "StoppedMode": instance.get("StoppedMode", "Not-applicable")
        if instance["Status"] == "Stopped"
        else "Not-applicable",
        "AutoReleaseTime": instance.get("AutoReleaseTime", ""),
        "Recyclable": False,
        "DeviceAvailable": True,
        "CreditSpecification": "",
        "SecurityGroupIds": {"SecurityGroupId": instance["SecurityGroupIds"]},
        "VpcAttributes": {
            "VpcId": instance["VpcId"],
            "VSwitchId": instance["VSwitchId"],
            "NatIpAddress": "",
            "PrivateIpAddress": {"IpAddress": [address]},
        },
        "InnerIpAddress": {"IpAddress": []},
        "PublicIpAddress": {"IpAddress": []},
        "EipAddress": {"AllocationId": "", "IpAddress": "", "InternetChargeType": ""},
        "NetworkInterfaces": {"NetworkInterface": [card]},
        "MetadataOptions": {"HttpEndpoint": "enabled", "HttpTokens": instance["HttpTokens"]},
        "KeyPairName": instance.get("KeyPairName", ""),
        "ResourceGroupId": instance.get("ResourceGroupId", ""),
        "DeploymentSetId": instance.get("DeploymentSetId", ""),
        "OperationLocks": {"LockReason": [{"LockReason": instance["Lock"]}] if instance.get("Lock") else []},
        "Tags": {"Tag": instance["Tags"]},
    }


def build_filter(request: RpcRequest, address_of: Callable[[str], str]) -> Callable[[Document], bool]:
    """Return a predicate for the instances that match the parameters of DescribeInstances, but for tags.

    Raises InvalidParameter (400) for lists that are not JSON arrays or have more than 100 ids, and for
    unknown states.
    """
    ids = parse_ids(request, "InstanceIds")
    addresses = parse_ids(request, "PrivateIpAddresses")
    equal = {
        name: request.string(name)
        for name in ("VpcId", "VSwitchId", "ZoneId", "ImageId", "InstanceType", "RegionId")
        if request.string(name)
    }
    status = request.string("Status", choices=_STATUSES)
    lock = request.string("LockReason", choices=_LOCKS)
    name, group = request.string("InstanceName"), request.string("SecurityGroupId")

    def matches(instance: Document) -> bool:
        return (
            (ids is None or instance["InstanceId"] in ids)
            and (addresses is None or address_of(instance["InstanceId"]) in addresses)
            and all(instance[key] == value for key, value in equal.items())
            and (not status or instance["Status"] == status)
            and (not lock or instance.get("Lock") == lock)
            and (not group or group in instance["SecurityGroupIds"])
            and (not name or _name_matches(name, instance["InstanceName"]))
        )

    return matches


def select_by_tags(request: RpcRequest, instances: list[Document]) -> list[Document]:
    """Return the instances with the request's tags. Such a filter finds at most `TAG_FILTER_LIMIT`."""
    wanted = {tag["TagKey"]: tag["TagValue"] for tag in parse_tags(request)}
    if not wanted:
        return instances
    has_value = {tag["Key"]: "Value" in tag for tag in request.records("Tag", ("Key", "Value"))}
    return [instance for instance in instances if _has_tags(instance, wanted, has_value)][:TAG_FILTER_LIMIT]


def parse_ids(request: RpcRequest, name: str) -> list[str] | None:
    """A JSON array of at most 100 texts, or None when the parameter is absent. Raises InvalidParameter."""
    value = request.json(name)
    if value is None:
        return None
    if not isinstance(value, list) or not all(isinstance(item, str) for item in value):
        raise invalid(name, "must be a JSON array of strings")
    if len(value) > _MAX_IDS:
        raise ApiError(400, "InvalidParameter", f'The specified parameter "{name}" has more than {_MAX_IDS}.')
    return value


def _has_tags(instance: Document, wanted: Mapping[str, str], has_value: Mapping[str, bool]) -> bool:
    tags = {tag["TagKey"]: tag["TagValue"] for tag in instance["Tags"]}
    return all(key in tags and (not has_value[key] or tags[key] == value) for key, value in wanted.items())


def _name_matches(wanted: str, name: str) -> bool:
    # A `*` at either end matches anything there.
    core = wanted.strip("*")
    if wanted.startswith("*") and wanted.endswith("*"):
        return core in name
    if wanted.endswith("*"):
        return name.startswith(core)
    return name.endswith(core) if wanted.startswith("*") else name == wanted
