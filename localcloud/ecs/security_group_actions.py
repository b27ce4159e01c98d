"""Actions on security groups. Their rules are validated and stored, but not enforced."""

import re
from ipaddress import IPv4Network
from typing import Any

from localcloud.core.account_resources import parse_resource_group
from localcloud.core.context import Context
from localcloud.core.rpc_request import RpcRequest, invalid, missing
from localcloud.core.rpc_service import action
from localcloud.ecs.launch import parse_tags, region_of
from localcloud.ecs.paging import page_of
from localcloud.network.backend import Network

_NAME = r"[A-Za-z][\w:.-]{1,127}"
_RULE_FIELDS = ("IpProtocol", "PortRange", "Policy", "Priority", "NicType", "DestCidrIp", "DestGroupId")


class SecurityGroupActions:
    context: Context
    network: Network

    @action("CreateSecurityGroup", idempotent=True)
    async def create_security_group(self, request: RpcRequest) -> dict[str, Any]:
        """Create a basic group without rules."""
        region_of(request, self.context.config)
        request.string("SecurityGroupType", "normal", choices=("normal",))
        parse_resource_group(request, self.context)
        group = await self.network.create_security_group(
            vpc_id=request.string("VpcId", required=True),
            name=request.string("SecurityGroupName", pattern=_NAME),
            description=request.string("Description", max_length=256),
            tags=_read_tags(request),
        )
        return {"SecurityGroupId": group["SecurityGroupId"]}

    @action("DescribeSecurityGroups")
    async def describe_security_groups(self, request: RpcRequest) -> dict[str, Any]:
        """List groups by id, VPC and tags, in pages."""
        region_of(request, self.context.config)
        for name in request.params:
            if name.partition(".")[0] not in (
                "RegionId",
                "SecurityGroupId",
                "VpcId",
                "Tag",
                "MaxResults",
                "NextToken",
            ):
                raise invalid(name, "is not emulated by the local cloud")
        vpc_id, tags = request.string("VpcId"), _read_tags(request)
        found = [
            {
                **{name: group[name] for name in ("SecurityGroupId", "SecurityGroupName", "VpcId")},
                "Tags": {"Tag": [{"TagKey": tag["Key"], "TagValue": tag["Value"]} for tag in group["Tags"]]},
            }
            for group in self.network.security_groups.groups.all()
            if vpc_id in ("", group["VpcId"])
            and all(tag in group["Tags"] for tag in tags)
            and request.string("SecurityGroupId") in ("", group["SecurityGroupId"])
        ]
        page = page_of(found, request, "SecurityGroupId")
        return {"SecurityGroups": {"SecurityGroup": page.records}, **page.fields}

    @action("AuthorizeSecurityGroupEgress")
    async def authorize_security_group_egress(self, request: RpcRequest) -> dict[str, Any]:
        """Add outbound rules. A rule that the group already has is not an error."""
        region_of(request, self.context.config)
        group = self.network.security_groups.groups.get(request.string("SecurityGroupId", required=True))
        count, rules = len(request.records("Permissions", _RULE_FIELDS)), list(group["Rules"])
        if not count:
            raise missing("Permissions")
        for number in range(1, count + 1):
            if (rule := self._read_rule(request, f"Permissions.{number}.")) not in rules:
                rules.append(rule)
        await self.network.set_security_group_rules(group["SecurityGroupId"], rules)
        return {}

    @action("DeleteSecurityGroup")
    async def delete_security_group(self, request: RpcRequest) -> dict[str, Any]:
        region_of(request, self.context.config)
        await self.network.delete_security_group(request.string("SecurityGroupId", required=True))
        return {}

    def _read_rule(self, request: RpcRequest, prefix: str) -> dict[str, Any]:
        protocol = request.string(f"{prefix}IpProtocol", required=True, pattern="(?i)tcp|udp|icmp|gre|all")
        ports = r"[0-9]{1,5}/[0-9]{1,5}" if re.fullmatch("(?i)tcp|udp", protocol) else "-1/-1"
        rule = {
            "Direction": "egress",
            "IpProtocol": protocol.lower(),
            "PortRange": request.string(f"{prefix}PortRange", required=True, pattern=ports),
            "Policy": request.string(f"{prefix}Policy", "accept", choices=("accept", "drop")),
            "Priority": request.integer(f"{prefix}Priority", 1, minimum=1, maximum=100),
            "NicType": request.string(f"{prefix}NicType", "intranet", choices=("intranet",)),
        }
        if cidr := request.string(f"{prefix}DestCidrIp"):
            try:
                return {**rule, "DestCidrIp": str(IPv4Network(cidr))}
            except ValueError as error:
                raise invalid(f"{prefix}DestCidrIp", "is not an IPv4 range") from error
        peer = self.network.security_groups.groups.get(request.string(f"{prefix}DestGroupId", required=True))
        return {**rule, "DestGroupId": peer["SecurityGroupId"]}


def _read_tags(request: RpcRequest) -> list[dict[str, str]]:
    return [{"Key": tag["TagKey"], "Value": tag["TagValue"]} for tag in parse_tags(request)]
