"""Commands survive a slow Temporal server, and say how to follow the operation if they give up.

The server and the workflows are real; failures are injected into the command's calls.
"""

import asyncio
import threading
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import timedelta
from unittest.mock import AsyncMock

import pytest
from temporalio.client import Client
from temporalio.contrib.pydantic import pydantic_data_converter
from temporalio.service import RPCError, RPCStatusCode, _BridgeServiceClient

from starters import backup, create, delete, scale, status, watch
from starters.client import backup as backup_client
from starters.client import runs, temporal, updates
from tests.starters.conftest import make_user
from tests.starters.errors import assert_invalid, error_line
from tests.starters.statuses import cluster  # noqa: F401
from tests.world.world import Fault
from wdrip import names
from wdrip.models.backup.requests import MEMO_FIRST_BACKUP, BackupRequest
from wdrip.models.cluster.local_data import LocalData

# ruff: noqa: F811

ALWAYS = 10**9
ANY = "any"


@dataclass
class Server:
    failures: Counter = field(default_factory=Counter)
    """How many calls of each name still fail; ANY: of all."""
    error: RPCError | None = None
    """What those calls raise instead of a timeout."""
    once_each: bool = False
    """The reply to the first call of each name is lost."""
    down_after: str = ""
    """All calls fail after this one has had its effect."""
    after_loss: object = None
    calls: Counter = field(default_factory=Counter)


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Server:
    server, call = Server(), _BridgeServiceClient._rpc_call

    async def unreliable(self, rpc, *arguments, **options):
        slow = RPCError("context deadline exceeded", RPCStatusCode.DEADLINE_EXCEEDED, b"")
        if threading.current_thread() is not threading.main_thread():
            return await call(self, rpc, *arguments, **options)
        server.calls[rpc] += 1
        for name in (rpc, ANY):
            if server.failures[name]:
                server.failures[name] -= 1
                raise server.error or slow
        answer = await call(self, rpc, *arguments, **options)
        if rpc == server.down_after:
            server.failures[ANY] = ALWAYS
            raise slow
        if server.once_each and server.calls[rpc] == 1:
            if server.after_loss and rpc == "execute_multi_operation":
                await server.after_loss()
            raise slow
        return answer

    monkeypatch.setattr(_BridgeServiceClient, "_rpc_call", unreliable)
    monkeypatch.setattr(temporal, "PAUSE_SECONDS", 0.05)
    # A slow update would cause further calls.
    monkeypatch.setattr(updates, "UNANSWERED_SECONDS", 60)
    return server


@pytest.fixture
def impatient(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    """Commands give up after a second without an answer. A call that is only slow has all the time."""
    retry = temporal._retry

    async def retry_after_a_failure(call, seconds):
        with suppress(RPCError):
            return await call()
        return await retry(call, min(seconds, temporal.MAX_OUTAGE_SECONDS))

    monkeypatch.setattr(temporal, "_retry", retry_after_a_failure)
    monkeypatch.setattr(temporal, "MAX_OUTAGE_SECONDS", 1.0)
    monkeypatch.setattr(updates, "UNANSWERED_SECONDS", 0.5)


@pytest.mark.parametrize(
    ("command", "arguments"),
    [
        (backup, []),
        (backup, ["verify"]),
        (watch, []),
        (scale, ["--target-count", "2", "--wait"]),
        (delete, ["--yes", "--wait"]),
        (status, ["--wait"]),
    ],
    ids=["backup", "verify", "watch", "scale", "delete", "status"],
)
@pytest.mark.long
def test_command_survives_a_lost_reply_to_each_of_its_calls(cluster, server, command, arguments, capsys):
    server.calls.clear()
    server.once_each = True
    assert command.main([*arguments, cluster]) == 0, capsys.readouterr().err
    assert min(server.calls.values()) > 1


def test_repeated_create_is_not_taken_for_a_second_one(user, name, server):
    server.once_each = True
    assert create.main(["--config", user.cluster_file(name), "--wait"]) == 0
    assert server.calls["execute_multi_operation"] == 2


@pytest.mark.parametrize(
    ("cause", "failures", "code", "calls"),
    [
        ("unexpected workflow task failure", 1, 0, 2),
        ("unexpected workflow task failure", ALWAYS, 1, 4),
        ("Workflow Task in failed state", 1, 1, 1),
    ],
)
def test_only_an_aborted_update_is_sent_again_and_only_a_few_times(
    cluster, server, cause, failures, code, calls
):
    message = f"Unable to perform workflow execution update due to {cause}."
    server.calls.clear()
    server.error = RPCError(message, RPCStatusCode.FAILED_PRECONDITION, b"")
    server.failures["execute_multi_operation"] = failures
    assert scale.main(["--target-count", "3", cluster]) == code
    assert server.calls["execute_multi_operation"] == calls


def test_request_is_not_repeated_to_a_later_run(user, cluster, server, monkeypatch):
    async def until_deleted() -> None:
        client = await Client.connect(user.temporal_address)
        server.once_each = False
        await client.get_workflow_handle(cluster).result()

    # The request for the local data would come first, and be the one whose reply is lost.
    monkeypatch.setattr("starters.client.cluster.request_local_data", AsyncMock(return_value=LocalData()))
    server.calls.clear()
    server.once_each, server.after_loss = True, until_deleted
    assert delete.main([cluster, "--yes"]) == 0
    assert server.calls["execute_multi_operation"] == 1


@pytest.mark.parametrize(
    ("command", "arguments", "last_call", "advice"),
    [
        (backup, [], "start_workflow_execution", "the backup may have started; if so, it continues"),
        (
            backup,
            [],
            "get_workflow_execution_history",
            "the backup continues while Temporal and a worker run",
        ),
        (backup, ["verify"], "get_workflow_execution_history", "see its result with `wdrip get -r backup"),
        (watch, [], "query_workflow", "continues once Temporal and a worker are running"),
        (
            scale,
            ["--target-count", "3"],
            "execute_multi_operation",
            "may have been accepted; if so, it continues",
        ),
    ],
    ids=["start", "backup", "verify", "watch", "request"],
)
@pytest.mark.long
def test_command_that_gives_up_says_how_to_follow_the_operation(
    cluster, server, impatient, command, arguments, last_call, advice, capsys
):
    server.down_after = last_call
    assert command.main([*arguments, cluster]) == 1
    output = capsys.readouterr().err.splitlines()[-1]
    assert "(context deadline exceeded)" in output
    assert advice in output


def test_backup_that_does_not_end_is_left_running(user, cluster, monkeypatch, capsys):
    monkeypatch.setattr(runs, "_POLL_SECONDS", 0.1)
    monkeypatch.setitem(backup_client._TIMEOUT_HOURS, "Backup", 0)
    user.world.fail("take_backup", Fault.HANGS)
    assert backup.main([cluster]) == 1
    line = error_line(capsys)
    assert f"{cluster}/backup has not ended" in line
    assert "continues" in line


def test_accepted_request_is_not_reported_as_having_no_worker(user, name, server, monkeypatch):
    monkeypatch.setattr(updates, "UNANSWERED_SECONDS", 0.1)
    server.failures["query_workflow"] = ALWAYS
    user.world.fail("validate_cluster", Fault.HANGS)
    is_accepted, answers = updates.Update._is_accepted, []

    async def asked_during_validation(self, run=""):
        assert await asyncio.to_thread(user.world.await_call, "validate_cluster", 60)
        answers.append(await is_accepted(self, run))
        user.world.lift_faults()
        return answers[-1]

    monkeypatch.setattr(updates.Update, "_is_accepted", asked_during_validation)
    assert create.main(["--config", user.cluster_file(name)]) == 0
    assert answers[0] is True


def test_dead_worker_is_still_noticed(backend, cloud, tmp_path, name, monkeypatch, capsys):
    user = make_user(backend, cloud, tmp_path, monkeypatch)
    monkeypatch.setattr("starters.client.temporal.require_worker", lambda _: asyncio.sleep(0))
    monkeypatch.setattr(updates, "UNANSWERED_SECONDS", 1.0)
    monkeypatch.setattr(updates, "SIGN_OF_LIFE", timedelta(seconds=2))
    assert create.main(["--config", user.cluster_file(name)]) == 2
    assert_invalid(error_line(capsys), "temporal.address", "no worker")


def test_status_is_not_healthy_while_the_workflow_does_not_answer(cluster, server, capsys):
    server.failures["query_workflow"] = ALWAYS
    assert status.main([cluster, "--wait", "--timeout", "0.1"]) == 3
    output = capsys.readouterr()
    assert "context deadline exceeded" in output.out
    assert f"`wdrip watch {cluster}`" in output.err


def test_requested_backup_is_not_the_first_one_that_is_still_running(user, cluster, monkeypatch):
    record = user.world.index[cluster]

    async def start_first() -> None:
        client = await Client.connect(user.temporal_address, data_converter=pydantic_data_converter)
        await client.start_workflow(
            "Backup",
            BackupRequest(cluster=cluster, reason="after its creation", **dict(record.ref())),
            id=names.backup_workflow_id(cluster),
            task_queue=names.TASK_QUEUE,
            memo={names.MEMO_CLUSTER_UID: record.uid, MEMO_FIRST_BACKUP: True},
        )

    result = runs.Run.result

    async def after_joining(*arguments):
        user.world.lift_faults()
        return await result(*arguments)

    user.world.fail("take_backup", Fault.HANGS)
    asyncio.run(start_first())
    monkeypatch.setattr(runs.Run, "result", after_joining)
    assert backup.main([cluster]) == 0
    assert user.world.calls.count("take_backup") == 2
