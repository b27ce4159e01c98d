"""A cluster that is lost again before its next backup gets the state that its last recovery produced."""

import pytest

from activities.recovery.last_recovery import forget_recovery, remember_recovery
from activities.runtime.stage_activity import StageCall
from tests.activities.recovery.edits import after, record_edits
from tests.activities.recovery.offers import make_offer, make_offer_with
from tests.activities.recovery.recoveries import NEWEST, OLD, OLDER
from tests.advice.follow import find_option
from tests.deltas import HISTORY
from wdrip import names
from wdrip.errors import PermanentError
from wdrip.models.backup.index import Quality
from wdrip.models.base.text import truncate
from wdrip.models.config.quorum_loss import QuorumLossPolicy
from wdrip.models.reconcile.decision import QuorumLost, Wait
from wdrip.models.recovery.plan import Stage
from wdrip.planning.recovery.approval import decide_auto_approval

LATER = "20211002-1034"


@pytest.fixture(autouse=True)
def damaged(recovery):
    """Three edits follow the older backup. The last ones are the damage, which the newest backup has too."""
    recovery.cloud.oss.provider = recovery.cloud.provider("")
    record_edits(recovery, recovery.record)
    recovery.back_up(NEWEST, history=HISTORY, revision=103, uploaded_at=after(600))


def recover(recovery, attempt="first", source="", **choice):
    stage = StageCall(recovery.record, make_offer(recovery, source, **choice), attempt, None)
    for _ in range(2):
        remember_recovery(recovery.cloud.oss, stage)
    return stage


def offered(recovery, **options):
    plan = make_offer(recovery, **options)
    return plan.backup.date, (plan.point or plan.backup).revision


@pytest.mark.parametrize(("choice", "revision"), [({"at": after(15)}, 101), ({"date": OLDER}, 100)])
def test_the_damage_that_a_recovery_has_undone_is_not_offered_again(recovery, choice, revision):
    recover(recovery, **choice)
    assert offered(recovery, only_while_lost=True) == (OLDER, revision)
    assert "the last recovery" in make_offer(recovery).refused[0]
    assert make_offer(recovery).doubts == ()
    assert offered(recovery, date=NEWEST) == (NEWEST, 103)


def test_only_a_good_backup_after_the_recovery_takes_its_place(recovery):
    recover(recovery, at=after(15))
    recovery.back_up(LATER, Quality.BAD, revision=5000)
    assert offered(recovery) == (OLDER, 101)
    assert LATER in make_offer(recovery).doubts[0]
    recovery.back_up(LATER, revision=5000)
    assert offered(recovery) == (LATER, 5000)


def test_a_recovery_that_is_rolled_back_does_not_count(recovery):
    first = recover(recovery, at=after(15))
    forget_recovery(recovery.cloud.oss, recover(recovery, "second", at=after(25)))
    assert offered(recovery) == (OLDER, 101)
    forget_recovery(recovery.cloud.oss, first)
    assert offered(recovery) == (NEWEST, 103)


def test_the_damage_is_not_offered_if_the_restored_state_is_lost(recovery):
    recover(recovery, at=after(15))
    recovery.back_up(OLDER, Quality.BAD)
    with pytest.raises(PermanentError, match="cannot be restored again"):
        make_offer(recovery)


def test_the_advice_to_restore_a_backup_from_before_the_recovery_says_that_the_damage_can_return(recovery):
    recover(recovery, at=after(15))
    recovery.back_up(OLDER, Quality.BAD)
    with pytest.raises(PermanentError) as failure:
        make_offer(recovery)
    # As much as the activity's failure keeps.
    message = truncate(str(failure.value))

    plan = make_offer_with(recovery, *find_option(message, "--backup", NEWEST))

    assert (plan.backup.date, plan.backup.revision) == (NEWEST, 103)
    assert "can bring back what the recovery undid" in message


def test_another_clusters_backup_is_offered_again_but_needs_a_users_approval(recovery):
    record_edits(recovery, recovery.old)
    recover(recovery, source=OLD, at=after(25))

    plan = make_offer(recovery, only_while_lost=True)

    assert (plan.source, plan.point.revision) == (OLD, 102)
    assert Stage.BACK_UP_TARGET not in plan.steps
    policy, lost = (
        QuorumLossPolicy(act_after_seconds=300),
        QuorumLost(reason="no member is left", evidence=()),
    )
    assert isinstance(decide_auto_approval(policy, lost, after(0), plan, after(3600)), Wait)


def test_a_replay_that_failed_before_the_last_recovery_does_not_shorten_the_next(recovery):
    recovery.objects[names.backup_replay_failure_key("c1", OLDER)] = b"the replay has failed"
    recover(recovery, at=after(15))
    assert offered(recovery) == (OLDER, 101)
