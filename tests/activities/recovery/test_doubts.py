"""A plan says why it is not the state that was asked for, and has no doubt after an ordinary loss."""

import json

import pytest

from tests.activities.recovery.edits import after, record_edits
from tests.activities.recovery.offers import UNHEALTHY_REPORT, make_offer, make_offer_with
from tests.activities.recovery.recoveries import NEWEST, OLD, OLDER
from tests.activities.scripted import pool_item
from tests.deltas import HISTORY
from wdrip import names
from wdrip.clients.errors import ThrottledError
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.backup.index import Quality

UNUSABLE = f"backup {NEWEST} has a newer state, but it cannot be used"
FAILURE = "the upload has timed out"


@pytest.fixture(autouse=True)
def _provider(recovery):
    recovery.cloud.oss.provider = recovery.cloud.provider("")


@pytest.mark.parametrize(
    "defect",
    [
        {"quality": Quality.BAD},
        {"quality": Quality.UNVERIFIED},
        {"size": 1},
        {"key_id": "another"},
        {"kubernetes_version": "v1.99.0"},
    ],
    ids=lambda defect: str(*defect.values()),
)
@pytest.mark.parametrize("source", ["", OLD])
def test_a_newer_backup_that_cannot_be_used_is_a_doubt_unless_the_older_one_was_named(
    recovery, defect, source
):
    cluster = recovery.old if source else recovery.record
    recovery.back_up(OLDER, of=cluster)
    recovery.back_up(NEWEST, of=cluster, **defect)
    assert make_offer(recovery, source).doubts == (UNUSABLE,)
    assert make_offer(recovery, source, date=OLDER).doubts == ()


def test_a_newer_backup_that_is_not_understood_is_a_doubt(recovery):
    recovery.back_up(OLDER)
    recovery.back_up(NEWEST)
    recovery.objects[names.backup_entry_key("c1", NEWEST)] = json.dumps({"date": NEWEST}).encode()
    recovery.store("c1").rewrite_index()
    assert make_offer(recovery).doubts == (UNUSABLE,)


@pytest.mark.parametrize(
    ("history", "revision", "doubts"),
    [(HISTORY, 103, ()), (HISTORY, 104, (UNUSABLE,)), ("f" * 16, 102, (UNUSABLE,))],
)
def test_a_bad_snapshot_is_no_doubt_if_the_deltas_reach_its_state(recovery, history, revision, doubts):
    record_edits(recovery, recovery.record)
    recovery.back_up(NEWEST, Quality.BAD, history=history, revision=revision, uploaded_at=after(600))
    plan = make_offer(recovery)
    assert (plan.backup.date, plan.point.revision, plan.doubts) == (OLDER, 103, doubts)
    assert make_offer(recovery, at=after(15)).doubts == ()


def test_a_gap_in_the_deltas_is_a_doubt(recovery):
    del recovery.objects[record_edits(recovery, recovery.record)[1]]
    (doubt,) = make_offer(recovery).doubts
    assert "the delta that follows revision 101 is missing" in doubt


@pytest.mark.parametrize("choice", ["now", "backup"])
def test_the_backups_sizes_are_a_doubt_if_they_come_with_a_withdrawn_consent_to_lose_data(recovery, choice):
    recovery.back_up()
    for key, consents in (
        (names.backup_objects_key("c1", NEWEST), True),
        (names.stored_objects_key("c1"), False),
    ):
        master_set = {"metadata": {"name": "masterset"}, "spec": {"replicas": 1}}
        pools = [pool_item("p", drain={"deleteLocalVolumes": consents})]
        stored = StoredObjects.of(recovery.record.uid, recovery.record.updated, master_set, pools)
        recovery.objects[key] = stored.model_dump_json().encode()
    doubts = " ".join(make_offer_with(recovery, "--sizes", choice).doubts)
    assert ("deleteLocalVolumes on again for node pool p" in doubts) is (choice == "backup")


# --- the backup before the offer has failed -------------------------------------------------------


def lose_quorum(recovery, revision):
    """Leave one master, whose etcd member has this revision."""
    recovery.add("i-m1", names.ROLE_MASTER)
    recovery.cloud.api.down = 99
    recovery.cloud.machines.report = UNHEALTHY_REPORT.replace('"revision": 5', f'"revision": {revision}')


def test_lost_masters_are_no_doubt(recovery):
    record_edits(recovery, recovery.record)
    recovery.cloud.api.down = 99
    assert make_offer(recovery, backup_failure=FAILURE).doubts == ()


@pytest.mark.parametrize(("revision", "is_doubt"), [(103, False), (104, True)])
def test_a_member_that_was_not_backed_up_is_a_doubt_if_it_has_newer_data(recovery, revision, is_doubt):
    record_edits(recovery, recovery.record)
    lose_quorum(recovery, revision)
    doubt = f"the old masters have newer data, but their backup has failed: {FAILURE}"
    assert make_offer(recovery, backup_failure=FAILURE).doubts == ((doubt,) if is_doubt else ())
    assert make_offer(recovery, backup_failure=FAILURE, date=OLDER).doubts == ()
    assert make_offer(recovery).doubts == ()


def test_a_serving_cluster_that_was_not_backed_up_is_a_doubt_even_if_no_master_answers_commands(recovery):
    recovery.back_up()
    recovery.add("i-m1", names.ROLE_MASTER)
    recovery.cloud.machines.failing = {"list-etcd-members"}
    assert FAILURE in make_offer(recovery, backup_failure=FAILURE).doubts[0]


def test_masters_that_cannot_be_asked_are_a_doubt(recovery, monkeypatch):
    def throttle(*_, **__):
        raise ThrottledError("too many requests")

    recovery.back_up()
    lose_quorum(recovery, 1)
    monkeypatch.setattr("activities.machine.run_command._send_launcher", throttle)
    assert "may have newer data" in make_offer(recovery, backup_failure=FAILURE).doubts[0]
