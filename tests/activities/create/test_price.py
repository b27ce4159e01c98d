"""The hourly price and the spot quota, through the real SDKs against a local cloud without machines."""

import json
from threading import Event
from types import SimpleNamespace
from uuid import uuid4

import pytest

from activities.machine.launch import read_outputs
from activities.machine.lookup import cluster_tags
from starters.client import price
from starters.client.doctor.billing import SpotCluster, check_spot_quota
from starters.view.change import format_plan
from tests.activities.create.on_local_cloud import with_policy
from tests.localcloud.ecs.cloud import IMAGE, ZONE
from tests.policies import previous_policy
from tests.wdrip.planning.change.clusters import apply, cluster, file, upgrade
from wdrip import names
from wdrip.clients.account import AccountClient, OffersClient
from wdrip.clients.ecs import EcsClient
from wdrip.clients.ecs_options import MachineOptions
from wdrip.clients.ros import RosClient
from wdrip.errors import PermanentError
from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.cluster.digests import master_digest, worker_tag
from wdrip.planning.change.price import BilledDisk, BilledMachine

# The local cloud's hourly rates: a vCPU of the family c, a spot vCPU, 40 GiB of PL1, and the stack.
VCPU, SPOT_VCPU, DISK, NETWORK = 0.2, 0.04, 0.08, 0.42
MASTER = 4 * VCPU + DISK
FILE = {"iaas.image": IMAGE}
DATA_DISK = {"size": "80G", "type": "cloud_essd", "performanceLevel": "PL0", "mountPath": "/data"}
SMALL = {"desiredCapacity": 2, "cpu": 2, "memory": 4}
POOLS = {
    "batch": {"infra": {**SMALL, "spot": {}, "dataDisks": [DATA_DISK]}, "strategy": {}},
    "web": {"infra": SMALL},
}
RUNNING = NETWORK + MASTER + 2 * (2 * SPOT_VCPU + 2 * DISK) + 2 * VCPU + DISK


@pytest.fixture(autouse=True)
def _patient(monkeypatch):
    monkeypatch.setattr(price, "DEADLINE_SECONDS", 120)


@pytest.fixture
def running(local, create):
    """A cluster with a master, two machines in the pool `batch`, and one in `web`."""
    stack = create()
    outputs = read_outputs(local.clients, stack)
    record = cluster(edits=FILE).model_copy(update={"uid": stack.uid, "name": stack.name})
    iaas = record.config.iaas

    def launch(name):
        pool = NodePoolSpec.read(POOLS[name]) if name else None
        tags = {names.TAG_ROLE: "master", names.TAG_SPEC: master_digest(record)}
        if pool:
            tags = {
                names.TAG_ROLE: "worker",
                names.TAG_SPEC: worker_tag(record, pool),
                names.TAG_NODE_POOL: name,
            }
        return EcsClient(local.provider).run_instance(
            name="machine",
            image_id=IMAGE,
            type_id="ecs.c6.large" if pool else iaas.instance,
            zone_id=ZONE,
            vswitch_id=outputs.vswitch_ids[ZONE],
            security_group_id=outputs.security_group_id,
            disk_type="cloud_essd",
            disk_gigabytes=40,
            role_name="",
            tags=cluster_tags(record) | tags,
            client_token=uuid4().hex,
            options=pool and MachineOptions.of_worker(iaas, pool.infra),
            spot=pool and pool.infra.spot,
        )

    def estimate(plan, **edited):
        pools = [{"metadata": {"name": name}, "spec": spec} for name, spec in (POOLS | edited).items()]
        objects = StoredObjects.of(record.uid, record.updated, {"metadata": {"name": "m"}, "spec": {}}, pools)
        bucket = local.clients.bucket(local.provider.key)
        bucket.put(names.stored_objects_key(record.name), objects.model_dump_json().encode())
        return price.estimate_cluster(local.clients, local.provider.key, record, plan)

    master, *_ = map(launch, ("", "batch", "batch", "web"))
    return SimpleNamespace(record=record, master=master, estimate=estimate)


def estimate_new(local, edits=None):
    return price.estimate_new_cluster(local.clients, local.provider.key, file(edits), IMAGE)


def test_new_cluster_pays_for_a_master_its_disks_and_only_its_own_network(local):
    etcd = {"iaas.etcdDisk": {"size": "500G", "type": "cloud_essd", "performanceLevel": "PL2"}}
    assert estimate_new(local, etcd).present == pytest.approx(NETWORK + MASTER + 2)
    vpc = {"iaas.vpccidr": "10.20.0.0/16", "iaas.vpc": {"id": "vpc-1a", "vswitches": {ZONE: "vsw-1a"}}}
    found = estimate_new(local, vpc | {"apiEndpoint.public": False})
    assert (found.present, len(found.notes)) == (pytest.approx(MASTER + 0.15), 1)


def test_change_counts_only_the_machines_that_it_replaces(running):
    plan = apply(running.record, FILE | {"iaas.disk.size": "80G", "iaas.instance": "ecs.c6.2xlarge"})
    found = running.estimate(plan)
    assert (found.present, found.desired) == pytest.approx((RUNNING, RUNNING + 4 * VCPU + 3 * DISK))
    assert "price: 2.260 CNY an hour, 3.300 after the change (+1.040)" in format_plan(plan, "table", found)
    document = json.loads(format_plan(plan, "json", found))
    assert document.pop("hourlyPrice") == {
        "currency": "CNY",
        "present": 2.26,
        "desired": 3.3,
        "notes": [*found.notes],
    }
    assert document == json.loads(format_plan(plan, "json"))
    assert "spot instances" in found.notes[-1]


def test_upgrade_costs_the_same_unless_it_applies_a_pending_edit_of_a_pool(local, running):
    plan, before = upgrade(running.record, "1.37.3"), len(local.admin.calls("ecs", "DescribePrice"))
    assert "price: 2.260 CNY an hour, unchanged" in format_plan(plan, "table", running.estimate(plan))
    assert len(local.admin.calls("ecs", "DescribePrice")) - before == 3, "one call for each kind of machine"
    found = running.estimate(plan, web={"infra": SMALL | {"cpu": 8, "memory": 16}})
    assert (found.present, found.desired) == pytest.approx((RUNNING, RUNNING + 6 * VCPU))


def test_subscription_is_left_out_and_its_replacement_is_not(local, running):
    local.admin.request("PUT", f"/machines/{running.master}/subscription", {"days": 30})
    found = running.estimate(upgrade(running.record, "1.37.3"))
    assert (found.present, found.desired) == pytest.approx((RUNNING - MASTER, RUNNING))
    assert "1 machine with a subscription, but includes" in found.notes[1]


def test_previous_policy_gets_a_note_that_names_the_permission(local):
    user = with_policy(local, previous_policy(local.provider.bucket))
    found = price.estimate_new_cluster(user.clients, local.provider.key, file(), IMAGE)
    assert (found.present, "lack ecs:DescribePrice" in found.notes[0]) == (None, True)


def test_machines_keep_their_price_if_ros_fails(local):
    local.admin.add_fault("ros", "GetTemplateEstimateCost", "error", count=None)
    found = estimate_new(local)
    local.admin.clear_faults()
    assert (found.present, "leaves out the network" in found.notes[1]) == (pytest.approx(MASTER), True)


def test_resources_without_a_price_by_time_are_named_and_not_counted(local, monkeypatch):
    def entry(unit):
        order = {"TradeAmount": "2.4", "Currency": "CNY"}
        return {"Success": True, "Result": {"Order": order, "OrderSupplement": {"PriceUnit": unit}}}

    answer = {"ApiLoadBalancer": entry("/Day"), "ApiAddress": entry("/GB"), "NatGateway": {"Success": False}}
    monkeypatch.setattr("localcloud.ros.service.estimate_costs", lambda _: answer)
    found = estimate_new(local)
    assert found.present == pytest.approx(MASTER + 0.1)
    assert found.notes[1].endswith("public address, the NAT gateway, the NAT gateway's address")
    answer["ApiLoadBalancer"]["Result"]["Order"]["Currency"] = "USD"
    assert estimate_new(local).present is None


def test_answer_without_an_amount_is_not_a_price_of_zero(local, monkeypatch):
    monkeypatch.setattr("localcloud.ecs.price_actions._amounts", lambda _: {})
    assert estimate_new(local).present is None


def test_silent_cloud_is_not_awaited(local, monkeypatch):
    released, answered = Event(), []
    monkeypatch.setattr(price, "DEADLINE_SECONDS", 0.1)
    for client in (OffersClient, RosClient):
        monkeypatch.setattr(client, "quote", lambda *_: answered.append(released.wait(60)))
    found = estimate_new(local)
    assert (answered, "did not answer within" in found.notes[0]) == ([], True)
    released.set()


@pytest.mark.parametrize(
    ("type_id", "zone", "image", "level", "code"),
    [
        ("ecs.none.large", ZONE, IMAGE, "PL1", "InvalidInstanceType"),
        ("ecs.c6.large", "cn-nowhere-a", IMAGE, "PL1", "InvalidZoneId"),
        ("ecs.c6.large", ZONE, "", "PL1", "MissingImageId"),
        ("ecs.c6.large", ZONE, IMAGE, "PL3", "InvalidSystemDiskSize"),
    ],
)
def test_local_cloud_quotes_only_what_it_sells(local, type_id, zone, image, level, code):
    machine = BilledMachine(type_id, zone, image, (BilledDisk("cloud_essd", 40, level),))
    with pytest.raises(PermanentError, match=code):
        OffersClient(local.provider).quote(machine)


def test_spot_quota_must_have_room_for_the_machines_that_a_pool_can_still_add(local, running):
    pool = NodePoolSpec.read(POOLS["batch"] | {"autoscaling": {"min": 0, "max": 5}})
    used = AccountClient(local.provider).limits().used_spot_vcpus
    for free, status in ((6, "Passed"), (5, "Warning")):
        local.admin.set_account(max_spot_vcpus=used + free)
        found = check_spot_quota(
            local.provider, local.clients, [SpotCluster(running.record, {"batch": pool})]
        )
        local.admin.set_account()
        assert found.status == status
