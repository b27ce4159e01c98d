"""The bucket's wrapped copy of the encryption key: who writes it, who can read it, and when it goes."""

import base64
import errno
import json
import shutil
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest
from oss2.models import BucketVersioningConfig

from starters.cli import main
from tests.advice.follow import find_arguments
from tests.starters.conftest import TOKEN, User
from tests.starters.key.team import Team, error_line
from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.errors import InvalidInput
from wdrip.models.config.credentials import Credentials
from wdrip.models.keys import KeyHolder, KeyIndex
from wdrip.planning.keys import list_single_copies
from wdrip.security.bundle import SecretsBundle
from wdrip.security.encryption import encrypt_object, load_key
from wdrip.security.key_file import MasterKey
from wdrip.store.keys import upkeep
from wdrip.store.keys.index import key_reminders, read_index
from wdrip.store.keys.master_key import ensure_key
from wdrip.store.keys.secrets_lock import lock_secrets
from wdrip.store.keys.wrapped import (
    ensure_copied_key,
    find_wrapping_key,
    list_holders,
    read_wrapped,
    wrapped_location,
)

READ_ONLY = ("oss:Get*", "oss:List*")
SILENT_CHECKS = 3


@pytest.fixture(autouse=True)
def _short_silence(monkeypatch):
    monkeypatch.setattr(upkeep, "SILENT_CHECKS", SILENT_CHECKS)
    monkeypatch.setattr(upkeep, "MARK_CHECKS", 1)


def unwrapped(team: Team) -> set[str]:
    """The fingerprints of the keys that this machine's access key unwraps."""
    return {key.id for key in read_wrapped(team.provider, team.bucket)}


def holder(team: Team) -> str:
    return find_wrapping_key(team.provider).holder


def wrapped_versions(team: Team) -> list[str]:
    """The object key of every stored version of a wrapped key."""
    versions = team.bucket._oss.list_object_versions(prefix=names.WRAPPED_KEYS_PREFIX).versions
    return [version.key for version in versions if version.size]


def log_in(team: Team, monkeypatch) -> Team:
    monkeypatch.setenv("WDRIP_CONFIG", str(team.config))
    return team


def with_key_file(team: Team, name: str = "other") -> Team:
    """Another machine, with the key file and an access key of its own."""
    other = team.another_machine(name)
    other.configure(**team.new_access_key())
    shutil.copy(team.key_file, other.key_file)
    return other


def make_immutable(bucket: Bucket) -> None:
    bucket._oss.complete_bucket_worm(bucket._oss.init_bucket_worm(1).worm_id)


def enable_versioning(team: Team) -> None:
    team.bucket._oss.put_bucket_versioning(BucketVersioningConfig("Enabled"))


def save_as_advised(team: Team, advice: str) -> None:
    for command in ("wdrip key export", "wdrip key verify"):
        assert main(find_arguments(advice, command, {"FILE": team.home / "saved.key"})) == 0


def test_the_configuration_alone_restores_the_key_file_and_says_so_once(team: Team, monkeypatch, capsys):
    secrets = team.fill_and_wrap().secrets()
    new = log_in(team.another_machine(), monkeypatch)
    assert main(["get"]) == main(["key", "show"]) == 0
    output = capsys.readouterr()
    assert output.err.count(f"restored the missing encryption key {new.key_file}") == 1
    assert holder(team) in output.out
    assert new.secrets() == secrets
    assert new.key_file.stat().st_mode & 0o777 == 0o600
    assert "wdrip key verify FILE" in key_reminders(new.bucket)[0]


def test_the_buckets_reveal_neither_the_key_nor_the_access_key(team: Team):
    key, provider = team.fill_and_wrap().keys.key, team.provider
    stored = b"".join(place.encode() + content for (_, place), content in team.objects().items())
    secret = provider.access_key_secret.get_secret_value().encode()
    for form in (key, base64.b64encode(key), key.hex().encode(), secret, provider.access_key_id.encode()):
        assert form not in stored
    assert list_holders(team.copies) == {}


@pytest.mark.parametrize("actions", [READ_ONLY, ("oss:*",)], ids=["may read", "may write"])
def test_another_access_key_restores_nothing(team: Team, monkeypatch, capsys, actions):
    other = log_in(team.fill_and_wrap().another_machine(), monkeypatch)
    other.configure(**team.new_access_key(*actions))
    stolen = team.bucket.get(wrapped_location(holder(team), team.keys.id))
    team.bucket.put(wrapped_location(holder(other), team.keys.id), stolen)
    assert main(["key", "export", "-"]) == 2
    assert "use the worker's access key" in error_line(capsys.readouterr().err)
    assert not other.key_file.exists()


def test_no_command_wraps_the_key_for_its_users_access_key(team: Team, monkeypatch):
    user = log_in(with_key_file(team.fill_and_wrap()), monkeypatch)
    for arguments in (["create"], ["show"], ["rotate", "--add-only"]):
        assert main(["key", *arguments]) == 0
    ensure_key(user.provider, user.bucket)
    assert list(list_holders(team.bucket)) == [holder(team)]


@pytest.mark.parametrize("environment", [{}, {"WDRIP_CONTEXT": "local"}, {"WDRIP_CONTEXT": "lesser"}])
def test_a_worker_wraps_only_for_the_provider_with_which_it_manages_clusters(team: Team, environment):
    team.fill().add_provider("lesser", **team.new_access_key("oss:*"))
    team.check_keys(**environment)
    manages = environment.get("WDRIP_CONTEXT") != "lesser"
    assert list(list_holders(team.bucket)) == ([holder(team)] if manages else [])


def test_the_keys_of_other_buckets_stay_out(team: Team):
    own = team.fill().keys
    team.key_file.write_text(MasterKey.generate().with_key(own).text(), encoding="ascii")
    team.check_keys()
    assert unwrapped(team) == {own.id}


def test_a_key_file_that_providers_share_is_restored_with_the_keys_of_all(team: Team, monkeypatch):
    second = Team.new(team.home.with_name("second"), team.cloud, team.address).fill_and_wrap()
    new = log_in(team.fill_and_wrap().another_machine(), monkeypatch)
    new.add_provider("second", bucketName=second.bucket_name)
    assert main(["get"]) == 0
    assert new.keys.ids == [team.keys.id, second.keys.id]


def test_an_existing_key_file_is_restored_only_after_it_was_moved_away(team: Team, capsys):
    keys, wrong = team.fill_and_wrap().keys, MasterKey.generate()
    team.key_file.write_text(wrong.text(), encoding="ascii")
    assert main(["key", "show"]) == 2
    assert "if you move this one away" in error_line(capsys.readouterr().err)
    assert team.keys == wrong
    team.key_file.rename(team.home / "wrong.key")
    assert main(["key", "show"]) == 0
    assert team.keys == keys


def test_a_worker_with_a_read_only_folder_holds_the_key_in_memory(team: Team, monkeypatch, caplog):
    def refuse(*_):
        raise OSError(errno.EROFS, "Read-only file system")

    new = team.fill_and_wrap().another_machine()
    monkeypatch.setattr("wdrip.security.encryption.create_file", refuse)
    checks = new.check_keys(WDRIP_GENERATE_KEY="0")
    assert main(["key", "rotate"]) == 0
    checks.run()
    assert set(load_key(new.provider).ids) == set(team.keys.ids)
    assert ensure_copied_key(new.provider, new.bucket).id == team.keys.id
    assert not new.key_file.exists()
    assert caplog.text.count("holds it in memory") == 1


@pytest.mark.parametrize("content", [None, b"{}"], ids=["deleted", "damaged"])
def test_a_running_worker_writes_a_lost_copy_again(team: Team, content):
    checks, location = team.fill().check_keys(), wrapped_location(holder(team), team.keys.id)
    if content is None:
        team.bucket.delete(location)
    else:
        team.bucket.put(location, content)
    checks.run()
    assert unwrapped(team) == {team.keys.id}


def test_a_single_worker_writes_nothing_after_the_copy(team: Team):
    checks = team.fill().check_keys()
    writes = len(team.cloud.admin.calls("oss", "PutObject"))
    checks.run(SILENT_CHECKS + 2)
    assert len(team.cloud.admin.calls("oss", "PutObject")) == writes > 0


@pytest.mark.parametrize("versioning", [False, True])
def test_the_copy_follows_a_replaced_access_key(team: Team, versioning):
    team.fill()
    if versioning:
        enable_versioning(team)
    checks, old = team.check_keys(), wrapped_location(holder(team), team.keys.id)
    team.bucket.put(old, team.bucket.get(old))
    team.configure(**team.new_access_key())
    checks.run(SILENT_CHECKS)
    assert unwrapped(team) == {team.keys.id}
    assert team.bucket.get(old) is not None
    checks.run()
    assert wrapped_versions(team) == [wrapped_location(holder(team), team.keys.id)]


def test_two_workers_with_different_access_keys_keep_their_copies(team: Team, monkeypatch):
    # OSS lists times in whole seconds, and these checks have no pauses.
    now, list_objects = datetime.now(UTC), Bucket.list
    written, put = dict[str, datetime](), Bucket.put

    def put_later(bucket, place, content):
        written[place] = max(written.values(), default=now) + timedelta(seconds=1)
        return put(bucket, place, content)

    def list_with_times(bucket, prefix):
        return (replace(info, modified=written.get(info.key, now)) for info in list_objects(bucket, prefix))

    monkeypatch.setattr(Bucket, "put", put_later)
    monkeypatch.setattr(Bucket, "list", list_with_times)
    other = with_key_file(team.fill())
    workers = [team.check_keys(), other.check_keys()]
    for checks in workers * (SILENT_CHECKS + 2):
        checks.run()
        assert unwrapped(team) == unwrapped(other) == {team.keys.id}
    workers[0].run(SILENT_CHECKS + 1)
    assert list(list_holders(team.bucket)) == [holder(team)]


def test_the_last_copy_of_a_key_that_the_worker_lacks_is_kept(team: Team):
    retired = team.fill_and_wrap().keys.id
    assert main(["key", "rotate"]) == 0
    other = with_key_file(team)
    other.key_file.write_text(MasterKey(team.keys.key).text(), encoding="ascii")
    other.check_keys().run(SILENT_CHECKS + 3)
    assert (unwrapped(team), unwrapped(other)) == ({retired}, {team.keys.id})


def test_after_a_move_to_a_role_the_copy_goes_only_once_another_was_verified(team: Team, caplog):
    role = with_key_file(team.fill_and_wrap())
    role.use_temporary_credentials()
    checks = role.check_keys()
    checks.run(SILENT_CHECKS + 1)
    assert unwrapped(team) == {team.keys.id}
    (warning,) = (line for line in caplog.messages if "only temporary credentials" in line)
    save_as_advised(team, warning)
    checks.run()
    assert unwrapped(team) == set()


def test_a_copy_for_an_access_key_that_workers_have_left_does_not_count():
    now, index = datetime.now(UTC), KeyIndex.of(["a"])
    role = KeyHolder(frozenset(), now)
    for age, single in ((timedelta(minutes=1), []), (timedelta(minutes=6), ["a"])):
        assert list_single_copies(["a"], index, [role, KeyHolder(frozenset("a"), now - age)]) == single


@pytest.mark.parametrize("obstacle", ["temporary", "immutable", "immutable with versioning", "may not write"])
def test_a_create_waits_for_a_verified_copy_if_the_key_cannot_be_wrapped(team: Team, obstacle):
    assert main(["key", "create"]) == 0
    worker = with_key_file(team)
    if obstacle == "temporary":
        worker.use_temporary_credentials()
    elif obstacle == "may not write":
        worker.configure(**team.new_access_key(*READ_ONLY, "oss:PutObject"))
    else:
        if "versioning" in obstacle:
            enable_versioning(team)
        make_immutable(team.bucket)
    worker.check_keys().run()
    with pytest.raises(InvalidInput, match=f"is the only copy.*{obstacle.split()[0]}") as refused:
        ensure_copied_key(worker.provider, worker.bucket)
    save_as_advised(team, str(refused.value))
    assert ensure_copied_key(worker.provider, worker.bucket) == team.keys
    assert wrapped_versions(team) == []
    assert len(team.bucket._oss.list_object_versions(prefix=names.KEY_PROBE_KEY).versions) <= 1


@pytest.mark.parametrize(("mode", "wraps"), [("AK", True), ("RamRoleArn", True), ("StsToken", False)])
def test_the_permanent_access_key_of_a_profile_wraps_too(team: Team, mode, wraps):
    provider, file = team.provider, team.home / "profiles.json"
    secret = provider.access_key_secret.get_secret_value()
    profile = {
        "name": "p",
        "mode": mode,
        "access_key_id": provider.access_key_id,
        "access_key_secret": secret,
    }
    file.write_text(json.dumps({"profiles": [profile]}), encoding="utf-8")
    credentials = Credentials.model_validate({"profile": "p", "profileFile": str(file)})
    found = find_wrapping_key(replace(provider, access_key_id="", credentials=credentials))
    assert found == (find_wrapping_key(provider) if wraps else None)


def test_a_rotation_encrypts_nothing_with_a_key_that_has_no_second_copy(team: Team, capsys):
    old = team.fill().keys.id
    assert main(["key", "rotate", "--timeout", "0"]) == 1
    assert team.fingerprints() == {old} == set(read_index(team.bucket).active)
    advice = error_line(capsys.readouterr().err)
    save_as_advised(team, advice)
    assert main(find_arguments(advice, "wdrip key rotate")) == 0
    assert team.fingerprints() == {team.keys.id} != {old}


def test_a_rotation_by_another_user_goes_on_once_the_worker_has_wrapped_the_key(team: Team, monkeypatch):
    checks, user = team.fill().check_keys(), log_in(with_key_file(team), monkeypatch)
    assert main(["key", "rotate", "--timeout", "0"]) == 1
    shutil.copy(user.key_file, team.key_file)
    checks.run()
    assert main(["key", "rotate", "--timeout", "0", "--ignore-other-installations"]) == 0
    assert unwrapped(team) == set(user.keys.ids)
    assert unwrapped(user) == set()


def test_an_aborted_rotation_keeps_the_copy_of_a_key_that_has_encrypted_something(team: Team):
    saved, secrets = team.fill_and_wrap().key_file.read_bytes(), team.secrets()
    with lock_secrets(team.bucket, "prod", "recovery"):
        assert main(["key", "rotate", "--timeout", "0"]) == 1
    team.key_file.write_bytes(saved)
    assert main(["key", "rotate", "--abort"]) == 0
    team.check_keys().run(SILENT_CHECKS + 1)
    team.key_file.unlink()
    assert main(["key", "show"]) == 0
    assert len(team.fingerprints()) == 2
    assert team.secrets() == secrets


@pytest.mark.parametrize("remedy", ["a worker wraps it", "a copy is verified"])
def test_a_cluster_whose_key_has_one_copy_is_unhealthy(user: User, cluster: str, capsys, remedy):
    def read_status() -> dict:
        capsys.readouterr()
        main(["status", cluster, "-o", "json"])
        return json.loads(capsys.readouterr().out)

    before, place = read_status(), names.secrets_key(cluster)
    bundle = SecretsBundle.new(TOKEN).to_bytes()
    user.bucket.put(place, encrypt_object(bundle, load_key(user.provider), place))
    status = read_status()
    (reason,) = set(status["reasons"]) - set(before["reasons"])
    assert (status["health"], "only known copy" in reason) == ("Unhealthy", True)
    if remedy == "a worker wraps it":
        ensure_copied_key(user.provider, user.bucket)
    else:
        for command in ("wdrip key export", "wdrip key verify"):
            assert main(find_arguments(reason, command, {"FILE": user.home / "saved.key"})) == 0
    status = read_status()
    assert status["health"] == before["health"] != "Unhealthy"
    assert bool(status["reminders"]) == (remedy == "a worker wraps it")
