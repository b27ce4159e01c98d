"""Taking, verifying and deleting backups on an in-memory cloud."""

import hashlib
import json
from collections.abc import Callable, Iterator, Mapping
from contextvars import copy_context
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from activities.backup.backups import Backups
from activities.support import clock
from tests.activities.backup.keeper import (
    CIPHERTEXT,
    DAMAGED,
    EVERYTHING,
    SNAPSHOT,
    WITHOUT_QUORUM,
    BackupMachines,
    Keeper,
    backed_up_cloud,
    commands,
    remember,
    running,
)
from tests.activities.conftest import Run
from tests.activities.scripted import ScriptedCloud
from tests.wdrip.backup_entries import entry
from tests.world.cloud import MemoryBucket
from wdrip import names
from wdrip.clients.backup_store import BackupStore
from wdrip.clients.errors import ThrottledError
from wdrip.clients.oss import ObjectInfo
from wdrip.errors import InvalidInput, PermanentError, TemporaryError
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.backup.index import DATE_FORMAT, BackupEntry, BackupIndex, Quality
from wdrip.models.backup.requests import BackupRequest, RetentionResult
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.backup_policy import BackupPolicy
from wdrip.nodes.exit_codes import ExitCode


@pytest.fixture
def cloud(tmp_path: Path) -> ScriptedCloud:
    return backed_up_cloud(tmp_path)


@pytest.fixture
def record(cloud: ScriptedCloud, record: ClusterRecord) -> ClusterRecord:
    return running(cloud, record)


@pytest.fixture
def keeper(cloud: ScriptedCloud, run: Run, record: ClusterRecord) -> Keeper:
    return Keeper(cloud, run, record)


@pytest.mark.parametrize("field", ["uid", "provider", "region", "bucket"])
def test_request_for_another_cluster_with_the_same_name_is_rejected(field: str, keeper: Keeper) -> None:
    """Also of the one that is in the bucket now, when the request is from before it was created again."""
    record, clients = keeper.record, keeper.cloud.clients()
    bucket = clients.provider(record.provider).bucket
    asked = BackupRequest(cluster=record.name, reason="by hand", **record.ref(bucket).model_dump())
    assert keeper.run(Backups(clients).find_cluster, asked).uid == record.uid
    with pytest.raises(InvalidInput) as refused:
        keeper.run(Backups(clients).find_cluster, asked.model_copy(update={field: "another"}))
    assert refused.value.field == field
    assert record.uid in refused.value.problem


def test_backup_is_complete_and_passes_the_structure_check(keeper: Keeper) -> None:
    entry = keeper.take("first")
    assert keeper.keys(entry.date) == EVERYTHING
    assert keeper.objects[entry.path] == SNAPSHOT
    assert entry.quality is Quality.SOUND
    assert keeper.store.index().entries == (entry,)
    assert entry.member == "192.168.0.2.i-m2", "the follower"


def test_stored_objects_are_saved_with_the_snapshot(keeper: Keeper, record: ClusterRecord, run: Run) -> None:
    master_set = {"metadata": {"name": "masterset"}, "spec": {"replicas": 3}}
    objects = StoredObjects.of(record.uid, datetime.now(UTC), master_set, [])
    keeper.objects[names.stored_objects_key(record.name)] = objects.model_dump_json().encode()
    date = keeper.take("first").date
    assert keeper.keys(date) == sorted([*EVERYTHING, "objects.json"])
    beside = keeper.objects[names.backup_objects_key(record.name, date)]
    assert StoredObjects.model_validate_json(beside) == objects


def test_backup_uses_temporals_clock_not_the_workers(keeper: Keeper) -> None:
    """Its date, its age and how long it counts as unfinished are compared by other workers."""
    temporals = datetime.now(UTC) - timedelta(minutes=14)

    def take() -> BackupEntry:
        clock.synchronize(temporals)
        return keeper.take("first")

    entry = copy_context().run(take)
    assert entry.taken_at - temporals < timedelta(minutes=1)
    assert entry.date == f"{entry.taken_at:{DATE_FORMAT}}"


def test_retried_attempt_returns_the_same_backup(keeper: Keeper) -> None:
    assert keeper.take("first") == keeper.take("first")
    assert len(keeper.store.index().entries) == 1


def test_upload_resumes_after_a_bucket_outage(keeper: Keeper, cloud: ScriptedCloud) -> None:
    assert isinstance(cloud.machines, BackupMachines)
    cloud.machines.behind, cloud.machines.refused = True, "upload-parts"
    with pytest.raises(TemporaryError, match="upload failed: 503"):
        keeper.take("first")
    assert keeper.store.index().entries == ()
    later = datetime.now(UTC)
    cloud.machines.refused = ""
    entry = keeper.take("first")
    assert entry.taken_at < later < entry.uploaded_at
    assert keeper.keys(entry.date) == EVERYTHING
    assert cloud.oss.uploads == {}


def test_parts_uploaded_during_the_snapshot_are_not_uploaded_again(
    keeper: Keeper, cloud: ScriptedCloud
) -> None:
    keeper.take("first")
    assert commands(cloud) == ["list-etcd-members", "take-snapshot"]


def test_missing_parts_are_uploaded_and_the_file_is_then_deleted(
    keeper: Keeper, cloud: ScriptedCloud
) -> None:
    assert isinstance(cloud.machines, BackupMachines)
    cloud.machines.behind = True
    keeper.take("first")
    sent = ["take-snapshot", "upload-parts", "discard-snapshot"]
    assert commands(cloud) == ["list-etcd-members", *sent]


@pytest.mark.parametrize("encrypt", [False, True])
def test_backup_takes_one_command_on_the_last_known_follower(
    keeper: Keeper, cloud: ScriptedCloud, encrypt: bool
) -> None:
    config = keeper.record.config.model_copy(update={"backup": BackupPolicy(encrypt=encrypt)})
    keeper.record = keeper.record.model_copy(update={"config": config})
    remember(keeper, False, True)
    entry = keeper.take("first")
    assert entry.member == "192.168.0.1.i-m1"
    assert entry.encrypted is encrypt
    assert commands(cloud) == ["take-snapshot"]


def test_members_are_queried_if_the_last_known_follower_fails(keeper: Keeper, cloud: ScriptedCloud) -> None:
    assert isinstance(cloud.machines, BackupMachines)
    remember(keeper, False, True)
    cloud.machines.unfit = "192.168.0.1"
    assert keeper.take("first").member == "192.168.0.2.i-m2"
    assert commands(cloud) == ["take-snapshot", "list-etcd-members", "take-snapshot"]


def test_members_are_queried_if_too_few_known_members_have_a_machine(
    keeper: Keeper, cloud: ScriptedCloud
) -> None:
    remember(keeper, False, True, False, False)
    assert keeper.take("first").member == "192.168.0.2.i-m2"
    assert commands(cloud) == ["list-etcd-members", "take-snapshot"]


@pytest.mark.parametrize("completed", [False, True], ids=["sent", "put together"])
def test_machine_is_not_needed_after_the_upload(
    keeper: Keeper, cloud: ScriptedCloud, monkeypatch: pytest.MonkeyPatch, completed: bool
) -> None:
    complete = MemoryBucket.complete_parts

    def dies(self: MemoryBucket, *args: Any) -> None:
        if completed:
            complete(self, *args)
        raise TemporaryError("the worker's end")

    monkeypatch.setattr(MemoryBucket, "complete_parts", dies)
    with pytest.raises(TemporaryError, match="the worker's end"):
        keeper.take("first")
    monkeypatch.undo()
    cloud.machines.broken = {"i-m1", "i-m2"}
    entry = keeper.take("first")
    assert entry.quality is Quality.SOUND
    assert keeper.objects[entry.path] == SNAPSHOT
    assert keeper.keys(entry.date) == EVERYTHING


def test_aborted_upload_creates_no_entry(
    keeper: Keeper, cloud: ScriptedCloud, monkeypatch: pytest.MonkeyPatch
) -> None:
    complete = MemoryBucket.complete_parts

    def too_late(self: MemoryBucket, key: str, upload_id: str, etags: Mapping[int, str]) -> None:
        self.abort_parts(key, upload_id)
        complete(self, key, upload_id, etags)

    monkeypatch.setattr(MemoryBucket, "complete_parts", too_late)
    with pytest.raises(PermanentError, match="did not arrive complete in the bucket; take another"):
        keeper.take("first")
    assert keeper.store.index().entries == ()


def test_upload_starts_over_on_another_machine(keeper: Keeper, cloud: ScriptedCloud) -> None:
    assert isinstance(cloud.machines, BackupMachines)
    cloud.machines.behind, cloud.machines.refused = True, "upload-parts"
    with pytest.raises(TemporaryError, match="upload failed: 503"):
        keeper.take("first")
    (begun,) = cloud.oss.uploads
    cloud.machines.refused = ""
    cloud.machines.machines["i-m2"] = replace(cloud.machines.machines["i-m2"], status="Stopped")
    entry = keeper.take("first")
    assert entry.member == "192.168.0.1.i-m1"
    assert cloud.oss.aborted == [(entry.path, begun)]


def test_encrypted_backup_is_never_stored_in_plaintext(keeper: Keeper) -> None:
    policy = BackupPolicy(encrypt=True)
    config = keeper.record.config.model_copy(update={"backup": policy})
    keeper.record = keeper.record.model_copy(update={"config": config})
    entry = keeper.take("first")
    assert entry.encrypted
    assert entry.sha256 == hashlib.sha256(SNAPSHOT).hexdigest()
    assert entry.stored.size == len(CIPHERTEXT)
    assert keeper.objects[entry.path] == CIPHERTEXT
    assert SNAPSHOT not in keeper.objects.values()
    assert keeper.verify().entry.quality is Quality.VERIFIED
    keeper.objects[entry.path] = CIPHERTEXT[:-1]
    assert keeper.verify().entry.rejection == "it has 19 bytes, not 20"


def test_retention_keeps_as_many_backups_as_the_policy_says(keeper: Keeper) -> None:
    dates = [keeper.take(str(number)).date for number in range(5)]
    assert keeper.retain() == RetentionResult(removed=(dates[2], dates[1], dates[0]))
    assert [each.date for each in keeper.store.index().entries] == [dates[4], dates[3]]
    assert [keeper.keys(date) for date in dates] == [[], [], [], EVERYTHING, EVERYTHING]


def test_backup_that_begins_during_retention_keeps_its_objects(
    keeper: Keeper, monkeypatch: pytest.MonkeyPatch
) -> None:
    keeper.take("first")
    unread, begun = BackupStore.unreadable_dates, []

    def begin_another(store: BackupStore) -> tuple[str, ...]:
        date, _ = store.claim("second", datetime.now(UTC))
        keeper.objects[names.backup_key(keeper.record.name, date)] = SNAPSHOT
        begun.append(date)
        return unread(store)

    monkeypatch.setattr(BackupStore, "unreadable_dates", begin_another)
    keeper.retain()
    assert len(keeper.keys(begun[0])) == 2


def test_drill_restores_the_newest_backup_and_stores_the_result(keeper: Keeper) -> None:
    keeper.take("first")
    newest = keeper.take("second")
    verified = keeper.verify()
    assert (verified.entry.date, verified.entry.quality) == (newest.date, Quality.VERIFIED)
    assert keeper.store.entry(newest.date) == keeper.store.index().find_entry(newest.date) == verified.entry
    assert keeper.keys(newest.date) == sorted([*EVERYTHING, "drill.log"])
    assert keeper.cloud.machines.commands[-1][1] == "verify-snapshot"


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
    keeper: Keeper, content: bytes | None, reason: str
) -> None:
    entry = keeper.take("first")
    if content is None:
        del keeper.objects[entry.path]
    else:
        keeper.objects[entry.path] = content
    found = keeper.verify(entry.date).entry
    assert (found.quality, found.rejection) == (Quality.BAD, reason)
    assert keeper.store.index().entries == (found,)
    assert keeper.objects.get(entry.path) == content


@pytest.mark.parametrize("code", [ExitCode.NOT_IN_TIME, ExitCode.MACHINE_FAILED, ExitCode.NO_SPACE])
def test_unfinished_drill_does_not_mark_the_backup_bad(keeper: Keeper, code: ExitCode) -> None:
    machines = keeper.cloud.machines
    assert isinstance(machines, BackupMachines)
    taken = keeper.take("first")
    machines.refused, machines.exit_code = "verify-snapshot", code
    for due in (taken.date, ""):
        with pytest.raises(PermanentError, match=f"verify-snapshot on .* exit code {code}"):
            keeper.verify()
        assert keeper.store.entry(taken.date) == taken
        assert keeper.due() == due, "after the first failure at once, then after a pause"
    machines.refused = ""
    assert keeper.verify().entry.quality is Quality.VERIFIED
    assert keeper.store.failed_drills(keeper.record.uid) is None


def test_repaired_backup_is_good_again(keeper: Keeper) -> None:
    entry = keeper.take("first")
    keeper.objects[entry.path] = b"A snapshot of etcd"
    assert keeper.verify().entry.quality is Quality.BAD
    keeper.objects[entry.path] = SNAPSHOT
    assert keeper.verify().entry.quality is Quality.VERIFIED


@pytest.mark.parametrize("index", [b"{", None], ids=["damaged", "missing"])
def test_a_broken_index_is_reported_and_written_again(keeper: Keeper, index: bytes | None) -> None:
    dates = [keeper.take(str(number)).date for number in range(2)]
    key = names.backup_index_key(keeper.record.name)
    keeper.objects.pop(key)
    if index is not None:
        keeper.objects[key] = index
    assert keeper.verify(dates[0]).mended == f"{key} is {'damaged' if index else 'missing'}"
    assert keeper.verify().mended == ""
    assert [each.date for each in keeper.store.index().entries] == dates[::-1]


def test_drill_repairs_a_damaged_entry_from_the_index(keeper: Keeper) -> None:
    date = keeper.take("first").date
    keeper.objects[names.backup_entry_key(keeper.record.name, date)] = b"{"
    assert keeper.verify(date).entry.quality is Quality.VERIFIED
    entry = keeper.store.entry(date)
    assert entry is not None
    assert entry.quality is Quality.VERIFIED


def test_backup_without_a_snapshot_is_removed_and_reported_as_lost(keeper: Keeper) -> None:
    dates = [keeper.take(str(number)).date for number in range(2)]
    del keeper.objects[names.backup_key(keeper.record.name, dates[0])]
    assert keeper.retain() == RetentionResult(lost=(dates[0],))
    assert [each.date for each in keeper.store.index().entries] == [dates[1]]
    assert keeper.keys(dates[0]) == []


@pytest.mark.parametrize("key_of", [names.backup_key, names.backup_entry_key])
def test_incomplete_bucket_listing_deletes_nothing(
    keeper: Keeper, cloud: ScriptedCloud, monkeypatch: pytest.MonkeyPatch, key_of: Callable[[str, str], str]
) -> None:
    dates = [keeper.take(str(number)).date for number in range(2)]
    hidden, listed, before = key_of(keeper.record.name, dates[0]), cloud.oss.list, dict(keeper.objects)

    def incomplete(prefix: str) -> Iterator[ObjectInfo]:
        """List the objects as old, so that none counts as being written."""
        old = (replace(each, modified=each.modified - timedelta(days=1)) for each in listed(prefix))
        return (each for each in old if each.key != hidden)

    monkeypatch.setattr(cloud.oss, "list", incomplete)
    with pytest.raises(TemporaryError, match="did not list it"):
        keeper.retain()
    assert keeper.objects == before


def test_deleting_a_claim_aborts_its_upload(keeper: Keeper, cloud: ScriptedCloud) -> None:
    date, claim = keeper.store.claim("given up", datetime.now(UTC))
    keeper.store.update_claim(date, claim.model_copy(update={"upload_id": "upload-1"}))
    assert keeper.retain() == RetentionResult()
    assert keeper.keys(date) == ["claim.json"], "it may still go on"
    keeper.store.delete(names.backup_claim_key(keeper.record.name, date))
    assert cloud.oss.aborted == [(names.backup_key(keeper.record.name, date), "upload-1")]
    assert keeper.keys(date) == []


def test_backup_in_use_is_not_deleted(keeper: Keeper) -> None:
    entry = keeper.take("first")
    with keeper.store.use(entry.date):
        for number in range(4):
            keeper.take(str(number))
        assert entry.date not in keeper.retain().removed
    assert entry.date in keeper.retain().removed
    assert keeper.keys(entry.date) == []


def test_backup_deleted_during_its_drill_is_not_recreated(
    keeper: Keeper, monkeypatch: pytest.MonkeyPatch
) -> None:
    entry = keeper.take("first")
    record_result = BackupStore.record_verification

    def too_late(self: BackupStore, *args: Any) -> BackupEntry | None:
        for key in keeper.store.sizes():
            keeper.store.delete(key)
        return record_result(self, *args)

    monkeypatch.setattr(BackupStore, "record_verification", too_late)
    with pytest.raises(PermanentError, match=f"backup {entry.date} of c1 was removed during the drill"):
        keeper.verify()
    assert keeper.keys(entry.date) == []


def test_verifying_a_missing_backup_is_invalid_input(keeper: Keeper) -> None:
    with pytest.raises(InvalidInput, match="c1 has no backups; take one"):
        keeper.verify()
    keeper.take("first")
    with pytest.raises(InvalidInput, match="backup: c1 has no backup 20211002-1024; choose one of"):
        keeper.verify("20211002-1024")


def test_drill_is_due_according_to_the_policy(keeper: Keeper) -> None:
    assert keeper.due() == ""
    entry = keeper.take("first")
    assert keeper.due() == entry.date
    keeper.verify()
    assert keeper.due() == ""


# --- what another version wrote ------------------------------------------------------------------


def rewrite(keeper: Keeper, key: str, **changes: Any) -> dict[str, Any]:
    """Change an object's fields as a newer version would have written them; None takes one out."""
    document = {**json.loads(keeper.objects[key]), **changes}
    document = {name: value for name, value in document.items() if value is not None}
    keeper.objects[key] = json.dumps(document).encode()
    return document


def entry_key(keeper: Keeper, date: str) -> str:
    return names.backup_entry_key(keeper.record.name, date)


def index_of(keeper: Keeper) -> dict[str, Any]:
    document: dict[str, Any] = json.loads(keeper.objects[names.backup_index_key(keeper.record.name)])
    return document


def test_unknown_fields_in_entries_and_index_are_preserved(keeper: Keeper) -> None:
    dates = [keeper.take(str(number)).date for number in range(2)]
    index_key = names.backup_index_key(keeper.record.name)
    for date in dates:
        rewrite(keeper, entry_key(keeper, date), future=1)
    entries = [{**each, "future": 1} for each in index_of(keeper)["entries"]]
    rewrite(keeper, index_key, entries=entries, future=2)
    assert keeper.retain() == RetentionResult()
    assert keeper.verify().mended == ""
    newest = keeper.take("third").date
    assert keeper.retain() == RetentionResult(removed=(dates[0],))
    written = index_of(keeper)
    assert written["future"] == 2
    assert [(each["date"], each.get("future")) for each in written["entries"]] == [
        (newest, None),
        (dates[1], 1),
    ]
    assert json.loads(keeper.objects[entry_key(keeper, dates[1])])["future"] == 1


@pytest.mark.parametrize("change", [{"size": None}, {"path": "elsewhere"}, {"date": "20200101-0000"}])
@pytest.mark.parametrize("index", ["as it was", "of the newer version", "damaged", "missing"])
def test_unreadable_entry_is_preserved_and_reported(
    keeper: Keeper, change: dict[str, Any], index: str
) -> None:
    foreign, *others = (keeper.take(str(number)).date for number in range(5))
    newer = rewrite(keeper, entry_key(keeper, foreign), **change)
    key = names.backup_index_key(keeper.record.name)
    if index == "of the newer version":
        rewrite(keeper, key, entries=[*index_of(keeper)["entries"][:-1], newer])
    elif index == "damaged":
        keeper.objects[key] = b"{"
    elif index == "missing":
        del keeper.objects[key]
    before = {each: keeper.objects[each] for each in keeper.objects if f"/{foreign}/" in each}
    done = keeper.retain()
    assert done.removed == tuple(others[1::-1]), "as many as the policy keeps stay of the others"
    assert done.not_understood == (foreign,)
    assert {each: keeper.objects[each] for each in before} == before
    assert index_of(keeper)["not_understood"] == [foreign]
    assert [each.date for each in keeper.store.index().entries] == others[:1:-1]
    assert keeper.retain() == RetentionResult(not_understood=(foreign,)), "round after round"


@pytest.mark.parametrize("snapshot", ["there", "gone"])
def test_truncated_entry_is_preserved_even_if_the_index_lists_it(keeper: Keeper, snapshot: str) -> None:
    cut, *others = (keeper.take(str(number)).date for number in range(4))
    key = entry_key(keeper, cut)
    keeper.objects[key] = keeper.objects[key][:20]
    if snapshot == "gone":
        del keeper.objects[names.backup_key(keeper.record.name, cut)]
    before = {each: keeper.objects[each] for each in keeper.objects if f"/{cut}/" in each}
    assert keeper.retain() == RetentionResult(removed=(others[0],), not_understood=(cut,))
    assert {each: keeper.objects[each] for each in before} == before
    assert [each.date for each in keeper.store.index().entries] == [*others[:0:-1], cut]
    assert keeper.retain() == RetentionResult(not_understood=(cut,)), "round after round"


def test_damaged_index_is_rebuilt_and_lists_unreadable_entries(keeper: Keeper) -> None:
    dates = [keeper.take(str(number)).date for number in range(3)]
    rewrite(keeper, entry_key(keeper, dates[1]), revision="many")
    key = names.backup_index_key(keeper.record.name)
    keeper.objects[key] = b"{"
    index, problem = keeper.store.inspect_index()
    assert problem == f"{key} is damaged"
    assert [each.date for each in index.entries] == [dates[2], dates[0]]
    assert index.not_understood == (dates[1],)
    message = f"{key} is damaged (not understood, and left unchanged: {dates[1]})"
    assert keeper.verify(dates[0]).mended == message


def test_entry_that_becomes_readable_returns_to_the_index(keeper: Keeper) -> None:
    entry = keeper.take("first")
    text = keeper.objects[entry_key(keeper, entry.date)]
    rewrite(keeper, entry_key(keeper, entry.date), size="large")
    keeper.retain()
    assert keeper.store.index().entries == ()
    keeper.objects[entry_key(keeper, entry.date)] = text
    assert keeper.store.index().entries == (entry,)
    assert keeper.store.index().not_understood == ()


def test_unreadable_index_item_does_not_lose_the_others(keeper: Keeper) -> None:
    dates = [keeper.take(str(number)).date for number in range(2)]
    key = names.backup_index_key(keeper.record.name)
    newest, older = index_of(keeper)["entries"]
    rewrite(keeper, key, entries=[{"date": newest["date"]}, older])
    # Nothing but the index knows this one any more.
    keeper.objects[entry_key(keeper, dates[0])] = b"\x00"
    index, problem = keeper.store.inspect_index()
    assert problem == f"{key} is damaged"
    assert [each.date for each in index.entries] == dates[::-1]
    assert keeper.retain() == RetentionResult(not_understood=(dates[0],))


def test_index_of_another_cluster_deletes_nothing(keeper: Keeper) -> None:
    dates = [keeper.take(str(number)).date for number in range(2)]
    key = names.backup_index_key(keeper.record.name)
    other = [entry(date, name="other") for date in reversed(dates)]
    keeper.objects[key] = BackupIndex.of(other).model_dump_json().encode()
    assert keeper.retain() == RetentionResult()
    assert [each.name for each in keeper.store.index().entries] == ["c1", "c1"]
    assert [keeper.keys(date) for date in dates] == [EVERYTHING, EVERYTHING]


def test_backup_missing_from_the_index_is_not_garbage(
    keeper: Keeper, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = keeper.take("first")

    def dies(_: BackupStore) -> None:
        raise TemporaryError("the worker's end")

    monkeypatch.setattr(BackupStore, "rewrite_index", dies)
    with pytest.raises(TemporaryError):
        keeper.take("second")
    monkeypatch.undo()
    second = keeper.take("second")
    assert keeper.retain() == RetentionResult()
    assert keeper.store.index().entries == (second, first)
    assert keeper.keys(second.date) == EVERYTHING


def test_unreadable_claim_belongs_to_another_attempt(keeper: Keeper) -> None:
    date, _ = keeper.store.claim("a newer version's", datetime.now(UTC))
    rewrite(keeper, names.backup_claim_key(keeper.record.name, date), attempt_id=None, holder="x")
    assert keeper.take("first").date > date
    assert keeper.keys(date) == ["claim.json"]
    keeper.store.delete(names.backup_claim_key(keeper.record.name, date))
    assert keeper.keys(date) == []


def test_unknown_fields_in_a_claim_are_preserved(keeper: Keeper, monkeypatch: pytest.MonkeyPatch) -> None:
    date, _ = keeper.store.claim("first", datetime.now(UTC))
    key = names.backup_claim_key(keeper.record.name, date)
    rewrite(keeper, key, future=1)
    assert keeper.take("first").date == date
    assert json.loads(keeper.objects[key])["future"] == 1


def test_retry_does_not_overwrite_an_unreadable_entry(keeper: Keeper) -> None:
    date = keeper.take("first").date
    rewrite(keeper, entry_key(keeper, date), size=None)
    text = keeper.objects[entry_key(keeper, date)]
    with pytest.raises(
        PermanentError, match=rf"{date}/backup.json is not understood \(size: Field required\)"
    ):
        keeper.take("first")
    assert keeper.objects[entry_key(keeper, date)] == text


def test_verifying_an_unreadable_entry_reports_the_version_problem(keeper: Keeper) -> None:
    date = keeper.take("first").date
    rewrite(keeper, entry_key(keeper, date), size=None)
    keeper.retain()
    for asked in (date, ""):
        with pytest.raises(InvalidInput, match=f"backup {date} of c1 is not understood by this version"):
            keeper.verify(asked)


def test_drill_preserves_unknown_fields_and_verification_kinds(keeper: Keeper) -> None:
    date = keeper.take("first").date
    live = {"verified_at": "2026-01-01T00:00:00Z", "kind": "live", "ok": True, "reason": "", "future": 1}
    found = json.loads(keeper.objects[entry_key(keeper, date)])["verdicts"]
    rewrite(keeper, entry_key(keeper, date), future=1, verdicts=[*found, live])
    assert keeper.verify().entry.quality is Quality.VERIFIED
    written = json.loads(keeper.objects[entry_key(keeper, date)])
    assert written["future"] == 1
    assert [each["kind"] for each in written["verdicts"]] == ["live", "drill"]
    assert written["verdicts"][0] == live


def test_unreadable_cluster_record_is_reported(keeper: Keeper) -> None:
    key = names.cluster_key(keeper.record.name)
    rewrite(keeper, key, uid=None)
    with pytest.raises(PermanentError, match=rf"{key} is not understood \(uid: Field required\)"):
        keeper.due()


# --- before a recovery ----------------------------------------------------------------------------


@pytest.fixture
def survivors(keeper: Keeper) -> Keeper:
    """A cluster whose etcd members cannot reach each other."""
    keeper.cloud.machines.report = WITHOUT_QUORUM
    return keeper


def enter(keeper: Keeper, date: str, quality: Quality, **facts: Any) -> None:
    keeper.store.write_entry(entry(date, quality, **{"name": "c1", "cluster_uid": "uid-1", **facts}))


def test_earlier_clusters_backup_is_neither_drilled_nor_counted(keeper: Keeper) -> None:
    enter(keeper, "20211002-1014", Quality.VERIFIED, cluster_uid="uid-former")
    assert keeper.due() == ""
    with pytest.raises(InvalidInput, match="c1 has no backups"):
        keeper.verify()
    own = keeper.take("first")
    assert keeper.due() == own.date


def test_survivor_with_the_highest_revision_is_saved_without_a_marker(survivors: Keeper) -> None:
    enter(survivors, "20211002-1014", Quality.SOUND, revision=6)
    saved = survivors.take("first", from_survivor=True)
    assert (saved.member, saved.marker, saved.live_keys) == ("192.168.0.2.i-m2", "", None)
    assert saved.quality is Quality.SOUND
    with pytest.raises(TemporaryError, match="no etcd member is healthy"):
        survivors.take("on schedule")


def test_survivor_with_nothing_newer_is_not_saved(survivors: Keeper) -> None:
    enter(survivors, "20211002-1014", Quality.SOUND, revision=7)
    with pytest.raises(PermanentError, match="no etcd member that answers has a revision above 7"):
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
    survivors: Keeper, quality: Quality, facts: dict[str, Any]
) -> None:
    enter(survivors, "20211002-1024", quality, revision=99, **facts)
    assert survivors.take("first", from_survivor=True).good


def test_backup_before_a_recovery_is_held_beyond_the_policy(keeper: Keeper) -> None:
    saved = keeper.take("before", from_survivor=True)
    for number in range(3):
        keeper.take(str(number))
    assert keeper.retain().removed
    assert keeper.store.entry(saved.date) == saved


@pytest.mark.parametrize("broken", [set(), {"i-m1", "i-m2"}], ids=["nothing newer", "no answer"])
def test_newest_backup_is_held_if_no_survivor_can_be_saved(survivors: Keeper, broken: set[str]) -> None:
    """It is all that is left of what the recovery replaces."""
    newest = "20211002-1014"
    enter(survivors, newest, Quality.SOUND, revision=7)
    survivors.cloud.machines.broken = broken
    with pytest.raises(PermanentError):
        survivors.take("before", from_survivor=True)
    assert newest in survivors.store.sizes_and_busy_dates(datetime.now(UTC))[1]


def test_survivor_backup_with_a_quorum_has_a_marker(keeper: Keeper) -> None:
    enter(keeper, "20211002-1014", Quality.SOUND, revision=99)
    assert keeper.take("first", from_survivor=True).marker.startswith("uid-1/")


def test_survivor_backup_is_not_retried_if_no_master_lists_members(keeper: Keeper) -> None:
    keeper.cloud.machines.broken = {"i-m1", "i-m2"}
    with pytest.raises(PermanentError, match="no master lists etcd's members"):
        keeper.take("first", from_survivor=True)
    with pytest.raises(TemporaryError, match="no master lists etcd's members"):
        keeper.take("second")


def test_survivor_backup_is_retried_if_the_cloud_is_throttled(
    survivors: Keeper, monkeypatch: pytest.MonkeyPatch
) -> None:
    ask = survivors.cloud.machines.run_command

    def throttled(*_: Any, **__: Any) -> str:
        raise ThrottledError("RunCommand is throttled")

    monkeypatch.setattr(survivors.cloud.machines, "run_command", throttled)
    with pytest.raises(TemporaryError, match="RunCommand is throttled"):
        survivors.take("first", from_survivor=True)
    monkeypatch.setattr(survivors.cloud.machines, "run_command", ask)
    assert survivors.take("first", from_survivor=True).good
