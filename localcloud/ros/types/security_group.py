"""ALIYUN::ECS::SecurityGroup."""

from collections.abc import Mapping
from typing import Any, ClassVar

from localcloud.core.errors import ApiError
from localcloud.ros.properties import Property, Schema
from localcloud.ros.types.base import ResourceResult, ResourceType, Step, ignore_gone, tags_property
from localcloud.ros.types.security_group_rule import EGRESS, INGRESS, check_rule_peer, security_rule


class SecurityGroup(ResourceType):
    name = "ALIYUN::ECS::SecurityGroup"
    tagged_kind = "security_group"
    properties: ClassVar[Schema] = {
        "VpcId": Property(),
        "SecurityGroupName": Property(minimum=2, maximum=128),
        "Description": Property(maximum=256),
        "SecurityGroupType": Property(allowed=("normal", "enterprise")),
        "SecurityGroupIngress": Property("list", updatable=True, items=Property("map", fields=INGRESS)),
        "SecurityGroupEgress": Property("list", updatable=True, items=Property("map", fields=EGRESS)),
        "ResourceGroupId": Property(),
        "Tags": tags_property(),
    }
    attributes = frozenset(["SecurityGroupId", "SecurityGroupName"])

    def check(self, properties: Mapping[str, Any]) -> str | None:
        """Groups outside a VPC belong to the classic network, which is no longer sold."""
        if not properties.get("VpcId"):
            return "VpcId must be specified: the classic network is not available"
        for direction in ("Ingress", "Egress"):
            rules = properties.get(f"SecurityGroup{direction}", [])
            for rule in rules if isinstance(rules, list) else []:
                if problem := check_rule_peer(rule, direction):
                    return problem
        return None

    async def create(self, step: Step) -> ResourceResult:
        group = await self.network.create_security_group(
            vpc_id=step.properties["VpcId"],
            name=step.properties.get("SecurityGroupName", ""),
            description=step.properties.get("Description", ""),
            tags=step.all_tags(),
            rules=_rules(step.properties),
            token=step.token,
        )
        group_id = group["SecurityGroupId"]
        name = step.properties.get("SecurityGroupName", "")
        return ResourceResult(group_id, {"SecurityGroupId": group_id, "SecurityGroupName": name})

    async def update(self, step: Step, changed: frozenset[str]) -> ResourceResult:  # noqa: ARG002
        await self.network.set_security_group_rules(step.physical_id, _rules(step.properties))
        return ResourceResult(step.physical_id, step.attributes)

    async def delete(self, step: Step) -> None:
        try:
            await self.network.delete_security_group(step.physical_id)
        except ApiError as error:
            ignore_gone(error)


def _rules(properties: Mapping[str, Any]) -> list[dict[str, Any]]:
    return [
        security_rule(rule, direction)
        for direction in ("Ingress", "Egress")
        for rule in properties.get(f"SecurityGroup{direction}", [])
    ]
