"""Disks, key pairs, groups and tags, with the real clients against the local cloud."""

from types import SimpleNamespace

import pytest

from activities.change.actions.machines import update_cluster_stack
from activities.create.checklist import Candidate, check_references
from activities.machine import bootstrap
from activities.machine.lookup import require_machine
from activities.tasks import NodeTask
from tests.activities.create.on_local_cloud import delete, start_master, with_policy
from tests.localcloud.ecs.cloud import IMAGE, ZONE
from tests.localcloud.running import wait_until
from tests.world.networks import IN_VPC, config_with
from wdrip import names
from wdrip.clients.credentials.policy import least_policy, with_optional_actions
from wdrip.clients.ecs_options import MachineOptions
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.change_state.template import Template
from wdrip.planning.change.differences import with_value

DISK = {
    "size": "40G",
    "type": "cloud_essd",
    "performanceLevel": "PL0",
    "encrypted": True,
    "kmsKeyId": "key-1",
}
PLAIN = {"size": "40G", "type": "cloud_essd"}
TAGS = {"team": "支付", "stage": "test"}
IAAS = {"disk": DISK, "etcdDisk": DISK, "keyPairName": "ops", "resourceGroupId": "rg-1", "tags": TAGS}


@pytest.fixture(autouse=True)
def _account(local):
    keys = {"key-1": "Enabled", "key-off": "Disabled"}
    local.admin.set_account(key_pairs=["ops"], resource_groups=["rg-1"], kms_keys=keys)


@pytest.fixture
def master(local, run, create):
    """A master with every option. Its disks must be gone when the cluster is deleted."""
    record, ecs = create(iaas=IAAS), local.clients.ecs(local.provider.key)
    group = ecs.security_groups.create("office", record.vpc_id, {})
    record = with_value(record, "config.iaas.securityGroupIds", [group])
    instance_id = start_master(local, run, record)
    assert wait_until(lambda: ecs.instance(instance_id).status == "Running")
    yield SimpleNamespace(record=record, ecs=ecs, id=instance_id, group=group)
    ecs.delete_instance(instance_id)
    ecs.security_groups.delete(group)
    delete(local, run, record)
    assert local.store.list("disk") == []


def assert_tagged(local, expected):
    for kind in ("instance", "disk", "vpc", "vswitch", "nat_gateway", "eip", "load_balancer", "ram-role"):
        assert local.store.list(kind)
        for resource in local.store.list(kind):
            tags = {
                tag.get("Key") or tag["TagKey"]: tag.get("Value") or tag["TagValue"]
                for tag in resource["Tags"]
            }
            assert {key: tags[key] for key in tags if not key.startswith("wdrip/")} == expected, kind


def assert_has_options(local, master):
    machine = local.store.get("instance", master.id)
    assert (machine["KeyPairName"], machine["ResourceGroupId"]) == ("ops", "rg-1")
    assert machine["SecurityGroupIds"] == [master.record.security_group_id, master.group]
    disks = [
        (disk["PerformanceLevel"], disk["Encrypted"], disk["KMSKeyId"]) for disk in local.store.list("disk")
    ]
    assert disks == [("PL0", True, "key-1")] * 2
    assert_tagged(local, TAGS)


def check(local, **iaas):
    return check_references(Candidate(config_with(iaas=iaas), local.provider, local.clients))


@pytest.mark.parametrize(
    ("iaas", "encrypted"),
    [
        ({}, [False, False]),
        ({"encryptDisks": True}, [True, True]),
        ({"encryptDisks": True, "disk": {**PLAIN, "encrypted": False}}, [False, True]),
        ({"encryptDisks": True, "disk": {**PLAIN, "type": "cloud_efficiency"}}, [False, True]),
    ],
)
def test_a_masters_disks_are_encrypted_by_default_where_ecs_can(local, run, create, iaas, encrypted):
    record, ecs = (
        create(iaas={"disk": PLAIN, "etcdDisk": PLAIN, **iaas}),
        local.clients.ecs(local.provider.key),
    )
    instance_id = start_master(local, run, record)
    assert wait_until(lambda: ecs.instance(instance_id).status == "Running")
    disks = sorted(ecs.own_disks(instance_id), key=lambda disk: disk.use)
    ecs.delete_instance(instance_id)
    delete(local, run, record)
    assert [disk.encrypted for disk in disks] == encrypted


def test_a_pools_own_disks_follow_the_cluster_unless_they_say_otherwise():
    data = [{**PLAIN, "mountPath": "/mnt/a"}, {**PLAIN, "mountPath": "/mnt/b", "encrypted": False}]
    pool = NodePoolSpec.read({"infra": {"desiredCapacity": 1, "disk": PLAIN, "dataDisks": data}})
    options = MachineOptions.of_worker(config_with(iaas={"encryptDisks": True}).iaas, pool.infra)
    disks = options.system_disk(ZONE), *options.data_disks.values(), options.system_disk("cn-hongkong-d")
    assert [disk.encrypted for disk in disks] == [True, True, False, False]


def test_a_master_has_its_options_also_with_a_new_system_disk(local, master):
    assert_has_options(local, master)
    before = set(master.ecs.own_disks(master.id))
    master.ecs.stop_instance(master.id)
    assert wait_until(lambda: master.ecs.instance(master.id).status == "Stopped")
    for _ in range(2):
        master.ecs.replace_system_disk(master.id, IMAGE, 40, "token", "ops", TAGS)
    assert_has_options(local, master)
    assert [disk.use for disk in before & set(master.ecs.own_disks(master.id))] == ["etcd"]


def test_changed_tags_reach_existing_resources(local, run, master):
    change = SimpleNamespace(origin=Template(config=master.record.config))
    tags = {"team": "search", "owner": "li"}
    record = with_value(with_value(master.record, "change", change), "config.iaas.tags", tags)
    run(lambda changed: update_cluster_stack(local.clients, changed), record)
    assert_tagged(local, tags)
    assert local.clients.ros(record.provider).stack(record.stack_id).tags[names.TAG_CLUSTER_UID] == record.uid


def test_a_machine_mounts_the_disks_of_its_launch_or_none(local, master, monkeypatch):
    scripts, record = [], with_value(master.record, "config.iaas.etcdDisk", None)
    monkeypatch.setattr(bootstrap, "run", lambda _clients, _task, operation: scripts.append(operation.script))
    monkeypatch.setattr(bootstrap, "pause", lambda _: None)
    task = NodeTask(record=record, machine=require_machine(master.ecs, record, master.id))
    (disk,) = (disk for disk in local.store.list("disk") if disk.get("Type") == "data")
    for reported, serial in (("another", "another"), ("", disk["DiskId"].removeprefix("d-"))):
        local.store.put("disk", disk["DiskId"], {**disk, "SerialNumber": reported})
        bootstrap.prepare_disks(local.clients, task)
        assert f"WDRIP_DISKS='{disk['DiskId']} etcd yes {serial}'" in scripts.pop()
    local.store.put("disk", disk["DiskId"], {**disk, "Description": "edited"})
    with pytest.raises(PermanentError, match="1 data disks, but has 0"):
        bootstrap.prepare_disks(local.clients, task)
    assert not scripts


@pytest.mark.parametrize(
    ("iaas", "error"),
    [
        ({"keyPairName": "op"}, "iaas.keyPairName: the region has no key pair op;"),
        ({"resourceGroupId": "rg-2"}, "iaas.resourceGroupId: the account has no"),
        ({"disk": DISK | {"kmsKeyId": "key-2"}}, "iaas.disk.kmsKeyId: the region has no"),
        ({"etcdDisk": DISK | {"kmsKeyId": "key-off"}}, "iaas.etcdDisk.kmsKeyId: .* is Disabled"),
        ({"securityGroupIds": ["sg-1"]}, "iaas.securityGroupIds: .* iaas.vpc"),
        ({"securityGroupIds": ["sg-1"], **IN_VPC}, "iaas.securityGroupIds: the region has no"),
    ],
)
def test_an_unusable_reference_is_rejected(local, iaas, error):
    with pytest.raises(InvalidInput, match=error):
        check(local, **iaas)


def test_a_security_group_must_be_in_the_clusters_vpc(local, master):
    own = IN_VPC | {"vpc": {"id": master.record.vpc_id, "vswitches": {ZONE: "vsw-1"}}}
    assert not check(local, securityGroupIds=[master.group], **own).warnings
    with pytest.raises(InvalidInput, match=f"belongs to {master.record.vpc_id}"):
        check(local, securityGroupIds=[master.group], **IN_VPC)


def test_only_the_policy_for_the_file_allows_its_lookups(local):
    plain = least_policy()
    assert with_optional_actions(plain, config_with().iaas) == plain
    unchecked = [note.split()[0] for note in check(with_policy(local, plain), **IAAS).warnings]
    assert unchecked == ["iaas.etcdDisk.kmsKeyId", "iaas.keyPairName", "iaas.resourceGroupId"]
    wider = with_optional_actions(plain, config_with(iaas=IAAS).iaas)
    assert not check(with_policy(local, wider), **IAAS).warnings
