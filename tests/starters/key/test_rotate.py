"""`wdrip key rotate` against the local cloud's OSS and a Temporal server."""

import base64
import os
import shutil
import signal
import time
from datetime import UTC, datetime, timedelta
from functools import partial
from uuid import uuid4

import pytest

from starters import cli, key
from tests.advice.follow import find_arguments
from tests.forked import run_module
from tests.starters.key import killed
from tests.starters.key.team import DATE, Team, error_line
from tests.wdrip.backup_entries import entry
from tests.world.world import World
from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.errors import TemporaryError
from wdrip.models.backup.requests import UploadedSnapshot
from wdrip.models.cluster.owner import Owner
from wdrip.security.encryption import decrypt_object, encrypt_object, read_key_id
from wdrip.security.key_file import MasterKey, read_keys
from wdrip.store.backups import BackupStore
from wdrip.store.keys import secrets_lock
from wdrip.store.keys.index import key_reminders, read_index
from wdrip.store.keys.master_key import load_active_key, resolve_key_index, usable_fingerprints
from wdrip.store.keys.rotation import Rotation
from wdrip.store.keys.secrets_lock import LockedError, lock_secrets, rotation_lock
from wdrip.store.owners import write_owner
from wdrip.store.second_copies import second_bucket


def as_released_code_reads(path):
    return MasterKey(base64.b64decode(path.read_text(encoding="ascii"), validate=False))


def make_rotation(team):
    return Rotation(team.provider, team.bucket, partial(second_bucket, team.provider), dict, print, 0)


def test_everything_is_reencrypted_with_the_new_key_and_has_the_same_content(team: Team, capsys):
    old, secrets, saved = team.fill_and_wrap().keys, team.secrets(), team.home / "saved.key"
    assert key.main(["export", str(saved)]) == key.main(["verify", str(saved)]) == 0

    assert key.main(["rotate"]) == 0

    new = MasterKey(team.keys.key)
    assert team.keys.ids == [new.id, old.id]
    assert team.secrets(new) == secrets
    assert load_active_key(team.provider, team.bucket).id == new.id
    assert "6 objects re-encrypted" in capsys.readouterr().out
    assert not [place for _, place in team.objects() if "/locks/" in place]
    (reminder,) = key_reminders(team.bucket)
    assert "new encryption key" in reminder
    assert key.main(["verify", str(saved)]) == 2
    assert "before a rotation" in error_line(capsys.readouterr().err)
    assert key.main(["export", f"{saved}.2"]) == key.main(["verify", f"{saved}.2"]) == 0
    assert key_reminders(team.bucket) == []


def test_backups_from_before_a_rotation_stay_usable_with_the_new_key_alone(team: Team):
    team.fill_and_wrap()
    assert key.main(["rotate"]) == 0
    team.key_file.write_text(MasterKey(team.keys.key).text(), encoding="ascii")
    assert BackupStore(team.bucket, "prod").entry(DATE).key_id in usable_fingerprints(
        team.provider, team.bucket
    )


def test_setup_logs_stay_readable_with_the_new_key_alone(team: Team):
    old, now = team.fill_and_wrap().keys, datetime.now(UTC)
    folders = [names.logs_folder(cluster, "uid") for cluster in ("prod", "never-created")]
    logs = [names.log_key(folder, now, "pre-kubeadm-commands", "ab12") for folder in folders]
    for log in logs:
        team.bucket.put(log, encrypt_object(b"output", old, log))
    assert key.main(["rotate"]) == 0
    for log in logs:
        assert decrypt_object(team.bucket.get(log), MasterKey(team.keys.key), log) == b"output"


def assert_next_rotation_finishes(team, old, secrets):
    assert team.secrets() == secrets
    assert load_active_key(team.provider, team.bucket).id in team.keys.ids
    assert key.main(["rotate", "--timeout", "0"]) == 0
    assert team.secrets(MasterKey(team.keys.key)) == secrets
    assert team.keys.id != old
    assert not read_index(team.bucket).rotating_to
    assert sorted(path.name for path in team.key_file.parent.iterdir()) == ["config", "encryption.key"]


@pytest.mark.timeout(600)
@pytest.mark.long
def test_rotation_interrupted_after_any_write_loses_nothing_and_the_next_finishes_it(team: Team, monkeypatch):
    """One rotation records what a kill after each write would leave; the next starts from each state."""
    old, secrets, states = team.fill_and_wrap().keys.id, team.secrets(), []
    with monkeypatch.context() as patch:
        killed.call_after_each_write(patch.setattr, lambda: states.append(team.state()))
        assert key.main(["rotate"]) == 0
    assert len(states) >= 25
    for number, state in enumerate(states):
        if state not in states[:number]:
            team.restore(state)
            assert_next_rotation_finishes(team, old, secrets)


def test_rotation_killed_by_sigkill_does_not_block_the_next(team: Team):
    old, secrets = team.fill_and_wrap().keys.id, team.secrets()
    with run_module(killed.__name__, "15", environment=os.environ) as rotation:
        assert rotation.wait() == -signal.SIGKILL, rotation.log
    assert read_index(team.bucket).rotating_to
    assert_next_rotation_finishes(team, old, secrets)


def test_nothing_is_reencrypted_while_a_worker_does_not_report_its_keys(
    team: Team, backend, monkeypatch, capsys
):
    """As those of 0.3.0, which must still be able to read a key file that they share with the command."""
    monkeypatch.setattr(names, "TASK_QUEUE", f"wdrip-{uuid4().hex}")
    old, encrypted = team.fill_and_wrap().keys, team.list_encrypted_objects()
    with backend.worker(names.TASK_QUEUE, World()):
        config = key._open_bucket()[0]
        while not key._list_workers(config):
            time.sleep(0.05)
        assert key.main(["rotate", "--timeout", "0"]) == 1
    output = error_line(capsys.readouterr().err)
    assert "@test wdrip/" in output
    assert "`wdrip key rotate`" in output
    assert team.list_encrypted_objects() == encrypted
    assert len(team.keys.ids) == 2
    assert as_released_code_reads(team.key_file) == old
    assert load_active_key(team.provider, team.bucket).id == old.id
    assert "is not finished" in key_reminders(team.bucket)[0]


def test_without_temporal_nothing_changes(team: Team, monkeypatch, capsys):
    before = team.fill_and_wrap().state()
    monkeypatch.setenv("TEMPORAL_NAMESPACE", "missing")
    assert key.main(["rotate"]) != 0
    assert "Temporal" in error_line(capsys.readouterr().err)
    assert team.state() == before


def test_another_installation_requires_a_flag(team: Team, capsys):
    owner = Owner(epoch=1, installation="default at other.test:7233", run="r", since=datetime.now(UTC))
    write_owner(team.fill_and_wrap().bucket, "uid-prod", owner)
    before = team.state()
    assert key.main(["rotate"]) == 2
    assert owner.installation in error_line(capsys.readouterr().err)
    assert team.state() == before
    assert key.main(["rotate", "--ignore-other-installations"]) == 0


@pytest.mark.parametrize("machine", ["the same", "another"])
def test_second_rotation_at_the_same_time_is_refused(team: Team, capsys, machine):
    first = team.fill_and_wrap()
    if machine == "another":
        first = team.another_machine()
        shutil.copy(team.key_file, first.key_file)
    with make_rotation(first).exclusive():
        before = team.state()
        assert key.main(["rotate"]) == 2
        assert "another `wdrip key rotate`" in error_line(capsys.readouterr().err)
        assert team.state() == before


def test_rotation_is_continued_only_with_its_key_or_withdrawn(team: Team, monkeypatch, capsys):
    other = team.fill_and_wrap().another_machine()
    shutil.copy(team.key_file, other.key_file)
    assert key.main(["rotate", "--add-only"]) == 0
    assert team.fingerprints() == {other.keys.id}
    monkeypatch.setenv("WDRIP_CONFIG", str(other.config))
    before = other.state()
    assert key.main(["rotate"]) == 2
    assert "`wdrip key rotate --abort`" in error_line(capsys.readouterr().err)
    assert other.state() == before
    assert key.main(["verify", str(other.key_file)]) == 1, "a copy without the new key is not complete"
    assert key.main(["rotate", "--abort"]) == 0
    assert key.main(["rotate", "--abort"]) == 2
    assert key.main(["rotate"]) == 0
    assert other.fingerprints() == {other.keys.id}


def test_new_key_that_is_lost_halfway_can_be_withdrawn(team: Team, capsys):
    saved = team.fill_and_wrap().key_file.read_bytes()
    with lock_secrets(team.bucket, "prod", "recovery"):
        assert key.main(["rotate", "--timeout", "0"]) == 1
    team.key_file.write_bytes(saved)
    assert key.main(["rotate"]) == 2
    capsys.readouterr()
    assert key.main(["rotate", "--abort"]) == 0
    assert resolve_key_index(team.bucket).required == [team.keys.id]
    assert cli.main(find_arguments(capsys.readouterr().out, "wdrip key", {"FILE": team.key_file})) == 1
    lost = capsys.readouterr().err
    assert names.backup_secrets_key("gone", DATE) in lost
    assert names.secrets_key("prod") not in lost


def test_immutable_copy_is_reported_and_the_exported_file_decrypts_it(team: Team, capsys):
    old, secrets = team.fill_and_wrap().keys.id, team.secrets()
    team.copies._oss.complete_bucket_worm(team.copies._oss.init_bucket_worm(1).worm_id)
    assert key.main(["rotate"]) == 0
    copy = names.backup_secrets_key("prod", DATE)
    assert f"oss://{team.copies.name}/{copy}: immutable" in capsys.readouterr().out
    assert read_key_id(team.copies.get(copy)) == old
    saved = team.home / "saved.key"
    assert key.main(["export", str(saved)]) == key.main(["verify", str(saved)]) == 0
    assert team.secrets(read_keys(saved)) == secrets
    saved.write_text(MasterKey(team.keys.key).text(), encoding="ascii")
    assert key.main(["verify", str(saved)]) == 1


def test_bucket_encrypted_with_two_keys_is_rotated_to_one(team: Team, capsys):
    second = MasterKey.generate()
    team.fill().add_cluster("stray", second)
    team.check_keys()
    assert key.main(["rotate"]) == 2
    assert "append the lines" in error_line(capsys.readouterr().err)
    team.key_file.write_text(team.keys.text() + second.text(), encoding="ascii")
    assert key.main(["rotate"]) == 0
    assert team.fingerprints() == {team.keys.id}


def test_recovery_cannot_write_between_the_read_and_the_write_of_a_rotation(team: Team, monkeypatch):
    team.fill_and_wrap()
    put, refused = Bucket.put, []

    def put_after_a_recovery(bucket, place, content):
        if place == names.secrets_key("prod"):
            with (
                pytest.raises(LockedError, match="`wdrip key rotate`"),
                lock_secrets(bucket, "prod", "recovery"),
            ):
                pass
            refused.append(place)
        return put(bucket, place, content)

    monkeypatch.setattr(Bucket, "put", put_after_a_recovery)
    assert key.main(["rotate"]) == 0
    assert refused == [names.secrets_key("prod")]


def test_rotation_waits_for_a_recovery_and_reencrypts_other_clusters(team: Team, capsys):
    old = team.fill_and_wrap().keys
    with lock_secrets(team.bucket, "prod", "recovery"):
        assert key.main(["rotate", "--timeout", "0"]) == 1
        team.bucket.put(names.secrets_key("prod"), team.encrypt("prod", b"adopted", old))
    error = error_line(capsys.readouterr().err)
    assert "prod (a worker" in error
    assert read_key_id(team.bucket.get(names.backup_secrets_key("gone", DATE))) != old.id
    assert key.main(["rotate", "--abort"]) == 2
    assert cli.main(find_arguments(error, "wdrip key")) == 0
    assert team.secrets(MasterKey(team.keys.key))[names.secrets_key("prod")] == b"adopted"


def test_lock_of_a_killed_rotation_expires(team: Team, monkeypatch):
    team.bucket.ensure()
    rotation_lock(team.bucket, "prod", "killed").renew()
    with pytest.raises(TemporaryError), lock_secrets(team.bucket, "prod", "recovery"):
        pass
    monkeypatch.setattr(secrets_lock, "LEASE", timedelta(seconds=-1))
    with lock_secrets(team.bucket, "prod", "recovery"):
        pass


def test_backup_that_has_read_the_old_secrets_is_waited_for(team: Team, capsys):
    old, store = team.fill_and_wrap().keys, BackupStore(team.bucket, "prod")
    date, claim = store.claim("attempt", datetime.now(UTC))
    sent = UploadedSnapshot(member="m", taken_at=datetime.now(UTC), facts=entry(date), etags={})
    store.update_claim(date, claim.model_copy(update={"sent": sent}))
    assert key.main(["rotate", "--timeout", "0"]) == 1
    assert f"backup {date}" in error_line(capsys.readouterr().err)
    team.add_backup("prod", date, key=old)
    assert key.main(["rotate"]) == 0
    assert team.fingerprints() == {team.keys.id}


def test_backup_that_is_removed_meanwhile_does_not_come_back(team: Team, monkeypatch):
    team.fill_and_wrap()
    put = Bucket.put

    def put_after_retention(bucket, place, content):
        if place == names.backup_secrets_key("gone", DATE):
            for found in list(bucket.list(names.backup_folder("gone"))):
                bucket.delete(found.key)
        return put(bucket, place, content)

    monkeypatch.setattr(Bucket, "put", put_after_retention)
    assert key.main(["rotate"]) == 0
    assert list(team.bucket.list(names.backup_folder("gone"))) == []


def test_secrets_of_a_bucket_that_is_gone_need_no_lock(team: Team):
    with lock_secrets(team.bucket, "prod", "delete"):
        assert team.objects() == {}
