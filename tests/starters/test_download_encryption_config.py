"""`wdrip backup download` of a backup whose Secrets are encrypted at rest."""

import hashlib
from datetime import timedelta

import pytest
import yaml

from starters import backup
from tests.activities.recovery.recoveries import NEWEST, SNAPSHOT, secrets_of
from tests.deltas import HISTORY, put, write_delta
from tests.wdrip.backup_entries import UID, entry, moment
from wdrip import names
from wdrip.security.encryption import encrypt_object, load_key
from wdrip.store.backups import BackupStore

FLAG = "--write-encryption-config"


@pytest.fixture
def back_up(user_without_worker, name):
    user = user_without_worker

    def store(*, encrypted=True, content=SNAPSHOT, **more):
        facts = {"size": len(SNAPSHOT), "sha256": hashlib.sha256(SNAPSHOT).hexdigest()}
        made = entry(NEWEST, name=name, **more).model_copy(update=facts)
        BackupStore(user.bucket, name).write_entry(made)
        user.bucket.put(made.path, content)
        bundle = secrets_of("c1").for_encryption(encrypted)
        sealed = encrypt_object(bundle.to_bytes(), load_key(user.provider), names.secrets_key(name))
        user.bucket.put(names.backup_secrets_key(name, NEWEST), sealed)
        return bundle

    return store


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "out").mkdir()
    return tmp_path / "out"


def download(name, folder, config=""):
    more = [FLAG, str(folder / config)] if config else []
    return backup.main(["download", name, "-w", str(folder / "snapshot.db"), *more])


def test_key_is_written_for_its_owner_only(back_up, name, folder, capsys):
    key = back_up().secretbox_key
    assert download(name, folder, "key.yaml") == 0
    written = folder / "key.yaml"
    secretbox = yaml.safe_load(written.read_text())["resources"][0]["providers"][0]["secretbox"]
    assert (secretbox["keys"][0]["secret"], written.stat().st_mode & 0o777) == (key, 0o600)
    assert (folder / "snapshot.db").read_bytes() == SNAPSHOT
    assert key not in "".join(capsys.readouterr())


@pytest.mark.parametrize("encrypted", [True, False])
def test_snapshot_that_needs_the_key_says_so(back_up, name, folder, capsys, encrypted):
    back_up(encrypted=encrypted)
    assert download(name, folder) == 0
    assert (f"add {FLAG} FILE" in capsys.readouterr().err) == encrypted


def test_no_key_is_written_for_plain_secrets(back_up, name, folder, capsys):
    back_up(encrypted=False)
    assert download(name, folder, "key.yaml") == 0
    assert "not encrypted at rest" in capsys.readouterr().err
    assert [path.name for path in folder.iterdir()] == ["snapshot.db"]


@pytest.mark.parametrize("config", ["snapshot.db", "missing/key.yaml", "-", "../config"])
def test_bad_path_for_the_key_writes_nothing(back_up, name, folder, capsys, config):
    back_up()
    assert download(name, folder, config) == 2
    assert f"wdrip: {FLAG}: " in capsys.readouterr().err
    assert list(folder.iterdir()) == []


def test_damaged_snapshot_leaves_no_key_behind(back_up, name, folder):
    back_up(content=SNAPSHOT.upper())
    assert download(name, folder, "key.yaml") == 1
    assert list(folder.iterdir()) == []


def test_a_download_at_a_time_gets_the_changes_until_then(
    back_up, user_without_worker, name, folder, monkeypatch
):
    appended = []
    monkeypatch.setattr(
        "starters.client.download.append_changes", lambda _, changes: appended.extend(changes)
    )
    events = [
        put(100 + n, moment(NEWEST) + timedelta(seconds=n), "/registry/a", b"%d" % n) for n in (1, 2, 3)
    ]
    write_delta(user_without_worker.bucket, name, UID, back_up(history=HISTORY).backup_key, events)
    command = ["download", name, "-w", str(folder / "snapshot.db"), "--at"]

    assert backup.main([*command, "2021-10-02T10:25:00"]) == 2
    assert backup.main([*command, "2021-10-02T18:24:02+08:00"]) == 0
    assert [change.value for change in appended] == [b"2"]


@pytest.mark.parametrize("arguments", [["2021-10-02 10:24 Europe/Berlin"], ["15m", "--backup", NEWEST]])
def test_an_unclear_time_is_answered_with_the_recoverable_times(
    back_up, user_without_worker, name, folder, capsys, arguments
):
    events = [put(101, moment(NEWEST) + timedelta(seconds=3), "/registry/a")]
    times = moment(NEWEST), events[0].received_at
    write_delta(
        user_without_worker.bucket, name, UID, back_up(history=HISTORY).backup_key, events, times=times
    )
    assert backup.main(["download", name, "-w", str(folder / "snapshot.db"), "--at", *arguments]) == 2
    assert "you can recover 2021-10-02T10:24:00Z to 2021-10-02T10:24:03Z" in capsys.readouterr().err
