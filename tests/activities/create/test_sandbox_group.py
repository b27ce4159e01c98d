"""A sandbox has a security group of its own beside the cluster's stack, and none is left over."""

from datetime import UTC, datetime
from ipaddress import ip_address, ip_network
from types import SimpleNamespace
from uuid import uuid4

import pytest
from rich.tree import Tree

from activities.delete.teardown import CloudResources
from activities.machine.launch import read_outputs
from activities.sandbox.machines import SandboxMachines
from activities.sandbox.tasks import SandboxTask
from starters.view.status import add_sandboxes
from tests.activities.create.on_local_cloud import delete, with_policy
from tests.policies import previous_policy
from wdrip import names
from wdrip.clients.credentials.policy import least_policy
from wdrip.errors import PermanentError
from wdrip.models.cluster.record import Phase
from wdrip.models.sandbox.machine import Purpose
from wdrip.store.sandboxes import SandboxStore


def launch(local, run, record):
    """Return the task of a new sandbox, and the security group of its machine."""
    record.phase = Phase.RUNNING
    local.clients.bucket(record.provider).put(
        names.cluster_key(record.name), record.model_dump_json(by_alias=True).encode()
    )
    task = SandboxTask(cluster=record.key, purpose=Purpose.DRILL, token=uuid4().hex, since=datetime.now(UTC))
    machine = run(SandboxMachines(local.clients).launch_sandbox, task)
    (group_id,) = local.store.get("instance", machine.instance_id)["SecurityGroupIds"]
    return task, local.store.get("security_group", group_id)


def reaches(group, address, port, member_of="", protocol="tcp") -> bool:
    """Evaluate a basic group as ECS does: the lowest priority decides, and `drop` wins a tie."""
    matching = [
        (rule["Priority"], rule["Policy"] == "accept")
        for rule in group["Rules"]
        if rule["Direction"] == "egress"
        and (rule["IpProtocol"], rule["PortRange"]) in (("all", "-1/-1"), (protocol, f"{port}/{port}"))
        and (
            ip_address(address) in ip_network(rule["DestCidrIp"])
            if "DestCidrIp" in rule
            else rule["DestGroupId"] == member_of
        )
    ]
    return min(matching, default=(0, True))[1]


def status_text(local, record) -> str:
    tree, now = Tree(""), datetime.now(UTC)
    listed = SandboxStore(local.clients.bucket(record.provider), record.name, record.uid).machines(now)
    add_sandboxes(tree, SimpleNamespace(full_drill=None, sandboxes=listed), now)
    return "\n".join(str(child.label) for child in tree.children)


@pytest.mark.parametrize(
    ("oss", "is_private"),
    [("https://oss-cn-hangzhou-internal.aliyuncs.com", False), ("https://oss.acme.test", True)],
)
def test_a_sandbox_reaches_the_clouds_services_but_not_the_cluster(
    oss, is_private, local, run, create, monkeypatch
):
    monkeypatch.setattr(type(local.provider), "oss_internal_endpoint", oss)
    record, user = create(), with_policy(local, least_policy([local.provider.bucket]))
    outputs, before = read_outputs(local.clients, record), local.store.list("security_group")
    task, group = launch(user, run, record)

    for port in (53, 443, 2379, 2380, 6443, 10250):
        assert not reaches(group, "192.168.0.9", port, member_of=record.security_group_id)
        for address in (outputs.private_endpoint, outputs.public_endpoint, record.config.network.podcidr[9]):
            assert not reaches(group, address, port)
    assert not any(reaches(group, address, 3306) for address in ("192.168.0.10", "10.0.0.1", "203.0.113.1"))
    assert reaches(group, "192.168.0.10", 443) == is_private
    assert all(reaches(group, address, 443) for address in ("100.100.0.1", "100.118.28.1", "203.0.113.1"))
    assert all(reaches(group, address, 53, protocol="udp") for address in ("100.100.2.136", "10.0.0.2"))
    assert {rule["Direction"] for rule in group["Rules"]} == {"egress"}
    assert "warning" not in status_text(local, record)

    monkeypatch.setattr("activities.sandbox.machines.RELEASE_PAUSES", (0,))
    local.admin.add_fault(
        "ecs", "DeleteSecurityGroup", "error", code="DependencyViolation", status=403, count=1
    )
    run(SandboxMachines(user.clients).release_sandbox, task)
    assert local.store.list("security_group") == before


@pytest.mark.parametrize("existing_vpc", [False, True])
def test_the_group_of_a_terminated_sandbox_is_used_again_and_deleted_with_its_cluster(
    existing_vpc, local, run, create, company
):
    if existing_vpc:
        launch(local, run, create(iaas=company.iaas))
    before = local.store.list("security_group")
    record = create(iaas=company.iaas if existing_vpc else {})
    _, group = launch(local, run, record)
    assert launch(local, run, record)[1] == group
    with pytest.raises(PermanentError, match=f"security group {group['SecurityGroupId']}"):
        run(CloudResources(local.clients).confirm_gone, record)
    delete(local, run, record)
    assert local.store.list("security_group") == before


def test_under_the_previous_policy_a_sandbox_opens_in_the_clusters_group_with_a_warning(
    local, run, create, caplog
):
    record, user = create(), with_policy(local, previous_policy(local.provider.bucket))
    before = local.store.list("security_group")
    task, group = launch(user, run, record)
    assert group["SecurityGroupId"] == record.security_group_id
    assert local.store.list("security_group") == before
    assert "the credentials lack ecs:AuthorizeSecurityGroupEgress" in caplog.text
    assert "is in the cluster's security group; grant the policy" in status_text(local, record)
    run(SandboxMachines(user.clients).release_sandbox, task)
    assert local.store.list("security_group") == before
