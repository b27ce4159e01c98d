"""Second copies of backups: written by a master, never written twice, and read when the first bucket has lost
the backup."""

from pathlib import Path
from typing import Any

import pytest

from activities.backup.copies import Copies
from activities.store.records import find_backup_bucket
from activities.tasks import CopyTask
from tests.activities.backup.harness import (
    ALL_OBJECTS,
    SNAPSHOT,
    BackupMachines,
    Harness,
    backed_up_cloud,
    commands,
    running,
    store_members,
)
from tests.activities.conftest import Run
from tests.wdrip.backup_entries import NO_TIERS
from wdrip import names
from wdrip.clients.errors import ImmutableError
from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.backup.index import BackupEntry, Quality
from wdrip.models.backup.requests import RetentionResult
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.backup_policy import BackupPolicy, CopyTarget
from wdrip.store.backups import BackupStore
from wdrip.store.keys.secrets_lock import rotation_lock


@pytest.fixture
def copying(tmp_path: Path, run: Run, record: ClusterRecord) -> Harness:
    """A cluster that keeps one backup, and copies it."""
    cloud = backed_up_cloud(tmp_path)
    harness = Harness(cloud, run, running(cloud, record))
    policy = BackupPolicy(
        keep=1, tiers=NO_TIERS, encrypt=False, copy_to=CopyTarget(bucket="wdrip-copies", region="cn-beijing")
    )
    config = harness.record.config.model_copy(update={"backup": policy})
    harness.record = harness.record.model_copy(update={"config": config})
    harness.objects[names.cluster_key(harness.record.name)] = harness.record.model_dump_json(
        by_alias=True
    ).encode()
    store_members(harness, False, True)
    return harness


def copy(harness: Harness, date: str) -> BackupEntry:
    """The backup's entry after it was copied."""
    harness.run(Copies(harness.cloud.clients()).copy_backup, CopyTask(cluster=harness.key, date=date))
    found = harness.store.entry(date)
    assert found is not None
    return found


def copied_keys(harness: Harness, date: str) -> list[str]:
    folder = f"{names.backup_folder(harness.record.name)}{date}/"
    found = sorted(harness.cloud.copies.objects)
    return [key.removeprefix(folder) for key in found if key.startswith(folder)]


def test_copy_is_complete_and_recorded_in_the_entry(copying: Harness) -> None:
    taken = copying.take("first")
    assert taken.second_copy is not None
    assert (taken.second_copy.bucket, taken.is_copied) == ("wdrip-copies", False)

    assert copy(copying, taken.date).is_copied

    assert copied_keys(copying, taken.date) == ALL_OBJECTS
    assert copying.cloud.copies.objects[taken.path] == SNAPSHOT
    assert commands(copying.cloud) == ["take-snapshot", "copy-snapshot"]
    alone = BackupStore(copying.cloud.second_bucket("", taken.second_copy), taken.name).index()
    assert [entry.date for entry in alone.entries] == [taken.date], "the second bucket can be used alone"


def test_interrupted_copy_resumes_and_writes_nothing_twice(
    copying: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    machines = copying.cloud.machines
    assert isinstance(machines, BackupMachines)
    date = copying.take("first").date
    machines.refused = "copy-snapshot"
    with pytest.raises(TemporaryError):
        copy(copying, date)
    entry = copying.store.entry(date)
    assert entry is not None
    assert entry.good
    assert not entry.is_copied
    machines.refused = ""
    written: list[str] = []
    put = copying.cloud.copies.put

    def noted(key: str, content: bytes) -> str:
        written.append(key)
        return put(key, content)

    monkeypatch.setattr(copying.cloud.copies, "put", noted)
    assert copy(copying, date).is_copied
    copy(copying, date)
    assert written == [names.backup_entry_key(copying.record.name, date)]
    assert copying.cloud.copies.uploads == {}


def test_backup_is_retained_until_its_copy_is_complete(
    copying: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """However slow the upload to another region is."""
    entry, complete = copying.take("first"), copying.cloud.copies.complete_parts

    def late(*args: Any) -> None:
        copying.take("second")
        for date in (entry.date, ""):
            copying.verify(date)
        assert copying.retain().removed == ()
        complete(*args)

    monkeypatch.setattr(copying.cloud.copies, "complete_parts", late)
    assert copy(copying, entry.date).is_copied
    assert copied_keys(copying, entry.date) == ALL_OBJECTS
    assert copying.retain().removed == (entry.date,)


def test_copy_retention_is_independent_of_the_first_bucket(copying: Harness) -> None:
    dates = [copying.take(attempt).date for attempt in ("first", "second")]
    for date in dates:
        copy(copying, date)
    copying.objects.pop(names.backup_key(copying.record.name, dates[1]))
    assert copying.retain().removed == (dates[0],)

    retained = copying.run(Copies(copying.cloud.clients()).retain_copies, copying.key)

    assert retained.removed == (dates[0],)
    assert copied_keys(copying, dates[1]) == ALL_OBJECTS


def test_no_backup_and_no_copy_is_removed_while_etcd_is_split(copying: Harness) -> None:
    before = copy(copying, copying.take("first").date).date
    store_members(copying, False, True, split=True)
    copy(copying, copying.take("second").date)
    retain_copies = Copies(copying.cloud.clients()).retain_copies
    with pytest.raises(PermanentError, match="split"):
        copying.retain()
    assert copying.run(retain_copies, copying.key) == RetentionResult()
    assert copying.keys(before) == copied_keys(copying, before) == ALL_OBJECTS
    store_members(copying, False, True)
    assert copying.retain() == copying.run(retain_copies, copying.key) == RetentionResult(removed=(before,))


def test_a_backup_that_the_first_bucket_lost_is_kept_and_read_from_its_copy(copying: Harness) -> None:
    date = copying.take("first").date
    entry = copy(copying, date)
    clients = copying.cloud.clients()
    assert find_backup_bucket(clients, "", entry).name == "wdrip-index"

    del copying.objects[entry.path]

    assert find_backup_bucket(clients, "", entry).name == "wdrip-copies"
    assert copying.retain().lost == ()
    assert copying.verify(date).entry.quality is Quality.VERIFIED
    assert "drill.log" in copying.keys(date)


def test_another_clusters_copy_of_that_date_is_left_alone(copying: Harness) -> None:
    date = copying.take("first").date
    copy(copying, date)
    before = dict(copying.cloud.copies.objects)
    key = names.backup_entry_key(copying.record.name, date)
    entry = BackupEntry.model_validate_json(before[key])
    before[key] = entry.model_copy(update={"cluster_uid": "another"}).model_dump_json().encode()
    copying.cloud.copies.objects = dict(before)

    with pytest.raises(PermanentError, match="another cluster"):
        copy(copying, date)
    assert copying.cloud.copies.objects == before


def test_lost_reply_from_an_immutable_bucket_does_not_fail_the_copy(
    copying: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    put = copying.cloud.copies.put

    def repeated(key: str, content: bytes) -> str:
        put(key, content)
        raise ImmutableError(f"{key} is immutable")

    monkeypatch.setattr(copying.cloud.copies, "put", repeated)
    date = copying.take("first").date
    assert copy(copying, date).is_copied
    assert copied_keys(copying, date) == ALL_OBJECTS


def test_an_immutable_copy_is_written_once_and_removed_when_its_protection_ends(copying: Harness) -> None:
    copies = copying.cloud.copies
    dates = []
    for attempt in ("first", "second", "third"):
        dates.append(copying.take(attempt).date)
        copy(copying, dates[-1])
        copies.immutable = set(copies.objects)
        copy(copying, dates[-1])

    def retain() -> tuple[str, ...]:
        retained: RetentionResult = copying.run(Copies(copying.cloud.clients()).retain_copies, copying.key)
        return retained.removed

    before = dict(copies.objects)
    assert retain() == ()
    assert copies.objects == before
    copies.immutable = {key for key in copies.immutable if dates[0] not in key}
    assert retain() == (dates[0],)
    assert copied_keys(copying, dates[0]) == []
    assert copied_keys(copying, dates[1]) == copied_keys(copying, dates[2]) == ALL_OBJECTS


def test_secrets_are_not_copied_during_a_key_rotation(copying: Harness) -> None:
    date = copying.take("first").date
    with (
        rotation_lock(copying.cloud.bucket(""), copying.record.name, "user").hold(),
        pytest.raises(TemporaryError, match="wdrip key rotate"),
    ):
        copy(copying, date)
    assert "secrets.sealed" not in copied_keys(copying, date)
    assert copy(copying, date).is_copied
