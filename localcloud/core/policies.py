"""Evaluates a RAM policy: an explicit Deny wins, and what no statement allows is denied."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import Any, Literal

from localcloud.core.errors import ApiError

Policy = Mapping[str, Any]
Denial = Literal["ImplicitDeny", "ExplicitDeny"]

# RAM API reference, CreatePolicy.
MAX_POLICY_CHARACTERS = 6144


@dataclass(frozen=True)
class Permission:
    """What a call needs: an action such as `ecs:RunInstances` on a resource, with its condition keys."""

    action: str
    resource: str
    keys: Mapping[str, str] = field(default_factory=dict)


def find_denial(policy: Policy | None, needed: Permission) -> Denial | None:
    """Return why the policy denies a permission, or None. The account's own key may do anything."""
    if policy is None:
        return None
    effects = {statement["Effect"] for statement in policy["Statement"] if _applies(statement, needed)}
    if "Deny" in effects:
        return "ExplicitDeny"
    return None if effects else "ImplicitDeny"


def require_permission(policy: Policy | None, needed: Permission) -> None:
    """Raise the RPC gateway's Forbidden.RAM (403) unless the policy allows it."""
    if denial := find_denial(policy, needed):
        error = ApiError(
            403,
            "Forbidden.RAM",
            "User not authorized to operate on the specified resource, or this API doesn't support RAM.",
        )
        error.details = {"AccessDeniedDetail": denial_detail(needed, denial)}
        raise error


def denial_detail(needed: Permission, denial: Denial) -> dict[str, str]:
    """Return the `AccessDeniedDetail` of an error."""
    return {
        "PolicyType": "AccountLevelIdentityBasedPolicy",
        "NoPermissionType": denial,
        "AuthAction": needed.action,
    }


def require_supported(policy: Policy) -> Policy:
    """Return the policy. Raises ValueError if it is malformed, or uses grammar that is not emulated."""
    if policy.get("Version") != "1" or not isinstance(policy.get("Statement"), list):
        raise ValueError('a policy has Version "1" and a list Statement')
    for statement in policy["Statement"]:
        if statement.keys() - {"Condition"} != {"Effect", "Action", "Resource"}:
            raise ValueError("a statement has Effect, Action, Resource, and at most a Condition")
        if statement["Effect"] not in ("Allow", "Deny"):
            raise ValueError("Effect is Allow or Deny")
        if statement.get("Condition", {}).keys() - {"StringEquals"}:
            raise ValueError("of the conditions, only StringEquals is emulated")
    return policy


def _applies(statement: Mapping[str, Any], needed: Permission) -> bool:
    conditions = statement.get("Condition", {}).get("StringEquals", {})
    return (
        any(fnmatchcase(needed.action.lower(), action.lower()) for action in _list(statement["Action"]))
        and any(fnmatchcase(needed.resource, resource) for resource in _list(statement["Resource"]))
        and all(needed.keys.get(key) in _list(values) for key, values in conditions.items())
    )


def _list(value: str | list[str]) -> list[str]:
    return [value] if isinstance(value, str) else value
