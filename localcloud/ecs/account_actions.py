"""What the account may buy from ECS: its quotas, its debts and its verification."""

from fnmatch import fnmatchcase
from typing import Any

from localcloud.core.context import Context
from localcloud.core.errors import ApiError
from localcloud.core.policies import Permission
from localcloud.core.rpc_request import RpcRequest
from localcloud.core.rpc_service import RpcService, action
from localcloud.ecs.instances import Instances
from localcloud.ecs.launch import region_of
from localcloud.ecs.paging import page_of

_NEEDS_CREDIT = frozenset({"StartInstance", "RebootInstance", "ReplaceSystemDisk"})


class AccountActions(RpcService):
    context: Context
    instances: Instances

    def permissions(self, request: RpcRequest) -> list[Permission]:
        needed = super().permissions(request)
        if request.action == "RunInstances" and (role := request.string("RamRoleName")):
            resource = f"acs:ram:*:{request.account_id}:role/{role.lower()}"
            needed.append(Permission("ram:PassRole", resource, {"acs:Service": "ecs.aliyuncs.com"}))
        return needed

    def admit(self, request: RpcRequest) -> None:
        state = self.context.accounts.state
        if request.action == "RunInstances" and state.locked:
            raise ApiError(400, "Account.Arrearage", "Your account has an outstanding payment.")
        if request.action == "RunInstances" and not state.verified:
            raise ApiError(
                403,
                "RealNameAuthenticationError",
                "Your account has not passed the real-name authentication.",
            )
        if request.action in _NEEDS_CREDIT and state.locked:
            raise ApiError(403, "InstanceExpiredOrInArrears", "The instance is expired or in arrears.")

    @action("DescribeKeyPairs")
    async def describe_key_pairs(self, request: RpcRequest) -> dict[str, Any]:
        region_of(request, self.context.config)
        pattern, names = request.string("KeyPairName", "*"), self.context.accounts.state.key_pairs
        found = [{"KeyPairName": name} for name in names if fnmatchcase(name, pattern)]
        page = page_of(found, request, "KeyPairName", maximum=50)
        return {"KeyPairs": {"KeyPair": page.records}, **page.fields}

    @action("DescribeAccountAttributes")
    async def describe_account_attributes(self, request: RpcRequest) -> dict[str, Any]:
        region_of(request, self.context.config)
        state = self.context.accounts.state
        values = {
            "max-postpaid-instance-vcpu-count": str(state.max_vcpus),
            "used-postpaid-instance-vcpu-count": str(self.instances.used_vcpus()),
            "max-spot-instance-vcpu-count": str(state.max_spot_vcpus),
            "used-spot-instance-vcpu-count": str(self.instances.used_vcpus(spot=True)),
            "max-axt-invocation-daily": str(state.max_daily_commands),
            "real-name-authentication": "yes" if state.verified else "no",
        }
        wanted = request.strings("AttributeName", maximum=8) or values
        items = [
            {"AttributeName": name, "AttributeValues": {"ValueItem": [{"Value": value}]}}
            for name, value in values.items()
            if name in wanted
        ]
        return {"AccountAttributeItems": {"AccountAttributeItem": items}}
