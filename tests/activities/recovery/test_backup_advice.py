"""A recovery that is refused with the advice to use `--backup` is offered with that flag."""

from datetime import timedelta

import pytest

from activities.recovery.identity import RecoveryIdentity
from tests.activities.recovery.backups import STAGED, task_of
from tests.activities.recovery.offers import make_offer, make_offer_with
from tests.activities.recovery.recoveries import NEWEST, OLD, OLDER
from tests.advice.follow import find_option
from tests.wdrip.backup_entries import moment
from wdrip import names
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.backup.index import Quality

OLDEST = "20211002-1004"


@pytest.mark.parametrize("date", [OLDEST, OLDER, NEWEST])
def test_the_snapshot_nearest_to_a_time_without_deltas_is_offered_as_advised(recovery, date):
    recovery.cloud.oss.provider = recovery.cloud.provider("")
    revisions = {OLDEST: 100, OLDER: 200, NEWEST: 300}
    for taken, revision in revisions.items():
        recovery.back_up(taken, revision=revision)
    with pytest.raises(InvalidInput, match="selects the snapshot of") as refusal:
        make_offer(recovery, at=moment(date) + timedelta(minutes=2))

    plan = make_offer_with(recovery, *find_option(refusal.value.remedy, "--backup"))

    assert (plan.backup.date, plan.point) == (date, None)
    assert refusal.value.remedy.endswith(f"{plan.backup.taken_at:%Y-%m-%dT%H:%M:%SZ}")
    assert f"after revision {revisions[date]}" in plan.loss


def test_the_next_good_backup_before_a_bad_one_is_offered_as_advised(recovery):
    for date in ("20211002-0954", OLDEST, NEWEST):
        recovery.back_up(date)
    recovery.back_up(OLDER, Quality.BAD)
    with pytest.raises(InvalidInput, match="it is bad") as refusal:
        make_offer(recovery, date=OLDER)

    plan = make_offer_with(recovery, *find_option(refusal.value.remedy, "--backup"))

    assert plan.backup.date == OLDEST


@pytest.mark.parametrize(
    ("key_of", "content"),
    [(names.backup_config_key, None), (names.backup_config_key, b"{"), (names.backup_secrets_key, None)],
    ids=["no record", "damaged record", "no secrets"],
)
def test_another_backup_is_used_as_advised_if_a_file_of_the_newest_is_lost(recovery, key_of, content):
    def stage_identity(plan):
        recovery.run(RecoveryIdentity(recovery.cloud.clients()).stage_identity, task_of(recovery, plan))

    recovery.back_up(OLDER, of=recovery.old, revision=100)
    recovery.back_up(NEWEST, of=recovery.old, revision=200)
    del recovery.objects[key_of(OLD, NEWEST)]
    if content is not None:
        recovery.objects[key_of(OLD, NEWEST)] = content
    with pytest.raises(PermanentError, match="choose another backup") as failure:
        stage_identity(make_offer(recovery, OLD))

    plan = make_offer_with(recovery, "-f", OLD, *find_option(str(failure.value), "--backup", OLDER))
    stage_identity(plan)

    assert STAGED in recovery.objects
    assert "after revision 100" in plan.loss
