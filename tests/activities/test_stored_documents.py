"""Documents of a newer version in a real bucket: the OSS SDK over HTTP, with verified signatures."""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from activities.backup.backups import Backups
from activities.store.index import Index
from activities.store.records import read_record
from activities.support.clients import ConfiguredClients
from starters.local.access import write_access
from tests.activities.conftest import Run
from tests.localcloud.running import RunningCloud, running_cloud
from tests.wdrip.backup_entries import entry
from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.models.backup.index import DATE_FORMAT
from wdrip.models.backup.requests import RetentionResult
from wdrip.models.cluster.record import ClusterRecord, Phase
from wdrip.models.config.backup_policy import BackupPolicy
from wdrip.store.backups import BackupStore

PROVIDER = "alibaba.local"
DATES = tuple(
    (datetime(2021, 10, 2, 10, tzinfo=UTC) + timedelta(minutes=10 * number)).strftime(DATE_FORMAT)
    for number in range(4)
)
"""Four, as many as the policy keeps, oldest first."""


@dataclass(frozen=True)
class Stored:
    """A running cluster and its backups in the bucket, and the activities as a worker has them."""

    bucket: Bucket
    clients: ConfiguredClients
    run: Run
    record: ClusterRecord

    @property
    def store(self) -> BackupStore:
        return BackupStore(self.bucket, self.record.name)

    @property
    def index_key(self) -> str:
        return names.backup_index_key(self.record.name)

    def entry_key(self, date: str) -> str:
        return names.backup_entry_key(self.record.name, date)

    def take(self, *dates: str) -> None:
        """Backups of this version; the newest by date, not by the bucket's clock."""
        name = self.record.name
        for date in dates:
            made = entry(date, name=name, cluster_uid=self.record.uid)
            for key in (made.path, names.backup_config_key(name, date), names.backup_secrets_key(name, date)):
                self.bucket.put(key, b"content")
            BackupStore(self.bucket, name, indexed=date == dates[-1]).write_entry(made)

    def retain(self) -> RetentionResult:
        done: RetentionResult = self.run(Backups(self.clients).retain_backups, self.record.key)
        return done

    def read(self, key: str) -> dict[str, Any]:
        found: dict[str, Any] = json.loads(self.bucket.get(key) or b"{}")
        return found

    def write(self, key: str, document: object) -> None:
        self.bucket.put(key, json.dumps(document).encode())

    def objects(self, date: str) -> dict[str, bytes | None]:
        prefix = f"{names.backup_folder(self.record.name)}{date}/"
        return {item.key: self.bucket.get(item.key) for item in self.bucket.list(prefix)}


@pytest.fixture(scope="module")
def cloud_over_http(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningCloud]:
    with running_cloud(tmp_path_factory.mktemp("cloud")) as running:
        yield running


@pytest.fixture
def stored(cloud_over_http: RunningCloud, tmp_path: Path, run: Run, unique: ClusterRecord) -> Stored:
    config = tmp_path / "config"
    state = cloud_over_http.context.state_dir
    write_access(config, "local", state, "127.0.0.1:1", state / "encryption.key")
    clients = ConfiguredClients({"WDRIP_CONFIG": str(config)})
    bucket = clients.bucket(PROVIDER)
    bucket.ensure()
    changes = {"provider": PROVIDER, "phase": Phase.RUNNING}
    made = Stored(bucket, clients, run, unique.model_copy(update=changes))
    run(Index(clients).claim_name, made.record)
    made.take(*DATES)
    return made


def test_unknown_field_is_preserved_and_loses_no_backup(stored: Stored) -> None:
    for date in DATES:
        stored.write(stored.entry_key(date), {**stored.read(stored.entry_key(date)), "future": 1})
    index = stored.read(stored.index_key)
    entries = [{**entry, "future": 1} for entry in index["entries"]]
    stored.write(stored.index_key, {**index, "entries": entries, "future": 1})
    before = {date: stored.objects(date) for date in DATES}

    assert stored.retain() == RetentionResult()
    assert {date: stored.objects(date) for date in DATES} == before

    stored.take("20211002-1100")
    assert stored.retain() == RetentionResult(removed=DATES[:1])
    assert stored.objects(DATES[0]) == {}
    written = stored.read(stored.index_key)
    assert written["future"] == 1
    assert [(entry["date"], entry.get("future")) for entry in written["entries"]] == [
        ("20211002-1100", None),
        *((date, 1) for date in DATES[:0:-1]),
    ]


@pytest.mark.parametrize("index", [b"{", b'{"shape": "newer"}', None], ids=["damaged", "newer", "missing"])
def test_unreadable_entries_are_reported_and_never_removed(stored: Stored, index: bytes | None) -> None:
    for date in DATES:
        stored.write(stored.entry_key(date), {"date": date, "shape": "newer"})
    stored.bucket.delete(stored.index_key)
    if index is not None:
        stored.bucket.put(stored.index_key, index)
    assert stored.store.index().not_understood == DATES[::-1]
    before = {date: stored.objects(date) for date in DATES}
    newer = [f"20211003-000{number}" for number in range(5)]

    assert stored.retain() == RetentionResult(not_understood=DATES[::-1])
    stored.take(*newer)
    assert stored.retain() == RetentionResult(removed=(newer[0],), not_understood=DATES[::-1])

    assert {date: stored.objects(date) for date in DATES} == before
    assert [entry.date for entry in stored.store.index().entries] == newer[:0:-1]
    assert stored.read(stored.index_key)["not_understood"] == list(DATES[::-1])


def test_snapshot_that_a_newer_version_stores_elsewhere_is_preserved(stored: Stored) -> None:
    for date in DATES:
        entry_of = stored.read(stored.entry_key(date))
        stored.write(stored.entry_key(date), {**entry_of, "parts": 1})
        stored.bucket.put(f"{entry_of['path']}.1", b"content")
        stored.bucket.delete(entry_of["path"])
    before = {date: stored.objects(date) for date in DATES}

    assert stored.retain() == RetentionResult(not_understood=DATES[::-1])

    assert {date: stored.objects(date) for date in DATES} == before


def test_rewritten_record_preserves_unknown_fields(stored: Stored) -> None:
    key = names.cluster_key(stored.record.name)
    written = stored.read(key)
    written["future"] = written["config"]["network"]["future"] = written["asked"]["future"] = {"a": [1]}
    written["config"]["network"]["mode"] = "nftables"
    stored.write(key, written)

    read = read_record(stored.clients, stored.record.key)
    stored.run(Index(stored.clients).save_record, read.model_copy(update={"phase": Phase.RECOVERING}))

    assert stored.read(key) == {**written, "phase": "Recovering"}


def test_abandoned_claim_is_removed_once_it_is_old(stored: Stored, monkeypatch: pytest.MonkeyPatch) -> None:
    date, _ = stored.store.claim("given up", datetime.now(UTC))
    stored.bucket.put(names.backup_key(stored.record.name, date), b"half of it")
    assert stored.retain() == RetentionResult()
    assert len(stored.objects(date)) == 2, "it may still go on"
    monkeypatch.setattr("wdrip.store.backups.IN_FLIGHT", timedelta(0))
    assert stored.retain() == RetentionResult()
    assert stored.objects(date) == {}


def test_known_part_of_a_newer_policy_is_applied(stored: Stored) -> None:
    policy = BackupPolicy.model_validate({"keep": 2, "future": 1})
    config = stored.record.config.model_copy(update={"backup": policy})
    stored.run(Index(stored.clients).save_record, stored.record.model_copy(update={"config": config}))
    assert stored.retain().removed == (DATES[1], DATES[0])
