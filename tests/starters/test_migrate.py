"""`wdrip migrate` with real servers and a simulated world.

Here a workflow of 0.2.0 is one whose input lacks this version's fields; tests/e2e/test_migrate.py has one
that 0.2.0 itself manages.
"""

import asyncio
import json
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from typing import Any

import pytest
from temporalio import workflow
from temporalio.client import Client
from temporalio.common import WorkflowIDConflictPolicy
from temporalio.contrib.pydantic import pydantic_data_converter
from temporalio.worker import Worker

from starters import get, migrate, rollout
from tests.advice.follow import follow
from tests.starters.conftest import User
from tests.starters.deployments import until
from tests.starters.errors import assert_invalid, error_line
from wdrip import names
from workflows.cluster.state import ClusterState

Output = pytest.CaptureFixture[str]


@pytest.fixture
def cluster(user: User, name: str, capsys: Output) -> str:
    """The name of a running cluster whose workflow has the input of 0.2.0."""
    record = user.add_cluster(name)
    state = ClusterState(cluster=name, record=record).model_dump(mode="json", by_alias=True)
    state["progress"] = {"operation": "keep", "phase": "Running"}
    del state["format"]
    asyncio.run(_start(user, name, state))
    capsys.readouterr()
    return name


async def _client(user: User) -> Client:
    return await Client.connect(user.temporal_address, data_converter=pydantic_data_converter)


async def _start(user: User, name: str, state: dict[str, Any]) -> None:
    client = await _client(user)
    await client.start_workflow(
        "Cluster",
        state,
        id=name,
        task_queue=names.TASK_QUEUE,
        id_conflict_policy=WorkflowIDConflictPolicy.TERMINATE_EXISTING,
    )


async def _run_id(user: User, workflow_id: str) -> str:
    found = await (await _client(user)).get_workflow_handle(workflow_id).describe()
    assert found.run_id
    return found.run_id


def test_cluster_is_migrated_once(cluster: str, user: User, capsys: Output) -> None:
    before = asyncio.run(_run_id(user, cluster))
    machines = set(user.world.machines)

    until(lambda: rollout.main(["status"]) == 0 and "wdrip migrate" in capsys.readouterr().out)
    assert rollout.main(["status"]) == 0
    follow(capsys, "migrate")
    output = capsys.readouterr().err
    assert f"{cluster}: migrated" in output
    assert machines == user.world.machines.keys()
    assert before in output
    after = asyncio.run(_run_id(user, cluster))
    assert after != before

    assert migrate.main(["-n", cluster]) == 0
    assert "already managed" in capsys.readouterr().err
    assert asyncio.run(_run_id(user, cluster)) == after
    assert get.main(["-r", "operations", "-n", cluster, "-o", "json"]) == 0
    assert "migrate" in [item["what"] for item in json.loads(capsys.readouterr().out)["items"]]


def test_cluster_that_is_being_created_is_left_to_0_2_0(cluster: str, user: User, capsys: Output) -> None:
    record = user.world.index[cluster].model_dump(mode="json", by_alias=True) | {"phase": "Creating"}
    state = ClusterState(cluster=cluster).model_dump(mode="json", by_alias=True) | {"record": record}
    state["progress"] = {"operation": "create", "phase": "Creating"}
    del state["format"]
    asyncio.run(_start(user, cluster, state))
    before = asyncio.run(_run_id(user, cluster))

    assert migrate.main(["-n", cluster]) == 1
    output = capsys.readouterr().err
    assert f"{cluster}: not migrated: it is Creating" in output
    assert "worker of 0.2.0" in output
    assert asyncio.run(_run_id(user, cluster)) == before


def test_cluster_whose_0_2_0_workflow_was_cancelled_is_reported_as_unmanaged(
    cluster: str, user: User, capsys: Output
) -> None:
    """*Request Cancellation* ended the workflows of that version."""
    asyncio.run(_terminate(user, cluster))
    assert migrate.main(["-n", cluster]) == 1
    output = capsys.readouterr().err
    assert f"{cluster}: not migrated" in output
    assert f"`wdrip adopt {cluster}`" in output


async def _terminate(user: User, name: str) -> None:
    await (await _client(user)).get_workflow_handle(name).terminate()


def test_no_such_cluster(user: User, name: str, capsys: Output) -> None:
    user.bucket.ensure()
    assert migrate.main(["-n", name]) == 2
    assert_invalid(error_line(capsys), "--name", f"no cluster `{name}`")


@workflow.defn(name="Backup", sandboxed=False)
class _LegacyBackup:
    @workflow.run
    async def run(self) -> None:
        await workflow.wait_condition(lambda: False)


@contextmanager
def _legacy_worker(user: User, cluster: str) -> Iterator[None]:
    """A worker with the identity that workers of 0.2.0 have, and a backup that it began and left."""
    loop = asyncio.new_event_loop()

    async def begin() -> Worker:
        client = await Client.connect(user.temporal_address, identity="17@former")
        worker = Worker(client, task_queue="of-0.2.0", workflows=[_LegacyBackup], build_id="0.2.0")
        await worker.__aenter__()
        handle = await client.start_workflow(
            "Backup", id=names.backup_workflow_id(cluster), task_queue="of-0.2.0"
        )
        async for event in handle.fetch_history_events(wait_new_event=True):
            if event.HasField("workflow_task_completed_event_attributes"):
                break
        return worker

    worker = loop.run_until_complete(begin())
    try:
        yield
    finally:
        loop.run_until_complete(worker.__aexit__(None, None, None))
        loop.close()


def test_backup_that_0_2_0_began_does_not_block_the_next(cluster: str, user: User) -> None:
    with _legacy_worker(user, cluster):
        pass

    assert migrate.main(["-n", cluster]) == 0

    found = asyncio.run(_describe(user, names.backup_workflow_id(cluster)))
    assert found == "TERMINATED"


async def _describe(user: User, workflow_id: str) -> str:
    found = await (await _client(user)).get_workflow_handle(workflow_id).describe()
    assert found.status
    return found.status.name


def test_worker_of_0_2_0_that_still_runs_is_refused(
    cluster: str, user: User, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = asyncio.run(_run_id(user, cluster))
    with _legacy_worker(user, cluster):
        asked = 0

        async def still_asking(client: Client) -> dict[str, Any]:
            nonlocal asked
            asked += 1
            return {"17@former": datetime.fromtimestamp(asked, UTC)}

        monkeypatch.setattr("starters.client.migrate.list_unversioned_workers", still_asking)
        assert migrate.main([]) == 2

    assert "17@former" in error_line(capsys)
    assert asyncio.run(_run_id(user, cluster)) == before
