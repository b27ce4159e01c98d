"""`wdrip key create`, `show`, `export` and `verify` against the local cloud's OSS."""

import errno
import io
import json
import os
import sys

import pytest

from starters import create, get, key, status
from tests.starters.conftest import User
from tests.starters.key.team import DATE, Team, error_line
from wdrip import names
from wdrip.errors import InvalidInput
from wdrip.models.config.provider import WdripConfig
from wdrip.security.encryption import generate_key_file
from wdrip.security.key_file import MasterKey, read_keys
from wdrip.store.keys.index import key_reminders, read_index
from wdrip.store.keys.master_key import ensure_key, load_active_key, require_key

OTHER = MasterKey(bytes(range(32)))


def export_key(team, name="saved.key"):
    assert key.main(["export", str(team.home / name)]) == 0
    return team.home / name


def test_create_says_where_the_key_is_and_what_is_lost_without_it(team: Team, capsys):
    assert key.main(["create"]) == 0
    output = capsys.readouterr().out
    assert str(team.key_file) in output
    assert "no recovery" in output
    assert "wdrip key export FILE" in output
    assert team.key_file.stat().st_mode & 0o777 == 0o600
    assert read_index(team.bucket).active == [team.keys.id]
    assert all(team.keys.text().strip().encode() not in content for content in team.objects().values())


def test_create_again_changes_nothing(team: Team, capsys):
    assert key.main(["create"]) == 0
    before = team.state()
    assert key.main(["create"]) == 0
    assert "of the existing file" in capsys.readouterr().out
    assert team.state() == before


@pytest.mark.parametrize("arguments", [[], ["--replace"]])
def test_create_refuses_a_bucket_with_encrypted_secrets(team: Team, capsys, arguments):
    team.fill().key_file.unlink()
    before = team.state()
    assert key.main(["create", *arguments]) == 2
    assert "restore" in error_line(capsys.readouterr().err)
    assert team.state() == before


def test_lost_unused_key_is_replaced_only_on_request(team: Team, capsys):
    assert key.main(["create"]) == 0
    lost = team.keys.id
    team.key_file.unlink()
    assert key.main(["create"]) == 2
    assert f"has key {lost}" in error_line(capsys.readouterr().err)
    assert not team.key_file.exists()
    assert key.main(["create", "--replace"]) == 0
    assert read_index(team.bucket).active == [team.keys.id] != [lost]


def test_first_create_that_generates_the_key_says_so(team: Team):
    team.bucket.ensure()
    output = []
    assert ensure_key(team.provider, team.bucket, output.append) == team.keys
    ensure_key(team.provider, team.bucket, output.append)
    (notice,) = output
    assert str(team.key_file) in notice
    assert "no recovery" in notice


def test_image_generates_no_key_and_names_the_command_that_does(team: Team):
    team.bucket.ensure()
    provider = WdripConfig.load({"WDRIP_CONFIG": str(team.config), "WDRIP_GENERATE_KEY": "0"}).provider()
    with pytest.raises(InvalidInput, match="`wdrip key create`"):
        ensure_key(provider, team.bucket)
    assert not team.key_file.exists()


@pytest.mark.parametrize("bucket_of", ["this version", "0.3.0", "0.3.0 with only backups"])
def test_second_key_cannot_be_used_for_the_bucket(team: Team, bucket_of):
    generate_key_file(team.key_file)
    if bucket_of == "this version":
        assert key.main(["create"]) == 0
    elif bucket_of == "0.3.0":
        team.add_cluster("prod")
    else:
        team.add_backup("gone")
    other, before = team.another_machine(), team.objects()
    generate_key_file(other.key_file)
    with pytest.raises(
        InvalidInput, match=f"encrypted with key {team.keys.id}, the file has {other.keys.id}"
    ):
        load_active_key(other.provider, other.bucket)
    assert team.objects() == before
    assert load_active_key(team.provider, team.bucket).id == team.keys.id


@pytest.mark.parametrize("content", [b"{", b'{"keys": "of a newer version"}'])
def test_recovery_does_not_depend_on_a_readable_key_index(team: Team, content):
    team.fill().bucket.put(names.key_index_key(1), content)
    assert require_key(team.provider, team.bucket) == team.keys
    assert load_active_key(team.provider, team.bucket) == team.keys
    assert team.bucket.get(names.key_index_key(1)) == content


@pytest.mark.parametrize(
    ("text", "problem"),
    [("", "is empty"), (OTHER.text()[:30], "is truncated"), (OTHER.text(), "is not the key of bucket")],
    ids=["empty", "truncated", "another bucket's"],
)
def test_bad_key_file_gets_one_line_and_changes_nothing(team: Team, capsys, text, problem):
    team.fill().key_file.write_text(text, encoding="ascii")
    before = team.state()
    for arguments in (["create"], ["show"], ["export", "-"], ["verify", str(team.key_file)], ["rotate"]):
        assert key.main(arguments) == 2, arguments
        output = capsys.readouterr()
        assert f"{team.key_file} {problem}" in error_line(output.err)
        assert OTHER.text()[:30] not in output.out + output.err
        assert team.state() == before


def test_key_file_that_others_can_read_is_made_private(team: Team, capsys):
    team.fill().key_file.chmod(0o644)
    assert get.main(["-r", "backup", "-n", "prod"]) == 0
    assert f"note: {team.key_file} contains secrets" in capsys.readouterr().err
    assert team.key_file.stat().st_mode & 0o777 == 0o600


def test_show_compares_file_and_bucket_and_writes_nothing(team: Team, capsys):
    team.fill().key_file.write_text(team.keys.with_key(OTHER).text(), encoding="ascii")
    before = team.state()
    assert key.main(["show", "-o", "json"]) == 0
    assert json.loads(capsys.readouterr().out)["keys"] == [
        {
            "fingerprint": team.keys.id,
            "state": "active",
            "inFile": True,
            "verifiedAt": None,
            "wrappedFor": [],
        },
        {"fingerprint": OTHER.id, "state": "unused", "inFile": True, "verifiedAt": None, "wrappedFor": []},
    ]
    assert team.state() == before


def test_show_names_the_needed_key_when_the_file_is_missing(team: Team, capsys):
    needed = team.fill().keys.id
    team.key_file.unlink()
    assert key.main(["show"]) == 2
    assert capsys.readouterr().out.splitlines()[-1].split() == [needed, "active", "no", "never", "-"]


def test_export_writes_a_private_key_file_and_overwrites_nothing(team: Team, capsys):
    saved = export_key(team.fill())
    assert (read_keys(saved), saved.stat().st_mode & 0o777) == (team.keys, 0o600)
    saved.write_text("something else", encoding="ascii")
    assert key.main(["export", "-w", str(saved)]) == 2
    assert saved.read_text(encoding="ascii") == "something else"
    assert sorted(path.name for path in team.home.iterdir()) == [".wdrip", "saved.key"]
    capsys.readouterr()
    assert key.main(["export", "-"]) == 0
    assert capsys.readouterr().out == team.keys.text()


@pytest.mark.parametrize("command", ["export", "verify"])
def test_path_in_an_unknown_home_directory_is_invalid_input(team: Team, capsys, command):
    team.fill()
    assert key.main([command, "~nobody-here/saved.key"]) == 2
    assert "the home directory in ~nobody-here/saved.key is unknown" in capsys.readouterr().err


@pytest.mark.parametrize("code", ["EPERM", "ENOTSUP"])
def test_export_works_on_a_file_system_without_links(team: Team, monkeypatch, code):
    def refuse(*_):
        raise OSError(getattr(errno, code), "no links")

    # As on macOS, where it differs from EOPNOTSUPP.
    monkeypatch.setattr(errno, "ENOTSUP", 45)
    team.fill()
    monkeypatch.setattr(os, "link", refuse)
    saved = export_key(team)
    assert read_keys(saved) == team.keys
    saved.write_text("another key", encoding="ascii")
    assert key.main(["export", str(saved)]) == 2
    assert saved.read_text(encoding="ascii") == "another key"


def test_reminder_ends_when_a_saved_copy_was_verified(team: Team, capsys):
    assert key_reminders(team.bucket) == []
    saved = export_key(team.fill())
    assert key.main(["verify", str(team.key_file)]) == 0
    (reminder,) = key_reminders(team.bucket)
    assert "`wdrip key verify FILE`" in reminder, "the key file itself is no saved copy"
    team.key_file.unlink()
    capsys.readouterr()
    assert key.main(["verify", str(saved)]) == 0
    assert "1 cluster, 2 backups and 1 second copy" in capsys.readouterr().out
    assert key_reminders(team.bucket) == []
    before = team.objects()
    assert key.main(["verify", str(saved)]) == 0
    assert team.objects() == before


def test_key_file_on_standard_input_is_not_a_saved_copy(team: Team, monkeypatch):
    with team.fill().key_file.open(encoding="ascii") as original:
        monkeypatch.setattr(sys, "stdin", original)
        assert key.main(["verify", "-"]) == 0
    assert key_reminders(team.bucket)


def test_verify_reads_standard_input(team: Team, monkeypatch):
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(team.fill().keys.text().encode())))
    assert key.main(["verify", "-"]) == 0
    assert key_reminders(team.bucket) == []


@pytest.mark.parametrize("where", ["cluster", "backup", "second copy"])
def test_verify_fails_if_one_object_needs_another_key(team: Team, capsys, where):
    saved = export_key(team.fill())
    bucket = team.copies if where == "second copy" else team.bucket
    place = names.secrets_key("prod") if where == "cluster" else names.backup_secrets_key("prod", DATE)
    bucket.put(place, team.encrypt("prod", b"secrets", OTHER))
    assert key.main(["verify", str(saved)]) == 1
    assert f"oss://{bucket.name}/{place} is encrypted with key {OTHER.id}" in capsys.readouterr().err
    assert key_reminders(team.bucket)


def test_verify_fails_if_the_second_bucket_is_missing(team: Team, capsys):
    saved = export_key(team.fill())
    for found in list(team.copies.list("")):
        team.copies.delete(found.key)
    team.copies._oss.delete_bucket()
    assert key.main(["verify", str(saved)]) == 1
    assert f"in bucket {team.copies.name} cannot be read" in capsys.readouterr().err


def test_verify_decrypts_and_names_what_is_damaged_or_missing(team: Team, capsys):
    saved = export_key(team.fill())
    swapped = names.backup_secrets_key("gone", DATE)
    team.bucket.put(swapped, team.encrypt("prod", b"sealed with the right key for another cluster"))
    team.bucket.delete(names.backup_secrets_key("prod", DATE))
    team.bucket.delete(names.secrets_key("prod"))
    assert key.main(["verify", str(saved)]) == 1
    output = capsys.readouterr().err
    assert f"{swapped} is damaged" in output
    assert f"{names.backup_secrets_key('prod', DATE)} is missing" in output
    assert f"{names.secrets_key('prod')} is missing" in output


def test_status_reminds_and_has_the_same_exit_code(team: Team, capsys):
    saved = export_key(team.fill_and_wrap())
    code = status.main(["prod"])
    assert "wdrip key verify FILE" in " ".join("".join(capsys.readouterr()).split())
    assert key.main(["verify", str(saved)]) == 0
    capsys.readouterr()
    assert status.main(["prod"]) == code
    assert "wdrip key" not in "".join(capsys.readouterr())


def test_cluster_is_not_created_with_another_buckets_key_file(user: User, name, capsys):
    load_active_key(user.provider, user.bucket)
    user.provider.encryption_key_file.write_text(OTHER.text(), encoding="ascii")
    before = list(user.bucket.list(""))
    assert create.main(["--config", user.cluster_file(name)]) == 2
    error = error_line(capsys.readouterr().err)
    assert "encryptionKeyFile" in error
    assert OTHER.id in error
    assert (list(user.bucket.list("")), user.world.index) == (before, {})
