"""The least policy has what wdrip calls and no more, and the local cloud enforces it."""

import ast
from pathlib import Path

import pytest

import wdrip.clients
from localcloud.core.policies import Permission, find_denial
from localcloud.ros.permissions import needed_permissions
from tests.localcloud.running import wait_until
from tests.wdrip.clients.credentials.conftest import BUCKET, POLICY
from tests.wdrip.clients.credentials.policies import without
from tests.world.examples import example_config
from wdrip.clients.account import AccountClient
from wdrip.clients.credentials.policy import least_policy
from wdrip.clients.ecs import EcsClient
from wdrip.clients.errors import ForbiddenError, OutOfStockError
from wdrip.clients.ros import RosClient
from wdrip.errors import PermanentError
from wdrip.infrastructure import template

ADD = "add it to wdrip/clients/credentials/ram-policy.json"
SERVICES = {"ecs": "ecs", "ros": "ros", "vpc": "vpc", "slb": "slb", "account": "ecs"}
"""By the first word of the name of a module or folder in wdrip/clients."""
OPTIONAL_APIS = ("DescribeKey", "DescribeKeyPairs", "GetResourceGroup")
"""Only the policy for a file that needs them has these; see test_machine_options.py."""
OSS_ACTIONS = {
    "get_bucket_info": ["GetBucketInfo"],
    "create_bucket": ["PutBucket"],
    "_get_bucket_config": ["GetBucketPolicyStatus"],
    "get_bucket_public_access_block": ["GetBucketPublicAccessBlock"],
    "put_bucket_public_access_block": ["PutBucketPublicAccessBlock"],
    "list_objects_v2": ["ListObjects"],
    "list_object_versions": ["ListObjectVersions"],
    "get_object": ["GetObject", "GetObjectVersion"],
    "get_object_to_file": ["GetObject"],
    "head_object": ["GetObject"],
    "put_object": ["PutObject"],
    "put_object_from_file": ["PutObject"],
    "init_multipart_upload": ["PutObject"],
    "upload_part": ["PutObject"],
    "complete_multipart_upload": ["PutObject"],
    "abort_multipart_upload": ["AbortMultipartUpload"],
    "delete_object": ["DeleteObject", "DeleteObjectVersion"],
}
"""By the method of oss2."""


def called_actions() -> set[str]:
    """The RAM actions of every request in the source of the clients."""
    root, found = Path(wdrip.clients.__file__).parent, set()
    for path in root.rglob("*.py"):
        module = path.relative_to(root).parts[0].removesuffix(".py").partition("_")[0]
        source = path.read_text()
        for node in ast.walk(ast.parse(source)) if module not in ("kubernetes", "temporal") else ():
            name = ast.unparse(node.func).split(".") if isinstance(node, ast.Call) else [""]
            if name[:-1] in (["self", "_oss"], ["self", "_management"]):
                assert name[2] in OSS_ACTIONS, f"add oss2's {name[2]} to OSS_ACTIONS, and {ADD}"
                found |= {f"oss:{action}" for action in OSS_ACTIONS[name[2]]}
            elif name[-1].endswith("Request") and "wdrip.clients.alibaba" in source:
                api = name[-1].removesuffix("Request")
                if api not in ("OpenApi", "GetCallerIdentity", *OPTIONAL_APIS):
                    assert module in SERVICES, f"add the service that {path.name} calls to SERVICES"
                    found.add(f"{SERVICES[module]}:{api}")
    return found


def stack_permissions() -> list[Permission]:
    """What ROS needs for each type of resource that any template can have."""
    kinds = {
        node.value
        for path in Path(template.__file__).parent.glob("*.py")
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Constant) and str(node.value).split("::")[0] in ("ECS", "VPC", "SLB", "RAM")
    }
    assert len(kinds) >= 11
    role = {"RoleName": "c-master-role", "DeletionForce": True}
    return [
        needed
        for kind in kinds
        for operation in (
            "CREATE",
            "DELETE",
            *(["UPDATE"] if f"ALIYUN::{kind}" in template.UPDATED_TYPES else []),
        )
        for needed in needed_permissions(f"ALIYUN::{kind}", operation, role if kind == "RAM::Role" else {})
    ]


def test_the_policy_allows_every_call_of_the_clients():
    resources = (f"acs:oss:*:1:{BUCKET}", f"acs:oss:*:1:{BUCKET}/wdrip/a")
    called = called_actions()
    assert {"ecs:RunCommand", "ros:CreateStack", "oss:PutBucket"} <= called
    denied = [
        action for action in called if all(find_denial(POLICY, Permission(action, arn)) for arn in resources)
    ]
    assert denied == [], ADD


def test_the_policy_allows_everything_that_a_stack_makes():
    assert [needed.action for needed in stack_permissions() if find_denial(POLICY, needed)] == [], ADD


def test_a_delete_may_detach_what_users_attached_to_the_machines_roles_only():
    def denies(name):
        return bool(find_denial(POLICY, Permission("ram:DetachPolicyFromRole", f"acs:ram:*:{name}")))

    assert not any(map(denies, ("1:role/c-master-role", "1:policy/ccm", "system:policy/AliyunSLBFullAccess")))
    assert denies("1:role/admin")


def test_the_policy_allows_no_change_that_wdrip_does_not_make():
    needed = called_actions() | {needed.action for needed in stack_permissions()} | {"ram:PassRole"}
    allowed = {action for statement in POLICY["Statement"] for action in statement["Action"]}
    assert {
        action for action in allowed - needed if not action.split(":")[1].startswith(("Describe", "List"))
    } == set()
    assert find_denial(POLICY, Permission("oss:GetObject", "acs:oss:*:1:payroll/wdrip/a"))
    assert find_denial(
        POLICY, Permission("ram:PassRole", "acs:ram:*:1:role/admin", {"acs:Service": "ecs.aliyuncs.com"})
    )
    for action in ("vpc:DeleteVpc", "vpc:DeleteVSwitch", "vpc:DeleteNatGateway"):
        assert find_denial(least_policy(creates_vpc=False), Permission(action, "acs:vpc:*:1:*"))


def settled(ros, stack_id):
    assert wait_until(lambda: not ros.stack(stack_id).in_progress, 60)
    return ros.stack(stack_id)


def create_stack(provider, name):
    ros, body = RosClient(provider), template.stack_template(example_config(name))
    return settled(ros, ros.create_stack(name, body, template.stack_parameters(name), name, {}))


def test_a_stack_and_a_machine_need_exactly_the_policy_and_a_sound_account(company):
    provider, config = company.user(), example_config("k1")
    stack = create_stack(provider, "k1")
    assert stack.created, stack.reason
    outputs = template.parse_stack_outputs(stack.stack_id, stack.outputs)

    def launch(provider, token):
        return EcsClient(provider).run_instance(
            name="k1-master",
            image_id=config.iaas.image,
            type_id="ecs.c6.xlarge",
            zone_id=config.iaas.zoneid,
            vswitch_id=outputs.vswitch_ids[config.iaas.zoneid],
            security_group_id=outputs.security_group_id,
            disk_type="cloud_essd",
            disk_gigabytes=40,
            role_name=outputs.master_role,
            tags={},
            client_token=token,
        )

    for action in ("ecs:RunInstances", "ram:PassRole"):
        with pytest.raises(ForbiddenError, match=f"the credentials lack {action}; grant the policy"):
            launch(company.user(without(action)), "denied")
    company.admin.set_account(locked=True)
    with pytest.raises(PermanentError, match=r"Account\.Arrearage.*bills"):
        launch(provider, "locked")
    company.admin.set_account(verified=False)
    assert AccountClient(provider).limits().verified is False
    with pytest.raises(PermanentError, match="RealNameAuthentication"):
        launch(provider, "unverified")
    company.admin.set_account(max_vcpus=4, max_daily_commands=5000)
    launch(provider, "first")
    limits = AccountClient(provider).limits()
    assert (limits.used_vcpus, limits.max_vcpus, limits.max_daily_commands, limits.verified) == (
        4,
        4,
        5000,
        True,
    )
    with pytest.raises(OutOfStockError, match="request more quota"):
        launch(provider, "second")


def test_a_stack_fails_at_the_resource_that_its_caller_may_not_make(company):
    stack = create_stack(company.user(without("slb:CreateLoadBalancer")), "k2")
    assert stack.status == "CREATE_FAILED"
    assert "slb:CreateLoadBalancer" in stack.reason
    for policy, status in ((without("vpc:DeleteVpc"), "DELETE_FAILED"), (POLICY, "DELETE_COMPLETE")):
        ros = RosClient(company.user(policy))
        ros.delete_stack(stack.stack_id)
        assert settled(ros, stack.stack_id).status == status
