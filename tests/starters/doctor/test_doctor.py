"""`wdrip doctor` names what the local cloud has wrong, and a create is rejected by the same checks."""

import asyncio
import json
import sys

import oss2
import pytest

import worker
from localcloud.ros.permissions import PUBLISHED_ACTIONS
from starters import doctor
from tests.existing_vpc import ExistingVpc
from tests.localcloud.running import STRANGER, wait_until
from tests.policies import previous_policy
from tests.starters.doctor.conftest import ARM, NO_CLB, NO_NAT, SOLD_OUT
from tests.starters.doctor.validation import read_config, validate
from tests.world.examples import example_config
from tests.world.existing import add_running_cluster
from tests.world.world import World
from wdrip import names
from wdrip.clients.credentials.policy import least_policy
from wdrip.clients.ecs import EcsClient
from wdrip.clients.ros import RosClient
from wdrip.errors import InvalidInput, PermanentError
from wdrip.infrastructure import template
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.config.provider import WdripConfig

pytestmark = pytest.mark.slow


def statuses(checks, status):
    return [name for name, check in checks.items() if check["status"] == status]


def test_a_new_account_passes_and_nothing_is_made(account):
    before = len(account.admin.calls())
    checks = account.check(fails=[])
    assert statuses(checks, "Warning") == ["bucket", "key", "package"]
    assert statuses(checks, "Unknown") == []
    assert checks["credentials"]["message"].endswith(":user/sre")
    assert checks["temporal"]["message"].startswith("1.32")
    actions = {call["action"] for call in account.admin.calls()[before:]}
    assert "DescribeInstances" in actions
    assert [
        action for action in actions if not action.startswith(("Describe", "Generate", "Get", "List"))
    ] == []
    assert not account.provider.encryption_key_file.exists()


def test_the_open_port_and_metadata_without_tokens_are_warnings(account):
    account.prepare()
    assert account.check("--config", account.file(), fails=[])["metadata"]["status"] == "Passed"
    unsafe = {"network": {"blockMetadata": False}, "kubernetes": {"reserveResources": False}}
    checks = account.check("--config", account.file(**unsafe), fails=[])
    assert statuses(checks, "Warning") == ["key", "package", "api-access", "metadata", "reservation"]
    assert {"policy", "template", "zone", "stock", "fit", "quota"} <= set(statuses(checks, "Passed"))
    assert checks["price"]["message"].startswith("1.300 CNY an hour for the new cluster")
    assert "spot-quota" not in checks
    for sources, status in ((["203.0.113.0/24"], "Passed"), (["0.0.0.0/0"], "Warning")):
        file = account.file(
            iaas={"metadataTokens": "required"}, apiEndpoint={"allowedSources": sources}, **unsafe
        )
        checks = account.check("--config", file, fails=[])
        assert (checks["api-access"]["status"], checks["metadata"]["status"]) == (status, "Passed")


@pytest.mark.parametrize(
    ("kubernetes", "status", "words"),
    [
        ({"reserveResources": False}, "Warning", "remove `kubernetes.reserveResources: false`"),
        ({}, "Passed", "by each machine's size"),
        ({"kubelet": {"kubeReserved": {"cpu": "1"}}, "reserveResources": False}, "Warning", "all the memory"),
        ({"kubelet": {"kubeReserved": {"cpu": "1"}}}, "Passed", "except cpu"),
        ({"kubelet": {"systemReserved": {"cpu": "1", "memory": "1Gi"}}}, "Passed", "kubernetes.kubelet"),
    ],
)
def test_a_reservation_is_recommended_without_failing(account, kubernetes, status, words):
    account.prepare()
    check = account.check("--config", account.file(kubernetes=kubernetes), fails=[])["reservation"]
    assert (check["status"], words in check["message"]) == (status, True), check


def test_a_taken_bucket_name(account):
    auth = oss2.Auth(STRANGER.access_key_id, STRANGER.access_key_secret)
    oss2.Bucket(auth, account.cloud.access.oss, account.name, is_path_style=True).create_bucket()
    checks = account.check(fails=["bucket"])
    assert checks["bucket"]["field"] == "bucketName"
    assert "belongs to another account" in checks["bucket"]["message"]
    assert statuses(checks, "Unknown") == ["key", "package"]


def test_a_forbidden_public_endpoint(account):
    account.prepare()
    account.admin.set_account(public_oss_forbidden=True)
    bucket = account.check(fails=["bucket"])["bucket"]
    assert bucket["field"] == "endpoints.ossDomain"
    assert "PublicEndpointForbidden" in bucket["message"]


def test_a_public_bucket_and_suspended_versioning(account):
    account.prepare()
    auth = oss2.Auth(account.cloud.access.access_key_id, account.cloud.access.access_key_secret)
    own = oss2.Bucket(auth, account.cloud.access.oss, account.name, is_path_style=True)
    own.delete_bucket_public_access_block()
    own.put_bucket_acl("public-read")
    assert "set-acl" in account.check(fails=["bucket"])["bucket"]["remedy"]
    for status in ("Enabled", "Suspended"):
        own.put_bucket_versioning(oss2.models.BucketVersioningConfig(status))
    assert "suspended" in account.check(fails=["bucket"])["bucket"]["message"]


def test_a_policy_that_hides_the_planned_maintenance(account):
    account.configure(without=["ecs:DescribeInstanceHistoryEvents"])
    account.prepare()
    assert (
        "ecs:DescribeInstanceHistoryEvents" in account.check(fails=["permissions"])["permissions"]["message"]
    )


def test_missing_permissions(account):
    account.prepare()
    account.configure(without=["ecs:DescribeDisks", "ros:GetStack", "ecs:RunInstances", "oss:ListObjects"])
    checks = account.check("--config", account.file(), fails=["permissions", "bucket", "dry-run"])
    assert checks["permissions"]["message"] == "may not call ecs:DescribeDisks, ros:GetStack"
    assert "oss:ListObjects" in checks["bucket"]["message"]
    assert "ecs:RunInstances" in checks["dry-run"]["message"]


@pytest.mark.parametrize(
    ("iaas", "state", "check", "field", "problem"),
    [
        ({"instance": SOLD_OUT}, {}, "stock", "iaas.instance", "out of stock in cn-hangzhou-k"),
        ({"instance": ARM}, {}, "fit", "iaas.image", f"{ARM} cannot boot image centos"),
        (
            {"instance": "ecs.g7.large", "disk": {"size": "40G", "type": "cloud_ssd"}},
            {},
            "fit",
            "iaas.disk.type",
            "does not support a cloud_ssd disk",
        ),
        ({}, {"max_vcpus": 3}, "quota", "quota", "a master needs 4"),
    ],
    ids=["no stock", "image", "disk", "quota"],
)
def test_a_machine_that_cannot_be_bought_also_stops_a_create(iaas, state, check, field, problem, account):
    account.prepare()
    account.admin.set_account(**state)
    file = account.file(iaas=iaas)
    found = account.check("--config", file, fails=[check])[check]
    assert found["field"] == field
    assert problem in found["message"]
    with pytest.raises(InvalidInput) as rejected:
        validate(file)
    assert (rejected.value.field, rejected.value.problem) == (field, found["message"])


def test_a_template_that_ros_rejects_also_stops_a_create(account, monkeypatch):
    account.prepare()
    broken = {"ROSTemplateFormatVersion": "2015-09-01", "Resources": {"A": {"Type": "ALIYUN::No::Such"}}}
    monkeypatch.setattr("activities.create.checklist.stack_template", lambda _: broken)
    assert "No::Such" in account.check("--config", account.file(), fails=["template"])["template"]["message"]
    with pytest.raises(InvalidInput, match="No::Such"):
        validate(account.file())


def test_a_create_continues_under_a_policy_without_the_optional_checks(account):
    account.prepare()
    account.configure(without=["ecs:DescribeAvailableResource", "ros:ValidateTemplate"])
    skipped = [note for note in validate(account.file()).notes if "was skipped" in note]
    assert [note.split("`")[1] for note in skipped] == ["template", "stock", "fit"]


@pytest.mark.parametrize(
    ("zone", "service"), [(NO_NAT, "enhanced NAT gateways"), (NO_CLB, "classic load balancers")]
)
def test_a_first_zone_in_which_the_stack_would_fail_stops_a_create(zone, service, account):
    account.prepare()
    file, ros = account.file(iaas={"zoneid": zone}), RosClient(account.provider)
    found = account.check("--config", file, fails=["zone"])["zone"]
    assert (found["field"], "cn-hangzhou-f" in found["remedy"]) == ("iaas.zoneid", True)
    with pytest.raises(InvalidInput, match=f"{zone} has no {service}"):
        validate(file)
    stack = ros.create_stack(
        zone, template.stack_template(read_config(file)), {"ClusterName": zone}, zone, {}
    )
    assert wait_until(lambda: not ros.stack(stack).in_progress)
    assert f"has no {service}" in ros.stack(stack).reason


def test_an_existing_vpc_needs_neither_nat_nor_the_permissions_for_it(account):
    account.prepare()
    vpc = ExistingVpc.create(account.provider, {NO_NAT: "10.20.1.0/24"}, nat=False)
    account.configure(policy=least_policy([account.name], creates_vpc=False))
    checks = account.check("--config", account.file(iaas=vpc.iaas | {"zoneid": NO_NAT}), fails=[])
    assert {"policy", "zone"} <= set(statuses(checks, "Passed"))


def test_every_action_that_ros_needs_beyond_the_policy_is_named_at_once(account, monkeypatch):
    account.prepare()
    for kind, operation, action in (
        ("VPC::EIP", "CREATE", "vpc:Reserve"),
        ("RAM::Role", "DELETE", "ram:Forget"),
        ("SLB::BackendServerAttachment", "UPDATE", "slb:Reorder"),
        ("ECS::VPC", "UPDATE", "vpc:NeverCalled"),
    ):
        monkeypatch.setitem(PUBLISHED_ACTIONS, (f"ALIYUN::{kind}", operation), action)
    found = account.check("--config", account.file(), fails=[])["policy"]
    assert found["status"] == "Warning"
    assert found["message"].endswith("also grant ram:Forget, slb:Reorder, vpc:Reserve")


def test_the_previous_policy_gets_a_warning_and_fails_no_check(account):
    account.prepare()
    account.configure(policy=previous_policy(account.name))
    for arguments in ((), ("--config", account.file())):
        found = account.check(*arguments, fails=[])["policy"]
        assert (found["status"], "wdrip doctor --policy" in found["message"]) == ("Warning", True)
    assert any("`zone` was skipped" in note for note in validate(account.file()).notes)


def test_the_spot_pools_of_the_buckets_clusters_are_compared_with_the_quota(account):
    account.prepare()
    record = add_running_cluster(World(), example_config(account.name), "alibaba.worker").record
    pool = {"metadata": {"name": "a"}, "spec": {"infra": {"desiredCapacity": 3, "cpu": 2, "spot": {}}}}
    objects = StoredObjects.of(record.uid, record.updated, {"metadata": {"name": "m"}, "spec": {}}, [pool])
    account.bucket.put(names.cluster_key(account.name), record.model_dump_json(by_alias=True).encode())
    account.bucket.put(names.stored_objects_key(account.name), objects.model_dump_json().encode())
    account.admin.set_account(max_spot_vcpus=5)
    checks = account.check("--config", account.file(), fails=[])
    assert checks["spot-quota"]["status"] == "Warning"
    assert (checks["price"]["status"], "lists no machine" in checks["price"]["message"]) == ("Unknown", True)


def test_a_semicolon_in_the_clouds_message_does_not_begin_the_remedy(account):
    fault = {"status": 403, "code": "InDebt", "message": "Overdue; see the bill.", "count": 1}
    account.admin.add_fault("ecs", "DescribeAccountAttributes", "error", **fault)
    found = account.check(fails=["quota"])["quota"]
    assert found["message"].endswith("Overdue; see the bill.")
    assert found["remedy"].startswith("resolve it")


def test_a_mistake_in_the_clusters_file_is_an_error(account, capsys):
    file = account.file(backup={"copyTo": {"bucket": "acme-dr", "region": "oss-cn-beijing"}})
    assert doctor.main(["--config", file]) == 2
    assert "backup.copyTo.region: " in capsys.readouterr().err


def test_a_locked_or_unverified_account(account):
    account.prepare()
    account.admin.set_account(locked=True)
    checks = account.check("--config", account.file(), fails=["bucket", "dry-run"])
    assert "Account.Arrearage" in checks["dry-run"]["message"]
    assert checks["bucket"]["field"] == "account"
    assert "is locked" in checks["bucket"]["message"]
    account.admin.set_account(verified=False)
    assert "real-name" in account.check(fails=["quota"])["quota"]["message"]


def test_the_quota_of_commands_is_reported_and_never_fails(account):
    account.prepare()
    account.admin.set_account(max_daily_commands=2000)
    assert "enough for 7 clusters" in account.check(fails=[])["commands"]["message"]
    account.admin.set_account(max_daily_commands=200)
    assert account.check("--config", account.file(), fails=[])["commands"]["status"] == "Warning"
    account.admin.set_account(max_daily_commands=100)
    assert "need 175" in account.check("--config", account.file(), fails=[])["commands"]["message"]


def test_the_dry_run_borrows_a_network_and_buys_nothing(account):
    account.prepare()
    file = account.file(iaas={"zoneid": "cn-hangzhou-f"})
    assert account.check("--config", file, fails=[])["dry-run"]["status"] == "Unknown"
    ros, ecs, config = RosClient(account.provider), EcsClient(account.provider), read_config(file)
    stack = ros.create_stack("other", template.stack_template(config), {"ClusterName": "other"}, "t", {})
    assert wait_until(lambda: ros.stack(stack).created, 60)
    outputs = template.parse_stack_outputs(stack, ros.stack(stack).outputs)
    machine = ecs.run_instance(
        name="other",
        image_id=config.iaas.image,
        type_id="ecs.c6.large",
        zone_id="cn-hangzhou-f",
        vswitch_id=outputs.vswitch_ids["cn-hangzhou-f"],
        security_group_id=outputs.security_group_id,
        disk_type="cloud_essd",
        disk_gigabytes=40,
        role_name="",
        tags={},
        client_token="t",
    )
    assert account.check("--config", file, fails=[])["dry-run"]["status"] == "Passed"
    file = account.file(iaas={"zoneid": "cn-hangzhou-f", "instance": SOLD_OUT})
    assert "NoStock" in account.check("--config", file, fails=["stock", "dry-run"])["dry-run"]["message"]
    for iaas, code in (
        ({"instance": ARM}, "ImageNotSupportInstanceType"),
        ({"instance": "ecs.g7.large", "disk": {"size": "40G", "type": "cloud_ssd"}}, "InvalidDiskCategory"),
    ):
        file = account.file(iaas={"zoneid": "cn-hangzhou-f", **iaas})
        assert code in account.check("--config", file, fails=["fit", "dry-run"])["dry-run"]["message"]
    assert [instance.instance_id for instance in ecs.instances()] == [machine]
    assert wait_until(lambda: ecs.instance(machine).status == "Running")
    ecs.delete_instance(machine)


def test_ranges_that_overlap_an_existing_vpc(account):
    account.prepare()
    vpc = ExistingVpc.create(account.provider, nat=False, secondary=["172.16.0.0/16"])
    network = account.check("--config", account.file(iaas=vpc.iaas), fails=["network"])["network"]
    assert network["field"] == "network.podcidr"


def test_an_allowed_source_in_the_range_of_the_pods_is_refused(account):
    account.prepare()
    file = account.file(apiEndpoint={"allowedSources": ["172.16.0.0/12", "172.16.9.0/24"]})
    network = account.check("--config", file, fails=["network"])["network"]
    assert (network["field"], "contains 172.16.9.0/24" in network["message"]) == ("network.podcidr", True)


def test_wrong_credentials_fail_once_and_are_not_printed(account):
    account.configure(accessKeySecret="not-the-secret")
    checks = account.check("--config", account.file(), fails=["credentials"])
    assert checks["credentials"]["field"] == "accessKeySecret"
    assert checks["package"]["message"] == "not checked, because `credentials` failed"
    assert checks["worker"]["status"] == "Passed"
    assert "not-the-secret" not in json.dumps(checks)


def test_security_groups_of_an_existing_cluster_are_looked_up_in_its_own_vpc(account):
    account.prepare()
    record = add_running_cluster(World(), example_config(account.name), "alibaba.worker").record
    record = record.model_copy(update={"vpc_id": "vpc-own"})
    account.bucket.put(names.cluster_key(account.name), record.model_dump_json(by_alias=True).encode())
    checks = account.check(
        "--config", account.file(iaas={"securityGroupIds": ["sg-1"]}), fails=["references"]
    )
    assert checks["references"]["remedy"] == "choose a basic security group of vpc-own"


def test_a_busy_cloud_is_no_failure(account):
    account.admin.add_fault(
        "ecs", "DescribeAccountAttributes", "error", status=503, code="ServiceUnavailable", count=2
    )
    assert statuses(account.check(fails=[]), "Unknown") == ["quota", "commands"]


def test_a_lost_key_and_an_existing_cluster(account):
    account.prepare()
    account.bucket.put(names.cluster_key(account.name), b"{}")
    account.provider.encryption_key_file.unlink()
    checks = account.check("--config", account.file(), fails=["key", "package"])
    assert "cannot be verified" in checks["package"]["message"]
    assert checks["name"]["status"] == "Warning"


def test_no_worker_no_temporal_and_no_configuration(account, monkeypatch):
    monkeypatch.setattr(names, "TASK_QUEUE", "nobody")
    monkeypatch.setattr("starters.client.doctor.checks._WORKER_SECONDS", 0)
    assert "no worker polls" in account.check(fails=["worker"])["worker"]["message"]
    monkeypatch.setattr("wdrip.clients.temporal.requirements.OLDEST_SERVER", (1, 99))
    assert "1.99 or later" in account.check(fails=["temporal"])["temporal"]["remedy"]
    (account.home / "config").unlink()
    assert list(account.check(fails=["config"])) == ["config"]


def test_a_worker_does_not_start_with_an_old_temporal(account, monkeypatch):
    monkeypatch.setattr("wdrip.clients.temporal.requirements.OLDEST_SERVER", (1, 99))
    with pytest.raises(PermanentError, match=r"Temporal 1\.32.* 1\.99 or later"):
        asyncio.run(asyncio.wait_for(worker.serve(WdripConfig.load(), {}), 30))


def test_the_table_fits_a_narrow_terminal(account, monkeypatch, capsys):
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    assert doctor.main(["--config", account.file(iaas={"instance": SOLD_OUT})]) == 1
    lines = capsys.readouterr().out.splitlines()
    assert max(map(len, lines)) <= 80, "\n".join(lines)
    assert "2 failed" in lines[-1]


def test_the_policy_is_for_the_bucket_and_the_cluster(account, capsys):
    def printed(*arguments):
        assert doctor.main(["--policy", *arguments]) == 0
        return json.loads(capsys.readouterr().out)

    assert printed() == least_policy([account.name])
    vpc = {"vpccidr": "10.20.0.0/16", "vpc": {"id": "vpc-1a", "vswitches": {"cn-hangzhou-k": "vsw-1a"}}}
    file = account.file(iaas=vpc, backup={"copyTo": {"bucket": "copies"}})
    assert printed("--config", file) == least_policy([account.name, "copies"], creates_vpc=False)
    (account.home / "config").unlink()
    assert printed() == least_policy()
