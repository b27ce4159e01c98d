"""Reads VPCs, vSwitches and the zones of NAT gateways."""

from dataclasses import dataclass
from ipaddress import IPv4Network
from typing import Any

from wdrip.clients.alibaba import CloudCalls, Parameters, RpcSender, unwrap
from wdrip.clients.errors import NotFoundError
from wdrip.models.config.provider import Provider

_VERSION = "2016-04-28"


@dataclass(frozen=True)
class Vpc:
    vpc_id: str
    ranges: tuple[IPv4Network, ...]
    """The primary range, then the secondary ones."""
    nat_gateway_ids: tuple[str, ...]


@dataclass(frozen=True)
class VSwitch:
    vswitch_id: str
    vpc_id: str
    zone_id: str
    range: IPv4Network
    free_addresses: int


class DescribeVpcsRequest(Parameters):
    pass


class DescribeVSwitchesRequest(Parameters):
    pass


class ListEnhanhcedNatGatewayAvailableZonesRequest(Parameters):
    """The misspelling is the API's own."""


class VpcClient:
    """VPC in a provider's region. Every call raises wdrip's errors."""

    def __init__(self, provider: Provider) -> None:
        self._send = RpcSender(provider, vpc_endpoint(provider), _VERSION)
        self._call = CloudCalls(provider)

    def vpc(self, vpc_id: str) -> Vpc | None:
        """Return the VPC with this id; None if the account has none in this region."""
        entry = self._find(DescribeVpcsRequest(VpcId=vpc_id), "Vpcs", "Vpc", vpc_id)
        if entry is None:
            return None
        ranges = (entry["CidrBlock"], *unwrap(entry, "SecondaryCidrBlocks", "SecondaryCidrBlock"))
        gateways = unwrap(entry, "NatGatewayIds", "NatGatewayIds")
        return Vpc(vpc_id, tuple(map(IPv4Network, ranges)), tuple(gateways))

    def vswitch(self, vswitch_id: str) -> VSwitch | None:
        """Return the vSwitch with this id, of any VPC; None if the account has none in this region."""
        entry = self._find(DescribeVSwitchesRequest(VSwitchId=vswitch_id), "VSwitches", "VSwitch", vswitch_id)
        if entry is None:
            return None
        return VSwitch(
            vswitch_id=vswitch_id,
            vpc_id=entry["VpcId"],
            zone_id=entry["ZoneId"],
            range=IPv4Network(entry["CidrBlock"]),
            free_addresses=int(entry["AvailableIpAddressCount"]),
        )

    def nat_zones(self) -> set[str]:
        """Return the zones in which an enhanced NAT gateway can be created."""
        request = ListEnhanhcedNatGatewayAvailableZonesRequest()
        body = self._call(self._send, request, "list the zones of NAT gateways")
        return {zone["ZoneId"] for zone in body.get("Zones") or ()}

    def _find(self, request: Parameters, plural: str, kind: str, resource_id: str) -> dict[str, Any] | None:
        """Return the entry with this ID from the response's list at `plural`.`kind`, or None."""
        try:
            body = self._call(self._send, request, f"look up {resource_id}")
        except NotFoundError:
            return None
        return next(
            (entry for entry in unwrap(body, plural, kind) if entry[f"{kind}Id"] == resource_id), None
        )


def vpc_endpoint(provider: Provider) -> str:
    """Return the URL of the VPC API. The generic OpenAPI client does not derive it from the region."""
    endpoints = provider.endpoints
    return endpoints.shared(endpoints.vpc) or f"https://vpc.{provider.region}.aliyuncs.com"
