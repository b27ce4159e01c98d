"""ALIYUN::ECS::VPC."""

from typing import ClassVar

from localcloud.core.errors import ApiError
from localcloud.ros.properties import Property, Schema
from localcloud.ros.types.base import (
    ResourceResult,
    ResourceType,
    Step,
    ignore_gone,
    not_emulated,
    tags_property,
)

# Resource type reference: the default range of a VPC.
_DEFAULT_CIDR = "172.16.0.0/12"


class Vpc(ResourceType):
    name = "ALIYUN::ECS::VPC"
    tagged_kind = "vpc"
    properties: ClassVar[Schema] = {
        "VpcName": Property(minimum=1, maximum=128),
        "CidrBlock": Property(),
        "SecondaryCidrBlocks": Property("list", items=Property()),
        "Description": Property(maximum=256),
        "ResourceGroupId": Property(),
        "Tags": tags_property(),
        **not_emulated("EnableIpv6", "Ipv6CidrBlock", "Ipv6Isp", "UserCidr"),
    }
    attributes = frozenset(["VpcId", "VpcName", "VRouterId", "RouteTableId"])

    async def create(self, step: Step) -> ResourceResult:
        vpc = await self.network.create_vpc(
            name=step.properties.get("VpcName", ""),
            cidr=step.properties.get("CidrBlock", _DEFAULT_CIDR),
            secondary=step.properties.get("SecondaryCidrBlocks", ()),
            description=step.properties.get("Description", ""),
            tags=step.all_tags(),
            token=step.token,
        )
        return ResourceResult(
            vpc["VpcId"],
            {
                "VpcId": vpc["VpcId"],
                "VpcName": vpc["VpcName"],
                "VRouterId": vpc["VRouterId"],
                "RouteTableId": vpc["RouteTableId"],
            },
        )

    async def delete(self, step: Step) -> None:
        try:
            await self.network.delete_vpc(step.physical_id)
        except ApiError as error:
            ignore_gone(error)
