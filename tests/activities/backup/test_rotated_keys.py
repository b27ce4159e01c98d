"""Snapshots, deltas and dumps stay readable while a rotation changes their keys."""

import gzip
import hashlib
from dataclasses import replace
from datetime import UTC, datetime
from unittest.mock import Mock

import pytest

from activities.backup.backups import Backups
from activities.backup.replay import publish_changes
from starters.client.download import download
from tests.activities.backup.harness import Harness, backed_up_cloud, running
from tests.activities.recovery.recoveries import secrets_of
from tests.dumps import dump_lines, write_dump
from tests.objects.items import RESOURCES, item
from tests.recorded import RecordedCluster, TimedBucket
from tests.wdrip.security.generations import bundle_when
from wdrip import names
from wdrip.errors import TemporaryError
from wdrip.models.change_state.rotation import Trust, with_trust
from wdrip.security.encryption import encrypt_object, load_key
from wdrip.security.snapshot_cipher import decrypt_bytes, encrypt
from wdrip.store.delta_maintenance import copy_deltas, record_hashes
from wdrip.store.dumps import open_dump
from wdrip.store.timeline import TimelineStore

COMPLETED = ("original", "trusting", "issuing", "completed")
STOPPED = ("original", "trusting", "issuing", "returning", "stopped")


class FileBucket(TimedBucket):
    def upload(self, key, path):
        self.put(key, path.read_bytes())

    def download(self, key, path):
        path.write_bytes(self.get(key))


class RotatedCluster(RecordedCluster):
    """Its timeline finds the keys in the bucket."""

    def store_secrets(self, bundle):
        self.bundle, key = bundle, names.secrets_key(self.name)
        self.bucket.put(key, encrypt_object(bundle.to_bytes(), load_key(self.bucket.provider), key))

    def snapshot(self, **changes):
        taken = super().snapshot(**{"trust_serial": self.bundle.serial} | changes)
        sealed = self.bucket.get(names.secrets_key(self.name))
        self.bucket.put(names.backup_secrets_key(self.name, taken.date), sealed)
        return taken

    def record_as(self, state):
        self.password = bundle_when(state).backup_key
        return self.record()[0]

    def rotate(self, states):
        """In each state, take a snapshot, and record on an updated master and on one that is not yet."""
        snapshots = []
        for before, state in zip((states[0], *states), states, strict=False):
            self.store_secrets(bundle_when(state))
            snapshots.append(self.snapshot())
            self.record_as(state)
            self.record_as(before)
        return snapshots

    def store(self, bucket=None):
        return TimelineStore(bucket or self.bucket, self.name, self.uid)

    def reaches_the_end(self, base, bucket=None):
        return self.store(bucket).resolve_newest(base).revision == self.revision


@pytest.fixture
def cluster(recovery):
    cluster = RotatedCluster(FileBucket())
    cluster.bucket.provider = recovery.cloud.provider("")
    return cluster


@pytest.mark.parametrize("states", [COMPLETED, STOPPED], ids=["completed", "stopped"])
def test_every_snapshot_leads_through_a_rotation_in_both_buckets(cluster, states):
    snapshots, second = cluster.rotate(states), FileBucket()
    assert all(map(cluster.reaches_the_end, snapshots))
    cluster.record_hashes()
    assert not cluster.store().load().damaged

    second.provider = cluster.bucket.provider
    for key, content in cluster.bucket.objects.items():
        if names.backup_date(cluster.name, key):
            second.put(key, content)
    copy_deltas(cluster.store(), cluster.store(second), snapshots[0].taken_at, 600)
    assert all(cluster.reaches_the_end(base, second) for base in snapshots)


@pytest.mark.parametrize(("states", "leaked"), [(COMPLETED, "original"), (STOPPED, "issuing")])
def test_a_delta_with_a_retired_key_does_not_continue_a_later_snapshot(cluster, states, leaked):
    snapshots = cluster.rotate(states)
    refused = cluster.record_as(leaked)
    for base in snapshots:
        assert cluster.store().resolve_newest(base).revision == refused.first_revision - 1
    record_hashes(cluster.store(), 600)
    assert [span.key for span in cluster.store().load().damaged] == [refused.key]


@pytest.mark.parametrize("late", [{"trust_serial": 2}, {"marker": ""}], ids=["slow upload", "no quorum"])
def test_a_snapshot_whose_data_is_older_than_its_secrets_rejects_no_delta(cluster, late):
    cluster.rotate(STOPPED[:3])
    cluster.store_secrets(bundle_when("stopped"))
    base = cluster.snapshot(**late)
    cluster.record_as("issuing")
    assert cluster.reaches_the_end(base)


def test_a_retried_backup_has_the_trust_of_the_time_before_its_snapshot(tmp_path, run, record, monkeypatch):
    cloud = backed_up_cloud(tmp_path)
    harness = Harness(cloud, run, running(cloud, record))
    assert harness.take("never rotated").trust_serial == 0

    def advance(serial):
        rotation = with_trust(None, Trust(serial=serial, issuer=1, other=2), datetime.now(UTC))
        harness.record = harness.record.model_copy(update={"rotation": rotation})

    advance(1)
    with monkeypatch.context() as patch:
        patch.setattr(Backups, "_save_config", Mock(side_effect=TemporaryError("the bucket is down")))
        with pytest.raises(TemporaryError):
            harness.take("slow")
    advance(3)
    assert [harness.take(attempt).trust_serial for attempt in ("slow", "next")] == [1, 3]


def test_a_key_that_no_snapshot_has_yet_comes_from_the_clusters_own_secrets_only(cluster):
    (base,) = cluster.rotate(["original"])
    cluster.store_secrets(bundle_when("issuing"))
    cluster.record_as("issuing")
    assert cluster.reaches_the_end(base)

    # Another cluster of the same name shares no key with the backup.
    cluster.store_secrets(replace(bundle_when("issuing"), other=None))
    assert not cluster.reaches_the_end(base)
    assert cluster.store().secrets.newest(base.date) == bundle_when("original")


def test_the_changes_to_replay_have_the_present_key_even_for_an_old_snapshot(cluster, run):
    base, *_ = cluster.rotate(COMPLETED)

    def read_published():
        with publish_changes(cluster.bucket, base, cluster.revision):
            return next(content for key, content in cluster.bucket.objects.items() if "replay-" in key)

    plain = b"".join(decrypt_bytes(run(read_published), bundle_when("completed").backup_key))
    assert b"request_put" in gzip.decompress(plain)


@pytest.mark.parametrize("state", ["original", "completed"])
def test_a_dump_is_read_whether_its_sandbox_was_opened_before_or_after_a_rotation(cluster, state):
    base, *_ = cluster.rotate(COMPLETED)
    lines = dump_lines([RESOURCES["Secret"]], [item("Secret", "db")])
    dump = write_dump(cluster.bucket, cluster.name, base.date, bundle_when(state).backup_key, lines)
    with open_dump(cluster.bucket.provider, cluster.bucket, dump) as reader:
        assert len(list(reader.objects())) == 1


def test_encrypted_secrets_stay_readable_after_a_recovery_has_turned_encryption_off(cluster):
    (base,), own = cluster.rotate(["original"]), bundle_when("original")
    cluster.store_secrets(replace(bundle_when("completed"), secretbox_key=""))
    assert own.secretbox_key in cluster.store().secrets.for_reading(base.date, own).encryption_configuration()


def test_without_a_rotation_a_backup_is_opened_with_its_own_secrets(cluster):
    cluster.store_secrets(secrets_of("c1"))
    base = cluster.snapshot()
    cluster.store_secrets(secrets_of("c1").for_encryption(True))
    assert cluster.store().secrets.newest(base.date).to_bytes() == secrets_of("c1").to_bytes()


@pytest.mark.parametrize(("state", "at_a_time"), [("issuing", False), ("original", True)])
def test_a_download_finds_the_keys_of_its_snapshot_and_of_later_secrets(
    cluster, tmp_path, monkeypatch, state, at_a_time
):
    def describe(content):
        return {"sha256": hashlib.sha256(content).hexdigest(), "size": len(content)}

    monkeypatch.setattr("starters.client.download.append_changes", lambda _, changes: list(changes))
    plain = bytes(8) + b"the rest of a snapshot"
    encrypted = b"".join(encrypt([plain], bundle_when("original").backup_key))
    cluster.store_secrets(bundle_when(state))
    base = cluster.snapshot(**describe(plain), ciphertext=describe(encrypted))
    cluster.bucket.put(base.path, encrypted)
    cluster.store_secrets(bundle_when("completed"))
    cluster.record_as("completed")
    point = cluster.store().resolve_newest(base) if at_a_time else None

    download(cluster.bucket.provider, cluster.bucket, base, tmp_path / "db", tmp_path / "keys.yaml", point)

    assert (tmp_path / "db").read_bytes() == plain
    written = (tmp_path / "keys.yaml").read_text()
    assert all(keys.secretbox_key in written for keys in bundle_when("issuing").trusted)
