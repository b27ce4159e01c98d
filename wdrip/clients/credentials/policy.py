"""Builds wdrip's least-privilege RAM policy from `ram-policy.json` and the user's bucket names."""

import json
from collections.abc import Iterable, Mapping, Sequence
from fnmatch import fnmatchcase
from importlib import resources
from typing import Any

from wdrip.models.config.iaas import Iaas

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
        new_vpc_actions = {"vpc:CreateVpc", "ram:CreateServiceLinkedRole"} & set(statement["Action"])
        if new_vpc_actions and not creates_vpc:
            continue
        named = (arn.replace(BUCKET_PLACEHOLDER, name) for name in buckets for arn in statement["Resource"])
        statements.append({**statement, "Resource": list(dict.fromkeys(named))})
    return {**policy, "Statement": statements}


def with_optional_actions(policy: dict[str, Any], iaas: Iaas) -> dict[str, Any]:
    """Return the policy with the actions that the cluster's optional settings need."""
    actions = []
    if iaas.key_pair_name:
        actions.append("ecs:DescribeKeyPairs")
    if any(disk.encrypted for disk in iaas.disks_by_field.values()):
        actions.append("kms:DescribeKey")
    if iaas.resource_group_id:
        # The API's reference does not say which of the two services authorizes it.
        actions += ["ram:GetResourceGroup", "resourcemanager:GetResourceGroup"]
    if iaas.tags:
        # ROS changes the tags of its resources with the caller's permissions.
        actions += ["ros:TagResources", "ros:UntagResources", "tag:UntagResources", "vpc:UnTagResources"]
    statements = [
        # Untagging is limited to the same roles as tagging.
        {**statement, "Action": [*statement["Action"], "ram:UntagResources"]}
        if iaas.tags and "ram:TagResources" in statement["Action"]
        else statement
        for statement in policy["Statement"]
    ]
    if actions:
        statements.append({"Effect": "Allow", "Action": actions, "Resource": ["*"]})
    return {**policy, "Statement": statements}


def list_missing_actions(policy: Mapping[str, Any], actions: Iterable[str]) -> list[str]:
    """Return the actions that no statement of the policy allows. Resources are not compared."""
    allowed = [pattern.lower() for statement in policy["Statement"] for pattern in statement["Action"]]
    return sorted(
        action for action in actions if not any(fnmatchcase(action.lower(), pattern) for pattern in allowed)
    )
