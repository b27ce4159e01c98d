"""The account's key pairs, KMS keys and resource groups. They are set in `AccountState`, and only read."""

from typing import Any, ClassVar

from localcloud.core.context import Context
from localcloud.core.errors import ApiError
from localcloud.core.rpc_request import RpcRequest
from localcloud.core.rpc_service import RpcService, action


def parse_key_pair(request: RpcRequest, context: Context) -> str:
    """Return the optional `KeyPairName`. Raises InvalidKeyPairName.NotFound (400)."""
    name = request.string("KeyPairName")
    if name and name not in context.accounts.state.key_pairs:
        raise ApiError(400, "InvalidKeyPairName.NotFound", "The specified KeyPairName does not exist.")
    return name


def parse_resource_group(request: RpcRequest, context: Context) -> str:
    """Return the optional `ResourceGroupId`. Raises InvalidResourceGroup.NotFound (404)."""
    group_id = request.string("ResourceGroupId")
    if group_id and group_id not in context.accounts.state.resource_groups:
        raise ApiError(404, "InvalidResourceGroup.NotFound", "The specified resource group does not exist.")
    return group_id


class KmsService(RpcService):
    name: ClassVar[str] = "kms"
    version: ClassVar[str] = "2016-01-20"
    served_on: ClassVar[str] = "ecs"

    @action("DescribeKey")
    async def describe_key(self, request: RpcRequest) -> dict[str, Any]:
        key_id = request.string("KeyId", required=True)
        if (state := self.context.accounts.state.kms_keys.get(key_id)) is None:
            raise ApiError(404, "Forbidden.KeyNotFound", "The specified Key is not found.")
        return {"KeyMetadata": {"KeyId": key_id, "KeyState": state}}


class ResourceManagerService(RpcService):
    name: ClassVar[str] = "resourcemanager"
    version: ClassVar[str] = "2020-03-31"
    served_on: ClassVar[str] = "ecs"

    @action("GetResourceGroup")
    async def get_resource_group(self, request: RpcRequest) -> dict[str, Any]:
        group_id = request.string("ResourceGroupId", required=True)
        if group_id not in self.context.accounts.state.resource_groups:
            raise ApiError(404, "EntityNotExists.ResourceGroup", "The resource group does not exist.")
        return {"ResourceGroup": {"Id": group_id, "Status": "OK"}}
