"""The read calls of the VPC API. VPCs and vSwitches are created through ROS."""

from collections.abc import Sequence
from ipaddress import IPv4Network
from typing import Any, ClassVar

from localcloud.core.context import Context
from localcloud.core.errors import ApiError
from localcloud.core.rpc_request import RpcRequest
from localcloud.core.rpc_service import RpcService, action
from localcloud.network.backend import Network
from localcloud.network.records import Document

_RESERVED_ADDRESSES = 4
_MAX_PAGE_SIZE = 50
_PAGING = frozenset({"RegionId", "PageNumber", "PageSize"})


class VpcService(RpcService):
    """The VPC API, served on the same port as ECS."""

    name: ClassVar[str] = "vpc"
    version: ClassVar[str] = "2016-04-28"
    served_on: ClassVar[str] = "ecs"

    def __init__(self, context: Context, network: Network) -> None:
        super().__init__(context)
        self._network = network

    @action("DescribeVpcs")
    async def describe_vpcs(self, request: RpcRequest) -> dict[str, Any]:
        """List VPCs by ID or name. An unknown ID matches nothing."""
        found, fields = self._select(request, self._network.vpcs.vpcs.all(), ("VpcId", "VpcName"))
        return {"Vpcs": {"Vpc": [self._describe_vpc(vpc, request) for vpc in found]}, **fields}

    @action("DescribeVSwitches")
    async def describe_vswitches(self, request: RpcRequest) -> dict[str, Any]:
        """List vSwitches by ID, VPC, zone or name."""
        filters = ("VSwitchId", "VpcId", "ZoneId", "VSwitchName")
        found, fields = self._select(request, self._network.vpcs.vswitches.all(), filters)
        return {"VSwitches": {"VSwitch": [self._describe_vswitch(vswitch) for vswitch in found]}, **fields}

    @action("ListEnhanhcedNatGatewayAvailableZones")
    async def list_nat_zones(self, request: RpcRequest) -> dict[str, Any]:
        """List the zones that have NAT gateways. The misspelling is the API's own."""
        region = self.require_region(request)
        return {"Zones": [{"ZoneId": zone} for zone in region.zones if zone not in region.zones_without_nat]}

    def _select(
        self, request: RpcRequest, records: Sequence[Document], filters: Sequence[str]
    ) -> tuple[Sequence[Document], dict[str, int]]:
        self.require_region(request)
        if unknown := sorted(request.params.keys() - _PAGING - set(filters)):
            raise ApiError(400, "InvalidParameter", f"{unknown[0]} is not emulated by the local cloud.")
        wanted = {name: request.string(name) for name in filters if request.string(name)}
        found = [record for record in records if wanted.items() <= {n: record[n] for n in filters}.items()]
        number = request.integer("PageNumber", 1, minimum=1)
        size = request.integer("PageSize", 10, minimum=1, maximum=_MAX_PAGE_SIZE)
        fields = {"TotalCount": len(found), "PageNumber": number, "PageSize": size}
        return found[(number - 1) * size : number * size], fields

    def _describe_vpc(self, vpc: Document, request: RpcRequest) -> dict[str, Any]:
        vpc_id = vpc["VpcId"]
        gateways = self._network.nat_gateways.gateways.all(lambda gateway: bool(gateway["VpcId"] == vpc_id))
        return {
            **{name: vpc[name] for name in ("VpcId", "VpcName", "VRouterId", "CidrBlock", "Status")},
            "RegionId": request.string("RegionId"),
            "SecondaryCidrBlocks": {"SecondaryCidrBlock": vpc.get("SecondaryCidrBlocks", [])},
            "VSwitchIds": {
                "VSwitchId": [item["VSwitchId"] for item in self._network.vpcs.vswitches_of(vpc_id)]
            },
            "NatGatewayIds": {"NatGatewayIds": [gateway["NatGatewayId"] for gateway in gateways]},
            "Tags": {"Tag": vpc["Tags"]},
        }

    def _describe_vswitch(self, vswitch: Document) -> dict[str, Any]:
        taken = len(self._network.interfaces.taken(vswitch["VSwitchId"]))
        size = IPv4Network(vswitch["CidrBlock"]).num_addresses
        shown = ("VSwitchId", "VSwitchName", "VpcId", "ZoneId", "CidrBlock", "Status")
        return {
            **{name: vswitch[name] for name in shown},
            "AvailableIpAddressCount": size - _RESERVED_ADDRESSES - taken,
            "Tags": {"Tag": vswitch["Tags"]},
        }
