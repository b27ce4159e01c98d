"""The permissions that a stack's caller needs for each resource: ROS calls the other services in its name.

Only the real ROS knows these calls exactly (GenerateTemplatePolicy). Here they are inferred from each type's
properties and the services' APIs, and completed from published policies for stacks with the same types.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from localcloud.core.errors import ApiError
from localcloud.core.policies import Permission, Policy, find_denial
from localcloud.ros.template.template import ResourceDefinition

_RULES = "AuthorizeSecurityGroup AuthorizeSecurityGroupEgress RevokeSecurityGroup RevokeSecurityGroupEgress"
_SNAT = ("vpc", "CreateSnatEntry DescribeSnatTableEntries", "ModifySnatEntry", "DeleteSnatEntry")

# The service, and its actions for a create, an update and a delete.
_ACTIONS: Mapping[str, tuple[str, str, str, str]] = {
    "ALIYUN::ECS::VPC": ("vpc", "CreateVpc DescribeVpcs TagResources", "ModifyVpcAttribute", "DeleteVpc"),
    "ALIYUN::ECS::VSwitch": (
        "vpc",
        "CreateVSwitch DescribeVSwitches TagResources",
        "ModifyVSwitchAttribute",
        "DeleteVSwitch",
    ),
    "ALIYUN::ECS::SecurityGroup": (
        "ecs",
        "CreateSecurityGroup AuthorizeSecurityGroup DescribeSecurityGroups TagResources",
        "AuthorizeSecurityGroup RevokeSecurityGroup DescribeSecurityGroupAttribute",
        "DeleteSecurityGroup",
    ),
    "ALIYUN::ECS::SecurityGroupIngress": ("ecs", "AuthorizeSecurityGroup", _RULES, "RevokeSecurityGroup"),
    "ALIYUN::ECS::SecurityGroupEgress": (
        "ecs",
        "AuthorizeSecurityGroupEgress",
        _RULES,
        "RevokeSecurityGroupEgress",
    ),
    "ALIYUN::ECS::DeploymentSet": (
        "ecs",
        "CreateDeploymentSet DescribeDeploymentSets",
        "ModifyDeploymentSetAttribute",
        "DeleteDeploymentSet",
    ),
    "ALIYUN::ECS::SNatEntry": _SNAT,
    "ALIYUN::VPC::SnatEntry": _SNAT,
    "ALIYUN::VPC::NatGateway": (
        "vpc",
        "CreateNatGateway DescribeNatGateways TagResources",
        "ModifyNatGatewayAttribute",
        "DeleteNatGateway",
    ),
    "ALIYUN::VPC::EIP": (
        "vpc",
        "AllocateEipAddress DescribeEipAddresses TagResources",
        "ModifyEipAddressAttribute",
        "ReleaseEipAddress",
    ),
    "ALIYUN::VPC::EIPAssociation": ("vpc", "AssociateEipAddress", "", "UnassociateEipAddress"),
    "ALIYUN::SLB::LoadBalancer": (
        "slb",
        "CreateLoadBalancer DescribeLoadBalancerAttribute TagResources",
        "SetLoadBalancerName",
        "DeleteLoadBalancer",
    ),
    "ALIYUN::SLB::Listener": (
        "slb",
        "CreateLoadBalancerTCPListener StartLoadBalancerListener",
        "SetLoadBalancerTCPListenerAttribute",
        "DeleteLoadBalancerListener",
    ),
    "ALIYUN::SLB::BackendServerAttachment": (
        "slb",
        "AddBackendServers",
        "AddBackendServers RemoveBackendServers SetBackendServers",
        "RemoveBackendServers",
    ),
    "ALIYUN::SLB::AccessControl": (
        "slb",
        "CreateAccessControlList AddAccessControlListEntry",
        "AddAccessControlListEntry RemoveAccessControlListEntry",
        "DeleteAccessControlList",
    ),
    "ALIYUN::RAM::Role": ("ram", "CreateRole GetRole", "UpdateRole", "ListPoliciesForRole DeleteRole"),
    "ALIYUN::RAM::ManagedPolicy": ("ram", "CreatePolicy GetPolicy", "CreatePolicyVersion", "DeletePolicy"),
    "ALIYUN::RAM::AttachPolicyToRole": ("ram", "AttachPolicyToRole", "", "DetachPolicyFromRole"),
    "ALIYUN::ROS::WaitCondition": ("ros", "", "", ""),
    "ALIYUN::ROS::WaitConditionHandle": ("ros", "", "", ""),
}

_TAGS = "tag:TagResources vpc:ListTagResources"

# What the published policies add, by type and operation. They do not say which type needs an action, so that
# is inferred. The tag actions of SLB and RAM are analogous to those of VPC.
PUBLISHED_ACTIONS: Mapping[tuple[str, str], str] = {
    ("ALIYUN::ECS::VPC", "CREATE"): _TAGS,
    ("ALIYUN::ECS::VSwitch", "CREATE"): _TAGS,
    ("ALIYUN::ECS::SecurityGroup", "CREATE"): (
        "ecs:ConfigureSecurityGroupPermissions ecs:AuthorizeSecurityGroupEgress quotas:ListProductQuotas"
    ),
    ("ALIYUN::ECS::SecurityGroup", "UPDATE"): (
        "ecs:ConfigureSecurityGroupPermissions ecs:ModifySecurityGroupRule ecs:UntagResources"
    ),
    ("ALIYUN::VPC::NatGateway", "CREATE"): (
        f"{_TAGS} vpc:GetNatGatewayAttribute vpc:ListEnhancedNatGatewayAvailableZones"
    ),
    ("ALIYUN::VPC::NatGateway", "DELETE"): "vpc:DeletionProtection vpc:DeleteBandwidthPackage",
    ("ALIYUN::VPC::EIP", "CREATE"): f"{_TAGS} vpc:ModifyEipAddressAttribute vpc:DeletionProtection",
    ("ALIYUN::SLB::LoadBalancer", "CREATE"): "tag:TagResources slb:ListTagResources",
    ("ALIYUN::SLB::AccessControl", "UPDATE"): "slb:UntagResources",
    ("ALIYUN::RAM::Role", "CREATE"): "ram:TagResources",
}


def needed_permissions(kind: str, operation: str, properties: Mapping[str, Any]) -> list[Permission]:
    """Return what the `operation` (CREATE, UPDATE or DELETE) of a resource needs. A new type needs a row."""
    service, *by_operation = _ACTIONS[kind]
    actions = by_operation[("CREATE", "UPDATE", "DELETE").index(operation)].split()
    name = f"role/{str(properties['RoleName']).lower()}" if "RoleName" in properties else "*"
    needed = [Permission(f"{service}:{action}", f"acs:{service}:*:*:{name}") for action in actions]
    for action in PUBLISHED_ACTIONS.get((kind, operation), "").split():
        needed.append(Permission(action, f"acs:{action.partition(':')[0]}:*:*:{name}"))
    if (kind, operation) == ("ALIYUN::VPC::NatGateway", "CREATE"):
        keys = {"ram:ServiceName": "nat.aliyuncs.com"}
        needed.append(Permission("ram:CreateServiceLinkedRole", "acs:ram:*:*:role/*", keys))
    if (kind, operation) == ("ALIYUN::RAM::Role", "CREATE") and properties.get("Policies"):
        needed.append(Permission("ram:AttachPolicyToRole", f"acs:ram:*:*:{name}"))
    if (kind, operation) == ("ALIYUN::RAM::Role", "DELETE") and properties.get("DeletionForce"):
        # For whatever was attached since. RAM authorizes the call for the role and for the policy.
        needed += [Permission("ram:DetachPolicyFromRole", f"acs:ram:*:*:{on}") for on in (name, "policy/*")]
    return needed


def authorize(policy: Policy | None, kind: str, operation: str, properties: Mapping[str, Any]) -> None:
    """Raise Forbidden.RAM unless the policy of the stack's caller allows the operation."""
    if policy is None:
        return
    for needed in needed_permissions(kind, operation, properties):
        if find_denial(policy, needed):
            message = f"User not authorized to operate on the specified resource. Action: {needed.action}."
            raise ApiError(403, "Forbidden.RAM", message)


def generate_policy(resources: Iterable[ResourceDefinition], operations: Sequence[str]) -> dict[str, Any]:
    """Return the answer of GenerateTemplatePolicy for these operations (CREATE, UPDATE or DELETE)."""
    users: dict[str, dict[str, str]] = {}
    for resource in resources:
        for operation in operations:
            for needed in needed_permissions(resource.type, operation, resource.properties):
                users.setdefault(needed.action, {})[resource.logical_id] = resource.type
    statement = {"Effect": "Allow", "Action": sorted(users), "Resource": "*"}
    functions = [
        {
            "Action": action,
            "ActionPolicyFunctions": [
                {"LogicalResourceId": name, "ResourceType": kind} for name, kind in kinds.items()
            ],
        }
        for action, kinds in users.items()
    ]
    return {"Policy": {"Version": "1", "Statement": [statement]}, "PolicyFunctions": functions}
