"""The commands that messages about the configuration, the bucket and the worker advise are run, and help."""

import json
import os
import subprocess
from contextlib import ExitStack
from unittest.mock import AsyncMock, Mock

import oss2
import pytest

from starters.cli import main
from starters.client import temporal
from starters.client.doctor.cloud import check_bucket
from starters.local.access import make_current, write_access
from starters.local.processes import load_or_assign_ports
from starters.local.stack import LocalStack
from starters.runtime.advice import add_context, advised_context
from tests.advice.follow import Output, find_arguments, follow
from tests.policies import policy_for
from tests.starters.conftest import User
from tests.starters.contexts import add_staging
from tests.starters.key.team import Team
from wdrip import names
from wdrip.errors import InvalidInput

pytestmark = pytest.mark.long

_UNBLOCK = "api delete-bucket-public-access-block --bucket {}"
_SUSPEND = [f"bucket-versioning --method put oss://{{}} {status}" for status in ("enabled", "suspended")]


def test_a_first_cluster_is_created_as_advised(user: User, name: str, capsys: Output) -> None:
    assert main(["get"]) == 0
    follow(capsys, "create", "--wait", FILE=user.cluster_file(name))
    assert user.world.index[name].phase == "Running"


def test_a_malformed_token_is_replaced_as_advised(user: User, name: str, capsys: Output) -> None:
    def check(token: str) -> int:
        file = user.cluster_file(name, lambda document: document["kubernetes"].update(kubeadmToken=token))
        return main(["create", "--config", file, "--dry-run"])

    assert check("secret") == 2
    follow(capsys, "token")
    assert check(capsys.readouterr().out.strip()) == 0


def test_files_that_others_can_read_are_made_private_as_advised(
    user_without_worker: User, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    user = user_without_worker
    key_file, config = user.provider.encryption_key_file, user.config.rename(user.home / "Li's config")
    monkeypatch.setenv("WDRIP_CONFIG", str(config))
    for path in (config, key_file):
        path.chmod(0o644)
        assert main(["get"]) == main(["get"]) == 0
        assert capsys.readouterr().err.count("has made it private") == 1
        assert path.stat().st_mode & 0o777 == 0o600

        path.chmod(0o644)
        with monkeypatch.context() as another_user:
            another_user.setattr(os, "geteuid", lambda: config.stat().st_uid + 1)
            assert main(["get"]) == 0
        subprocess.run(["chmod", *find_arguments(capsys.readouterr().err, "chmod")], check=True)
        assert main(["get"]) == 0
        assert "others can read it" not in capsys.readouterr().err


def test_the_context_of_a_cluster_is_chosen_as_advised(user: User, cluster: str, capsys: Output) -> None:
    add_staging(user.config, user.bucket.name)
    make_current(user.config, "staging")
    assert main(["backup", cluster]) == 2
    follow(capsys, "config", NAME="local")
    assert main(["backup", cluster]) == 0
    assert main(["get", "--context", "staging"]) == 0


@pytest.mark.parametrize("shown_by", ["pause", "status"])
def test_advice_keeps_the_context_of_its_command(user: User, cluster: str, capsys: Output, shown_by) -> None:
    add_staging(user.config, "wdrip-staging")
    assert main(["pause", cluster, "--wait", "--context", "local"]) == 0
    # The simulated worker has an index of its own.
    user.bucket.put(
        names.cluster_key(cluster), user.world.index[cluster].model_dump_json(by_alias=True).encode()
    )
    make_current(user.config, "staging")
    if shown_by == "status":
        capsys.readouterr()
        main(["status", cluster, "--context", "local"])
    follow(capsys, "--context local resume")
    assert main(["watch", cluster, "--context", "local"]) == 0
    assert user.world.index[cluster].pause is None
    assert advised_context.get() == ""


@pytest.mark.parametrize(
    "message", ["`wdrip up`", "`wdrip restore c1 --context a`", "error: wdrip cannot tell", "wdrip upgrades"]
)
def test_context_is_added_only_to_commands_that_need_it(message: str) -> None:
    token = advised_context.set("a")
    try:
        assert add_context(f"{message}; `wdrip get`") == f"{message}; `wdrip --context a get`"
    finally:
        advised_context.reset(token)


@pytest.mark.parametrize("moment", ["before a request", "in a list", "during a wait"])
def test_the_worker_of_the_users_local_stack_is_started_as_advised(
    user_without_worker: User, name: str, cloud, capsys: Output, monkeypatch: pytest.MonkeyPatch, moment: str
) -> None:
    """A simulated worker stands in for the stack's processes, which `local/test_stack.py` starts."""
    user = user_without_worker
    stack = LocalStack((user.home / "my stack").resolve(), user.config)
    key_file = stack.state_dir / "encryption.key"
    write_access(user.config, stack.name, cloud.context.state_dir, user.backend.address, key_file)
    make_current(user.config, stack.name)
    with user.backend.worker(names.TASK_QUEUE, user.world):
        user.start_cluster(name)
    machines = set(user.world.cluster.hosts)

    with monkeypatch.context() as patch:
        patch.setattr(temporal, "_WORKER_SECONDS", -1)
        patch.setattr(temporal, "MAX_OUTAGE_SECONDS", 0.1)
        if moment == "during a wait":
            patch.setattr(temporal, "list_active_workers", AsyncMock(return_value=["the stopped worker"]))
        else:
            # Temporal goes on listing a stopped worker for a while.
            patch.setattr(names, "TASK_QUEUE", "wdrip-nobody-polls")
        main(["get" if moment == "in a list" else "watch", name])

    with ExitStack() as running:

        def start(started: LocalStack, _report) -> None:
            assert started == stack
            running.enter_context(user.backend.worker(names.TASK_QUEUE, user.world))

        monkeypatch.setattr(LocalStack, "up", start)
        assert ("no answer" in follow(capsys, "up")) == (moment == "during a wait")
        assert main(["watch", name]) == main(["get", name]) == 0
        assert "unmanaged" not in capsys.readouterr().err
    assert machines == user.world.cluster.hosts.keys()


def test_an_interrupted_removal_of_a_stack_is_repeated_as_advised(
    tmp_path, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("WDRIP_CONFIG", raising=False)
    default, own = tmp_path / ".wdrip" / "local", tmp_path / "my stack"
    for state_dir in (default, own):
        state_dir.mkdir(parents=True)
        load_or_assign_ports(state_dir, {"temporal": 0})
    (own / "cloud").mkdir()
    cleanings = [subprocess.TimeoutExpired("clean", 180), subprocess.CompletedProcess("clean", 0)]
    monkeypatch.setattr(subprocess, "run", Mock(side_effect=cleanings))
    assert main(["down", "--state", str(own), "--yes"]) == 1
    follow(capsys, "down", "--yes")
    assert (own.exists(), default.exists()) == (False, True)


def run_ossutil(team: Team, arguments: list[str]) -> None:
    """Make the request that ossutil 2.0 or 1.0 documents for these arguments."""
    access = team.cloud.access

    def open_bucket(name: str) -> oss2.Bucket:
        auth = oss2.Auth(access.access_key_id, access.access_key_secret)
        return oss2.Bucket(auth, access.oss, name.removeprefix("oss://"), is_path_style=True)

    def set_versioning(name: str, status: str) -> None:
        open_bucket(name).put_bucket_versioning(oss2.models.BucketVersioningConfig(status))

    if "--region" in arguments:
        position = arguments.index("--region")
        assert arguments[position + 1] == team.provider.region
        arguments = arguments[:position] + arguments[position + 2 :]
    match arguments:
        case ["api", "put-bucket-acl", "--bucket", name, "--acl", acl] | ["set-acl", name, acl, "-b"]:
            open_bucket(name).put_bucket_acl(acl)
        case ["api", "delete-bucket-public-access-block", "--bucket", name]:
            open_bucket(name).delete_bucket_public_access_block()
        case [
            "api",
            "put-bucket-public-access-block",
            "--bucket",
            name,
            "--public-access-block-configuration",
            block,
        ]:
            open_bucket(name).put_bucket_public_access_block(json.loads(block)["BlockPublicAccess"])
        case ["api", "put-bucket-policy", "--bucket", name, "--body", "public"]:
            open_bucket(name).put_bucket_policy(policy_for("*"))
        case ["api", "put-bucket-versioning", "--bucket", name, "--versioning-configuration", document]:
            set_versioning(name, json.loads(document)["Status"])
        case ["bucket-versioning", "--method", "put", name, "enabled" | "suspended" as status]:
            set_versioning(name, status.capitalize())
        case _:
            pytest.fail(f"ossutil has no such command: {arguments}")


@pytest.mark.parametrize(
    ("command", "mistakes"),
    [
        ("api put-bucket-acl", [_UNBLOCK, "set-acl oss://{} public-read -b"]),
        ("set-acl", [_UNBLOCK, "set-acl oss://{} public-read-write -b"]),
        ("api put-bucket-public-access-block", [_UNBLOCK, "api put-bucket-policy --bucket {} --body public"]),
        ("api put-bucket-versioning", _SUSPEND),
        ("bucket-versioning", _SUSPEND),
    ],
)
def test_a_buckets_settings_are_corrected_as_advised(backend, cloud, tmp_path, command, mistakes) -> None:
    team = Team.new(tmp_path, cloud, backend.address).fill()
    secrets = team.secrets()
    for mistake in mistakes:
        run_ossutil(team, mistake.format(team.bucket_name).split())
    with pytest.raises(InvalidInput) as refused:
        check_bucket(team.bucket)
    run_ossutil(team, find_arguments(str(refused.value), f"ossutil {command}"))
    assert "is private" in str(check_bucket(team.bucket))
    assert team.bucket.create("key", b"content")
    assert team.secrets() == secrets
