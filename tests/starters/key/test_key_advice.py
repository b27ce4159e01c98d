"""The commands that messages about the encryption key advise are run word for word, and help."""

import errno
import shutil
from datetime import UTC, datetime

import pytest

from starters.cli import main
from tests.advice.follow import find_arguments, follow
from tests.starters.conftest import User
from tests.starters.contexts import add_staging
from tests.starters.key.team import Team
from tests.world.stocked import PACKAGE
from wdrip.errors import InvalidInput
from wdrip.models.cluster.owner import Owner
from wdrip.models.config.provider import WdripConfig
from wdrip.security.encryption import generate_key_file
from wdrip.security.key_file import MasterKey, read_keys
from wdrip.store.keys.index import key_reminders, read_index
from wdrip.store.keys.master_key import ensure_key, require_key
from wdrip.store.keys.package_hashes import read_signed, sign_package
from wdrip.store.owners import write_owner


def append_keys(source: Team, target: Team) -> None:
    target.key_file.write_bytes(target.key_file.read_bytes() + source.key_file.read_bytes())


def save_key(team: Team, advice: str) -> MasterKey:
    """Export and verify a copy as advised, and return its keys."""
    saved = team.home / "saved.key"
    for command in ("wdrip key export", "wdrip key verify"):
        assert main(find_arguments(advice, command, {"FILE": saved})) == 0
    return read_keys(saved)


def test_a_new_key_is_saved_as_its_notice_advises(team: Team, capsys):
    assert main(["key", "create"]) == 0
    assert save_key(team, capsys.readouterr().out) == team.keys
    assert key_reminders(team.bucket) == []


def test_an_export_is_verified_as_advised(team: Team, capsys):
    saved = team.fill().home / "saved.key"
    assert main(["key", "export", str(saved)]) == 0
    follow(capsys, "key verify", FILE=saved)
    assert key_reminders(team.bucket) == []


def test_the_key_that_a_worker_generates_is_saved_as_advised(user: User, name: str, capsys):
    user.provider.encryption_key_file.unlink()
    file = user.cluster_file(name, lambda document: document["kubernetes"].pop("kubeadmToken"))
    assert main(["create", "--config", file, "--wait"]) == 0
    # The simulated worker encrypts nothing, so do what a real one does first.
    key = ensure_key(user.provider, user.bucket, lambda _: None)
    follow(capsys, "key export", FILE=user.home / "saved.key")
    assert read_keys(user.home / "saved.key") == key


@pytest.mark.parametrize(("command", "has_file"), [("show", False), ("rotate", True), ("verify", True)])
def test_a_bucket_gets_its_first_key_as_advised(team: Team, capsys, command, has_file):
    if has_file:
        generate_key_file(team.key_file)
    _, files = team.state()
    refused = ["key", command, *([str(team.key_file)] if command == "verify" else [])]
    assert main(refused) == 2
    follow(capsys, "key create")
    assert files.items() <= team.state()[1].items()
    assert main(refused) == 0


def test_a_new_bucket_gets_the_key_that_was_to_be_verified(team: Team, capsys):
    saved = team.home / "saved.key"
    generate_key_file(saved)
    assert main(["key", "verify", str(saved)]) == 2
    shutil.copy(saved, team.key_file)
    assert f"copy this key to {team.key_file}, then run" in follow(capsys, "key create")
    assert main(["key", "verify", str(saved)]) == 0


@pytest.mark.parametrize("obstacle", ["a container", "a read-only folder"])
def test_a_key_that_a_worker_cannot_generate_is_created_as_advised(team: Team, monkeypatch, obstacle):
    def refuse(*_):
        raise OSError(errno.EROFS, "Read-only file system")

    team.bucket.ensure()
    environment = {"WDRIP_GENERATE_KEY": "0"} if obstacle == "a container" else {}
    provider = WdripConfig.load({"WDRIP_CONFIG": str(team.config), **environment}).provider()
    with monkeypatch.context() as patch:
        if obstacle == "a read-only folder":
            patch.setattr("wdrip.security.encryption.create_file", refuse)
        with pytest.raises(InvalidInput) as refused:
            ensure_key(provider, team.bucket)
    assert not team.key_file.exists()
    assert main(find_arguments(str(refused.value), "wdrip key create")) == 0
    assert ensure_key(provider, team.bucket) == team.keys


def test_the_advice_to_replace_a_lost_key_names_the_signatures_that_are_lost(team: Team, capsys):
    assert main(["key", "create"]) == 0
    sign_package(team.provider, team.bucket, PACKAGE)
    team.key_file.unlink()
    capsys.readouterr()
    assert main(["key", "create"]) == 2
    assert "the signatures of its packages are lost" in follow(capsys, "key create")
    assert read_signed(team.provider, team.bucket) == []
    sign_package(team.provider, team.bucket, PACKAGE)
    assert read_signed(team.provider, team.bucket)


def test_a_key_that_is_in_use_is_rotated_instead_of_replaced(team: Team, capsys):
    old, secrets = team.fill_and_wrap().keys.id, team.secrets()
    assert main(["key", "create", "--replace"]) == 2
    follow(capsys, "key rotate")
    assert team.fingerprints() == {team.keys.id} != {old}
    assert team.secrets(save_key(team, capsys.readouterr().out)) == secrets
    assert key_reminders(team.bucket) == []


@pytest.mark.parametrize("advised_by", ["rotate", "show"])
def test_a_rotation_that_only_added_its_key_is_finished_as_advised(team: Team, capsys, advised_by):
    old, secrets = team.fill_and_wrap().keys, team.secrets()
    worker, of_another_bucket = team.another_machine(), MasterKey.generate()
    worker.key_file.write_text(old.with_key(of_another_bucket).text(), encoding="ascii")
    assert main(["key", "rotate", "--add-only"]) == 0
    if advised_by == "show":
        capsys.readouterr()
        assert main(["key", "show"]) == 0
    append_keys(team, worker)
    advice = follow(capsys, "key rotate")
    assert advised_by == "show" or f"append the lines of {team.key_file}" in advice
    assert team.fingerprints() == {team.keys.id} != {old.id}
    assert not read_index(team.bucket).rotating_to
    assert worker.secrets(require_key(worker.provider, worker.bucket)) == secrets
    assert of_another_bucket.id in worker.keys.ids


def test_a_key_that_another_installation_uses_is_rotated_as_advised(team: Team, capsys):
    owner = Owner(epoch=1, installation="default at other.test:7233", run="r", since=datetime.now(UTC))
    write_owner(team.fill_and_wrap().bucket, "uid-prod", owner)
    old, secrets, worker = team.keys.id, team.secrets(), team.another_machine()
    shutil.copy(team.key_file, worker.key_file)
    assert main(["key", "rotate"]) == 2
    advice = follow(capsys, "key rotate --add-only")
    assert worker.secrets() == secrets
    append_keys(team, worker)
    assert main(find_arguments(advice, "wdrip key rotate --ignore-other-installations")) == 0
    assert team.fingerprints() == {team.keys.id} != {old}
    assert worker.secrets() == secrets


def test_advice_for_another_context_leaves_the_current_contexts_key_unchanged(team: Team, capsys):
    staging = f"{team.bucket_name}-staging"
    before = team.fill_and_wrap().objects()
    add_staging(team.config, staging)
    assert main(["key", "rotate", "--context", "staging"]) == 2
    follow(capsys, "--context staging key create")
    assert main(["--context", "staging", "key", "rotate", "--add-only"]) == 0
    follow(capsys, "--context staging key rotate")
    assert f"bucket {staging} uses key" in capsys.readouterr().out
    assert team.objects() == before
