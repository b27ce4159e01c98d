"""The planning activity: what it reads from the bucket and the cloud, and that it writes nothing."""

# ruff: noqa: F811 - the arguments are imported fixtures

import json
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

import pytest

from tests.activities.change.planned import Plan, cloud, plan  # noqa: F401 - fixtures
from tests.activities.indexed import add_to_index
from tests.activities.scripted import ScriptedCloud
from tests.wdrip.backup_entries import entry
from tests.wdrip.planning.change.clusters import cluster, file
from tests.world.examples import NEW_IMAGE
from wdrip import names
from wdrip.clients.ecs_catalogue import Image
from wdrip.errors import InvalidInput
from wdrip.planning.change.differences import with_fields
from wdrip.store.backups import BackupStore

FAMILY = "acs:alibaba_cloud_linux_3_2104_lts_x64"


def test_an_upgrade_names_the_masters_with_the_leader_last_and_every_pool(
    cloud: ScriptedCloud, plan: Plan
) -> None:
    before = dict(cloud.oss.objects)
    planned = plan(kubernetes="1.37")
    assert planned.masters == ["i-b", "i-c", "i-a"]
    pools = [(pool.name, pool.machines, pool.max_surge) for pool in planned.pools]
    assert pools == [("plain", 1, "1"), ("rolling", 2, "50%")]
    assert planned.premises == plan(kubernetes="1.37.3").premises != ""
    assert cloud.oss.objects == before


def test_a_pool_without_a_strategy_is_replaced_too(plan: Plan) -> None:
    planned = plan({"kubernetes.kubelet.maxPods": 50})
    assert [(pool.name, pool.machines) for pool in planned.pools] == [("plain", 1), ("rolling", 2)]
    assert [note for note in planned.notes if "outdated" in note] == []


@pytest.mark.parametrize("cause", ["OnDelete", "subscription"])
def test_a_pool_whose_machines_stay_is_named_in_a_note(cloud: ScriptedCloud, plan: Plan, cause: str) -> None:
    if cause == "OnDelete":
        stored = json.loads(cloud.oss.objects[names.stored_objects_key("c1")])
        stored["node_pools"][0]["spec"]["strategy"] = {"type": "OnDelete"}
        cloud.oss.objects[names.stored_objects_key("c1")] = json.dumps(stored).encode()
    else:
        machines = cloud.machines.machines
        machines["i-w2"] = replace(
            machines["i-w2"], charge_type="PrePaid", expires=datetime(2099, 1, 1, tzinfo=UTC)
        )
    planned = plan({"kubernetes.kubelet.maxPods": 50})
    assert [pool.name for pool in planned.pools] == ["rolling"]
    assert planned.notes[-1] == "outdated machines stay in these node pools (see `wdrip status`): plain (1)"


def test_a_setting_replaces_no_machine(plan: Plan) -> None:
    planned = plan({"backup.keep": 9})
    assert (planned.config.backup.keep, planned.stages, planned.masters, planned.pools) == (9, [], [], [])


def test_a_master_of_another_spec_is_replaced_although_the_file_is_the_same(
    cloud: ScriptedCloud, plan: Plan
) -> None:
    assert plan({}).is_empty
    cloud.machines.tag_instances(["i-c"], {names.TAG_SPEC: "left-by-a-stopped-change"})
    assert plan({}).masters == ["i-c"]


def test_only_an_upgrade_replaces_a_worker_node_that_a_stopped_rollback_has_left(cloud, plan):
    assert plan(kubernetes="1.36.8").is_empty
    cloud.machines.tag_instances(["i-w2"], {names.TAG_SPEC: "of-another-version"})
    assert plan({}).is_empty
    assert [(pool.name, pool.machines) for pool in plan(kubernetes="1.36.8").pools] == [("plain", 1)]


@pytest.mark.parametrize(("family", "desired"), [(FAMILY, []), ("another", ["aliyun_3_newer.vhd"])])
def test_a_familys_newer_image_replaces_only_an_image_of_another_family(
    cloud: ScriptedCloud, plan: Plan, family: str, desired: list[str]
) -> None:
    newest = Image("aliyun_3_newer.vhd", "", "Available", 20, FAMILY)
    cloud.machines.images |= {
        NEW_IMAGE: Image(NEW_IMAGE, "", "Available", 20, family),
        FAMILY: newest,
        newest.image_id: newest,
    }
    planned = plan({"iaas.image": FAMILY})
    assert [difference.desired for difference in planned.differences] == desired
    assert any(newest.image_id in note for note in planned.notes) == (not desired)


@pytest.mark.parametrize(
    ("edits", "field"),
    [
        ({"iaas.image": FAMILY}, "iaas.image"),
        ({"iaas.instance": "ecs.none.large"}, "iaas.instance"),
        ({"iaas.image": "centos_7_9_x64_20G_alibase_20210623.vhd"}, "iaas.image"),
        ({"kubernetes.kubelet.maxPodz": 5}, "kubernetes.kubelet.maxPodz"),
        ({"addons.metricsServer": True}, "addons.metricsServer"),
        ({"backup.copyTo.bucket": "wdrip-index"}, "backup.copyTo.bucket"),
        ({"addons.manifests": ["x" * 40_000]}, "config"),
    ],
)
def test_what_a_create_would_refuse_is_refused(plan: Plan, edits: dict[str, Any], field: str) -> None:
    with pytest.raises(InvalidInput) as refusal:
        plan(edits)
    assert refusal.value.field == field


def test_a_plan_that_shortens_retention_names_the_backups_that_go(cloud: ScriptedCloud, plan: Plan) -> None:
    store, edits = BackupStore(cloud.bucket(""), "c1"), {"backup.tiers": {"hourly": 0, "daily": 5}}
    for day in range(1, 7):
        store.write_entry(entry(f"2025120{day}-1000", name="c1", cluster_uid="uid-1"))
    planned = plan(edits)
    assert "the next backup deletes 1 of the 6 backups: 20251201-1000" in planned.warnings

    store.write_entry(entry("20251207-1000", name="c1", cluster_uid="uid-1"))
    assert plan(edits).premises == planned.premises, "a scheduled backup must not void the approval"


def test_stored_mistakes_stop_no_upgrade_and_no_change_but_new_ones_do(
    cloud: ScriptedCloud, plan: Plan
) -> None:
    stored = {"sans": ["10.0.0.256"], "iaas.workerCount": 5}
    key, record = names.cluster_key("c1"), cluster()
    del cloud.oss.objects[key]
    add_to_index(
        cloud, record.model_copy(update={"config": with_fields(record.config, file(stored), *stored)})
    )
    assert plan(kubernetes="1.37").stages
    assert plan(stored | {"sans": ["a.example", "10.0.0.256"]}).stages
    assert plan(stored | {"iaas.disk.size": 200}).stages
    assert plan(safe_defaults=True).stages
    for field, value in {"sans": ["10.0.0.257"], "iaas.workerCount": 6}.items():
        with pytest.raises(InvalidInput, match=f"^{field}: "):
            plan(stored | {field: value})
