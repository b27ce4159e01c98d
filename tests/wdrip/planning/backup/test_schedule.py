"""When backups are taken, what they are called, and when one is restored as a drill."""

from datetime import UTC, datetime, timedelta
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.wdrip.backup_entries import CLUSTER, entry, moment
from wdrip.models.backup.index import (
    DATE_FORMAT,
    BackupIndex,
    FailedDrills,
    Quality,
    Verification,
    VerificationKind,
)
from wdrip.models.base.times import describe_duration
from wdrip.models.config.backup_policy import BackupPolicy
from wdrip.planning.backup.schedule import (
    build_backup_spec,
    choose_backup_to_drill,
    next_date,
)

MINUTE = timedelta(minutes=1)
NOW = datetime(2021, 10, 2, 10, 24, 30, tzinfo=UTC)


def dated(at: datetime) -> str:
    return at.strftime(DATE_FORMAT)


def test_default_schedule() -> None:
    spec = build_backup_spec(CLUSTER, BackupPolicy())
    assert (spec.interval, spec.crons) == (10 * MINUTE, ())
    assert "every 10 min" in spec.note
    assert "keeps 4" in spec.note


def test_a_fleet_is_spread_over_the_interval() -> None:
    offsets = [build_backup_spec(f"cluster-{number}", BackupPolicy()).offset for number in range(600)]
    assert all(timedelta() <= offset < 10 * MINUTE for offset in offsets)
    # No minute has more than twice its share.
    assert max(sum(offset // MINUTE == minute for offset in offsets) for minute in range(10)) < 120


def test_clusters_offset_is_stable() -> None:
    assert build_backup_spec("a", BackupPolicy()) == build_backup_spec("a", BackupPolicy())


def test_cron_is_spread_within_its_minute() -> None:
    crons = {build_backup_spec(f"cluster-{n}", BackupPolicy(cron="0 */2 * * *")).crons[0] for n in range(300)}
    assert all(cron.endswith(" 0 */2 * * * *") for cron in crons)
    assert all(0 <= int(cron.split()[0]) < 60 for cron in crons)
    assert len(crons) > 50


def test_a_date_is_utc_to_the_minute() -> None:
    east = NOW.astimezone(tz=None)
    assert next_date(east, ()) == "20211002-1024"


@given(now=st.datetimes(datetime(2020, 1, 1), datetime(2030, 1, 1)), taken=st.sets(st.integers(0, 10**6)))
def test_dates_always_increase(now: datetime, taken: set[int]) -> None:
    dates = {dated(datetime(2024, 12, 31, tzinfo=UTC) + item * MINUTE) for item in taken}
    found = next_date(now.replace(tzinfo=UTC), dates)
    assert all(found > date for date in dates)
    assert dates or found == dated(now)


def test_a_drill_is_due_a_day_after_the_last() -> None:
    drilled = BackupIndex.of([entry("20211001-0900", Quality.VERIFIED), entry("20211002-1000")])
    assert choose_backup_to_drill(drilled, BackupPolicy(), moment("20211002-0859")) is None
    assert choose_backup_to_drill(drilled, BackupPolicy(), moment("20211002-0900")) == drilled.entries[0]


def test_drill_dated_in_the_future_delays_no_other() -> None:
    ahead = Verification(verified_at=NOW + timedelta(days=300), kind=VerificationKind.DRILL, ok=True)
    index = BackupIndex.of([entry("20211002-1000")]).with_verdict("20211002-1000", ahead)
    assert choose_backup_to_drill(index, BackupPolicy(), NOW) is not None
    failed = FailedDrills(cluster_uid="uid", count=9, last=ahead.verified_at)
    assert choose_backup_to_drill(index, BackupPolicy(), NOW, failed) is not None


def test_after_a_failed_drill_the_next_backup_is_due_and_the_bad_one_is_not() -> None:
    bad = Verification(verified_at=NOW, kind=VerificationKind.DRILL, ok=False, reason="no")
    index = BackupIndex.of([entry("20211002-1000")]).with_verdict("20211002-1000", bad)
    assert choose_backup_to_drill(index, BackupPolicy(), NOW) is None
    later = entry("20211002-1010")
    assert choose_backup_to_drill(index.with_entry(later), BackupPolicy(), NOW) == later


def test_failing_drills_back_off() -> None:
    """A machine that finishes none leaves no verdict; each ten minutes there is another backup."""
    drills: list[datetime] = []
    failed = None
    for number in range(72 * 6):
        now = NOW + 10 * number * MINUTE
        if choose_backup_to_drill(BackupIndex.of([entry(dated(now))]), BackupPolicy(), now, failed):
            drills.append(now)
            failed = FailedDrills(cluster_uid="uid", count=len(drills), last=now)
    pauses = [(after - before) / MINUTE for before, after in pairwise(drills)]
    assert pauses == [10, 60, 4 * 60, 16 * 60, 24 * 60, 24 * 60]


def test_no_drill_is_due_without_backups() -> None:
    assert choose_backup_to_drill(BackupIndex(), BackupPolicy(), NOW) is None


@pytest.mark.parametrize(
    ("seconds", "words"),
    [(-5, "0 s"), (90, "90 s"), (120, "2 min"), (3600, "1 h"), (12_345, "3 h 25 min"), (190_000, "2 d 4 h")],
)
def test_describe_duration(seconds: int, words: str) -> None:
    assert describe_duration(timedelta(seconds=seconds)) == words
