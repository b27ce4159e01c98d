"""What backups do for deltas: hashes, retention, copies, health checks and deletion."""

import dataclasses
import re
import sqlite3
from contextlib import suppress
from datetime import UTC, datetime, timedelta

import pytest
from temporalio.runtime import MetricBuffer, Runtime, TelemetryConfig

from activities.backup.backups import Backups
from activities.backup.copies import Copies
from activities.backup.retention import apply_retention
from activities.backup.schedules import find_attempt
from activities.support import clock
from activities.tasks import CopyTask
from tests.activities.backup.harness import (
    WITHOUT_QUORUM,
    Harness,
    backed_up_cloud,
    commands,
    running,
    store_members,
)
from tests.activities.backup.health_checks import check
from tests.activities.backup.schedules import schedule
from tests.deltas import HISTORY, delete, put, write_delta
from tests.recorded import RecordedCluster, TimedBucket, at
from tests.wdrip.backup_entries import NO_TIERS
from wdrip import names
from wdrip.errors import PermanentError
from wdrip.models.backup.index import DeltaProof
from wdrip.models.config.backup_policy import BackupPolicy, CopyTarget
from wdrip.planning.backup.continuous import assess_recording, needs_snapshot
from wdrip.security.bundle import SecretsBundle
from wdrip.security.encryption import encrypt_object, load_key
from wdrip.store.backups import BackupStore
from wdrip.store.delta_maintenance import copy_deltas
from wdrip.store.replay import merge_events
from wdrip.store.timeline import TimelineStore

HOUR = 3600


def with_policy(record, **settings):
    policy = BackupPolicy(**{"continuous": True, "tiers": NO_TIERS, **settings})
    return record.model_copy(update={"config": record.config.model_copy(update={"backup": policy})})


@pytest.fixture
def cluster(record, monkeypatch):
    cluster = RecordedCluster(name=record.name, uid=record.uid)
    monkeypatch.setattr(clock, "now", lambda: cluster.now)
    cluster.snapshot()
    return cluster


def run_hours(cluster, record, hours, **changes):
    """Record two deltas and take a backup each hour. Return the retained backups."""
    store = BackupStore(cluster.bucket, cluster.name)
    for _ in range(hours):
        cluster.record(2, HOUR / 2)
        cluster.snapshot(**changes)
        cluster.record_hashes()
        apply_retention(store, with_policy(record))
    return store.index().entries


def count(bucket, text):
    return sum(text in key for key in bucket.objects)


def test_a_day_stays_recoverable_with_few_bases(cluster, record):
    entries = run_hours(cluster, record, 33)
    assert [entry.base_only for entry in entries] == [False] * 4 + [True] * 6
    assert cluster.ranges() == [(8 * HOUR, 33 * HOUR)]
    assert (count(cluster.bucket, ".delta"), count(cluster.bucket, "/timeline/")) == (50, 25)
    assert cluster.store().resolve_time(at(9 * HOUR), cluster.now).revision == 136


def test_a_snapshot_that_deltas_may_not_continue_is_no_base_and_causes_another(cluster, record):
    policy = with_policy(record).config.backup
    cluster.record(2, HOUR * 2)
    survivor = cluster.snapshot(marker="")
    assert not needs_snapshot(cluster.store().load(), policy, cluster.now + timedelta(minutes=2))
    cluster.record(2)
    assert needs_snapshot(cluster.store().load(), policy, cluster.now)
    assert survivor.date not in [entry.date for entry in run_hours(cluster, record, 5)]


def test_a_range_that_begins_with_such_a_snapshot_retains_the_next_one_too(cluster, record):
    cluster.now, cluster.revision = at(60), 200
    cluster.snapshot(marker="")
    cluster.record(2)
    following = cluster.snapshot()
    assert following.date in [entry.date for entry in run_hours(cluster, record, 5)]


def test_a_time_after_an_upgrade_keeps_a_base_of_the_new_version(cluster, record):
    run_hours(cluster, record, 1)
    run_hours(cluster, record, 8, settings_digest="upgraded")
    dates = [cluster.store().resolve_time(at(hours * HOUR), cluster.now).date for hours in (1.5, 3.5)]
    assert dates == ["20240301-0000", "20240301-0200"]


def test_a_mismatch_is_retained_until_a_drill_matches(cluster, record):
    failed = run_hours(cluster, record, 1, delta_proof=DeltaProof(base="20240301-0000", outcome="mismatch"))[
        0
    ]
    entries = run_hours(cluster, record, 30)
    assert failed.date in [entry.date for entry in entries]
    entries = run_hours(cluster, record, 1, delta_proof=DeltaProof(base=entries[0].date, outcome="match"))
    assert failed.date not in [entry.date for entry in entries]


@pytest.mark.parametrize("ended_by", ["recovery", "drill"])
def test_a_time_during_a_split_has_a_warning_for_as_long_as_it_is_offered(cluster, record, ended_by):
    split = run_hours(cluster, record, 1, during_split=True)[0]
    healed = run_hours(cluster, record, 2)[0]
    if ended_by == "recovery":
        cluster.history = "f" * 16
    run_hours(cluster, record, 1, delta_proof=DeltaProof(base=healed.date, outcome="match"))
    run_hours(cluster, record, 22)
    assert "etcd was split" in cluster.store().resolve_time(at(HOUR / 2), cluster.now).warning
    assert split.date not in [entry.date for entry in run_hours(cluster, record, 3)]


def test_an_abandoned_history_expires_with_the_window(cluster, record):
    run_hours(cluster, record, 2)
    abandoned, cluster.history = cluster.history, "f" * 16
    run_hours(cluster, record, 23)
    assert cluster.store().resolve_time(at(HOUR), cluster.now).history == abandoned
    run_hours(cluster, record, 2)
    assert count(cluster.bucket, abandoned) == 0


@pytest.mark.parametrize("limit", ["MAX_BASES", "MAX_RETAINED_BYTES"])
def test_a_limit_shortens_the_range_unless_its_base_is_in_use(cluster, record, monkeypatch, limit):
    oldest = run_hours(cluster, record, 5)[-1]
    monkeypatch.setattr(f"wdrip.planning.backup.continuous.{limit}", 1)
    with BackupStore(cluster.bucket, cluster.name).use(oldest.date):
        run_hours(cluster, record, 1)
    assert cluster.ranges() == [(0, 6 * HOUR)]
    assert len(run_hours(cluster, record, 1)) == 4
    assert count(cluster.bucket, ".delta") == 0


def assess(cluster, record):
    return assess_recording(cluster.store().load(), with_policy(record).config.backup, cluster.now)


@pytest.mark.parametrize("hours_that_fit", [3.5, 12])
def test_a_window_that_the_deltas_do_not_fit_is_reported_and_shrinks_gradually(
    cluster, record, monkeypatch, hours_that_fit
):
    store, lengths, reasons = BackupStore(cluster.bucket, cluster.name), [], []
    limit = int(cluster.record(1, HOUR / 4)[0].size * 4 * hours_that_fit)
    monkeypatch.setattr("wdrip.planning.backup.continuous.MAX_RETAINED_BYTES", limit)
    for _ in range(int(8 * hours_that_fit)):
        cluster.record(1, HOUR / 4)
        cluster.snapshot()
        apply_retention(store, with_policy(record))
        [(start, end)] = cluster.ranges()
        lengths.append((end - start) / HOUR)
        reasons.append(assess(cluster, record).reason)
    full = len(lengths) // 2
    assert min(lengths[full:]) >= 0.75 * hours_that_fit
    assert (reasons[0], set(reasons[full:])) == ("", {"RecoveryWindowNotMet"})
    assert "its deltas do not fit" in assess(cluster, record).message


def test_a_window_that_just_fits_is_not_reported(cluster, record, monkeypatch):
    limit = cluster.record(1, HOUR / 2)[0].size * 2 * 29
    monkeypatch.setattr("wdrip.planning.backup.continuous.MAX_RETAINED_BYTES", limit)
    for _ in range(30):
        run_hours(cluster, record, 1)
        assert assess(cluster, record).reason == ""


def test_a_window_that_needs_too_many_bases_is_reported(cluster, record, monkeypatch):
    monkeypatch.setattr("wdrip.planning.backup.continuous.MAX_BASES", 5)
    for number in range(7):
        run_hours(cluster, record, 1, settings_digest=str(number))
    cluster.record()
    assert "more than 5 base snapshots" in assess(cluster, record).message


def test_status_and_backups_touch_only_new_deltas(cluster, record):
    cluster.record(1500, 4)
    run_hours(cluster, record, 1)
    cluster.bucket.deltas.clear()
    run_hours(cluster, record, 1)
    assert cluster.ranges() == [(0, 6000 + 2 * HOUR)]
    # The delta before the two new ones is read for its lineage.
    assert cluster.bucket.deltas["read"] == 3
    assert cluster.bucket.deltas["listed"] < 20


def test_only_unchanged_deltas_are_copied_and_only_once(cluster):
    second = TimedBucket()
    RecordedCluster(second, cluster.name, cluster.uid).snapshot()
    changed = cluster.record(4)[2]
    cluster.record_hashes()
    cluster.bucket.put(changed.key, b"changed")
    for reads in (4, 0):
        cluster.bucket.deltas.clear()
        copy_deltas(cluster.store(), cluster.store(second), at(0), seconds=600)
        assert cluster.bucket.deltas["read"] == reads
        assert cluster.ranges() == cluster.ranges(second) == [(0, 120)]


def test_merging_changes_writes_no_readable_value_to_disk(tmp_path, monkeypatch):
    path, secret = tmp_path / "merged.db", b"the password"
    database = sqlite3.connect(path, isolation_level=None)
    events = [put(1, at(1), "/secret"), put(2, at(2), "/empty", b""), delete(3, at(3), "/gone")]
    with monkeypatch.context() as patch:
        patch.setattr(sqlite3, "connect", lambda _: database)
        merged = list(merge_events([*events, put(4, at(4), "/secret", secret, created=1)]))
    assert merged == [(b"/empty", 2, 2, b""), (b"/gone", 3, 0, None), (b"/secret", 4, 1, secret)]
    assert b"/secret" in path.read_bytes()
    assert secret not in path.read_bytes()


def test_activities_record_copy_and_delete_deltas(tmp_path, run, record):
    cloud = backed_up_cloud(tmp_path)
    record = with_policy(running(cloud, record), encrypt=False, copy_to=CopyTarget(bucket="wdrip-copies"))
    harness, secrets, key = (
        Harness(cloud, run, record),
        SecretsBundle.new("token"),
        names.secrets_key(record.name),
    )
    harness.objects[key] = encrypt_object(secrets.to_bytes(), load_key(cloud.provider("")), key)
    harness.objects[names.cluster_key(record.name)] = record.model_dump_json(by_alias=True).encode()
    store_members(harness, False, True)
    cluster = RecordedCluster(cloud.oss, record.name, record.uid, secrets.backup_key, now=datetime.now(UTC))
    base = harness.take("first").model_copy(update={"history": cluster.history})
    harness.store.write_entry(base)
    cluster.record(2, 1)

    harness.retain()
    run(Copies(cloud.clients()).copy_backup, CopyTask(cluster=harness.key, date=base.date))
    run(Backups(cloud.clients()).remove_backups, record)

    assert count(cloud.oss, cluster.history) == 0
    assert cluster.store(cloud.copies).resolve_newest(base).revision == 104


async def test_the_check_reports_a_gap_and_starts_a_backup(client, cloud, unique):
    record, start = with_policy(unique), datetime.now(UTC).replace(microsecond=0) - timedelta(minutes=3)
    cluster = RecordedCluster(cloud.oss, record.name, record.uid, now=start)
    cluster.snapshot()
    deltas = cluster.record(3)
    await schedule(client, cloud, record)
    buffer = MetricBuffer(100)
    assert (await check(client, cloud, record, Runtime(telemetry=TelemetryConfig(metrics=buffer)))).ok
    metrics = {update.metric.name: update.value for update in buffer.retrieve_updates()}
    assert metrics[names.METRIC_RECOVERABLE_SINCE] == start.timestamp()
    assert metrics[names.METRIC_NEWEST_DELTA] == cluster.now.timestamp()
    assert await find_attempt(client, record.name) is None

    cloud.oss.delete(deltas[1].key)
    health = await check(client, cloud, record)
    assert health.reason == "RecordingGap"
    assert "the newest recoverable range is" in health.message
    assert (await find_attempt(client, record.name)).workflow_type == "Backup"


def continuous_harness(folder, run, record, secrets):
    cloud = backed_up_cloud(folder)
    record = with_policy(running(cloud, record), encrypt=False)
    harness, key = Harness(cloud, run, record), names.secrets_key(record.name)
    harness.objects[key] = encrypt_object(secrets.to_bytes(), load_key(cloud.provider("")), key)
    harness.objects[names.cluster_key(record.name)] = record.model_dump_json(by_alias=True).encode()
    return harness


def edit_snapshot_output(harness, monkeypatch, edit):
    read_result = harness.cloud.machines.command_result

    def read_edited(*arguments):
        result = read_result(*arguments)
        is_snapshot = commands(harness.cloud)[-1] == "take-snapshot"
        return dataclasses.replace(result, output=edit(result.output)) if is_snapshot else result

    monkeypatch.setattr(harness.cloud.machines, "command_result", read_edited)


@pytest.mark.parametrize("has_gone_back", [False, True], ids=["same history", "earlier history"])
def test_a_survivor_that_only_lags_does_not_become_the_newest_backup(
    tmp_path, run, record, monkeypatch, has_gone_back
):
    harness = continuous_harness(tmp_path, run, record, SecretsBundle.new("token"))
    cloud = harness.cloud
    newest = harness.take("first").model_copy(update={"revision": 900})
    harness.store.write_entry(newest)
    cloud.machines.report = WITHOUT_QUORUM
    # A member that has missed the beginning of the newest history is compared with the abandoned one.
    monkeypatch.setattr("activities.backup.backups.has_gone_back", lambda *_: has_gone_back)
    with pytest.raises(PermanentError, match="revision above 900"):
        harness.take("second", from_survivor=True)
    assert commands(cloud).count("take-snapshot") == 2
    assert [entry.date for entry in harness.store.index().entries] == [newest.date]


@pytest.mark.parametrize(
    ("lineage", "recorded_until", "offered"),
    [("y:99 b:90 a:50", 200, 200), ("y:99 b:90 a:50", 99, 100), ("q:99 y:95 b:90 a:50", 200, 100)],
    ids=["lags", "is ahead of the deltas", "has gone back again"],
)
def test_a_survivor_that_missed_the_beginning_of_a_history_hides_none_of_its_deltas(
    tmp_path, run, record, monkeypatch, lineage, recorded_until, offered
):
    secrets, now = SecretsBundle.new("token"), datetime.now(UTC)
    harness = continuous_harness(tmp_path, run, record, secrets)
    cloud = harness.cloud

    def back_up(attempt, lineage, **facts):
        entry = harness.take(attempt).model_copy(update=facts)
        harness.store.write_entry(entry)
        harness.objects[names.backup_lineage_key(record.name, entry.date)] = lineage.encode()

    back_up("before the rollback", "x:80 a:50", revision=80)
    back_up("after the rollback", "b:90 y:89 a:50", revision=90, history=HISTORY)
    delta = {"revisions": (91, recorded_until), "times": (now, now), "history": HISTORY}
    continued = f"z:{recorded_until} y:99 b:90 a:50"
    write_delta(cloud.oss, record.name, record.uid, secrets.backup_key, **delta, lineage=continued)
    # The survivor is at revision 100, and still names the abandoned history.
    cloud.machines.report = WITHOUT_QUORUM
    edit_snapshot_output(harness, monkeypatch, lambda output: f"wdrip-lineage {lineage}\n{output}")
    with suppress(PermanentError):
        harness.take("survivor", from_survivor=True)

    assert commands(cloud).count("take-snapshot") == 3
    store = TimelineStore(cloud.oss, record.name, record.uid, keys=lambda *_: [secrets.backup_key])
    newest = store.index.entries[0]
    assert (store.resolve_newest(newest) or newest).revision == offered


@pytest.mark.parametrize("has_marker", [True, False])
@pytest.mark.parametrize(("revision", "has_gone_back"), [(100, False), (101, True)])
def test_a_snapshot_below_one_without_a_lineage_begins_a_history(
    tmp_path, run, record, monkeypatch, has_marker, revision, has_gone_back
):
    harness = continuous_harness(tmp_path, run, record, SecretsBundle.new("token"))
    earlier = harness.take("first").model_copy(update={"revision": revision})
    harness.store.write_entry(earlier)
    if not has_marker:
        edit_snapshot_output(
            harness, monkeypatch, lambda output: re.sub(r'"marker": "[^"]+"', '"marker": ""', output)
        )

    entry = harness.take("second")

    assert (entry.revision, bool(entry.marker)) == (100, has_marker)
    assert (entry.history != earlier.history) == has_gone_back
