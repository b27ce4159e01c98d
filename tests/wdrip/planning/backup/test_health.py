"""Whether a cluster's backups meet its policy, and the message if they do not."""

import re
from datetime import UTC, datetime, timedelta

import pytest

from tests.wdrip.backup_entries import entry
from wdrip.models.backup.health import BackupDue, BackupHealth
from wdrip.models.backup.index import (
    DATE_FORMAT,
    BackupEntry,
    BackupIndex,
    Quality,
    SecondCopy,
    Verification,
    VerificationKind,
)
from wdrip.models.config.backup_policy import BackupPolicy, CopyTarget
from wdrip.planning.backup.health import evaluate_backup_health, find_due_backup

MINUTE = timedelta(minutes=1)
NOW = datetime(2021, 10, 2, 10, 24, 30, tzinfo=UTC)


def dated(at: datetime) -> str:
    return at.strftime(DATE_FORMAT)


def missed(found: BackupHealth) -> int:
    """How many backups it says were missed."""
    count = re.match(r"(\d+) missed", found.message)
    return int(count[1]) if count else 0


def health(
    *ages: int, policy: BackupPolicy | None = None, since: int = 2000, quality: Quality = Quality.SOUND
) -> tuple[str, int]:
    """Reason and missed count with backups of those ages (minutes) and a schedule of age `since`."""
    index = BackupIndex.of(entry(dated(NOW - age * MINUTE), quality) for age in ages)
    found = evaluate_backup_health(index, policy or BackupPolicy(), NOW, NOW - since * MINUTE)
    assert found.ok is (found.reason in ("BackupRecent", "BackupExpected"))
    return found.reason, missed(found)


@pytest.mark.parametrize(
    ("ages", "since", "found"),
    [
        ((), 0, ("BackupExpected", 0)),
        ((), 14, ("BackupExpected", 0)),
        # The first was due after ten minutes and has five to come.
        ((), 16, ("BackupMissed", 1)),
        ((), 30, ("BackupTooOld", 2)),
        ((3,), 1000, ("BackupRecent", 0)),
        ((13,), 1000, ("BackupRecent", 0)),
        ((17,), 1000, ("BackupMissed", 1)),
        ((27,), 1000, ("BackupTooOld", 2)),
        ((600,), 1000, ("BackupTooOld", 59)),
        # Resumed just now after a pause: late, but nothing was missed.
        ((600,), 1, ("BackupTooOld", 0)),
    ],
)
def test_overdue_by_an_interval(ages: tuple[int, ...], since: int, found: tuple[str, int]) -> None:
    assert health(*ages, since=since) == found


def test_overdue_by_cron() -> None:
    daily = BackupPolicy(cron="0 3 * * *")
    assert health(7 * 60, policy=daily) == ("BackupRecent", 0)
    assert health(8 * 60, policy=daily) == ("BackupMissed", 1)
    assert health(35 * 60, policy=daily) == ("BackupTooOld", 2)


def test_max_age_overrides_the_default_limit() -> None:
    assert health(13, policy=BackupPolicy(max_age_seconds=700)) == ("BackupTooOld", 0)


def test_only_good_backups_count_for_the_age() -> None:
    index = BackupIndex.of(
        [entry(dated(NOW - 3 * MINUTE), Quality.UNVERIFIED), entry(dated(NOW - 40 * MINUTE))]
    )
    found = evaluate_backup_health(index, BackupPolicy(), NOW, NOW - 1000 * MINUTE)
    assert (found.reason, missed(found)) == ("BackupTooOld", 0)
    assert found.message.endswith("20211002-0944")


def test_a_bad_newest_is_reported_with_its_reason() -> None:
    index = BackupIndex.of([entry(dated(NOW - 3 * MINUTE), Quality.BAD), entry(dated(NOW - 13 * MINUTE))])
    found = evaluate_backup_health(index, BackupPolicy(), NOW, NOW - 1000 * MINUTE)
    assert found.reason == "BackupBad"
    assert "it does not restore" in found.message
    assert found.last_good == index.entries[1].taken_at


def test_paused_and_failed_are_reported_with_the_last_good_one() -> None:
    index = BackupIndex.of([entry(dated(NOW - 3 * MINUTE))])
    since = NOW - 1000 * MINUTE
    paused = evaluate_backup_health(index, BackupPolicy(), NOW, since, paused=True)
    gone = evaluate_backup_health(index, BackupPolicy(), NOW, since, scheduled=False)
    failed = evaluate_backup_health(index, BackupPolicy(), NOW, since, failure="the bucket refuses")
    found = (paused, gone, failed)
    assert [item.reason for item in found] == ["BackupsPaused", "BackupsUnscheduled", "BackupFailed"]
    assert "the bucket refuses" in failed.message
    assert all("20211002-1021" in item.message for item in found)


def test_too_old_backup_reports_the_latest_failure() -> None:
    index = BackupIndex.of([entry(dated(NOW - 60 * MINUTE))])
    found = evaluate_backup_health(
        index, BackupPolicy(), NOW, NOW - 1000 * MINUTE, failure="the bucket refuses"
    )
    assert (found.reason, missed(found)) == ("BackupTooOld", 5)
    assert "the bucket refuses" in found.message
    assert found.message.endswith("20211002-0924")


@pytest.mark.parametrize(
    ("drilled", "interval", "found"),
    [
        # By default one a day.
        (47 * 60, 600, "BackupRecent"),
        (49 * 60, 600, "DrillMissed"),
        # Drills follow backups, which are rarer here.
        (120 * 60, 3 * 86_400, "BackupRecent"),
        (150 * 60, 3 * 86_400, "DrillMissed"),
    ],
)
def test_overdue_drill_is_reported(drilled: int, interval: int, found: str) -> None:
    restored = entry(dated(NOW - drilled * MINUTE), Quality.VERIFIED)
    index = BackupIndex.of([restored, entry(dated(NOW - 3 * MINUTE))])
    policy = BackupPolicy(interval_seconds=interval)
    health = evaluate_backup_health(index, policy, NOW, NOW - 100_000 * MINUTE)
    assert health.reason == found
    assert health.ok or f"since {restored.date}" in health.message


def test_message_is_stable_while_nothing_changes() -> None:
    index = BackupIndex.of([entry(dated(NOW - 3 * MINUTE))])
    looks = (
        evaluate_backup_health(index, BackupPolicy(), NOW + item * MINUTE, NOW - 1000 * MINUTE)
        for item in (0, 9)
    )
    assert len(set(looks)) == 1


def test_drill_dated_in_the_future_hides_no_missed_drill() -> None:
    ahead = Verification(verified_at=NOW + 100_000 * MINUTE, kind=VerificationKind.DRILL, ok=True)
    index = BackupIndex.of([entry(dated(NOW))]).with_verdict(dated(NOW), ahead)
    assert evaluate_backup_health(index, BackupPolicy(), NOW, NOW - 49 * 60 * MINUTE).reason == "DrillMissed"


def test_backup_dated_in_the_future_hides_no_missed_backup() -> None:
    # Taken by a clock that was a day ahead; the schedule has been running for an hour since.
    index = BackupIndex.of([entry(dated(NOW + 1440 * MINUTE))])
    found = evaluate_backup_health(index, BackupPolicy(), NOW + 60 * MINUTE, NOW)
    assert (found.reason, missed(found)) == ("BackupTooOld", 5)


def test_backups_that_are_not_understood_are_reported_while_the_others_come() -> None:
    index = BackupIndex.of([entry(dated(NOW - 3 * MINUTE))])
    index = index.with_entries(index.entries, ["20211001-0000", "20211002-0000"])
    found = evaluate_backup_health(index, BackupPolicy(), NOW, NOW - 1000 * MINUTE)
    assert (found.ok, found.reason) == (False, "BackupsNotUnderstood")
    assert "20211002-0000, 20211001-0000" in found.message
    assert found.message.endswith(index.entries[0].date)


def test_public_bucket_is_reported_first() -> None:
    found = evaluate_backup_health(
        BackupIndex(), BackupPolicy(), NOW, NOW - 2000 * MINUTE, exposed="anyone may read"
    )
    assert (found.ok, found.reason) == (False, "BackupsPublic")
    assert found.message.startswith("anyone may read; ")


def copied(age: int, *, done: bool, due: int | None = None) -> BackupEntry:
    """A backup of that age in minutes that should have a second copy; none was made for `due` minutes."""
    at = NOW - age * MINUTE
    copy = SecondCopy(
        bucket="copies",
        region="",
        due_since=NOW - (due or age) * MINUTE,
        copied_at=at + MINUTE if done else None,
    )
    return entry(dated(at)).model_copy(update={"second_copy": copy})


@pytest.mark.parametrize(
    ("entries", "reason"),
    [
        ([copied(3, done=True), copied(13, done=False)], "BackupRecent"),
        ([copied(3, done=False), copied(13, done=True)], "BackupRecent"),
        ([copied(3, done=False), copied(13, done=False), copied(23, done=False)], "BackupRecent"),
        ([copied(3, done=False), copied(33, done=False), copied(43, done=True)], "BackupNotCopied"),
        # Only one is kept, and it was preceded by others without a copy.
        ([copied(3, done=False, due=33)], "BackupNotCopied"),
        ([entry(dated(NOW - 3 * MINUTE))], "BackupRecent"),
    ],
)
def test_backups_without_a_second_copy_are_reported(entries: list[BackupEntry], reason: str) -> None:
    index = BackupIndex.of(entries)
    policy = BackupPolicy(copy_to=CopyTarget(bucket="copies"))
    assert evaluate_backup_health(index, policy, NOW, NOW - 60 * MINUTE).reason == reason
    assert evaluate_backup_health(index, BackupPolicy(), NOW, NOW - 60 * MINUTE).reason == "BackupRecent"


@pytest.mark.parametrize(
    ("ages", "since", "attempted", "due"),
    [
        ((), 0, None, BackupDue.FIRST),
        ((), 0, 0, None),
        ((), 100, 16, BackupDue.OVERDUE),
        ((14,), 100, 14, None),
        ((16,), 100, 16, BackupDue.OVERDUE),
        ((16,), 100, None, BackupDue.OVERDUE),
        # The schedule fires, and its backups fail.
        ((600,), 1000, 3, None),
        # The schedule was just written and has had no chance yet.
        ((600,), 3, 600, None),
        # A backup dated by a clock that was ahead hides nothing.
        ((-600, 16), 100, 16, BackupDue.OVERDUE),
    ],
)
def test_a_backup_is_due_when_nothing_attempted_one_in_time(ages, since, attempted, due) -> None:
    index = BackupIndex.of(entry(dated(NOW - age * MINUTE)) for age in ages)
    attempt = None if attempted is None else NOW - attempted * MINUTE
    assert find_due_backup(index, BackupPolicy(), NOW, NOW - since * MINUTE, attempt) is due
