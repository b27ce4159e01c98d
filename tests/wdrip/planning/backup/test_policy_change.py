"""Which changes of the backup policy shorten retention, and what becomes of a stored policy."""

import json

import pytest

from tests.wdrip.planning.change.clusters import NOW, cluster
from wdrip.models.change_state.template import Template
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.backup_policy import BackupPolicy, BackupTiers
from wdrip.planning.backup.policy_change import shortens_retention
from wdrip.planning.recovery.settings import list_differences, merge_settings

DAILY_FOR_A_YEAR = {"intervalSeconds": 86_400, "keep": 365}


@pytest.mark.parametrize(
    ("old", "change", "shortens"),
    [
        ({}, {"keep": 3}, True),
        ({}, {"tiers": {"hourly": 0}}, True),
        ({}, {"tiers": {"daily": 7, "weekly": 12}}, True),
        ({"continuous": True}, {"recoveryWindowSeconds": 3600}, True),
        (DAILY_FOR_A_YEAR, {"intervalSeconds": 600}, True),
        (DAILY_FOR_A_YEAR, {"cron": "0 * * * *"}, True),
        (DAILY_FOR_A_YEAR, {"cron": "0 3 * * *"}, False),
        ({}, {"intervalSeconds": 60}, False),
        ({}, {"recoveryWindowSeconds": 3600}, False),
        ({}, {"keep": 10**30, "tiers": {"weekly": 12}}, False),
    ],
)
def test_a_change_shortens_retention(old, change, shortens):
    before = BackupPolicy.model_validate(old)
    assert shortens_retention(before, before.updated_with(BackupPolicy(**change)), NOW) is shortens


@pytest.mark.parametrize(
    ("stored", "read"), [((0, 0, 0), (24, 30, 0)), ((0, 7, 0), (24, 7, 0)), ((6, 0, 4), (6, 30, 4))]
)
def test_the_tiers_that_an_earlier_version_left_at_zero_get_the_defaults(stored, read):
    document = cluster().model_dump(mode="json", exclude={"format"})
    document["config"]["backup"]["tiers"] = dict(zip(BackupTiers.model_fields, stored, strict=True))
    tiers = ClusterRecord.model_validate_json(json.dumps(document)).config.backup.tiers
    assert (tiers.hourly, tiers.daily, tiers.weekly) == read


def test_tiers_that_a_user_has_turned_off_stay_off():
    record = cluster(edits={"backup.tiers": {"hourly": 0, "daily": 0, "weekly": 0}})
    tiers = ClusterRecord.model_validate_json(record.model_dump_json()).config.backup.tiers
    assert (tiers.hourly, tiers.daily, tiers.weekly) == (0, 0, 0)


def test_a_rollback_does_not_bring_back_an_earlier_policy():
    now = cluster(edits={"backup.keep": 9})
    assert now.with_template(Template(config=cluster().config)).config.backup.keep == 9


def test_a_recovery_keeps_the_targets_policy_and_shows_how_the_sources_differs():
    target = cluster(edits={"backup.keep": 9})
    source = cluster(edits={"backup.copyTo.bucket": "my-copies"}).model_copy(update={"uid": "other"})
    settings = merge_settings(target, source, encrypted=False, packages=())

    assert settings.applied_to(target).config.backup == target.config.backup
    differences = list_differences(target, source, settings, encrypted=False)
    shown = {row.setting: (row.at_backup, row.now, row.from_backup) for row in differences}
    assert shown["backup.keep"] == ("4", "9", False)
    assert shown["backup.copyTo.bucket"] == ("my-copies", "not set", False)
