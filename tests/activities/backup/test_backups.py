"""Taking, verifying and deleting backups on an in-memory cloud."""

import hashlib
import json
from collections.abc import Callable, Iterator, Mapping
from contextvars import copy_context
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from activities.backup.backups import Backups
from activities.recovery.last_recovery import remember_recovery
from activities.runtime.stage_activity import StageCall
from activities.support import clock
from tests.activities.backup.backed_up import cloud, harness, record
from tests.activities.backup.harness import (
    ALL_OBJECTS,
    CIPHERTEXT,
    DAMAGED,
    SNAPSHOT,
    WITHOUT_QUORUM,
    BackupMachines,
    Harness,
    commands,
    store_members,
)
from tests.activities.conftest import Run
from tests.activities.scripted import ScriptedCloud
from tests.wdrip.backup_entries import entry
from tests.world.cloud import MemoryBucket
from wdrip import names
from wdrip.clients.errors import ThrottledError
from wdrip.clients.oss import ObjectInfo
from wdrip.errors import InvalidInput, PermanentError, TemporaryError
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.backup.index import DATE_FORMAT, BackupEntry, BackupIndex, Quality
from wdrip.models.backup.requests import BackupRequest, RetentionResult
from wdrip.models.cluster.record import ClusterRecord, Phase
from wdrip.models.config.backup_policy import BackupPolicy
from wdrip.models.recovery.plan import RecoveryPlan
from wdrip.nodes.launcher import ExitCode
from wdrip.store.backups import BackupStore

__all__ = ["cloud", "harness", "record"]


@pytest.mark.parametrize("field", ["uid", "provider", "region", "bucket"])
def test_request_for_another_cluster_with_the_same_name_is_rejected(field: str, harness: Harness) -> None:
    """Also of the one that is in the bucket now, when the request is from before it was created again."""
    record, clients = harness.record, harness.cloud.clients()
    bucket = clients.provider(record.provider).bucket
    asked = BackupRequest(cluster=record.name, reason="by hand", **record.ref(bucket).model_dump())
    assert harness.run(Backups(clients).find_cluster, asked).uid == record.uid
    with pytest.raises(InvalidInput) as refused:
        harness.run(Backups(clients).find_cluster, asked.model_copy(update={field: "another"}))
    assert refused.value.field == field
    assert record.uid in refused.value.problem


def test_backup_is_complete_and_passes_the_structure_check(harness: Harness) -> None:
    entry = harness.take("first")
    assert harness.keys(entry.date) == ALL_OBJECTS
    assert harness.objects[entry.path] == SNAPSHOT
    assert entry.quality is Quality.SOUND
    assert harness.store.index().entries == (entry,)
    assert entry.member == "192.168.0.2.i-m2", "the follower"


def test_stored_objects_are_saved_with_the_snapshot(
    harness: Harness, record: ClusterRecord, run: Run
) -> None:
    master_set = {"metadata": {"name": "masterset"}, "spec": {"replicas": 3}}
    objects = StoredObjects.of(record.uid, datetime.now(UTC), master_set, [])
    harness.objects[names.stored_objects_key(record.name)] = objects.model_dump_json().encode()
    date = harness.take("first").date
    assert harness.keys(date) == sorted([*ALL_OBJECTS, "objects.json"])
    beside = harness.objects[names.backup_objects_key(record.name, date)]
    assert StoredObjects.model_validate_json(beside) == objects


def test_backup_uses_temporals_clock_not_the_workers(harness: Harness) -> None:
    """Its date, its age and how long it counts as unfinished are compared by other workers."""
    # The start of a minute, so that the backup's date and its time fall into the same one.
    temporals = datetime.now(UTC).replace(second=0, microsecond=0) - timedelta(minutes=14)

    def take() -> BackupEntry:
        clock.synchronize(temporals)
        return harness.take("first")

    entry = copy_context().run(take)
    assert entry.taken_at - temporals < timedelta(minutes=1)
    assert entry.date == f"{entry.taken_at:{DATE_FORMAT}}"


def test_retried_attempt_returns_the_same_backup(harness: Harness) -> None:
    assert harness.take("first") == harness.take("first")
    assert len(harness.store.index().entries) == 1


def test_upload_resumes_after_a_bucket_outage(harness: Harness, cloud: ScriptedCloud) -> None:
    assert isinstance(cloud.machines, BackupMachines)
    cloud.machines.early_upload_fails, cloud.machines.refused = True, "upload-parts"
    with pytest.raises(TemporaryError, match="upload failed: 503"):
        harness.take("first")
    assert harness.store.index().entries == ()
    later = datetime.now(UTC)
    cloud.machines.refused = ""
    entry = harness.take("first")
    assert entry.taken_at < later < entry.uploaded_at
    assert harness.keys(entry.date) == ALL_OBJECTS
    assert cloud.oss.uploads == {}


def test_parts_uploaded_during_the_snapshot_are_not_uploaded_again(
    harness: Harness, cloud: ScriptedCloud
) -> None:
    harness.take("first")
    assert commands(cloud) == ["list-etcd-members", "take-snapshot"]


def test_missing_parts_are_uploaded_and_the_file_is_then_deleted(
    harness: Harness, cloud: ScriptedCloud
) -> None:
    assert isinstance(cloud.machines, BackupMachines)
    cloud.machines.early_upload_fails = True
    harness.take("first")
    sent = ["take-snapshot", "upload-parts", "discard-snapshot"]
    assert commands(cloud) == ["list-etcd-members", *sent]


@pytest.mark.parametrize("encrypt", [False, True])
def test_backup_takes_one_command_on_the_last_known_follower(
    harness: Harness, cloud: ScriptedCloud, encrypt: bool
) -> None:
    config = harness.record.config.model_copy(update={"backup": BackupPolicy(encrypt=encrypt)})
    harness.record = harness.record.model_copy(update={"config": config})
    store_members(harness, False, True)
    entry = harness.take("first")
    assert entry.member == "192.168.0.1.i-m1"
    assert entry.encrypted is encrypt
    assert commands(cloud) == ["take-snapshot"]


def test_members_are_queried_if_the_last_known_follower_fails(harness: Harness, cloud: ScriptedCloud) -> None:
    assert isinstance(cloud.machines, BackupMachines)
    store_members(harness, False, True)
    cloud.machines.read_only_ip = "192.168.0.1"
    assert harness.take("first").member == "192.168.0.2.i-m2"
    assert commands(cloud) == ["take-snapshot", "list-etcd-members", "take-snapshot"]


def test_members_are_queried_if_too_few_known_members_have_a_machine(
    harness: Harness, cloud: ScriptedCloud
) -> None:
    store_members(harness, False, True, False, False)
    assert harness.take("first").member == "192.168.0.2.i-m2"
    assert commands(cloud) == ["list-etcd-members", "take-snapshot"]


@pytest.mark.parametrize("completed", [False, True], ids=["sent", "put together"])
def test_machine_is_not_needed_after_the_upload(
    harness: Harness, cloud: ScriptedCloud, monkeypatch: pytest.MonkeyPatch, completed: bool
) -> None:
    complete = MemoryBucket.complete_parts

    def dies(self: MemoryBucket, *args: Any) -> None:
        if completed:
            complete(self, *args)
        raise TemporaryError("the worker's end")

    monkeypatch.setattr(MemoryBucket, "complete_parts", dies)
    with pytest.raises(TemporaryError, match="the worker's end"):
        harness.take("first")
    monkeypatch.undo()
    cloud.machines.broken = {"i-m1", "i-m2"}
    entry = harness.take("first")
    assert entry.quality is Quality.SOUND
    assert harness.objects[entry.path] == SNAPSHOT
    assert harness.keys(entry.date) == ALL_OBJECTS


def test_aborted_upload_creates_no_entry(
    harness: Harness, cloud: ScriptedCloud, monkeypatch: pytest.MonkeyPatch
) -> None:
    complete = MemoryBucket.complete_parts

    def too_late(self: MemoryBucket, key: str, upload_id: str, etags: Mapping[int, str]) -> None:
        self.abort_parts(key, upload_id)
        complete(self, key, upload_id, etags)

    monkeypatch.setattr(MemoryBucket, "complete_parts", too_late)
    with pytest.raises(PermanentError, match="was not uploaded completely"):
        harness.take("first")
    assert harness.store.index().entries == ()


def test_upload_starts_over_on_another_machine(harness: Harness, cloud: ScriptedCloud) -> None:
    assert isinstance(cloud.machines, BackupMachines)
    cloud.machines.early_upload_fails, cloud.machines.refused = True, "upload-parts"
    with pytest.raises(TemporaryError, match="upload failed: 503"):
        harness.take("first")
    (begun,) = cloud.oss.uploads
    cloud.machines.refused = ""
    cloud.machines.machines["i-m2"] = replace(cloud.machines.machines["i-m2"], status="Stopped")
    entry = harness.take("first")
    assert entry.member == "192.168.0.1.i-m1"
    assert cloud.oss.aborted == [(entry.path, begun)]


def test_encrypted_backup_is_never_stored_in_plaintext(harness: Harness) -> None:
    policy = BackupPolicy(encrypt=True)
    config = harness.record.config.model_copy(update={"backup": policy})
    harness.record = harness.record.model_copy(update={"config": config})
    entry = harness.take("first")
    assert entry.encrypted
    assert entry.sha256 == hashlib.sha256(SNAPSHOT).hexdigest()
    assert entry.stored.size == len(CIPHERTEXT)
    assert harness.objects[entry.path] == CIPHERTEXT
    assert SNAPSHOT not in harness.objects.values()
    assert harness.verify().entry.quality is Quality.VERIFIED
    harness.objects[entry.path] = CIPHERTEXT[:-1]
    assert "19 bytes" in harness.verify().entry.rejection


def test_retention_keeps_as_many_backups_as_the_policy_says(harness: Harness) -> None:
    dates = [harness.take(str(number)).date for number in range(5)]
    assert harness.retain() == RetentionResult(removed=(dates[2], dates[1], dates[0]))
    assert [entry.date for entry in harness.store.index().entries] == [dates[4], dates[3]]
    assert [harness.keys(date) for date in dates] == [[], [], [], ALL_OBJECTS, ALL_OBJECTS]


def test_backup_that_begins_during_retention_keeps_its_objects(
    harness: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    harness.take("first")
    unread, begun = BackupStore.unreadable_dates, []

    def begin_another(store: BackupStore) -> tuple[str, ...]:
        date, _ = store.claim("second", datetime.now(UTC))
        harness.objects[names.backup_key(harness.record.name, date)] = SNAPSHOT
        begun.append(date)
        return unread(store)

    monkeypatch.setattr(BackupStore, "unreadable_dates", begin_another)
    harness.retain()
    assert len(harness.keys(begun[0])) == 2


def test_drill_restores_the_newest_backup_and_stores_the_result(harness: Harness) -> None:
    harness.take("first")
    newest = harness.take("second")
    verified = harness.verify()
    assert (verified.entry.date, verified.entry.quality) == (newest.date, Quality.VERIFIED)
    assert harness.store.entry(newest.date) == harness.store.index().find_entry(newest.date) == verified.entry
    assert harness.keys(newest.date) == sorted([*ALL_OBJECTS, "drill.log"])
    assert harness.cloud.machines.commands[-1][1] == "verify-snapshot"


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        (b"A snapshot of etcd", DAMAGED),
        (SNAPSHOT[:-1], "it has 17 bytes, not 18"),
        (b"", "it has 0 bytes, not 18"),
        (None, "its object is missing from the bucket"),
    ],
    ids=["byte flipped", "truncated", "empty", "missing"],
)
def test_bad_backup_is_detected_and_preserved_for_inspection(
    harness: Harness, content: bytes | None, reason: str
) -> None:
    entry = harness.take("first")
    if content is None:
        del harness.objects[entry.path]
    else:
        harness.objects[entry.path] = content
    found = harness.verify(entry.date).entry
    assert (found.quality, found.rejection) == (Quality.BAD, reason)
    assert harness.store.index().entries == (found,)
    assert harness.objects.get(entry.path) == content


@pytest.mark.parametrize("code", [ExitCode.NOT_IN_TIME, ExitCode.MACHINE_FAILED, ExitCode.NO_SPACE])
def test_unfinished_drill_does_not_mark_the_backup_bad(harness: Harness, code: ExitCode) -> None:
    machines = harness.cloud.machines
    assert isinstance(machines, BackupMachines)
    taken = harness.take("first")
    machines.refused, machines.exit_code = "verify-snapshot", code
    for due in (taken.date, ""):
        with pytest.raises(PermanentError, match=f"verify-snapshot .* code {code}"):
            harness.verify()
        assert harness.store.entry(taken.date) == taken
        assert harness.due() == due, "after the first failure at once, then after a pause"
    machines.refused = ""
    assert harness.verify().entry.quality is Quality.VERIFIED
    assert harness.store.failed_drills(harness.record.uid) is None


def test_repaired_backup_is_good_again(harness: Harness) -> None:
    entry = harness.take("first")
    harness.objects[entry.path] = b"A snapshot of etcd"
    assert harness.verify().entry.quality is Quality.BAD
    harness.objects[entry.path] = SNAPSHOT
    assert harness.verify().entry.quality is Quality.VERIFIED


@pytest.mark.parametrize("index", [b"{", None], ids=["damaged", "missing"])
def test_a_broken_index_is_reported_and_written_again(harness: Harness, index: bytes | None) -> None:
    dates = [harness.take(str(number)).date for number in range(2)]
    key = names.backup_index_key(harness.record.name)
    harness.objects.pop(key)
    if index is not None:
        harness.objects[key] = index
    assert harness.verify(dates[0]).mended == f"{key} is {'damaged' if index else 'missing'}"
    assert harness.verify().mended == ""
    assert [entry.date for entry in harness.store.index().entries] == dates[::-1]


def test_drill_repairs_a_damaged_entry_from_the_index(harness: Harness) -> None:
    date = harness.take("first").date
    harness.objects[names.backup_entry_key(harness.record.name, date)] = b"{"
    assert harness.verify(date).entry.quality is Quality.VERIFIED
    entry = harness.store.entry(date)
    assert entry is not None
    assert entry.quality is Quality.VERIFIED


def test_backup_without_a_snapshot_is_removed_and_reported_as_lost(harness: Harness) -> None:
    dates = [harness.take(str(number)).date for number in range(2)]
    del harness.objects[names.backup_key(harness.record.name, dates[0])]
    assert harness.retain() == RetentionResult(lost=(dates[0],))
    assert [entry.date for entry in harness.store.index().entries] == [dates[1]]
    assert harness.keys(dates[0]) == []


@pytest.mark.parametrize("key_of", [names.backup_key, names.backup_entry_key])
def test_incomplete_bucket_listing_deletes_nothing(
    harness: Harness, cloud: ScriptedCloud, monkeypatch: pytest.MonkeyPatch, key_of: Callable[[str, str], str]
) -> None:
    dates = [harness.take(str(number)).date for number in range(2)]
    hidden, listed, before = key_of(harness.record.name, dates[0]), cloud.oss.list, dict(harness.objects)

    def incomplete(prefix: str) -> Iterator[ObjectInfo]:
        """List the objects as old, so that none counts as being written."""
        old = (replace(item, modified=item.modified - timedelta(days=1)) for item in listed(prefix))
        return (item for item in old if item.key != hidden)

    monkeypatch.setattr(cloud.oss, "list", incomplete)
    with pytest.raises(TemporaryError, match="did not list it"):
        harness.retain()
    assert harness.objects == before


def test_deleting_a_claim_aborts_its_upload(harness: Harness, cloud: ScriptedCloud) -> None:
    date, claim = harness.store.claim("given up", datetime.now(UTC))
    harness.store.update_claim(date, claim.model_copy(update={"upload_id": "upload-1"}))
    assert harness.retain() == RetentionResult()
    assert harness.keys(date) == ["claim.json"], "it may still go on"
    harness.store.delete(names.backup_claim_key(harness.record.name, date))
    assert cloud.oss.aborted == [(names.backup_key(harness.record.name, date), "upload-1")]
    assert harness.keys(date) == []


@pytest.mark.parametrize("phase", [Phase.DELETING, Phase.FAILED])
def test_retried_backup_resumes_until_a_delete_removes_the_backups(phase: Phase, harness: Harness) -> None:
    date, _ = harness.store.claim("first", datetime.now(UTC))
    harness.record = harness.record.model_copy(update={"phase": phase})
    assert harness.take("first").date == date

    harness.run(Backups(harness.cloud.clients()).remove_backups, harness.record)
    with pytest.raises(PermanentError, match=f"is {phase}"):
        harness.take("first")
    assert harness.store.sizes() == {}


def test_claim_that_a_delete_removes_as_a_retry_begins_is_not_written_again(
    harness: Harness, cloud: ScriptedCloud, monkeypatch: pytest.MonkeyPatch
) -> None:
    harness.store.claim("first", datetime.now(UTC))
    harness.record = harness.record.model_copy(update={"phase": Phase.DELETING})
    cloud.machines.machines.clear()
    find_claim = BackupStore.find_claim

    def find_and_remove(store: BackupStore, attempt_id: str) -> Any:
        found = find_claim(store, attempt_id)
        for key in store.sizes():
            store.delete(key)
        return found

    monkeypatch.setattr(BackupStore, "find_claim", find_and_remove)
    with pytest.raises(TemporaryError):
        harness.take("first")
    assert harness.store.sizes() == {}


@pytest.mark.parametrize("phase", [Phase.DELETING, Phase.FAILED])
def test_retried_drill_does_not_rebuild_the_index_that_a_delete_removed(
    phase: Phase, harness: Harness
) -> None:
    harness.take("first")
    harness.record = harness.record.model_copy(update={"phase": phase})
    harness.store.delete(names.backup_index_key(harness.record.name))
    remaining = harness.store.sizes()

    with pytest.raises(PermanentError, match=f"is {phase}"):
        harness.verify()
    assert harness.store.sizes() == remaining


def test_backup_in_use_is_not_deleted(harness: Harness) -> None:
    entry = harness.take("first")
    with harness.store.use(entry.date):
        for number in range(4):
            harness.take(str(number))
        assert entry.date not in harness.retain().removed
    assert entry.date in harness.retain().removed
    assert harness.keys(entry.date) == []


def test_backup_deleted_during_its_drill_is_not_recreated(
    harness: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    entry = harness.take("first")
    record_result = BackupStore.record_verification

    def too_late(self: BackupStore, *args: Any) -> BackupEntry | None:
        for key in harness.store.sizes():
            harness.store.delete(key)
        return record_result(self, *args)

    monkeypatch.setattr(BackupStore, "record_verification", too_late)
    with pytest.raises(PermanentError, match=f"{entry.date} .* removed"):
        harness.verify()
    assert harness.keys(entry.date) == []


def test_verifying_a_missing_backup_is_invalid_input(harness: Harness) -> None:
    with pytest.raises(InvalidInput, match="wdrip backup -n c1") as refused:
        harness.verify()
    assert refused.value.field == "name"
    harness.take("first")
    with pytest.raises(InvalidInput, match="no backup 20211002-1024") as refused:
        harness.verify("20211002-1024")
    assert refused.value.field == "backup"


def test_drill_is_due_according_to_the_policy(harness: Harness) -> None:
    assert harness.due() == ""
    entry = harness.take("first")
    assert harness.due() == entry.date
    harness.verify()
    assert harness.due() == ""


# --- what another version wrote ------------------------------------------------------------------


def rewrite(harness: Harness, key: str, **changes: Any) -> dict[str, Any]:
    """Change an object's fields as a newer version would have written them; None takes one out."""
    document = {**json.loads(harness.objects[key]), **changes}
    document = {name: value for name, value in document.items() if value is not None}
    harness.objects[key] = json.dumps(document).encode()
    return document


def entry_key(harness: Harness, date: str) -> str:
    return names.backup_entry_key(harness.record.name, date)


def index_of(harness: Harness) -> dict[str, Any]:
    document: dict[str, Any] = json.loads(harness.objects[names.backup_index_key(harness.record.name)])
    return document


def test_unknown_fields_in_entries_and_index_are_preserved(harness: Harness) -> None:
    dates = [harness.take(str(number)).date for number in range(2)]
    index_key = names.backup_index_key(harness.record.name)
    for date in dates:
        rewrite(harness, entry_key(harness, date), future=1)
    entries = [{**entry, "future": 1} for entry in index_of(harness)["entries"]]
    rewrite(harness, index_key, entries=entries, future=2)
    assert harness.retain() == RetentionResult()
    assert harness.verify().mended == ""
    newest = harness.take("third").date
    assert harness.retain() == RetentionResult(removed=(dates[0],))
    written = index_of(harness)
    assert written["future"] == 2
    assert [(entry["date"], entry.get("future")) for entry in written["entries"]] == [
        (newest, None),
        (dates[1], 1),
    ]
    assert json.loads(harness.objects[entry_key(harness, dates[1])])["future"] == 1


@pytest.mark.parametrize("change", [{"size": None}, {"path": "elsewhere"}, {"date": "20200101-0000"}])
@pytest.mark.parametrize("index", ["as it was", "of the newer version", "damaged", "missing"])
def test_unreadable_entry_is_preserved_and_reported(
    harness: Harness, change: dict[str, Any], index: str
) -> None:
    foreign, *others = (harness.take(str(number)).date for number in range(5))
    newer = rewrite(harness, entry_key(harness, foreign), **change)
    key = names.backup_index_key(harness.record.name)
    if index == "of the newer version":
        rewrite(harness, key, entries=[*index_of(harness)["entries"][:-1], newer])
    elif index == "damaged":
        harness.objects[key] = b"{"
    elif index == "missing":
        del harness.objects[key]
    before = {item: harness.objects[item] for item in harness.objects if f"/{foreign}/" in item}
    done = harness.retain()
    assert done.removed == tuple(others[1::-1]), "as many as the policy keeps stay of the others"
    assert done.not_understood == (foreign,)
    assert {item: harness.objects[item] for item in before} == before
    assert index_of(harness)["not_understood"] == [foreign]
    assert [entry.date for entry in harness.store.index().entries] == others[:1:-1]
    assert harness.retain() == RetentionResult(not_understood=(foreign,)), "round after round"


@pytest.mark.parametrize("snapshot", ["there", "gone"])
def test_truncated_entry_is_preserved_even_if_the_index_lists_it(harness: Harness, snapshot: str) -> None:
    cut, *others = (harness.take(str(number)).date for number in range(4))
    key = entry_key(harness, cut)
    harness.objects[key] = harness.objects[key][:20]
    if snapshot == "gone":
        del harness.objects[names.backup_key(harness.record.name, cut)]
    before = {item: harness.objects[item] for item in harness.objects if f"/{cut}/" in item}
    assert harness.retain() == RetentionResult(removed=(others[0],), not_understood=(cut,))
    assert {item: harness.objects[item] for item in before} == before
    assert [entry.date for entry in harness.store.index().entries] == [*others[:0:-1], cut]
    assert harness.retain() == RetentionResult(not_understood=(cut,)), "round after round"


def test_damaged_index_is_rebuilt_and_lists_unreadable_entries(harness: Harness) -> None:
    dates = [harness.take(str(number)).date for number in range(3)]
    rewrite(harness, entry_key(harness, dates[1]), revision="many")
    key = names.backup_index_key(harness.record.name)
    harness.objects[key] = b"{"
    index, problem = harness.store.inspect_index()
    assert problem == f"{key} is damaged"
    assert [entry.date for entry in index.entries] == [dates[2], dates[0]]
    assert index.not_understood == (dates[1],)
    message = f"{key} is damaged (not understood, and left unchanged: {dates[1]})"
    assert harness.verify(dates[0]).mended == message


def test_entry_that_becomes_readable_returns_to_the_index(harness: Harness) -> None:
    entry = harness.take("first")
    text = harness.objects[entry_key(harness, entry.date)]
    rewrite(harness, entry_key(harness, entry.date), size="large")
    harness.retain()
    assert harness.store.index().entries == ()
    harness.objects[entry_key(harness, entry.date)] = text
    assert harness.store.index().entries == (entry,)
    assert harness.store.index().not_understood == ()


def test_unreadable_index_item_does_not_lose_the_others(harness: Harness) -> None:
    dates = [harness.take(str(number)).date for number in range(2)]
    key = names.backup_index_key(harness.record.name)
    newest, older = index_of(harness)["entries"]
    rewrite(harness, key, entries=[{"date": newest["date"]}, older])
    # Nothing but the index knows this one any more.
    harness.objects[entry_key(harness, dates[0])] = b"\x00"
    index, problem = harness.store.inspect_index()
    assert problem == f"{key} is damaged"
    assert [entry.date for entry in index.entries] == dates[::-1]
    assert harness.retain() == RetentionResult(not_understood=(dates[0],))


def test_index_of_another_cluster_deletes_nothing(harness: Harness) -> None:
    dates = [harness.take(str(number)).date for number in range(2)]
    key = names.backup_index_key(harness.record.name)
    other = [entry(date, name="other") for date in reversed(dates)]
    harness.objects[key] = BackupIndex.of(other).model_dump_json().encode()
    assert harness.retain() == RetentionResult()
    assert [entry.name for entry in harness.store.index().entries] == ["c1", "c1"]
    assert [harness.keys(date) for date in dates] == [ALL_OBJECTS, ALL_OBJECTS]


def test_backup_missing_from_the_index_is_not_garbage(
    harness: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = harness.take("first")

    def dies(_: BackupStore) -> None:
        raise TemporaryError("the worker's end")

    monkeypatch.setattr(BackupStore, "rewrite_index", dies)
    with pytest.raises(TemporaryError):
        harness.take("second")
    monkeypatch.undo()
    second = harness.take("second")
    assert harness.retain() == RetentionResult()
    assert harness.store.index().entries == (second, first)
    assert harness.keys(second.date) == ALL_OBJECTS


def test_unreadable_claim_belongs_to_another_attempt(harness: Harness) -> None:
    date, _ = harness.store.claim("a newer version's", datetime.now(UTC))
    rewrite(harness, names.backup_claim_key(harness.record.name, date), attempt_id=None, holder="x")
    assert harness.take("first").date > date
    assert harness.keys(date) == ["claim.json"]
    harness.store.delete(names.backup_claim_key(harness.record.name, date))
    assert harness.keys(date) == []


def test_unknown_fields_in_a_claim_are_preserved(harness: Harness, monkeypatch: pytest.MonkeyPatch) -> None:
    date, _ = harness.store.claim("first", datetime.now(UTC))
    key = names.backup_claim_key(harness.record.name, date)
    rewrite(harness, key, future=1)
    assert harness.take("first").date == date
    assert json.loads(harness.objects[key])["future"] == 1


def test_retry_does_not_overwrite_an_unreadable_entry(harness: Harness) -> None:
    date = harness.take("first").date
    rewrite(harness, entry_key(harness, date), size=None)
    text = harness.objects[entry_key(harness, date)]
    with pytest.raises(PermanentError, match=rf"{date}/backup.json .*\(size:"):
        harness.take("first")
    assert harness.objects[entry_key(harness, date)] == text


def test_verifying_an_unreadable_entry_reports_the_version_problem(harness: Harness) -> None:
    date = harness.take("first").date
    rewrite(harness, entry_key(harness, date), size=None)
    harness.retain()
    for asked in (date, ""):
        with pytest.raises(InvalidInput, match=f"{date} .* this version"):
            harness.verify(asked)


def test_drill_preserves_unknown_fields_and_verification_kinds(harness: Harness) -> None:
    date = harness.take("first").date
    live = {"verified_at": "2026-01-01T00:00:00Z", "kind": "live", "ok": True, "reason": "", "future": 1}
    found = json.loads(harness.objects[entry_key(harness, date)])["verdicts"]
    rewrite(harness, entry_key(harness, date), future=1, verdicts=[*found, live])
    assert harness.verify().entry.quality is Quality.VERIFIED
    written = json.loads(harness.objects[entry_key(harness, date)])
    assert written["future"] == 1
    assert [verdict["kind"] for verdict in written["verdicts"]] == ["live", "drill"]
    assert written["verdicts"][0] == live


def test_unreadable_cluster_record_is_reported(harness: Harness) -> None:
    key = names.cluster_key(harness.record.name)
    rewrite(harness, key, uid=None)
    with pytest.raises(PermanentError, match=rf"{key} .*\(uid:"):
        harness.due()


# --- before a recovery ----------------------------------------------------------------------------


@pytest.fixture
def survivors(harness: Harness) -> Harness:
    """A cluster whose etcd members cannot reach each other."""
    harness.cloud.machines.report = WITHOUT_QUORUM
    return harness


def add_entry(harness: Harness, date: str, quality: Quality, **facts: Any) -> None:
    harness.store.write_entry(entry(date, quality, **{"name": "c1", "cluster_uid": "uid-1", **facts}))


def test_earlier_clusters_backup_is_neither_drilled_nor_counted(harness: Harness) -> None:
    add_entry(harness, "20211002-1014", Quality.VERIFIED, cluster_uid="uid-former")
    assert harness.due() == ""
    with pytest.raises(InvalidInput, match="c1 has no backups"):
        harness.verify()
    own = harness.take("first")
    assert harness.due() == own.date


def test_survivor_with_the_highest_revision_is_saved_without_a_marker(survivors: Harness) -> None:
    add_entry(survivors, "20211002-1014", Quality.SOUND, revision=6)
    saved = survivors.take("first", from_survivor=True)
    assert (saved.member, saved.marker, saved.live_keys) == ("192.168.0.2.i-m2", "", None)
    assert saved.quality is Quality.SOUND
    with pytest.raises(TemporaryError, match="is healthy"):
        survivors.take("on schedule")


def test_survivor_with_nothing_newer_is_not_saved(survivors: Harness) -> None:
    add_entry(survivors, "20211002-1014", Quality.SOUND, revision=7)
    with pytest.raises(PermanentError, match="revision above 7"):
        survivors.take("first", from_survivor=True)
    assert "take-snapshot" not in [name for _, name, _ in survivors.cloud.machines.commands]


@pytest.mark.parametrize(
    ("quality", "facts"),
    [
        (Quality.BAD, {}),
        (Quality.UNVERIFIED, {}),
        (Quality.SOUND, {"cluster_uid": "uid-former"}),
    ],
    ids=["bad", "unverified", "of a former cluster of the name"],
)
def test_unusable_backup_does_not_prevent_saving_a_survivor(
    survivors: Harness, quality: Quality, facts: dict[str, Any]
) -> None:
    add_entry(survivors, "20211002-1024", quality, revision=99, **facts)
    assert survivors.take("first", from_survivor=True).good


def test_backup_before_a_recovery_is_held_beyond_the_policy(harness: Harness) -> None:
    saved = harness.take("before", from_survivor=True)
    for number in range(3):
        harness.take(str(number))
    assert harness.retain().removed
    assert harness.store.entry(saved.date) == saved


@pytest.mark.parametrize("broken", [set(), {"i-m1", "i-m2"}], ids=["nothing newer", "no answer"])
def test_newest_backup_is_held_if_no_survivor_can_be_saved(survivors: Harness, broken: set[str]) -> None:
    """It is all that is left of what the recovery replaces."""
    newest = "20211002-1014"
    add_entry(survivors, newest, Quality.SOUND, revision=7)
    survivors.cloud.machines.broken = broken
    with pytest.raises(PermanentError):
        survivors.take("before", from_survivor=True)
    assert newest in survivors.store.sizes_and_busy_dates(datetime.now(UTC))[1]


def test_survivor_backup_with_a_quorum_has_a_marker(harness: Harness) -> None:
    add_entry(harness, "20211002-1014", Quality.SOUND, revision=99)
    assert harness.take("first", from_survivor=True).marker.startswith("uid-1/")


def test_survivor_backup_is_not_retried_if_no_master_lists_members(harness: Harness) -> None:
    harness.cloud.machines.broken = {"i-m1", "i-m2"}
    with pytest.raises(PermanentError, match="cannot be read from any master"):
        harness.take("first", from_survivor=True)
    with pytest.raises(TemporaryError, match="cannot be read from any master"):
        harness.take("second")


def test_survivor_backup_is_retried_if_the_cloud_is_throttled(
    survivors: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    ask = survivors.cloud.machines.run_command

    def throttled(*_: Any, **__: Any) -> str:
        raise ThrottledError("RunCommand is throttled")

    monkeypatch.setattr(survivors.cloud.machines, "run_command", throttled)
    with pytest.raises(TemporaryError, match="RunCommand is throttled"):
        survivors.take("first", from_survivor=True)
    monkeypatch.setattr(survivors.cloud.machines, "run_command", ask)
    assert survivors.take("first", from_survivor=True).good


def test_a_survivor_is_backed_up_if_only_backups_from_before_a_recovery_have_higher_revisions(harness):
    add_entry(harness, "20211002-1014", Quality.SOUND, revision=900)
    harness.cloud.machines.report = WITHOUT_QUORUM
    with pytest.raises(PermanentError, match="revision above 900"):
        harness.take("first", from_survivor=True)
    backup = harness.store.index().entries[0]
    plan = RecoveryPlan(target="c1", source="c1", backup=backup, loss="all", wanted_masters=1, steps=())
    remember_recovery(harness.cloud.oss, StageCall(harness.record, plan, "attempt", None))
    assert harness.take("second", from_survivor=True).good
