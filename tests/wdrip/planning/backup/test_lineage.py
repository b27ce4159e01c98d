"""Snapshots and deltas from before and after etcd went back to older data are never mixed."""

from dataclasses import replace

import pytest

from tests.deltas import HISTORY
from tests.recorded import RecordedCluster, at
from wdrip import names
from wdrip.errors import InvalidInput
from wdrip.models.config.backup_policy import BackupPolicy
from wdrip.planning.backup.continuous import assess_recording, needs_snapshot
from wdrip.planning.backup.lineage import MAX_CHECKPOINTS, is_other_branch, is_same_branch
from wdrip.store.deltas import ForkedDeltaError


@pytest.mark.parametrize(
    ("one", "other", "is_same"),
    [
        ("a:10", "a:20", True),
        ("a:10", "b:30 a:10", True),
        ("a:20", "b:30 a:10", False),
        ("b:30 a:10", "c:25 a:10", False),
        ("b:30 a:10", "a:40 b:30", True),
        ("a:10", "b:10", False),
        ("", "b:10", True),
    ],
)
def test_one_branch_has_the_newest_checkpoint_of_the_other(one, other, is_same):
    assert is_same_branch(one, other) == is_same_branch(other, one) == is_same


@pytest.fixture
def forked():
    """The old branch reaches revision 106 after 180 s. Returns it, and one that goes on from 102 at 300 s."""
    old = RecordedCluster(writer="old")
    old.snapshot()
    old.record()
    new = replace(old, writer="new", now=at(300))
    old.record(2)
    return old, new


@pytest.mark.parametrize("hashed", [(), ("before",), ("after",), ("before", "after")])
def test_the_deltas_after_a_rollback_do_not_continue_the_abandoned_ones(forked, hashed):
    old, new = forked
    if "before" in hashed:
        old.record_hashes()
    new.record(4)
    if "after" in hashed:
        old.record_hashes()

    store = old.store()
    point = store.resolve_newest(store.index.entries[0])
    assert point.revision == 106
    assert "etcd has gone back to older data" in point.warning
    assert old.store().resolve_time(at(150), new.now).revision == 105
    for seconds in (425, 500):
        with pytest.raises(InvalidInput):
            old.store().resolve_time(at(seconds), new.now)


def test_a_replay_that_no_offer_has_verified_stops_at_the_fork(forked):
    old, new = forked
    new.record(4)
    with pytest.raises(ForkedDeltaError):
        list(old.store().events(HISTORY, 100, 110))


def test_a_fork_is_reported_and_causes_a_snapshot(forked):
    old, new = forked
    new.record(4)
    old.record_hashes()
    timeline, policy = old.store().load(), BackupPolicy(continuous=True)
    recording = assess_recording(timeline, policy, new.now)
    assert (recording.reason, needs_snapshot(timeline, policy, new.now)) == ("RecordingGap", True)
    assert "etcd has gone back to older data" in recording.message


@pytest.mark.parametrize("abandoned", ["deltas", "snapshot"])
def test_a_snapshot_is_not_continued_by_the_deltas_of_another_branch(forked, abandoned):
    old, new = forked
    if abandoned == "deltas":
        base = new.snapshot(revision=103)
    else:
        old.revision = 107
        base = old.snapshot()
        for key in [key for key in old.bucket.objects if key.endswith(".delta")][1:]:
            old.bucket.delete(key)
        new.record(4)
    for _ in range(2):
        assert old.store().resolve_newest(base).revision == base.revision
        old.record_hashes()


def test_lineages_that_are_too_far_apart_do_not_contradict_each_other():
    later = " ".join(f"w{number}:{1000 - number}" for number in range(MAX_CHECKPOINTS))
    assert not is_other_branch("a:10", later)
    assert is_other_branch("a:2000", later)


def test_late_deltas_of_the_abandoned_branch_do_not_displace_those_after_a_snapshot():
    old = RecordedCluster(writer="old")
    old.snapshot()
    old.record()
    new = replace(old, writer="new", now=at(300))
    new.record()
    base = new.snapshot()
    new.record()
    old.record(5)
    old.record_hashes()
    new.record(5)
    new.record_hashes()
    point = new.store().resolve_newest(base)
    assert (point.revision, point.warning) == (116, "")


@pytest.mark.parametrize(("writer", "revision"), [("old", 108), ("forced", 105)])
def test_only_its_last_writer_continues_a_snapshot_without_a_checkpoint(writer, revision):
    old = RecordedCluster(writer="old")
    first = old.snapshot()
    old.record()
    survivor = replace(old, writer="").snapshot(revision=105)
    old.bucket.put(names.backup_lineage_key(old.name, survivor.date), b"old:102")
    replace(old, writer=writer).record(3)
    old.record_hashes()
    assert old.store().resolve_newest(survivor).revision == revision
    point = old.store().resolve_time(at(230), at(300))
    assert (point.date, point.revision, point.warning) == (first.date, 107, "")
