"""Builds wdrip's least-privilege RAM policy from `ram-policy.json` and the user's bucket names."""

import json
from collections.abc import Iterable, Mapping, Sequence
from fnmatch import fnmatchcase
from importlib import resources
from typing import Any

BUCKET_PLACEHOLDER = "BUCKET"


def least_policy(
    buckets: Sequence[str] = (BUCKET_PLACEHOLDER,), *, creates_vpc: bool = True
) -> dict[str, Any]:
    """Return the policy document.

    buckets: the provider's, and those of second copies.
    creates_vpc: False if every cluster is in an existing VPC; the policy then allows no change to any VPC,
        vSwitch or NAT gateway.
    """
    policy: dict[str, Any] = json.loads(resources.files(__package__).joinpath("ram-policy.json").read_bytes())
    statements = []
    for statement in policy["Statement"]:
        if not creates_vpc and {"vpc:CreateVpc", "ram:CreateServiceLinkedRole"} & set(statement["Action"]):
            continue
        named = (arn.replace(BUCKET_PLACEHOLDER, name) for name in buckets for arn in statement["Resource"])
        statements.append({**statement, "Resource": list(dict.fromkeys(named))})
    return {**policy, "Statement": statements}


def list_missing_actions(policy: Mapping[str, Any], actions: Iterable[str]) -> list[str]:
    """Return the actions that no statement of the policy allows. Resources are not compared."""
    allowed = [pattern.lower() for statement in policy["Statement"] for pattern in statement["Action"]]
    return sorted(
        action for action in actions if not any(fnmatchcase(action.lower(), pattern) for pattern in allowed)
    )
