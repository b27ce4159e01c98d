"""Which clusters enforce NetworkPolicies and keep pods from the metadata service, and how that changes."""

import json
from typing import Any

import pytest

from tests.wdrip.planning.change.clusters import V36, apply, carry_out, cluster, file, kinds, package
from wdrip.errors import InvalidInput
from wdrip.models.change_state.change import UPDATE_ADDONS, Change
from wdrip.models.cluster.digests import DesiredSpecs
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.optional_addon import NETWORK_POLICY, list_addon_packages
from wdrip.models.package import POLICY_IMAGE, PackageEntry
from wdrip.planning.change.addons import list_switched_addons
from wdrip.planning.change.differences import with_safe_defaults
from wdrip.planning.create.safe_defaults import describe_obstacles, list_available
from wdrip.planning.recovery.plan import recovered_network
from wdrip.planning.recovery.settings import merge_settings
from wdrip.planning.recovery.versions import plan_settings

CURRENT = V36.model_copy(update={"has_policy_image": True})
BOTH = {"addons.networkPolicy": True, "network.blockMetadata": True}


@pytest.mark.parametrize(
    ("edits", "software", "expected", "note"),
    [
        ({}, CURRENT, (True, True), ""),
        ({"addons.networkPolicy": False}, CURRENT, (False, True), ""),
        ({"network.blockMetadata": False}, CURRENT, (True, False), ""),
        ({"network.plugin": "none"}, CURRENT, (None, None), ""),
        ({}, V36, (None, True), "run `wdrip build --kubernetes 1.36.8 --upload`"),
        ({}, package("1.20.2", "3.4.23"), (None, True), "needs Kubernetes 1.34 or newer"),
    ],
)
def test_a_new_cluster_gets_what_it_can_have_and_a_note_on_the_rest(
    edits: dict[str, Any], software: PackageEntry, expected: tuple, note: str
) -> None:
    config = with_safe_defaults(file(edits), software, is_new=True)
    assert (config.addons.network_policy, config.network.block_metadata) == expected
    assert [note in found for found in describe_obstacles(config, software)] == ([True] if note else [])
    assert list_addon_packages(config.addons, software) == []


def test_a_request_with_an_older_package_uses_the_separate_one() -> None:
    assert list_addon_packages(file(BOTH).addons, V36) == [NETWORK_POLICY.package]


def test_a_record_of_an_earlier_release_lacks_both_and_its_file_adds_neither() -> None:
    stored = json.loads(cluster().model_dump_json())
    del stored["format"]
    stored["config"]["addons"]["networkPolicy"] = False
    old = ClusterRecord.model_validate(stored)
    assert {default.key for default in list_available(old.config, CURRENT)} >= BOTH.keys()
    assert apply(old).is_empty


def test_both_are_added_without_a_new_machine_and_with_a_warning() -> None:
    old = cluster()
    plan = apply(old, BOTH)
    assert kinds(plan) == "ConfigureMachines UpdateAddons"
    assert ["RAM roles" in warning for warning in plan.warnings] == [True]
    after = carry_out(old, plan)
    assert DesiredSpecs.of(after) == DesiredSpecs.of(old)
    assert after.config.addons.network_policy and after.config.network.block_metadata
    assert after.addon_packages == []
    assert apply(after).is_empty
    assert apply(after, {"network.blockMetadata": False}).warnings == []


def test_another_pod_network_cannot_be_asked_to_block_the_metadata_service() -> None:
    with pytest.raises(InvalidInput, match=r"network\.blockMetadata: needs wdrip's pod network"):
        file({"network.plugin": "none", "network.blockMetadata": True})


def test_a_backup_does_not_open_the_metadata_service_again() -> None:
    assert recovered_network(cluster(edits=BOTH), cluster()).block_metadata
    assert not recovered_network(
        cluster(edits=BOTH), cluster(edits={"network.plugin": "none"})
    ).block_metadata


@pytest.mark.parametrize(
    ("separate", "target", "in_bucket", "enforces"),
    [
        ([], CURRENT, [], True),
        ([], V36, [POLICY_IMAGE], True),
        ([], V36, [NETWORK_POLICY.package], None),
        ([NETWORK_POLICY.package], V36, [NETWORK_POLICY.package], True),
        ([NETWORK_POLICY.package], CURRENT, [], None),
    ],
)
def test_a_recovery_enforces_policies_if_the_restored_daemon_set_can_get_its_image(
    separate: list[str], target: PackageEntry, in_bucket: list[str], enforces: bool | None
) -> None:
    source = cluster(edits=BOTH).model_copy(update={"addon_packages": separate})
    settings = merge_settings(cluster(target), source, encrypted=False, packages=in_bucket)
    assert settings.addons.network_policy is enforces
    assert list(settings.addon_packages) == (separate if enforces else [])


@pytest.mark.parametrize("separate", [[], [NETWORK_POLICY.package]])
def test_a_recovery_in_place_installs_the_firewall_that_its_backup_lacks(separate: list[str]) -> None:
    record = cluster(CURRENT, edits=BOTH).model_copy(update={"addon_packages": separate})
    settings = plan_settings(record, record, cluster(CURRENT), has_key=False, packages=[])
    assert settings.applied_to(record) == record
    assert settings.follow_up == (UPDATE_ADDONS,)
    change = Change.model_construct(stages=[UPDATE_ADDONS], origin=settings.written)
    assert list_switched_addons(record.model_copy(update={"change": change})) == ([NETWORK_POLICY], [])
    assert plan_settings(record, record, record, has_key=False, packages=[]).follow_up == ()


def test_the_backup_of_another_cluster_does_not_begin_to_enforce_its_policies() -> None:
    record, source = cluster(CURRENT, edits=BOTH), cluster().model_copy(update={"uid": "other"})
    settings = plan_settings(record, record, source, has_key=False, packages=[])
    assert (settings.addons.network_policy, settings.follow_up) == (None, ())
