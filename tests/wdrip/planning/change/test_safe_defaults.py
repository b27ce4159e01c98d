"""A new cluster gets the safe defaults, and an old one only on request."""

from typing import Any

import pytest

from tests.wdrip.planning.change.clusters import PACKAGES, V36, apply, carry_out, cluster, file, kinds
from wdrip.errors import InvalidInput
from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.api.stored_objects import StoredObject
from wdrip.models.change.plan import ChangePlan, ChangeRequest
from wdrip.models.change_state.change import StageKind
from wdrip.models.cluster.digests import DesiredSpecs, master_digest, worker_tag
from wdrip.models.cluster.record import ClusterRecord
from wdrip.nodes.api_server import AUDIT_POLICY_FILE, api_server_arguments, api_server_files
from wdrip.planning.change.differences import with_safe_defaults
from wdrip.planning.change.plan import plan_request
from wdrip.planning.create.safe_defaults import (
    describe_plain_disks,
    describe_plain_pool_disks,
    list_available,
)

KEYS = [
    "kubernetes.encryptSecrets",
    "iaas.encryptDisks",
    "kubernetes.auditLog",
    "kubernetes.reserveResources",
]
POLICY = {"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": [{"level": "Request"}]}
DISK = {"size": "80G", "type": "cloud_essd"}


def created(edits: dict[str, Any] | None = None) -> ClusterRecord:
    record = cluster(edits=edits)
    return record.model_copy(update={"config": with_safe_defaults(record.config, V36, is_new=True)})


def lacks(record: ClusterRecord) -> list[str]:
    return [default.key for default in list_available(record.config, V36) if default.key in KEYS]


def add_defaults(record: ClusterRecord) -> ChangePlan:
    request = ChangeRequest(config=with_safe_defaults(record.config, V36))
    return plan_request(record, request, PACKAGES, "nearest")


def test_a_new_cluster_lacks_nothing_and_its_file_changes_nothing() -> None:
    record = created()
    assert lacks(record) == []
    assert record.config.kubernetes.encrypt_secrets and record.config.kubernetes.reserve_resources
    assert record.config.iaas.system_disk().encrypted
    assert apply(record).is_empty
    assert add_defaults(record).is_empty


def test_the_default_audit_log_is_bounded_and_has_no_bodies() -> None:
    kubernetes = created().config.kubernetes
    arguments = api_server_arguments(kubernetes)
    assert (arguments["audit-log-maxbackup"], arguments["audit-log-maxsize"]) == ("10", "100")
    assert api_server_files(kubernetes)[AUDIT_POLICY_FILE].endswith(
        '{"level":"Metadata"}],"omitStages":["RequestReceived"]}'
    )
    assert {rule.level for rule in kubernetes.effective_audit_policy.rules} == {"None", "Metadata"}


@pytest.mark.parametrize("key", KEYS)
def test_a_key_turns_off_only_its_own_default(key: str) -> None:
    record = created({key: False})
    config = record.config
    states = (
        config.kubernetes.encrypt_secrets,
        config.iaas.system_disk().encrypted,
        "audit-log-path" in api_server_arguments(config.kubernetes),
        config.kubernetes.reserve_resources,
    )
    assert states == tuple(other != key for other in KEYS)
    assert lacks(record) == []
    assert apply(record).is_empty


def test_an_old_cluster_stays_as_it_is_until_one_change_adds_everything() -> None:
    old = cluster()
    assert lacks(old) == KEYS
    assert apply(old).is_empty

    plan = add_defaults(old)

    assert kinds(plan).startswith(
        "ConfigureMachines BackUp WriteConfig RollMasters WriteConfig RollMasters RollPools"
    )
    assert kinds(plan).endswith("RewriteSecrets")
    assert master_digest(carry_out(old, plan)) == master_digest(created())
    assert apply(carry_out(old, plan)).is_empty


@pytest.mark.parametrize("stage", [StageKind.ROLL_MASTERS, StageKind.ROLL_POOLS, StageKind.REWRITE_SECRETS])
def test_the_same_request_completes_a_change_that_has_stopped(stage: StageKind) -> None:
    stopped = carry_out(cluster(), add_defaults(cluster()), stop_at=stage)
    plan = add_defaults(stopped)
    assert kinds(plan).endswith("RewriteSecrets")
    assert lacks(carry_out(stopped, plan)) == []


@pytest.mark.parametrize("key", KEYS)
def test_an_old_cluster_declines_a_default_without_a_new_machine(key: str) -> None:
    old = cluster()
    plan = apply(old, {key: False})
    after = carry_out(old, plan)
    assert plan.stages == []
    assert DesiredSpecs.of(after) == DesiredSpecs.of(old)
    assert lacks(after) == [other for other in KEYS if other != key]


def test_own_settings_that_give_the_same_protection_leave_nothing_lacking() -> None:
    reserved = {"kubeReserved": {"cpu": "1", "memory": "1Gi"}}
    assert (
        lacks(cluster(edits={"kubernetes.auditPolicy": POLICY, "kubernetes.kubelet": reserved})) == KEYS[:2]
    )


def test_an_audit_policy_replaces_the_default_one_and_contradicts_no_log() -> None:
    own = {"kubernetes.auditPolicy": POLICY}
    assert created(own).config.kubernetes.effective_audit_policy.rules[0].level == "Request"
    with pytest.raises(InvalidInput, match="auditLog: is false, but an audit policy is set"):
        file({**own, "kubernetes.auditLog": False})

    silent = created({"kubernetes.auditLog": False})
    assert carry_out(silent, apply(silent, own)).config.kubernetes.effective_audit_policy
    old = cluster(edits=own)
    plan = apply(old, {"kubernetes.auditLog": False})
    assert plan.config is None
    assert carry_out(old, plan).config.kubernetes.effective_audit_policy is None


def test_a_disk_stays_encrypted_if_the_file_drops_its_key() -> None:
    assert apply(cluster(edits={"iaas.disk.encrypted": True})).is_empty


def test_writing_down_a_disks_encryption_replaces_nothing_and_brings_no_other_change_early() -> None:
    assert apply(created(), {"iaas.disk.encrypted": True}).stages == []
    assert "RollMasters" in kinds(apply(created(), {"iaas.disk.encrypted": False}))
    plan = apply(created(), {"iaas.disk": {**DISK, "encrypted": True}})
    assert (plan.config.iaas.disk.encrypted, plan.config.iaas.disk.size) == (True, "40G")


def test_encrypting_the_disks_outdates_a_pool_with_its_own_disk() -> None:
    old, pool = cluster(), NodePoolSpec.read({"infra": {"desiredCapacity": 1, "disk": DISK}})
    new = carry_out(old, apply(old, {"iaas.encryptDisks": True}))
    assert DesiredSpecs.of(new).is_behind_cluster(worker_tag(old, pool), pool)


def test_a_pool_that_says_not_encrypted_does_not_count_as_edited() -> None:
    def dump(disk: dict[str, Any]) -> str:
        infra = {"desiredCapacity": 1, "disk": disk, "dataDisks": [{**disk, "mountPath": "/mnt/a"}]}
        return NodePoolSpec.read({"infra": infra}).dump_for_digest()

    assert dump({**DISK, "encrypted": False}) == dump(DISK) != dump({**DISK, "encrypted": True})


@pytest.mark.parametrize(
    ("edits", "words"),
    [
        ({"iaas.disk.type": "cloud_efficiency"}, "iaas.disk.type is cloud_efficiency"),
        ({"iaas.region": "cn-hongkong", "iaas.zoneid": "cn-hongkong-d"}, "in cn-hongkong-d"),
    ],
)
def test_a_system_disk_that_cannot_be_encrypted_is_named(edits: dict[str, Any], words: str) -> None:
    config = created(edits).config
    assert not config.iaas.system_disk(zone=config.iaas.zoneid).encrypted
    assert config.iaas.data_disk(config.iaas.disk).encrypted
    [note] = describe_plain_disks(config)
    assert words in note
    assert list(describe_plain_disks(created().config)) == []


def test_a_pool_whose_own_disk_cannot_be_encrypted_is_named() -> None:
    ssd = DISK | {"type": "cloud_ssd"}
    disks = {"plain": ssd, "essd": DISK, "declined": ssd | {"encrypted": False}, "invalid": {"size": "x"}}
    pools = [
        StoredObject(name=name, spec={"infra": {"desiredCapacity": 1, "cpu": 4, "memory": 8, "disk": disk}})
        for name, disk in disks.items()
    ]
    [note] = describe_plain_pool_disks(created().config, pools)
    assert "pool plain are not encrypted" in note
    assert list(describe_plain_pool_disks(cluster().config, pools)) == []
