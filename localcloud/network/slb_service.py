"""The read calls of the CLB API. Load balancers are created through ROS."""

from typing import Any, ClassVar

from localcloud.core.context import Context
from localcloud.core.errors import ApiError
from localcloud.core.rpc_request import RpcRequest
from localcloud.core.rpc_service import RpcService, action
from localcloud.network.backend import Network

_KNOWN = frozenset({"RegionId", "PageNumber", "PageSize", "VpcId", "Tag"})
_SHOWN = ("LoadBalancerId", "LoadBalancerName", "LoadBalancerStatus", "Address", "AddressType", "VpcId")


class SlbService(RpcService):
    """The CLB API, served on the same port as ECS."""

    name: ClassVar[str] = "slb"
    version: ClassVar[str] = "2014-05-15"
    served_on: ClassVar[str] = "ecs"

    def __init__(self, context: Context, network: Network) -> None:
        super().__init__(context)
        self._balancers = network.load_balancers.balancers
        self._lists = network.access_lists.lists

    @action("DescribeLoadBalancers")
    async def describe_load_balancers(self, request: RpcRequest) -> dict[str, Any]:
        """List load balancers by VPC and tags."""
        self.require_region(request)
        if unknown := sorted(name for name in request.params if name.partition(".")[0] not in _KNOWN):
            raise ApiError(400, "InvalidParameter", f"{unknown[0]} is not emulated by the local cloud.")
        vpc_id, tags = request.string("VpcId"), request.records("Tag", ("Key", "Value"))
        found = [
            {
                **{name: balancer[name] for name in _SHOWN},
                "Tags": {
                    "Tag": [{"TagKey": tag["Key"], "TagValue": tag["Value"]} for tag in balancer["Tags"]]
                },
            }
            for balancer in self._balancers.all()
            if vpc_id in ("", balancer["VpcId"]) and all(tag in balancer["Tags"] for tag in tags)
        ]
        number = request.integer("PageNumber", 1, minimum=1)
        size = request.integer("PageSize", 10, minimum=1, maximum=100)
        page = {"LoadBalancer": found[(number - 1) * size : number * size]}
        return {"LoadBalancers": page, "TotalCount": len(found), "PageNumber": number, "PageSize": size}

    @action("DescribeZones")
    async def describe_zones(self, request: RpcRequest) -> dict[str, Any]:
        """List the primary zones, each with its secondary ones."""
        region = self.require_region(request)
        zones = [{"ZoneId": zone} for zone in region.zones if zone not in region.zones_without_clb]
        listed = [
            {**zone, "SlaveZones": {"SlaveZone": [other for other in zones if other != zone]}}
            for zone in zones
        ]
        return {"Zones": {"Zone": listed}}

    @action("DescribeLoadBalancerTCPListenerAttribute")
    async def describe_listener(self, request: RpcRequest) -> dict[str, Any]:
        """Return a listener's ports, status and access control."""
        balancer = self._balancers.get(request.string("LoadBalancerId", required=True))
        listener = balancer["Listeners"].get(request.string("ListenerPort", required=True))
        if listener is None:
            raise ApiError(404, "ListenerNotFound", "The specified listener does not exist.")
        access: dict[str, Any] = {"AclStatus": "off"}
        if ids := listener.get("AclIds"):
            access = {"AclStatus": "on", "AclType": "white", "AclId": ids[0], "AclIds": {"AclId": ids}}
        return {
            **{name: listener[name] for name in ("ListenerPort", "BackendServerPort", "Status")},
            **access,
        }

    @action("DescribeAccessControlListAttribute")
    async def describe_access_list(self, request: RpcRequest) -> dict[str, Any]:
        """Return one page of a list's entries."""
        self.require_region(request)
        found = self._lists.get(request.string("AclId", required=True))
        number = request.integer("Page", 1, minimum=1)
        size = request.integer("PageSize", 10, minimum=1, maximum=50)
        entries = [{"AclEntryIP": entry} for entry in found["Entries"][(number - 1) * size : number * size]]
        return {
            "AclId": found["AclId"],
            "AclName": found["AclName"],
            "AclEntrys": {"AclEntry": entries},
            "TotalAclEntry": len(found["Entries"]),
        }
