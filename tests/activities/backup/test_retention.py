"""What the default policy leaves in the bucket, and what a shorter one would delete."""

from datetime import timedelta

import pytest

from activities.backup.backups import Backups
from activities.backup.retention import apply_retention
from activities.support import clock
from activities.tasks import BackupTask
from tests.activities.backup.harness import Harness, backed_up_cloud, running
from tests.recorded import RecordedCluster
from tests.wdrip.backup_entries import NO_TIERS
from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.backup.index import BackupPurpose
from wdrip.models.change_state.change import Change, ChangeStage, StageKind
from wdrip.models.config.backup_policy import BackupPolicy, CopyTarget
from wdrip.store.backups import BackupStore
from wdrip.store.policy_change import warn_of_policy

HOUR = 3600


def with_policy(record, **settings):
    policy = BackupPolicy(**{"continuous": True, **settings})
    return record.model_copy(update={"config": record.config.model_copy(update={"backup": policy})})


@pytest.fixture
def cluster(record, monkeypatch):
    cluster = RecordedCluster(name=record.name, uid=record.uid)
    monkeypatch.setattr(clock, "now", lambda: cluster.now)
    cluster.snapshot()
    return cluster


def run_hours(cluster, record, hours, every=1):
    """Record deltas, take backups and apply retention. Return the dates of the retained backups."""
    store = BackupStore(cluster.bucket, cluster.name)
    for _ in range(hours // every):
        cluster.record(1, HOUR * every)
        cluster.snapshot()
        cluster.record_hashes()
        apply_retention(store, record)
    return [entry.date for entry in store.index().entries]


def test_friday_has_a_backup_on_monday_while_the_deltas_expire_with_their_window(cluster, record):
    dates = run_hours(cluster, with_policy(record), 84)

    assert dates[-2:] == ["20240302-2300", "20240301-2300"]
    ((start, end),) = cluster.ranges()
    assert 24 * HOUR <= end - start <= 28 * HOUR
    assert sum(key.endswith(".delta") for key in cluster.bucket.objects) == (end - start) // HOUR


def test_a_new_cluster_of_the_same_name_leaves_the_deleted_ones_backups_and_deltas(cluster, record):
    run_hours(cluster, with_policy(record), 6)
    before = {key for key in cluster.bucket.objects if not key.endswith("index.json")}
    ranges, cluster.uid, cluster.history = cluster.ranges(), "successor", "d" * 16
    successor = with_policy(record, keep=1, tiers=NO_TIERS).model_copy(update={"uid": cluster.uid})

    cluster.now += timedelta(days=40)
    run_hours(cluster, successor, 48, every=6)

    cluster.uid = record.uid
    assert before <= cluster.bucket.objects.keys()
    assert cluster.ranges() == ranges


def test_a_warning_names_exactly_the_backups_that_a_shorter_policy_deletes(cluster, record):
    record = with_policy(record)
    before = run_hours(cluster, record, 30, every=2)
    shorter = with_policy(record, tiers=NO_TIERS, recovery_window_seconds=12 * HOUR)

    reach, deleted, window = warn_of_policy(cluster.bucket, record, shorter.config.backup, cluster.now)
    removed = apply_retention(BackupStore(cluster.bucket, cluster.name), shorter).removed

    assert reach.endswith("the scheduled backups will reach back 40 min, not 30 d")
    assert removed
    assert deleted.endswith(f"deletes {len(removed)} of the {len(before)} backups: {', '.join(removed)}")
    assert window == "point-in-time recovery will reach back 12 h, not 1 d"


def test_turning_off_the_second_copy_and_continuous_backup_is_said(cluster, record):
    record = with_policy(record, copy_to=CopyTarget(bucket="my-copies"))
    copy, continuous = warn_of_policy(cluster.bucket, record, BackupPolicy(), cluster.now)
    assert copy.startswith("the second copy is turned off: no later backup is copied to bucket my-copies")
    assert continuous.startswith("continuous backup is turned off")
    assert warn_of_policy(cluster.bucket, record, record.config.backup, cluster.now) == []


@pytest.fixture
def harness(tmp_path, record, run):
    cloud = backed_up_cloud(tmp_path)
    return Harness(cloud, run, running(cloud, record))


def outlasts_three_more(harness, date, monkeypatch):
    """True if the backup is left after three routine ones, when every hold has ended."""
    harness.record = harness.record.model_copy(update={"change": None})
    for attempt in "abc":
        harness.take(attempt)
    later = clock.now() + timedelta(hours=3)
    monkeypatch.setattr(clock, "now", lambda: later)
    harness.retain()
    return harness.store.index().find_entry(date) is not None


@pytest.mark.parametrize(
    ("stage", "purpose", "stays"),
    [
        (None, BackupPurpose.REQUESTED, True),
        (StageKind.BACK_UP, None, True),
        (StageKind.BACK_UP, BackupPurpose.ROUTINE, False),
        (StageKind.ROLL_MASTERS, None, False),
    ],
)
def test_a_requested_backup_and_that_of_a_change_stay(harness, monkeypatch, stage, purpose, stays):
    if stage:
        stages = [ChangeStage(kind=stage, title="A stage")]
        change = Change(id="1", summary="A change", started=clock.now(), stages=stages)
        harness.record = harness.record.model_copy(update={"change": change})
    task = BackupTask(cluster=harness.key, reason="a reason", attempt_id="first", purpose=purpose)
    taken = harness.run(Backups(harness.cloud.clients()).take_backup, task)
    assert outlasts_three_more(harness, taken.date, monkeypatch) is stays


def test_the_backup_before_a_recovery_stays(harness, monkeypatch):
    assert outlasts_three_more(harness, harness.take("first", from_survivor=True).date, monkeypatch)


def test_the_newest_backup_stays_if_a_recovery_cannot_take_another(harness, monkeypatch):
    newest = harness.take("first")
    harness.cloud.machines.refused = "take-snapshot"
    with pytest.raises((PermanentError, TemporaryError)):
        harness.take("second", from_survivor=True)
    harness.cloud.machines.refused = ""
    assert outlasts_three_more(harness, newest.date, monkeypatch)
