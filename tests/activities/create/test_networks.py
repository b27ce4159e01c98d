"""The real activities and clients against a local cloud without machines: VPCs, allow-lists and launches."""

import dataclasses
from datetime import UTC, datetime
from types import SimpleNamespace
from uuid import uuid4

import pytest
from alibabacloud_ecs20140526 import models
from alibabacloud_ecs20140526.client import Client

from activities.create.api_access import AllowListChange, ApiAccess
from activities.create.checklist import require_vpc
from activities.create.infrastructure import Infrastructure
from activities.delete.teardown import CloudResources
from activities.machine.launch import read_outputs, run_master
from activities.machine.lookup import is_in_cluster_network
from activities.recovery.masters import RecoveryMasters
from activities.tasks import BackendsTask
from starters.client.leftovers import describe_leftovers
from tests.activities.create.on_local_cloud import (
    NEW_TYPE,
    balancer,
    delete,
    start_master,
    start_untagged,
)
from tests.existing_vpc import ExistingVpc
from tests.localcloud.ecs.cloud import TYPE, ZONE
from tests.localcloud.running import wait_until
from tests.world.networks import config_with
from wdrip.clients import ecs as ecs_module
from wdrip.clients import ecs_catalogue
from wdrip.clients.alibaba import sdk_config
from wdrip.clients.ecs import EcsClient
from wdrip.clients.ecs_disks import list_disks
from wdrip.clients.errors import DeploymentSetFullError
from wdrip.clients.vpc import VpcClient, vpc_endpoint
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.cluster.record import MachineRecord
from wdrip.models.config.config_file import Endpoints


def problems(local, **sections) -> list[tuple[str, str]]:
    with pytest.raises(InvalidInput) as refused:
        require_vpc(config_with(**sections), lambda: VpcClient(local.provider))
    return [(error.field, str(error)) for error in getattr(refused.value, "each", [refused.value])]


def test_a_cluster_leaves_an_existing_vpc_as_it_was(local, run, create) -> None:
    company = ExistingVpc.create(local.provider)
    kinds = ("vpc", "vswitch", "nat_gateway", "snat_entry", "eip", "security_group", "load_balancer")
    before = {kind: local.store.list(kind) for kind in kinds}, company.describe()

    record = create(iaas=company.iaas)
    master = EcsClient(local.provider).instance(start_master(local, run, record))

    assert (master.vpc_id, master.private_ip[:8]) == (company.vpc_id, "10.20.1.")
    assert read_outputs(local.clients, record).vswitch_ids == company.vswitches
    assert local.store.list("nat_gateway") == before[0]["nat_gateway"]
    delete(local, run, record)
    assert ({kind: local.store.list(kind) for kind in kinds}, company.describe()) == before
    company.delete()


def test_a_delete_spares_another_machine_of_the_vpc_that_joined_as_a_node(
    local, run, create, company
) -> None:
    record, neighbour, ecs = create(iaas=company.iaas), create(iaas=company.iaas), EcsClient(local.provider)
    own, other = start_untagged(local, record), start_untagged(local, neighbour)
    record.machines = [
        MachineRecord(instance_id=id_, private_ip="", zone_id=ZONE, role="") for id_ in (own, other)
    ]

    assert [is_in_cluster_network(ecs.instance(id_), record) for id_ in (own, other)] == [True, False]
    delete(local, run, record)
    assert [instance.instance_id for instance in ecs.instances(ids=[own, other])] == [other]


def test_an_attached_volume_without_the_clusters_tag_is_named_and_outlives_the_delete(
    local, run, create
) -> None:
    record, sdk = create(), Client(sdk_config(local.provider, local.provider.endpoints.ecs))
    master = start_master(local, run, record)
    record.machines = [MachineRecord(instance_id=master, private_ip="", zone_id=ZONE, role="master")]
    tag = models.CreateDiskRequestTag(key="k8s.aliyun.com", value="true")
    request = models.CreateDiskRequest(
        region_id=record.region, zone_id=ZONE, disk_category="cloud_essd", tag=[tag]
    )
    attached, unattached = (sdk.create_disk(request).body.disk_id for _ in range(2))
    sdk.attach_disk(models.AttachDiskRequest(disk_id=attached, instance_id=master))

    (line,) = describe_leftovers(local.provider, record)
    assert line.endswith(f"still billed: {attached} (20 GiB)")
    delete(local, run, record)
    left = list_disks(local.provider, tag.key, tag.value)
    assert {disk.disk_id: disk.instance_id for disk in left} == {attached: "", unattached: ""}


def test_a_vpc_that_fits_is_accepted_and_a_missing_nat_gateway_is_noted(local, company) -> None:
    def notes(iaas: dict) -> list[str]:
        return require_vpc(config_with(iaas=iaas), lambda: VpcClient(local.provider))

    assert notes(company.iaas) == notes({**company.iaas, "vpccidr": "10.20.0.0/22"}) == []
    (note,) = notes(ExistingVpc.create(local.provider, nat=False).iaas)
    assert "has no NAT gateway" in note


def test_vswitches_that_do_not_fit_are_refused(local, company) -> None:
    other = ExistingVpc.create(local.provider, nat=False)
    for vswitch, text in (
        (other.vswitches[ZONE], f"belongs to {other.vpc_id}, not to {company.vpc_id}; choose one"),
        (company.vswitches["cn-hangzhou-j"], "is in zone cn-hangzhou-j; choose one"),
        ("vsw-gone", "has no vSwitch vsw-gone in cn-hangzhou; choose one"),
    ):
        iaas = company.iaas
        iaas["vpc"]["vswitches"][ZONE] = vswitch
        ((field, line),) = problems(local, iaas=iaas)
        assert (field, text in line) == (f"iaas.vpc.vswitches.{ZONE}", True), line


def test_a_vswitch_without_enough_free_addresses_is_refused(local, create) -> None:
    small = ExistingVpc.create(local.provider, {ZONE: "10.20.1.0/29"}, nat=False)
    start_untagged(local, create(iaas=small.iaas))
    ((field, line),) = problems(local, iaas=small.iaas)
    assert field == f"iaas.vpc.vswitches.{ZONE}"
    assert "too few free addresses: 2, but needs 3; release addresses" in line


def test_ranges_that_do_not_fit_the_vpc_are_refused(local, company) -> None:
    narrow = {**company.iaas, "vpccidr": "10.20.0.0/22"}
    pods, services = problems(
        local, iaas=narrow, network={"podcidr": "172.30.0.0/16", "svccidr": "10.20.16.0/20"}
    )
    assert pods[1].startswith(f"network.podcidr: 172.30.0.0/16 overlaps 172.30.0.0/16 of {company.vpc_id}")
    assert services[1].endswith("of " + company.vpc_id + "; choose another range, such as 172.17.0.0/20")
    for vpccidr, text in (
        ("192.168.0.0/16", "write 10.20.0.0/16 or 172.30"),
        ("10.20.1.0/24", "10.20.2.0/24"),
    ):
        ((field, line),) = problems(local, iaas={**company.iaas, "vpccidr": vpccidr})
        assert (field, text in line) == ("iaas.vpccidr", True), line
    ((field, _),) = problems(local, iaas={**company.iaas, "vpc": {**company.iaas["vpc"], "id": "vpc-gone"}})
    assert field == "iaas.vpc.id"


@pytest.mark.parametrize(
    ("endpoints", "address"),
    [
        ({}, "https://vpc.cn-hangzhou.aliyuncs.com"),
        ({"ecs": "http://127.0.0.1:1"}, "http://127.0.0.1:1"),
        ({"ecs": "http://127.0.0.1:1", "vpc": "http://127.0.0.1:2"}, "http://127.0.0.1:2"),
    ],
)
def test_the_address_of_the_vpc_api_follows_that_of_ecs(local, endpoints: dict, address: str) -> None:
    assert vpc_endpoint(dataclasses.replace(local.provider, endpoints=Endpoints(**endpoints))) == address


def test_a_private_endpoint_has_no_public_address(local, create, company) -> None:
    addresses = local.store.list("eip")
    record = create(iaas=company.iaas, apiEndpoint={"public": False})
    assert (balancer(local, record).public, local.store.list("eip")) == ((), addresses)
    assert read_outputs(local.clients, record).public_endpoint == ""


def test_an_allow_list_is_added_changed_and_lifted_on_the_same_load_balancer(local, run, create) -> None:
    record = create()
    master = start_master(local, run, record)

    def set_backends() -> None:
        task = BackendsTask(record=record, stack_id=record.stack_id, instance_ids=[master])
        run(Infrastructure(local.clients).set_backends, task)

    set_backends()
    first = balancer(local, record)
    for number, sources in enumerate((["203.0.113.0/24"], ["198.51.100.7/32", "192.168.0.0/16"], None)):
        record = AllowListChange(record=record, sources=sources).changed_record
        run.__self__.info = dataclasses.replace(run.__self__.info, activity_id=str(number))
        for _ in ("first try", "retry"):
            run(ApiAccess(local.clients).set_allow_list, record)
        now = balancer(local, record)
        assert set(now.listeners[0].allowed) == ({"192.168.0.0/16", *sources} if sources else set())
        assert (now.id, now.public, now.servers) == (first.id, first.public, first.servers)
        group = str(local.store.get("security_group", record.security_group_id))
        assert ("0.0.0.0/0" in group) == (sources is None)


def test_a_new_cluster_has_its_allow_list_before_any_machine(local, run, create) -> None:
    lists = local.store.list("access_list")
    record = create(apiEndpoint={"allowedSources": ["203.0.113.7"]})
    assert balancer(local, record).listeners[0].allowed == ("192.168.0.0/16", "203.0.113.7/32")
    delete(local, run, record)
    assert local.store.list("access_list") == lists


def test_masters_join_the_deployment_set_and_require_tokens(local, run, create) -> None:
    record = create(iaas={"deploymentSet": True, "metadataTokens": "required"})
    outputs = read_outputs(local.clients, record)
    masters = [start_master(local, run, record)]
    masters += [run_master(local.clients, record, outputs, ZONE, {}, uuid4().hex) for _ in range(6)]

    found = [local.store.get("instance", master) for master in masters]
    assert {(item["DeploymentSetId"], item["HttpTokens"]) for item in found} == {
        (outputs.deployment_set_id, "required")
    }
    with pytest.raises(DeploymentSetFullError, match="DeploymentSet"):
        run_master(local.clients, record, outputs, ZONE, {}, uuid4().hex)
    delete(local, run, record)
    assert local.store.list("deployment_set") == []


def test_machines_have_no_jumbo_frames_and_by_default_need_no_token(local, create) -> None:
    record = create()
    for type_id in (TYPE, NEW_TYPE):
        found = local.store.get("instance", start_untagged(local, record, type_id))
        assert (found["EnableJumboFrame"], found["HttpTokens"]) == (False, "optional")


def test_a_failed_deletion_of_the_stack_is_repeated_a_few_times(local, run, create) -> None:
    record, cloud = create(), CloudResources(local.clients)
    lagging = {"code": "DependencyViolation", "status": 403, "match": {"Operation": "DELETE"}}
    local.admin.add_fault("ros.resource", "ALIYUN::ECS::SecurityGroup", "error", count=5, **lagging)

    with pytest.raises(PermanentError, match="DELETE_FAILED") as failed:
        run(cloud.delete_stack, record)
    assert str(failed.value).count("DependencyViolation") == 1
    run(cloud.delete_stack, record)
    assert local.clients.ros(record.provider).stack(record.stack_id).deleted


def test_a_deletion_that_is_not_allowed_is_not_repeated(local, run, create) -> None:
    record, denied = create(), {"code": "Forbidden.RAM", "status": 403, "match": {"Operation": "DELETE"}}
    local.admin.add_fault("ros.resource", "ALIYUN::ECS::SecurityGroup", "error", count=1, **denied)
    with pytest.raises(PermanentError, match=r"Forbidden\.RAM"):
        run(CloudResources(local.clients).delete_stack, record)


def test_the_catalogue_of_instance_types_is_read_once_an_hour(local, monkeypatch) -> None:
    ecs, now = EcsClient(local.provider), [0.0]
    monkeypatch.setattr(ecs_catalogue, "monotonic", lambda: now[0])
    before = len(local.admin.calls("ecs", "DescribeInstanceTypes"))
    for now[0], calls in ((0, 1), (3599, 1), (3601, 2)):
        assert ecs.instance_types()[-1] == ecs.instance_type(NEW_TYPE)
        assert len(local.admin.calls("ecs", "DescribeInstanceTypes")) == before + calls


def test_machines_beyond_the_limit_of_the_tag_filter_are_found(local, create, monkeypatch) -> None:
    monkeypatch.setattr("localcloud.ecs.descriptions.TAG_FILTER_LIMIT", 3)
    monkeypatch.setattr("localcloud.ecs.tag_actions._ROWS_PER_PAGE", 10)
    monkeypatch.setattr(ecs_module, "_TAG_FILTER_LIMIT", 3)
    record, ecs, tags = create(), EcsClient(local.provider), {"a": "1", "b": "2", "c": "3"}
    *tagged, other = (start_untagged(local, record) for _ in range(6))
    ecs.tag_instances(tagged, tags)

    assert sorted(instance.instance_id for instance in ecs.instances(tags=tags)) == sorted(tagged)
    assert [instance.instance_id for instance in ecs.instances(ids=[tagged[0], other], tags=tags)] == tagged[
        :1
    ]


def test_a_subscription_is_named_with_its_remedy_and_the_other_machines_are_deleted(
    local, run, create
) -> None:
    record, ecs = create(), EcsClient(local.provider)
    outputs = read_outputs(local.clients, record)
    ids = [run_master(local.clients, record, outputs, ZONE, {}, uuid4().hex) for _ in range(3)]
    assert wait_until(lambda: {machine.status for machine in ecs.instances(ids=ids)} == {"Running"})
    for instance_id, days in ((ids[0], -1), (ids[1], 30)):
        local.admin.request("PUT", f"/machines/{instance_id}/subscription", {"days": days})
    before = [ecs.instance(instance_id) for instance_id in ids]

    with pytest.raises(PermanentError, match=f"{ids[1]}: ChargeTypeViolation .* to pay-as-you-go"):
        run(CloudResources(local.clients).delete_machines, record)
    assert wait_until(lambda: [machine.instance_id for machine in ecs.instances(ids=ids)] == [ids[1]])
    assert [machine.is_subscribed(datetime.now(UTC)) for machine in before] == [False, True, False]


def test_a_recovery_tries_the_next_zone_of_a_full_deployment_set_and_then_leaves_it(
    local, run, create, monkeypatch
) -> None:
    monkeypatch.setattr("localcloud.ecs.deployment_sets.MAX_PER_ZONE", 1)
    record = create(iaas={"deploymentSet": True, "zones": ["cn-hangzhou-j"]})
    start_master(local, run, record)

    def launch(attempt_id: str) -> tuple[str, bool]:
        task = SimpleNamespace(record=record, attempt_id=attempt_id)
        found = local.store.get("instance", run(RecoveryMasters(local.clients)._launch_machine, task))
        return found["ZoneId"], bool(found["DeploymentSetId"])

    assert [launch("a"), launch("b")] == [("cn-hangzhou-j", True), (ZONE, False)]
    delete(local, run, record)
