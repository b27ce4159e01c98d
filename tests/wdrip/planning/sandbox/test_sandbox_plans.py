"""Which backup a sandbox opens, when a full drill is due, and which failed lists count against a backup."""

from datetime import timedelta

import pytest

from tests.wdrip.backup_entries import CLUSTER, UID, entry, moment
from wdrip.errors import InvalidInput
from wdrip.models.backup.index import BackupIndex, Quality
from wdrip.models.config.backup_policy import BackupPolicy
from wdrip.models.sandbox.drill import FullDrillResult, FullDrills
from wdrip.planning.sandbox.backups import choose_backup, describe_unreadable, is_full_drill_due

OTHERS, BAD, GOOD = "20211002-1034", "20211002-1024", "20211002-1014"
INDEX = BackupIndex.of([entry(OTHERS, cluster_uid="earlier"), entry(BAD, Quality.BAD), entry(GOOD)])
NOW = moment(OTHERS)
WEEKLY = BackupPolicy(fullDrillEverySeconds=7 * 86_400)


@pytest.mark.parametrize(
    ("uid", "date", "chosen"), [(UID, "", GOOD), ("", "", OTHERS), (UID, OTHERS, OTHERS)]
)
def test_the_newest_good_backup_of_this_cluster_is_the_default(uid, date, chosen):
    assert choose_backup(INDEX, CLUSTER, uid, date).date == chosen


@pytest.mark.parametrize(
    ("uid", "date", "message"),
    [
        (UID, BAD, f"is bad: it does not restore; the next good backup is {GOOD}"),
        (UID, "20200101-0000", "has no backup 20200101-0000"),
        ("new", "", "has no good backup"),
    ],
)
def test_a_backup_that_cannot_be_opened_is_rejected(uid, date, message):
    with pytest.raises(InvalidInput, match=message):
        choose_backup(INDEX, CLUSTER, uid, date)


def drills(hours_ago, ok=True, verdict_hours_ago=None):
    finished = NOW - timedelta(hours=verdict_hours_ago or hours_ago)
    result = FullDrillResult(date=GOOD, finished_at=finished, ok=ok)
    return FullDrills(cluster_uid=UID, last_started=NOW - timedelta(hours=hours_ago), result=result)


@pytest.mark.parametrize(
    ("policy", "latest", "due"),
    [
        (BackupPolicy(), None, False),
        (WEEKLY, None, True),
        (WEEKLY, drills(167), False),
        (WEEKLY, drills(168), True),
        (WEEKLY, drills(5, ok=False), False),
        (WEEKLY, drills(6, ok=False), True),
        (WEEKLY, drills(5, verdict_hours_ago=200), False),
        (WEEKLY, drills(6, verdict_hours_ago=200), True),
        (WEEKLY, drills(-1), True),
    ],
)
def test_a_full_drill_is_due_by_policy_and_sooner_after_one_that_did_not_pass(policy, latest, due):
    assert is_full_drill_due(policy, latest, NOW) is due


def test_only_a_missing_conversion_webhook_excuses_a_failed_list():
    webhook = {"widgets.example.com": "conversion webhook for example.com/v1, Kind=Widget failed"}
    assert describe_unreadable(webhook) == ""
    assert describe_unreadable(webhook | {"secrets": "no matching prefix"}) == (
        "secrets cannot be listed: no matching prefix"
    )
