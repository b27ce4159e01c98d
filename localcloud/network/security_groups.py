"""Security groups: stored and described, not enforced (machines of a VPC reach each other on every port)."""

from collections.abc import Sequence

from localcloud.core.context import Context
from localcloud.core.errors import ApiError
from localcloud.network.identifiers import new_id
from localcloud.network.records import Document, Records


class SecurityGroups:
    def __init__(self, context: Context, vpcs: Records) -> None:
        self._context = context
        self._vpcs = vpcs
        self.groups = Records(
            context.store, "security_group", "SecurityGroupId", "InvalidSecurityGroupId.NotFound"
        )

    async def create_security_group(
        self,
        vpc_id: str,
        name: str,
        *,
        description: str = "",
        tags: Sequence[dict[str, str]] = (),
        rules: Sequence[dict[str, str]] = (),
        token: str = "",
    ) -> Document:
        """Create a group: {SecurityGroupId, SecurityGroupName, VpcId, Rules, …}. `rules` are stored as given.

        Raises InvalidVpcId.NotFound (404).
        """
        existing = self.groups.find_by_token(token)
        if existing is not None:
            return existing
        self._vpcs.get(vpc_id)
        group = {
            "SecurityGroupId": new_id("sg"),
            "SecurityGroupName": name,
            "Description": description,
            "VpcId": vpc_id,
            "Rules": list(rules),
            "Tags": list(tags),
            "Token": token,
        }
        self.groups.save(group)
        return group

    async def set_security_group_rules(self, group_id: str, rules: Sequence[dict[str, str]]) -> None:
        """Replace all rules with these. Raises InvalidSecurityGroupId.NotFound (404)."""
        group = self.groups.get(group_id)
        group["Rules"] = list(rules)
        self.groups.save(group)

    async def delete_security_group(self, group_id: str) -> None:
        """Raises InvalidSecurityGroupId.NotFound (404), DependencyViolation (403) while it is in use."""
        self.groups.get(group_id)
        if any(group_id in instance["SecurityGroupIds"] for instance in self._context.store.list("instance")):
            raise ApiError(
                403, "DependencyViolation", f"There is still instance(s) in the security group {group_id}."
            )
        for other in self.groups.all(lambda other: bool(other["SecurityGroupId"] != group_id)):
            if any(
                group_id in (rule.get("DestGroupId"), rule.get("SourceGroupId")) for rule in other["Rules"]
            ):
                message = f"The security group {group_id} is authorized in {other['SecurityGroupId']}."
                raise ApiError(403, "DependencyViolation", message)
        self.groups.delete(group_id)
