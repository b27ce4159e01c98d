"""`wdrip recover NAME -f NAME` recovers a deleted cluster of that name, with its deltas."""

import pytest

from activities.recovery.last_recovery import remember_recovery
from activities.runtime.stage_activity import StageCall
from starters.view.offers import describe_plan
from tests.activities.recovery.edits import after, record_edits
from tests.activities.recovery.offers import make_offer, make_offer_with
from tests.activities.recovery.recoveries import NEWEST, OLD, OLDER, secrets_of
from tests.advice.follow import find_option
from wdrip import names
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.backup.index import Quality
from wdrip.models.recovery.plan import Stage

NAME, LATEST = "c1", "20211002-1034"


@pytest.fixture(autouse=True)
def deleted(recovery):
    """A deleted cluster with a snapshot and three deltas. Its successor has other secrets, and a backup."""
    recovery.cloud.oss.provider = recovery.cloud.provider("")
    record_edits(recovery, with_uid(recovery.record, "uid-deleted"))
    recovery.back_up(LATEST, history="a" * 16)
    own = recovery.sealed(secrets_of("the successor"), names.secrets_key(NAME))
    for key in (names.secrets_key(NAME), names.backup_secrets_key(NAME, LATEST)):
        recovery.objects[key] = own


def with_uid(record, uid):
    return record.model_copy(update={"uid": uid})


def summarize(plan):
    return plan.backup.cluster_uid, (plan.point or plan.backup).revision, plan.doubts


@pytest.mark.parametrize(("options", "revision"), [((), 103), (("--at", after(15).isoformat()), 101)])
def test_the_newest_state_or_any_time_of_the_deleted_cluster_is_offered(recovery, options, revision):
    plan = make_offer_with(recovery, "-f", NAME, *options)
    assert summarize(plan) == ("uid-deleted", revision, ())
    assert (plan.earlier, plan.in_place, plan.fallbacks) == (True, False, ())
    assert Stage.BACK_UP_TARGET in plan.steps, "the current state is not lost"


def test_without_from_the_new_clusters_own_backup_is_offered(recovery):
    assert summarize(make_offer(recovery)) == (recovery.record.uid, 100, ())


def test_a_time_after_the_deletion_is_rejected_with_the_last_one(recovery):
    with pytest.raises(InvalidInput, match="the nearest recoverable time is 2021-10-02T10:14:30Z"):
        make_offer(recovery, NAME, at=after(3600))


def test_of_several_earlier_clusters_the_last_is_meant_and_a_time_selects_another(recovery):
    recovery.back_up(NEWEST, of=with_uid(recovery.record, "uid-between"))
    plan = make_offer(recovery, NAME)
    assert summarize(plan) == ("uid-between", 100, ())
    assert f"backups up to {OLDER} are of a still earlier {NAME}" in describe_plan(plan)

    option = find_option(plan.refused[-1], "--at", after(25).isoformat())

    assert summarize(make_offer_with(recovery, "-f", NAME, *option)) == ("uid-deleted", 102, ())


@pytest.mark.parametrize("source", [NAME, OLD])
def test_a_bad_backup_is_never_replaced_with_that_of_a_still_earlier_cluster(recovery, source):
    cluster = recovery.old if source == OLD else recovery.record
    recovery.back_up(OLDER, of=with_uid(cluster, "uid-deleted"))
    recovery.back_up(NEWEST, Quality.BAD, of=with_uid(cluster, "uid-between"))
    with pytest.raises(PermanentError, match=f"no backup of {source} can be used"):
        make_offer(recovery, source)


def test_a_cluster_that_was_already_recovered_is_not_put_back_without_a_question(recovery):
    plan = make_offer(recovery, NAME)
    remember_recovery(recovery.cloud.oss, StageCall(recovery.record, plan, "first", None))
    assert "already recovered from that cluster" in make_offer(recovery, NAME).doubts[0]


def test_a_loss_right_after_that_recovery_gets_the_deleted_clusters_state_again(recovery):
    plan = make_offer(recovery, NAME)
    remember_recovery(recovery.cloud.oss, StageCall(recovery.record, plan, "first", None))
    assert summarize(make_offer(recovery)) == ("uid-deleted", 103, ())
