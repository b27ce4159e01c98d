"""Two contexts on one Temporal namespace: a command never reaches the other's cluster of the same name."""

import asyncio
import json
from collections.abc import Callable
from datetime import timedelta
from typing import Any

import pytest
from temporalio.client import Client
from temporalio.contrib.pydantic import pydantic_data_converter

from starters import approve, backup, create, delete, get, migrate, recover, scale, watch
from starters.client import backup as backup_workflow
from tests.starters.conftest import User
from tests.starters.contexts import STAGING, add_staging
from tests.starters.errors import assert_invalid, error_line
from tests.starters.recoveries import Terminal
from tests.wdrip.backup_entries import entry
from tests.world.world import Fault
from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.models.backup.index import Quality
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.provider import WdripConfig

Output = pytest.CaptureFixture[str]

DATE = "20211002-1024"
PROD = "alibaba.local"


def put(bucket: Bucket, record: ClusterRecord) -> None:
    bucket.ensure()
    bucket.put(names.cluster_key(record.name), record.model_dump_json(by_alias=True).encode())


@pytest.fixture
def prod(user: User, name: str, capsys: Output) -> ClusterRecord:
    """Prod's cluster, which is Running and managed."""
    record = user.start_cluster(name)
    user.world.store = [entry(DATE, Quality.SOUND, name=name)]
    capsys.readouterr()
    return record


@pytest.fixture
def staging(prod: ClusterRecord, user: User, monkeypatch: pytest.MonkeyPatch) -> ClusterRecord:
    """Staging's cluster of the same name, in the index of its own bucket; its context is the current one."""
    add_staging(user.config, "wdrip-staging")
    monkeypatch.setenv("WDRIP_CONTEXT", "staging")
    provider = WdripConfig.load({"WDRIP_CONFIG": str(user.config)}).provider(STAGING)
    record = prod.model_copy(update={"uid": "staging-uid", "provider": STAGING})
    put(Bucket(provider), record)
    return record


CHANGES: dict[str, Callable[[str], int]] = {
    "delete": lambda name: delete.main(["-n", name, "--yes", "--force"]),
    "scale": lambda name: scale.main(["-n", name, "--target-count", "3"]),
    "recover": lambda name: recover.main(["-n", name, "--yes"]),
    "approve": lambda name: approve.main(["-n", name, "--yes"]),
}
READS: dict[str, Callable[[str], int]] = {
    "watch": lambda name: watch.main(["-n", name]),
    "operations": lambda name: get.main(["-r", "operations", "-n", name]),
}


def test_command_never_changes_another_contexts_cluster(
    staging: ClusterRecord, prod: ClusterRecord, user: User, capsys: Output
) -> None:
    before = list(user.world.calls)
    for command, change in CHANGES.items():
        assert change(staging.name) == 2, command

        line = error_line(capsys)
        assert "staging-uid" in line, command
        assert f"provider {PROD}, region cn-hangzhou, bucket wdrip-index, uid {prod.uid}" in line, command
        assert "`temporal.namespace`" in line, command
        assert user.world.calls == before, command
        assert user.world.billed() != [], command


def test_confirmation_mentions_backups_of_earlier_clusters(
    prod: ClusterRecord, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    for flags in ([], ["--delete-backups"]):
        monkeypatch.setattr("sys.stdin", Terminal("no\n"))
        assert delete.main(["-n", prod.name, *flags]) == 2
        assert ("earlier clusters" in capsys.readouterr().err) is bool(flags)


def test_another_contexts_cluster_is_not_shown(staging: ClusterRecord, capsys: Output) -> None:
    for command, read in READS.items():
        assert read(staging.name) == 2, command
        captured = capsys.readouterr()
        assert captured.out == "", command
        assert_invalid(captured.err.splitlines()[-1], "--name", f"another cluster (provider {PROD}, ")


def test_without_a_cluster_of_its_own_a_context_sees_none(
    staging: ClusterRecord, user: User, capsys: Output
) -> None:
    """The index of staging has no entry; the workflow of the name is prod's."""
    provider = WdripConfig.load({"WDRIP_CONFIG": str(user.config)}).provider(STAGING)
    Bucket(provider).delete(names.cluster_key(staging.name))
    before = list(user.world.calls)

    for command, run in (CHANGES | READS).items():
        assert run(staging.name) == 2, command
        assert "wdrip: --name: " in capsys.readouterr().err, command
        assert user.world.calls == before, command


def test_same_provider_key_with_another_bucket_is_another_context(
    prod: ClusterRecord, user: User, capsys: Output
) -> None:
    """Another user's configuration has the same provider key, and its bucket has no such cluster."""
    text = user.config.read_text(encoding="utf-8").replace("wdrip-index", "wdrip-elsewhere")
    user.config.write_text(text, encoding="utf-8")
    assert delete.main(["-n", prod.name, "--yes"]) == 2
    assert "manages another cluster (" in error_line(capsys)
    assert user.world.billed() != []


@pytest.mark.parametrize(
    ("arguments", "activity"), [(["-n"], "take_backup"), (["verify", "-n"], "verify_backup")]
)
def test_backup_or_drill_of_another_contexts_cluster_is_not_joined(
    arguments: list[str], activity: str, staging: ClusterRecord, user: User, capsys: Output
) -> None:
    user.world.fail(activity, Fault.HANGS)
    begun = asyncio.run(_start_for_prod(user, staging.name, "verify" if "verify" in arguments else "backup"))
    assert user.world.await_call(activity, 30)

    assert backup.main([*arguments, staging.name]) == 2

    captured = capsys.readouterr()
    assert captured.out == ""
    assert f"{begun} belongs to another cluster" in captured.err
    user.world.lift_faults()


@pytest.mark.parametrize(
    ("arguments", "activity"), [(["-n"], "take_backup"), (["verify", "-n"], "verify_backup")]
)
def test_result_of_a_joined_run_without_a_memo_is_checked_for_its_cluster(
    arguments: list[str],
    activity: str,
    staging: ClusterRecord,
    user: User,
    capsys: Output,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A workflow that was not started by the command has no memo."""
    user.world.fail(activity, Fault.HANGS)
    what = "verify" if "verify" in arguments else "backup"
    begun = asyncio.run(_start_for_prod(user, staging.name, what, memo=False))
    assert user.world.await_call(activity, 30)
    start = backup_workflow._start_or_join

    async def joined(*given: Any) -> Any:
        started = await start(*given)
        user.world.lift_faults()
        return started

    monkeypatch.setattr(backup_workflow, "_start_or_join", joined)

    assert backup.main([*arguments, staging.name]) == 2

    captured = capsys.readouterr()
    assert captured.out == ""
    assert f"{begun} belongs to another cluster" in captured.err


async def _start_for_prod(user: User, name: str, what: str, *, memo: bool = True) -> str:
    """Start a backup or a drill of prod's cluster as the command does, and return the workflow ID."""
    client = await Client.connect(user.temporal_address, data_converter=pydantic_data_converter)
    record = user.world.index[name]
    handle = await client.start_workflow(
        {"backup": "Backup", "verify": "VerifyBackup"}[what],
        {"cluster": name, "reason": "by hand", **record.ref().model_dump()},
        id=f"{name}/{what}",
        task_queue=names.TASK_QUEUE,
        memo={names.MEMO_CLUSTER_UID: record.uid} if memo else None,
        rpc_timeout=timedelta(seconds=10),
    )
    return handle.id


def test_another_contexts_workflow_does_not_count_as_managing_the_cluster(
    staging: ClusterRecord, capsys: Output
) -> None:
    assert get.main(["-n", staging.name, "-o", "json"]) == 0
    shown = json.loads(capsys.readouterr().out)
    assert shown["uid"] == "staging-uid"
    assert shown["kept"] is False
    assert "no workflow" in shown["keptDetail"]


def test_create_does_not_suggest_deleting_another_contexts_cluster(
    staging: ClusterRecord, user: User, capsys: Output
) -> None:
    """Staging's index does not have the name; the workflow of that name is prod's."""
    provider = WdripConfig.load({"WDRIP_CONFIG": str(user.config)}).provider(STAGING)
    Bucket(provider).delete(names.cluster_key(staging.name))
    for key in (names.PACKAGE_INDEX_KEY, names.PACKAGE_HASHES_KEY):
        Bucket(provider).put(key, user.bucket.get(key) or b"")
    assert create.main(["--config", user.cluster_file(staging.name)]) == 2
    line = error_line(capsys)
    assert_invalid(line, "clusterid", "already exists", PROD)
    assert "wdrip delete" not in line


def test_migrate_leaves_another_contexts_workflow_unchanged(
    staging: ClusterRecord, prod: ClusterRecord, user: User, capsys: Output
) -> None:
    asyncio.run(_restart_as_0_2_0(user, prod))
    assert migrate.main(["-n", staging.name]) == 1
    err = capsys.readouterr().err
    assert f"{staging.name}: not migrated: --name: " in err
    assert "another cluster" in err


async def _restart_as_0_2_0(user: User, record: ClusterRecord) -> None:
    """Replace prod's workflow with one that has the input of 0.2.0."""
    client = await Client.connect(user.temporal_address, data_converter=pydantic_data_converter)
    await client.get_workflow_handle(record.name).terminate()
    entry = json.loads(record.model_dump_json(by_alias=True))
    progress = {"operation": "keep", "phase": "Running"}
    state = {"cluster": record.name, "record": entry, "progress": progress}
    await client.start_workflow("Cluster", state, id=record.name, task_queue=names.TASK_QUEUE)


# --- one bucket -----------------------------------------------------------------------------------


@pytest.fixture
def second(prod: ClusterRecord, user: User, monkeypatch: pytest.MonkeyPatch) -> ClusterRecord:
    """A second context that names the same bucket: it sees prod's cluster in the index."""
    add_staging(user.config, user.bucket.name)
    monkeypatch.setenv("WDRIP_CONTEXT", "staging")
    return prod


def test_second_context_of_one_bucket_changes_nothing_and_names_the_first(
    second: ClusterRecord, user: User, capsys: Output
) -> None:
    before = list(user.world.calls)
    for command, change in {**CHANGES, "backup": lambda name: backup.main(["-n", name])}.items():
        assert change(second.name) == 2, command
        assert_invalid(error_line(capsys), "provider", second.name, "wdrip-index", PROD, STAGING)
        assert user.world.calls == before, command


def test_second_context_of_one_bucket_can_read_the_cluster(second: ClusterRecord, capsys: Output) -> None:
    assert get.main(["-n", second.name, "-o", "json"]) == 0
    shown = json.loads(capsys.readouterr().out)
    assert (shown["provider"], shown["kept"]) == (PROD, True)
    assert watch.main(["-n", second.name]) == 0
    assert get.main(["-r", "operations", "-n", second.name]) == 0


def test_context_whose_region_is_not_the_clusters_is_refused(
    prod: ClusterRecord, user: User, capsys: Output
) -> None:
    put(user.bucket, prod.model_copy(update={"region": "cn-beijing"}))
    assert delete.main(["-n", prod.name, "--yes"]) == 2
    assert_invalid(error_line(capsys), "region", "set `region: cn-beijing`")


# --- confirmation ---------------------------------------------------------------------------------


def test_confirmation_identifies_the_cluster(
    prod: ClusterRecord, user: User, monkeypatch: pytest.MonkeyPatch, capsys: Output
) -> None:
    meant = f"(provider {PROD}, region cn-hangzhou, bucket wdrip-index, uid {prod.uid})"
    monkeypatch.setattr("sys.stdin", Terminal("no\n"))
    assert delete.main(["-n", prod.name]) == 2
    assert f"{prod.name} {meant}; its backups are retained" in capsys.readouterr().err
    assert user.world.billed() != []

    monkeypatch.setattr("sys.stdin", Terminal(f"{prod.name}\n"))
    assert delete.main(["-n", prod.name, "--wait"]) == 0
    assert user.world.billed() == []


def test_log_identifies_the_cluster_when_confirmation_is_skipped(prod: ClusterRecord, capsys: Output) -> None:
    assert delete.main(["-n", prod.name, "--yes"]) == 0
    assert f"delete cluster [{prod.name}]: provider {PROD}, region " in capsys.readouterr().err
