"""The actions of STS, version 2015-04-01."""

import hmac
from datetime import timedelta
from typing import Any

from localcloud.core.context import Context
from localcloud.core.errors import ApiError
from localcloud.core.policies import Permission
from localcloud.core.rpc_request import RpcRequest
from localcloud.core.rpc_service import RpcService, action
from localcloud.sts.admin import ROLES, Role, add_admin_routes, describe_token

# AssumeRole: RoleSessionName and DurationSeconds.
_SESSION_NAME = r"[A-Za-z0-9.@_-]{2,64}"
_MIN_SECONDS = 900


class StsService(RpcService):
    name = "sts"
    version = "2015-04-01"
    served_on = "ecs"
    unsigned_actions = frozenset({"AssumeRoleWithOIDC"})

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        add_admin_routes(context)

    def permissions(self, request: RpcRequest) -> list[Permission]:
        if request.action == "AssumeRole":
            return [Permission("sts:AssumeRole", request.string("RoleArn", required=True))]
        return []

    @action("GetCallerIdentity")
    async def get_caller_identity(self, request: RpcRequest) -> dict[str, Any]:
        kinds = {"root": "Account", "user": "RAMUser", "assumed-role": "AssumedRoleUser"}
        return {
            "AccountId": request.account_id,
            "Arn": f"acs:ram::{request.account_id}:{request.principal}",
            "IdentityType": kinds[request.principal.partition("/")[0]],
        }

    @action("AssumeRole")
    async def assume_role(self, request: RpcRequest) -> dict[str, Any]:
        if request.principal == "root":
            raise ApiError(403, "NoPermission", "Roles may not be assumed by root accounts.")
        role = self._role(request)
        if role.external_id not in ("", request.string("ExternalId")):
            raise ApiError(
                403,
                "NoPermission",
                "You are not authorized to do this action. You should be authorized by RAM.",
            )
        return self._session(request, role)

    @action("AssumeRoleWithOIDC")
    async def assume_role_with_oidc(self, request: RpcRequest) -> dict[str, Any]:
        """Assume a role if the token equals the role's. The real STS verifies it with its issuer."""
        role = self._role(request)
        if request.string("OIDCProviderArn", required=True) != role.oidc_provider_arn:
            raise ApiError(404, "EntityNotExist.OIDCProvider", "The OIDC provider does not exist.")
        token = request.string("OIDCToken", required=True)
        if not hmac.compare_digest(token.encode(), role.oidc_token.encode()):
            raise ApiError(400, "AuthenticationFail.OIDCToken.Invalid", "This JsonWebToken is invalid.")
        return self._session(request, role)

    def _role(self, request: RpcRequest) -> Role:
        arn = request.string("RoleArn", required=True, pattern=r"acs:ram::[0-9]+:role/.+")
        stored = self.context.store.get(ROLES, arn)
        if stored is None:
            raise ApiError(404, "EntityNotExist.Role", f"The role not exists: {arn}.")
        return Role.model_validate(stored)

    def _session(self, request: RpcRequest, role: Role) -> dict[str, Any]:
        if request.string("Policy"):
            raise ApiError(501, "NotImplemented", "A session's Policy is not emulated.")
        name = request.string("RoleSessionName", required=True, pattern=_SESSION_NAME)
        seconds = request.integer("DurationSeconds", 3600)
        if not _MIN_SECONDS <= seconds <= role.max_session_seconds:
            raise ApiError(
                400, "InvalidParameter.DurationSeconds", "The Min/Max value of DurationSeconds is 15min/1hr."
            )
        lifetime = timedelta(seconds=role.token_seconds or seconds)
        key = self.context.accounts.issue(
            f"assumed-role/{role.name}/{name}", role.policy, self.context.now(), lifetime
        )
        return {
            "AssumedRoleUser": {"Arn": f"acs:ram::{key.id}:role/{role.name}/{name}"},
            "Credentials": describe_token(key),
        }
