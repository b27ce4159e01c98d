"""Looks up what a machine refers to, but wdrip does not own: key pairs, KMS keys and groups."""

import re
from dataclasses import dataclass
from typing import Any

from wdrip.clients.alibaba import CloudCalls, Parameters, RpcSender, unwrap
from wdrip.clients.errors import NotFoundError
from wdrip.models.config.provider import Provider

_UNKNOWN_API = re.compile(r"Invalid(Action|Api)\.NotFound")
"""The answer of a gateway that does not serve the API. It says nothing about the resource."""


@dataclass(frozen=True)
class SecurityGroup:
    vpc_id: str
    is_basic: bool


class DescribeKeyPairsRequest(Parameters):
    pass


class DescribeSecurityGroupsRequest(Parameters):
    pass


class DescribeKeyRequest(Parameters):
    pass


class GetResourceGroupRequest(Parameters):
    pass


class ReferenceClient:
    """Get it from `EcsClient.references`. Every call raises wdrip's errors."""

    def __init__(self, provider: Provider) -> None:
        self._call = CloudCalls(provider)
        region, gateway = provider.region, provider.endpoints.shared(None)
        self._ecs = RpcSender(
            provider, provider.endpoints.ecs or f"https://ecs.{region}.aliyuncs.com", "2014-05-26"
        )
        self._kms = RpcSender(
            provider, gateway or f"https://kms.{region}.aliyuncs.com", "2016-01-20", regional=False
        )
        self._groups = RpcSender(
            provider, gateway or "https://resourcemanager.aliyuncs.com", "2020-03-31", regional=False
        )

    def has_key_pair(self, name: str) -> bool:
        body = self._call(self._ecs, DescribeKeyPairsRequest(KeyPairName=name), f"look up key pair {name}")
        return any(pair["KeyPairName"] == name for pair in unwrap(body, "KeyPairs", "KeyPair"))

    def security_group(self, group_id: str) -> SecurityGroup | None:
        """Return the security group; None if the region has none with this id."""
        body = self._find(self._ecs, DescribeSecurityGroupsRequest(SecurityGroupId=group_id), group_id)
        for group in unwrap(body, "SecurityGroups", "SecurityGroup"):
            if group["SecurityGroupId"] == group_id:
                return SecurityGroup(group.get("VpcId", ""), group.get("SecurityGroupType") != "enterprise")
        return None

    def kms_key_state(self, key_id: str) -> str | None:
        """Return the key's state, e.g. `Enabled`; None if the region has no such key."""
        body = self._find(self._kms, DescribeKeyRequest(KeyId=key_id), f"KMS key {key_id}")
        return str(body["KeyMetadata"]["KeyState"]) if body else None

    def resource_group_status(self, group_id: str) -> str | None:
        """Return the group's status, e.g. `OK`; None if the account has no such group."""
        body = self._find(self._groups, GetResourceGroupRequest(ResourceGroupId=group_id), group_id)
        return str(body["ResourceGroup"]["Status"]) if body else None

    def _find(self, send: RpcSender, request: Parameters, what: str) -> dict[str, Any]:
        """Return the response body; empty if the resource does not exist."""
        try:
            return dict(self._call(send, request, f"look up {what}"))
        except NotFoundError as error:
            # A gateway that lacks the API also answers NotFound, which says nothing about the resource.
            if _UNKNOWN_API.search(str(error)):
                raise
            return {}
