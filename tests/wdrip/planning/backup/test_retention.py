"""Retention: every small case, invariants over random indexes, and many rounds in a row."""

from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.wdrip.backup_entries import CLUSTER, NO_TIERS, UID, entry
from wdrip import names
from wdrip.models.backup.index import (
    DATE_FORMAT,
    BackupEntry,
    BackupIndex,
    BackupPurpose,
    DeltaProof,
    Quality,
)
from wdrip.models.config.backup_policy import BackupPolicy, BackupTiers
from wdrip.planning.backup.retention import RetentionPlan, plan_retention, select_retained

BEGIN = datetime(2021, 10, 1, tzinfo=UTC)


def date(minutes: int) -> str:
    return (BEGIN + timedelta(minutes=minutes)).strftime(DATE_FORMAT)


def objects(entries: Iterable[BackupEntry]) -> set[str]:
    """The bucket that has all of them."""
    keys = {names.backup_index_key(CLUSTER)}
    for item in entries:
        keys |= {item.path, names.backup_entry_key(CLUSTER, item.date)}
    return keys


def check(index: BackupIndex, keys: set[str], policy: BackupPolicy, in_flight: set[str]) -> RetentionPlan:
    """Plan one round, and assert the invariants of every round."""
    done = plan_retention(CLUSTER, UID, index, keys, policy, in_flight)
    left, doomed = done.index.entries, set(done.keys_to_delete)
    # Every entry keeps its object, and every object that stays has an entry or is being worked on.
    assert all(item.path in keys - doomed for item in left)
    known = {entry.date for entry in index.entries}
    foreign = {key.split("/")[3] for key in keys if key.endswith("/backup.json")} - known
    assert not any(key.split("/")[3] in foreign for key in doomed)
    dates = {item.date for item in left} | in_flight | foreign
    assert all(key == names.backup_index_key(CLUSTER) or key.split("/")[3] in dates for key in keys - doomed)
    assert names.backup_index_key(CLUSTER) not in doomed
    assert not any(key.split("/")[3] in in_flight for key in doomed)
    # Nothing is lost without being reported.
    assert {item.date for item in (*left, *done.removed, *done.lost)} == {
        entry.date for entry in index.entries
    }
    there = [entry for entry in index.entries if entry.path in keys]
    for protected in (
        next((item for item in there if item.good), None),
        next((item for item in there if item.quality is Quality.VERIFIED), None),
    ):
        assert protected is None or protected in left
    usable = [item for item in there if item.quality is not Quality.BAD]
    assert all(item in left for item in usable[: policy.keep])
    # A second round finds nothing to do.
    again = plan_retention(CLUSTER, UID, done.index, keys - doomed, policy, in_flight)
    assert (again.index, again.removed, again.lost, again.keys_to_delete) == (done.index, (), (), ())
    return done


@pytest.mark.parametrize("keep", [1, 2, 4])
def test_every_index_of_up_to_five_backups(keep: int) -> None:
    policy = BackupPolicy(keep=keep)
    choices = [[entry(date(10 * n), quality) for quality in Quality] for n in range(5)]
    for count in range(6):
        for entries in product(*choices[:count]):
            check(BackupIndex.of(entries), objects(entries), policy, set())


@given(
    backups=st.lists(
        st.tuples(st.integers(0, 60 * 24 * 40), st.sampled_from(Quality), st.booleans(), st.booleans()),
        max_size=25,
        unique_by=lambda each: each[0],
    ),
    garbage=st.sets(st.integers(0, 60 * 24 * 40), max_size=5),
    foreign=st.sets(st.integers(0, 60 * 24 * 40), max_size=5),
    keep=st.integers(1, 6),
    tiers=st.builds(BackupTiers, hourly=st.integers(0, 5), daily=st.integers(0, 5), weekly=st.integers(0, 3)),
)
def test_invariants_hold_for_any_index(
    backups: list[tuple[int, Quality, bool, bool]],
    garbage: set[int],
    foreign: set[int],
    keep: int,
    tiers: BackupTiers,
) -> None:
    index = BackupIndex.of(entry(date(at), quality) for at, quality, _, _ in backups)
    missing = {names.backup_key(CLUSTER, date(at)) for at, _, there, _ in backups if not there}
    keys = objects(index.entries) - missing | {names.backup_key(CLUSTER, date(at)) for at in garbage}
    keys |= {names.backup_entry_key(CLUSTER, date(at)) for at in foreign}
    in_flight = {date(at) for at, _, _, busy in backups if busy}
    check(index, keys, BackupPolicy(keep=keep, tiers=tiers), in_flight)


def test_default_policy_retains_four_within_an_hour() -> None:
    index = BackupIndex.of(entry(date(10 * n)) for n in range(5))
    done = check(index, objects(index.entries), BackupPolicy(), set())
    assert [item.date for item in done.removed] == [date(0)]
    assert set(done.keys_to_delete) == {
        names.backup_key(CLUSTER, date(0)),
        names.backup_entry_key(CLUSTER, date(0)),
    }


def retain(entries: Iterable[BackupEntry], policy: BackupPolicy) -> list[str]:
    """Apply retention after each backup, and return the dates that are left."""
    index = BackupIndex()
    for taken in entries:
        index = index.with_entry(taken)
        index = plan_retention(CLUSTER, UID, index, objects(index.entries), policy).index
    return [left.date for left in index.entries]


def test_default_policy_retains_the_newest_four_a_day_of_hours_and_a_month_of_days() -> None:
    days_before = (entry(date(minutes)) for minutes in range(1430 % 720, 33 * 1440, 720))
    last_days = (entry(date(minutes)) for minutes in range(33 * 1440, 35 * 1440, 10))
    left = retain([*days_before, *last_days], BackupPolicy())
    assert left[:4] == ["20211104-2350", "20211104-2340", "20211104-2330", "20211104-2320"]
    assert left[4:27] == [f"20211104-{hour:02}50" for hour in range(22, -1, -1)]
    assert left[27:] == [date(day * 1440 - 10) for day in range(34, 5, -1)]


@pytest.mark.parametrize("purpose", [BackupPurpose.REQUESTED, BackupPurpose.OPERATION])
def test_a_backup_that_is_not_routine_stays_for_thirty_days_under_any_policy(purpose: BackupPurpose) -> None:
    special, policy = entry(date(0), purpose=purpose), BackupPolicy(keep=1, tiers=NO_TIERS)
    month = [special, *(entry(date(day * 1440)) for day in range(1, 31))]
    assert retain(month, policy) == [date(30 * 1440), special.date]
    assert retain([*month, entry(date(30 * 1440 + 1))], policy) == [date(30 * 1440 + 1)]


def test_requested_backups_are_limited_and_do_not_displace_an_operations() -> None:
    before_upgrade = entry(date(0), purpose=BackupPurpose.OPERATION)
    requested = [entry(date(minute), purpose=BackupPurpose.REQUESTED) for minute in range(1, 41)]
    left = retain([before_upgrade, *requested], BackupPolicy())
    assert left == [*(date(minute) for minute in range(40, 10, -1)), before_upgrade.date]


def test_an_old_doubt_about_the_deltas_does_not_outlive_the_drill_that_cleared_it() -> None:
    def drilled(minutes: int, outcome: str, **changes: object) -> BackupEntry:
        proof = DeltaProof.model_validate({"base": date(minutes - 5), "outcome": outcome})
        return entry(date(minutes), Quality.VERIFIED, history="a", delta_proof=proof, **changes)

    doubted = drilled(10, "mismatch", purpose=BackupPurpose.REQUESTED)
    entries = [doubted, drilled(20, "match"), drilled(30, "match"), drilled(40, "gap")]
    assert retain(entries, BackupPolicy(keep=1)) == [date(40), date(20), date(10)]


def test_an_old_drilled_backup_outlives_newer_ones_that_nobody_restored() -> None:
    index = BackupIndex.of([entry(date(0), Quality.VERIFIED), *(entry(date(10 * n)) for n in range(1, 9))])
    done = check(index, objects(index.entries), BackupPolicy(tiers=NO_TIERS), set())
    assert [entry.date for entry in done.index.entries] == [date(80), date(70), date(60), date(50), date(0)]


def test_bad_backups_do_not_displace_good_ones() -> None:
    index = BackupIndex.of([entry(date(0)), *(entry(date(10 * n), Quality.BAD) for n in range(1, 9))])
    done = check(index, objects(index.entries), BackupPolicy(tiers=NO_TIERS), set())
    assert [entry.date for entry in done.index.entries] == [date(80), date(70), date(60), date(50), date(0)]


def test_bad_backup_is_deleted_once_a_good_one_is_newer() -> None:
    index = BackupIndex.of([entry(date(0), Quality.BAD), entry(date(10))])
    done = check(index, objects(index.entries), BackupPolicy(tiers=NO_TIERS), set())
    assert [item.date for item in done.removed] == [date(0)]


def test_entry_without_a_snapshot_is_reported_as_lost() -> None:
    index = BackupIndex.of([entry(date(0)), entry(date(10))])
    done = check(index, objects([entry(date(10))]), BackupPolicy(), set())
    assert [item.date for item in done.lost] == [date(0)]


def test_upload_without_an_entry_is_garbage_unless_in_progress() -> None:
    index = BackupIndex.of([entry(date(0))])
    keys = objects(index.entries) | {names.backup_key(CLUSTER, date(n)) for n in (10, 20)}
    done = check(index, keys, BackupPolicy(), {date(20)})
    assert done.keys_to_delete == (names.backup_key(CLUSTER, date(10)),)


def test_other_clusters_objects_are_not_garbage() -> None:
    others = {"wdrip/backup/kubernetes-id-0011/20211001-0000/snapshot.db", "wdrip/clusters/a.json"}
    assert plan_retention(CLUSTER, UID, BackupIndex(), others, BackupPolicy()).keys_to_delete == ()


def test_a_date_with_an_entry_that_is_not_understood_is_never_garbage() -> None:
    index = BackupIndex.of([entry(date(10))])
    foreign = {names.backup_entry_key(CLUSTER, date(0)), names.backup_key(CLUSTER, date(0))}
    claimed = {names.backup_claim_key(CLUSTER, date(20)), names.backup_key(CLUSTER, date(20))}
    done = check(index, objects(index.entries) | foreign | claimed, BackupPolicy(keep=1), set())
    assert set(done.keys_to_delete) == claimed, "what has no entry of its own is garbage still"


def test_nothing_is_deleted_if_no_entry_is_readable() -> None:
    keys = objects(entry(date(10 * n)) for n in range(4))
    assert plan_retention(CLUSTER, UID, BackupIndex(), keys, BackupPolicy(keep=1)).keys_to_delete == ()


@pytest.mark.parametrize(
    "rest", ["policy.json", "pins/20211001-0000", "2021-10-01T00:00/snapshot.db", "x/y/z"]
)
def test_objects_without_a_date_are_preserved(rest: str) -> None:
    key = names.backup_folder(CLUSTER) + rest
    assert plan_retention(CLUSTER, UID, BackupIndex(), {key}, BackupPolicy()).keys_to_delete == ()


@pytest.mark.parametrize("policy", [{"tiers": {"hourly": 0, "daily": 0, "monthly": 12}}, {"keepForDays": 90}])
def test_policy_of_a_newer_version_retains_the_last_of_each_day(policy: dict[str, object]) -> None:
    index = BackupIndex.of(entry(date(6 * 60 * number)) for number in range(40 * 4))
    last_of_each_day = {entry.date for entry in index.entries if entry.date.endswith("-1800")}
    known = BackupPolicy(keep=2, tiers=NO_TIERS)
    assert len(check(index, objects(index.entries), known, set()).index.entries) == 2
    done = check(
        index, objects(index.entries), BackupPolicy.model_validate(known.model_dump() | policy), set()
    )
    assert {entry.date for entry in done.index.entries} == last_of_each_day | {done.index.entries[1].date}


def test_earlier_clusters_backups_are_neither_counted_nor_deleted() -> None:
    former = [entry(date(10 * n), Quality.VERIFIED, cluster_uid="former") for n in range(6)]
    own = [entry(date(100 + 10 * n)) for n in range(5)]
    index = BackupIndex.of([*former, *own])
    done = check(index, objects(index.entries), BackupPolicy(tiers=NO_TIERS), set())
    assert done.removed == (own[0],)
    assert {item.date for item in former} < {entry.date for entry in done.index.entries}


def test_the_last_of_each_day_stays_after_a_clock_was_a_year_ahead() -> None:
    """Later backups have later dates all the same, a minute apart."""
    taken = [BEGIN + timedelta(hours=12 * half_day) for half_day in range(8)]
    index = BackupIndex.of(entry(date(365 * 1440 + number), taken_at=at) for number, at in enumerate(taken))
    policy = BackupPolicy(keep=1, tiers=BackupTiers(hourly=0, daily=4))
    left = check(index, objects(index.entries), policy, set()).index.entries
    assert [item.taken_at for item in left] == taken[::-2]


def test_a_month_of_rounds_leaves_the_last_of_each_hour_day_and_week() -> None:
    policy = BackupPolicy(keep=4, tiers=BackupTiers(hourly=3, daily=3, weekly=3))
    index = BackupIndex()
    for number in range(0, 31 * 24 * 6, 3):
        index = index.with_entry(entry(date(10 * number)))
        index = plan_retention(CLUSTER, UID, index, objects(index.entries), policy).index
    assert [entry.date for entry in index.entries] == [
        # The newest four, of which three are the last of their hours.
        "20211031-2330",
        "20211031-2300",
        "20211031-2230",
        "20211031-2200",
        "20211031-2130",
        # The last of each day.
        "20211030-2330",
        "20211029-2330",
        # The last of each week; the third is the running one's.
        "20211024-2330",
        "20211017-2330",
    ]


def test_a_backup_of_a_version_that_stored_no_purpose_stays_as_a_requested_one_does() -> None:
    old = BackupEntry.model_validate_json(entry(date(0)).model_dump_json(exclude={"purpose"}))
    policy = BackupPolicy(keep=1, tiers=NO_TIERS)
    assert old.date in select_retained([entry(date(30 * 24 * 60)), old], policy)
    assert old.date not in select_retained([entry(date(31 * 24 * 60)), old], policy)
