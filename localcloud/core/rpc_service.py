"""Services: classes whose methods are the actions of one API version."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, ClassVar, TypeVar

from localcloud.core.config import Region
from localcloud.core.errors import ApiError
from localcloud.core.policies import Permission
from localcloud.core.rpc_request import RpcRequest

if TYPE_CHECKING:
    from localcloud.core.context import Context

Handler = Callable[[RpcRequest], Awaitable[dict[str, Any]]]
_Method = TypeVar("_Method", bound=Callable[..., Awaitable[dict[str, Any]]])

_NAME = "_rpc_action"
_IDEMPOTENT = "_rpc_idempotent"


def action(name: str, *, idempotent: bool = False) -> Callable[[_Method], _Method]:
    """Mark an async method `(self, request) -> answer` as the RPC action `name`.

    With `idempotent`, the RPC layer answers a repeated ClientToken with the answer of the first call
    (see `localcloud.core.idempotency`).
    """

    def mark(method: _Method) -> _Method:
        setattr(method, _NAME, name)
        setattr(method, _IDEMPOTENT, idempotent)
        return method

    return mark


class RpcService:
    """A service with its actions; subclasses set `name` and `version` and mark methods with `action`."""

    name: ClassVar[str]
    version: ClassVar[str]
    served_on: ClassVar[str] = ""
    """The service whose port it shares, if it has none. The API version of a request tells them apart."""
    unsigned_actions: ClassVar[frozenset[str]] = frozenset()

    def __init__(self, context: Context) -> None:
        self.context = context

    async def start(self) -> None:
        """Continue from the state on disk."""

    async def stop(self) -> None:
        """Release this process's resources; the state on disk stays."""

    def permissions(self, request: RpcRequest) -> list[Permission]:
        """Return what the policy of the caller's key must allow."""
        resource = f"acs:{self.name}:{request.string('RegionId', '*')}:{request.account_id}:*"
        return [Permission(f"{self.name}:{request.action}", resource)]

    def admit(self, request: RpcRequest) -> None:
        """Raise ApiError if the account's state forbids the call."""

    def require_region(self, request: RpcRequest) -> Region:
        """Return the request's region. Raises MissingRegionId (400), InvalidRegionId.NotFound (404)."""
        region = self.context.config.region(request.string("RegionId", required=True))
        if region is None:
            raise ApiError(404, "InvalidRegionId.NotFound", "The specified RegionId does not exist.")
        return region

    def actions(self) -> dict[str, Handler]:
        found: dict[str, Handler] = {}
        for attribute in dir(type(self)):
            method = getattr(type(self), attribute)
            if hasattr(method, _NAME):
                found[getattr(method, _NAME)] = getattr(self, attribute)
        return found

    def idempotent_actions(self) -> frozenset[str]:
        """Names of the actions that honour ClientToken."""
        methods = (getattr(type(self), attribute) for attribute in dir(type(self)))
        return frozenset(getattr(method, _NAME) for method in methods if getattr(method, _IDEMPOTENT, False))
