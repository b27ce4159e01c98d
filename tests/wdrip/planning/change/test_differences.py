"""What differs between a cluster and a file, what that takes, and what is refused."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from pydantic import BaseModel

from starters.view.config import format_config, present_config
from tests.wdrip.planning.change.clusters import (
    NOW,
    PACKAGES,
    apply,
    carry_out,
    cluster,
    file,
    kinds,
    package,
)
from tests.wdrip.planning.change.upgrades import upgrading
from wdrip.errors import InvalidInput
from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.change.plan import ChangeRequest, Effect
from wdrip.models.change.transitions import finish_stage, stop_change
from wdrip.models.change_state.change import StageKind
from wdrip.models.cluster.digests import master_digest, worker_tag
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.cluster import ClusterConfig
from wdrip.planning.change.differences import EFFECTS, FIXED, VERSIONS, with_fields
from wdrip.planning.change.plan import plan_request

K, J, H = "cn-hangzhou-k", "cn-hangzhou-j", "cn-hangzhou-h"
VPC = {"iaas.vpccidr": "192.168.0.0/16", "iaas.vpc": {"id": "vpc-1", "vswitches": {K: "vsw-k"}}}
POLICY = {"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": [{"level": "Metadata"}]}

OTHER_VALUES: dict[str, Any] = {
    "namespace": "other",
    "iaas.workerCount": 3,
    "addons.manifests": ["ccm.yaml"],
    "backup": {"keep": 9},
    "deletionProtection": True,
    "certificatesAfter": "2026-01-01T08:00:00+08:00",
    "quorumLoss": {"actAfterSeconds": 600},
    "maintenanceWindows": [{"schedule": "0 2 * * 6", "duration": "4h", "timeZone": "UTC"}],
    "iaas.zones": [J],
    "apiEndpoint.allowedSources": ["203.0.113.0/24"],
    "runtime.registries": [{"host": "docker.io", "mirrors": ["https://mirror.example.com"]}],
    "network.mode": "nftables",
    "addons.metricsServer": True,
    "addons.networkPolicy": True,
    "network.blockMetadata": True,
    "iaas.instance": "ecs.c6.2xlarge",
    "sans": ["api.example.com"],
    "kubernetes.apiServer": {"extraArgs": {"profiling": "false"}},
    "kubernetes.controllerManager": {"extraArgs": {"v": "2"}},
    "kubernetes.scheduler": {"extraArgs": {"v": ""}},
    "kubernetes.oidc": {"issuerUrl": "https://login.example", "clientId": "k"},
    "kubernetes.auditPolicy": POLICY,
    "kubernetes.auditLog": True,
    "kubernetes.encryptSecrets": True,
    "iaas.encryptDisks": True,
    "iaas.image": "debian_12_1.vhd",
    "iaas.disk": {"size": "80G", "type": "cloud_essd"},
    "iaas.metadataTokens": "required",
    "iaas.etcdDisk": {"size": "20G", "type": "cloud_essd"},
    "iaas.keyPairName": "ops",
    "iaas.securityGroupIds": ["sg-1"],
    "iaas.tags": {"cost.centre": "42"},
    "kubernetes.kubelet": {"evictionHard": {}},
    "kubernetes.reserveResources": True,
    "nodeSetup.all": {"revision": "r1"},
    "nodeSetup.named": {"gpu": {"revision": "r2"}},
    "nodeSetup.timeoutSeconds": 900,
}


def list_uncovered(model: BaseModel, prefix: str = "") -> Iterator[str]:
    for name, field in type(model).model_fields.items():
        path, value = prefix + (field.alias or name), getattr(model, name)
        if path not in (*EFFECTS, *FIXED, *VERSIONS):
            yield from list_uncovered(value, f"{path}.") if isinstance(value, BaseModel) else [path]


def apply_printed(record: ClusterRecord) -> Any:
    printed = ClusterConfig.from_yaml(format_config(present_config(record)))
    request = ChangeRequest.model_validate_json(ChangeRequest(config=printed).model_dump_json())
    return plan_request(record, request, PACKAGES, "nearest")


def test_every_field_of_the_configuration_has_an_effect_or_a_reason() -> None:
    assert list(list_uncovered(file())) == ["kubernetes.kubeadmToken"]
    assert {*OTHER_VALUES, "iaas.vpc"} == set(EFFECTS)


@pytest.mark.parametrize("path", OTHER_VALUES)
def test_a_field_outdates_exactly_the_machines_that_the_plan_replaces(path: str) -> None:
    before, edits, effect = cluster(), {path: OTHER_VALUES[path]}, EFFECTS[path]
    plan = apply(before, edits)
    after = carry_out(before, plan)

    assert {difference.effect for difference in plan.differences} == {effect}
    assert after.config == file(edits)
    assert (master_digest(after) != master_digest(before)) == ("RollMasters" in kinds(plan))
    pool = NodePoolSpec.read({"infra": {"desiredCapacity": 1}, "setup": "gpu"})
    assert (worker_tag(after, pool) != worker_tag(before, pool)) == ("RollPools" in kinds(plan))
    assert bool(plan.stages) == (effect not in (Effect.NOTHING, Effect.SETTING))
    assert apply(after, edits).is_empty
    assert apply_printed(after).is_empty


@pytest.mark.parametrize("path", [path for path, effect in EFFECTS.items() if effect is Effect.SETTING])
@pytest.mark.parametrize("stops", [False, True])
def test_a_running_change_reverts_no_setting(path: str, stops: bool) -> None:
    wanted = file({path: OTHER_VALUES[path]})
    record = upgrading(StageKind.ROLL_MASTERS if stops else StageKind.REHEARSE)
    record = record.model_copy(update={"config": with_fields(record.config, wanted, path)})
    if stops:
        record = stop_change(record, "failed", NOW, record.change.previous)
    while record.stage_kind:
        record = finish_stage(record, NOW)
    assert record.config.kubernetes.version == ("1.36.8" if stops else "1.37.3")
    assert record.config == with_fields(record.config, wanted, path)


def test_all_fields_change_in_one_plan() -> None:
    plan = apply(cluster(), OTHER_VALUES)
    assert kinds(plan) == (
        "UpdateStack ConfigureMachines SwitchProxyMode SettleProxyMode BackUp WriteConfig RollMasters "
        "WriteConfig RollMasters RollPools LoadImages UpdateAddons RewriteSecrets"
    )
    assert carry_out(cluster(), plan).config == file(OTHER_VALUES)


def test_a_difference_names_the_innermost_field_with_both_values() -> None:
    record = cluster(edits={"kubernetes.apiServer.extraArgs": {"v": "2", "profiling": "false"}})
    plan = apply(record, {"kubernetes.apiServer.extraArgs": {"v": "4"}, "iaas.disk.size": "80G"})
    assert [(row.field, row.present, row.desired) for row in plan.differences] == [
        ("iaas.disk.size", "40G", "80G"),
        ("kubernetes.apiServer.extraArgs.v", "2", "4"),
        ("kubernetes.apiServer.extraArgs.profiling", "false", "not set"),
    ]


def test_other_spellings_and_orders_are_no_difference() -> None:
    stored = {"sans": ["a.example", "b.example"], "iaas.zones": [K, J, H], "iaas.disk.size": "40GiB"}
    written = {"sans": ["b.example", "a.example"], "iaas.zones": [H, J], "kubernetes.version": "v1.36.8"}
    assert apply(cluster(edits=stored), written).is_empty


def test_the_guides_cluster_equals_its_file_and_the_printed_one() -> None:
    asked = {
        "kubernetes.version": "1.20.4-aliyun.1",
        "etcd.version": "v3.4.3",
        "runtime": {"name": "docker", "version": "19.03.5"},
    }
    record = cluster(package("1.20.2", "3.4.23", "1.7.36"), asked)
    assert apply(record, asked).is_empty
    assert apply_printed(record).is_empty
    assert present_config(record).kubernetes.version == "1.20.2"


def test_a_new_zone_comes_last_so_that_no_vswitch_moves() -> None:
    record = cluster(edits={"iaas.zones": [J]})
    assert carry_out(record, apply(record, {"iaas.zones": [H, J]})).config.iaas.all_zones == (K, J, H)


def test_an_existing_vpc_gets_a_further_zone_with_its_vswitch() -> None:
    record, vpc = cluster(edits=VPC), {"id": "vpc-1", "vswitches": {K: "vsw-k", J: "vsw-j"}}
    edits = {**VPC, "iaas.vpc": vpc, "iaas.zones": [J]}
    assert kinds(plan := apply(record, edits)) == "UpdateStack"
    assert carry_out(record, plan).config == file(edits)


def test_silence_undoes_neither_the_protection_nor_a_renewal() -> None:
    record = cluster(edits={"deletionProtection": True, "certificatesAfter": "2026-01-01T00:00:00Z"})
    assert apply(record).is_empty
    assert [row.field for row in apply(record, {"deletionProtection": False}).differences] == [
        "deletionProtection"
    ]


@pytest.mark.parametrize(
    ("stored", "edits", "field", "named"),
    [
        ({}, {"clusterid": "c2"}, "clusterid", "for cluster c2, not for c1"),
        ({}, {"iaas.region": "cn-beijing", "iaas.zoneid": "cn-beijing-a"}, "iaas.region", "their region"),
        ({}, {"iaas.zoneid": J}, "iaas.zoneid", "load balancer"),
        ({}, {"iaas.deploymentSet": True}, "iaas.deploymentSet", "from false to true"),
        ({}, {"network.podcidr": "10.0.0.0/16"}, "network.podcidr", "from 172.16.0.0/16 to 10.0.0.0/16"),
        ({}, {"network.domain": "other.local"}, "network.domain", "tokens"),
        ({}, {"registry": "other.example.com"}, "registry", "image names"),
        ({"iaas.zones": [J]}, {}, "iaas.zones", f"cannot remove {J}"),
        ({}, {"iaas.zones": [f"cn-hangzhou-{zone}" for zone in "abcdefgh"]}, "iaas.zones", "room for 8"),
        ({}, VPC, "iaas.vpc", "another VPC"),
        (VPC, {"iaas.vpccidr": "192.168.0.0/16"}, "iaas.vpc", "another VPC"),
        (
            VPC,
            {**VPC, "iaas.vpc": {"id": "vpc-1", "vswitches": {K: "vsw-2"}}},
            f"iaas.vpc.vswitches.{K}",
            "vsw-k",
        ),
        (VPC, {**VPC, "apiEndpoint.public": False}, "apiEndpoint.public", "from true to false"),
    ],
)
def test_what_cannot_change_is_refused_with_the_reason(
    stored: dict[str, Any], edits: dict[str, Any], field: str, named: str
) -> None:
    with pytest.raises(InvalidInput, match=named) as refusal:
        apply(cluster(edits=stored), edits)
    assert refusal.value.field == field


def test_a_setting_of_a_newer_wdrip_is_not_dropped() -> None:
    record = cluster()
    newer = ClusterConfig.model_validate({**record.config.model_dump(), "hibernation": True})
    with pytest.raises(InvalidInput, match=r"hibernation: .* does not know it"):
        apply(record.model_copy(update={"config": newer}))


def test_the_manual_names_every_field_that_can_change() -> None:
    page = (Path(__file__).parents[4] / "docs/reference/changes/changing-a-cluster.md").read_text(
        encoding="utf-8"
    )
    table = page.partition("## What a field takes")[2].partition("\n## ")[0]
    assert [path for path in EFFECTS if f"`{path}`" not in table] == []
