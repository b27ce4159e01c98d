"""Security groups that are not part of a stack."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

from wdrip.clients.alibaba import CloudCalls, parse_tags, unwrap
from wdrip.clients.errors import NotFoundError
from wdrip.infrastructure.sandbox_rules import EgressRule
from wdrip.models.config.provider import Provider


class SecurityGroupClient:
    """Finds, creates and deletes security groups. Get it from `EcsClient.security_groups`."""

    def __init__(self, provider: Provider, sdk: Any, models: Any) -> None:
        self._region = provider.region
        self._call = CloudCalls(provider)
        self._ecs = sdk
        self._models = models

    def find(self, tags: Mapping[str, str]) -> dict[str, Mapping[str, str]]:
        """Find up to 100 groups that have these tags. Return all tags of each, by group ID."""
        tag = self._models.DescribeSecurityGroupsRequestTag
        request = self._models.DescribeSecurityGroupsRequest(
            region_id=self._region, tag=[tag(key=key, value=tags[key]) for key in tags], max_results=100
        )
        body = self._call(self._ecs.describe_security_groups, request, "list security groups").to_map()
        groups = {
            group["SecurityGroupId"]: parse_tags(group)
            for group in unwrap(body, "SecurityGroups", "SecurityGroup")
        }
        return {
            group_id: all_tags for group_id, all_tags in groups.items() if tags.items() <= all_tags.items()
        }

    def create(
        self, name: str, vpc_id: str, tags: Mapping[str, str], resource_group_id: str | None = None
    ) -> str:
        """Create a basic group, which admits only its own members and allows all outbound traffic."""
        tag = self._models.CreateSecurityGroupRequestTag
        request = self._models.CreateSecurityGroupRequest(
            region_id=self._region,
            vpc_id=vpc_id,
            resource_group_id=resource_group_id,
            security_group_name=name,
            security_group_type="normal",
            tag=[tag(key=key, value=value) for key, value in tags.items()],
        )
        body = self._call(self._ecs.create_security_group, request, f"create security group {name}")
        return str(body.security_group_id)

    def add_egress(self, group_id: str, rules: Sequence[EgressRule]) -> None:
        """Add outbound rules. ECS ignores those that the group already has."""
        permissions = [
            self._models.AuthorizeSecurityGroupEgressRequestPermissions(
                priority=str(rule.priority),
                policy=rule.policy,
                dest_cidr_ip=rule.cidr or None,
                dest_group_id=rule.group_id or None,
                ip_protocol=rule.protocol,
                port_range=f"{rule.port}/{rule.port}",
                nic_type="intranet",
            )
            for rule in rules
        ]
        request = self._models.AuthorizeSecurityGroupEgressRequest(
            region_id=self._region, security_group_id=group_id, permissions=permissions
        )
        self._call(self._ecs.authorize_security_group_egress, request, f"add outbound rules to {group_id}")

    def delete(self, group_id: str) -> None:
        """Delete a security group if it exists. Raises TemporaryError while it is in use."""
        request = self._models.DeleteSecurityGroupRequest(region_id=self._region, security_group_id=group_id)
        with suppress(NotFoundError):
            self._call(self._ecs.delete_security_group, request, f"delete security group {group_id}")
