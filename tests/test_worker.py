"""The worker: a create and a delete by real workflows and real activities against an in-memory cloud."""

import asyncio
import base64
import json
import re
import sys
import time
from collections.abc import AsyncIterator, Iterator
from inspect import signature
from pathlib import Path
from typing import Any

import pytest
from aiohttp import ClientSession
from temporalio import activity
from temporalio.client import Client, WorkflowFailureError
from temporalio.contrib.pydantic import pydantic_data_converter
from temporalio.testing import WorkflowEnvironment

from starters.client.temporal import require_worker
from tests.advice.follow import find_arguments
from tests.forked import run_module
from tests.ports import free_address
from tests.temporal_server import find_temporal_binary, temporal_server
from tests.wdrip.clients.temporal_config import config
from tests.worker_versions import until_started
from tests.world.activities import SimulatedActivities
from tests.world.cloud import MemoryCloud, answer
from tests.world.stage import ENOUGH_SECONDS, POLL_SECONDS, Stage
from tests.world.stocked import stock
from tests.world.world import World
from wdrip.build_id import build_id
from wdrip.clients.ecs_assistant import CommandResult
from wdrip.clients.temporal.worker_deployment import describe_deployment
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.base.log_reference import log_command
from wdrip.models.cluster.record import ClusterRecord, Phase
from wdrip.names import (
    METRIC_BACKUP_ALARMS,
    METRIC_LAST_GOOD_BACKUP,
    METRIC_LISTED,
    METRIC_MANAGED,
    METRIC_NEWEST_DELTA,
    METRIC_PASSES_DELAY,
    METRIC_RECOVERABLE_SINCE,
    METRIC_THROTTLED_CALLS,
    backup_schedule_id,
    logs_prefix,
)
from wdrip.planning.events.metrics import DESCRIPTIONS
from wdrip.security.encryption import encrypt_object, load_key
from worker import (
    METRICS_ADDRESS,
    activities,
    connect,
    require_search_attributes,
    running_workers,
)

BUILD = "0.3.0-test"
TOKEN = "abcdef.0123456789abcdef"
REFERENCE = "wdrip/transit/a-token.sealed"


@pytest.fixture
def cloud(tmp_path: Path) -> MemoryCloud:
    """A cloud with image, package and a token in transit."""
    cloud = stock(MemoryCloud(tmp_path))
    key = load_key(cloud.provider("alibaba.test"))
    cloud.oss.objects[REFERENCE] = encrypt_object(TOKEN.encode(), key, REFERENCE)
    return cloud


@pytest.fixture
def metrics_address(monkeypatch: pytest.MonkeyPatch) -> str:
    monkeypatch.setattr("activities.metrics.server.REFRESH_SECONDS", 0)
    return free_address()


@pytest.fixture
async def stage(cloud: MemoryCloud, metrics_address: str, tmp_path: Path) -> AsyncIterator[Stage]:
    """The worker as `python worker.py` builds it, against that cloud."""
    async with temporal_server() as environment:
        target = environment.client.service_client.config.target_host
        client = await connect(config(tmp_path, TEMPORAL_ADDRESS=target), {METRICS_ADDRESS: metrics_address})
        stage, clients = Stage(client), cloud.clients()
        async with running_workers(client, activities(clients), BUILD, clients, stage.name):
            await until_started(client, BUILD)
            yield stage


async def create_cluster(stage: Stage) -> ClusterRecord:
    request = stage.request().model_copy(update={"token_reference": REFERENCE})
    await stage.create(request)
    await stage.until(Phase.RUNNING)
    record: ClusterRecord = await stage.handle.query("record", result_type=ClusterRecord)
    return record


async def histories(stage: Stage, record: ClusterRecord) -> list[dict[str, Any]]:
    """The events of the cluster's workflow and of its children."""
    ids = (stage.name, f"{stage.name}/infrastructure/{record.uid}", f"{stage.name}/first-master/{record.uid}")
    found = [await stage.client.get_workflow_handle(item).fetch_history() for item in ids]
    return [event for item in found for event in json.loads(item.to_json())["events"]]


async def test_real_activities_create_and_delete_with_the_documented_metrics_and_no_secret_in_a_history(
    stage: Stage, cloud: MemoryCloud, metrics_address: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    # These machines run no etcd, so the delete gives up its last backup at once.
    monkeypatch.setattr("activities.backup.snapshots.read_members", lambda *_: None)
    record = await create_cluster(stage)

    entry = ClusterRecord.model_validate_json(cloud.oss.objects[f"wdrip/clusters/{stage.name}.json"])
    assert entry.phase is Phase.RUNNING
    assert entry == record
    assert entry.actual is not None
    assert entry.actual.kubernetes == "v1.20.2"
    assert entry.asked.kubernetes == "1.20.4-aliyun.1"
    assert cloud.api.server == "https://127.47.0.1:6443"
    assert cloud.api.objects == [("mastersets", "masterset"), ("nodepools", "default-nodepool")]
    assert [stack.status for stack in cloud.stacks.stacks.values()] == ["UPDATE_COMPLETE"]
    assert not [key for key in list(cloud.oss.objects) if "/transit/" in key]
    await assert_no_secret_is_recorded(stage, cloud, record)
    await assert_documented_metrics_are_served(metrics_address)

    # The schedule is real, and may fire at any moment. Triggering it makes the outcome the same in every run.
    await stage.client.get_schedule_handle(backup_schedule_id(stage.name)).trigger()
    await stage.until_seen("a backup to begin", lambda: "backup" in folders_of(stage.name, cloud))
    await stage.delete()
    await stage.result()
    assert cloud.machines.machines == {}
    assert [stack.deleted for stack in cloud.stacks.stacks.values()] == [True]
    assert folders_of(stage.name, cloud) == {"backup", "history"}


def folders_of(cluster: str, cloud: MemoryCloud) -> set[str]:
    """The folders of the bucket that have objects of the cluster."""
    return {key.split("/")[1] for key in list(cloud.oss.objects) if cluster in key}


async def assert_documented_metrics_are_served(address: str) -> None:
    page = Path(__file__).parents[1] / "docs/reference/metrics.md"
    named = set(re.findall(r"`((?:temporal|wdrip)_\w+)`", page.read_text(encoding="utf-8")))
    # A refused call and a backup are counted in tests/activities.
    named -= {METRIC_THROTTLED_CALLS, METRIC_LAST_GOOD_BACKUP, METRIC_BACKUP_ALARMS}
    named -= {METRIC_NEWEST_DELTA, METRIC_RECOVERABLE_SINCE}
    # So are those of etcd, which this cloud does not run.
    named = {item for item in named if not item.startswith("wdrip_etcd_")}
    # tests/deploy/test_monitoring.py checks the series of clusters.
    named -= DESCRIPTIONS.keys() - {METRIC_LISTED, METRIC_MANAGED}
    assert METRIC_PASSES_DELAY in named
    deadline = time.monotonic() + ENOUGH_SECONDS
    async with ClientSession() as session:
        while named:
            assert time.monotonic() < deadline, f"documented and not served: {named}"
            await asyncio.sleep(POLL_SECONDS)
            async with session.get(f"http://{address}/metrics") as response:
                named -= set(re.findall(r"^# TYPE (\w+)", await response.text(), re.MULTILINE))


async def assert_no_secret_is_recorded(stage: Stage, cloud: MemoryCloud, record: ClusterRecord) -> None:
    recorded = "\n".join(texts(await histories(stage, record)))

    assert "ecs.c6.xlarge" in recorded, "payloads are not being read"
    for secret in (TOKEN, TOKEN.partition(".")[2], "PRIVATE KEY", "the-access-key-secret", "Expires="):
        assert secret not in recorded
    commands = "\n".join(content for _, _, content in cloud.machines.commands)
    assert TOKEN not in commands
    assert "PRIVATE KEY" not in commands


async def test_failed_create_points_to_its_stored_log(
    stage: Stage, cloud: MemoryCloud, monkeypatch: pytest.MonkeyPatch
) -> None:
    result = cloud.machines.command_result

    def failing(invocation_id: str, instance_id: str) -> CommandResult | None:
        _, name, _ = cloud.machines.commands[int(invocation_id.removeprefix("t-")) - 1]
        if name == "start-first-etcd":
            return answer(1, f"{'etcd: a line of its log' * 500}\ntoken: {TOKEN}\nERROR: etcd is not healthy")
        return result(invocation_id, instance_id)

    monkeypatch.setattr(cloud.machines, "command_result", failing)
    await stage.create(stage.request().model_copy(update={"token_reference": REFERENCE}))
    progress = await stage.until(Phase.FAILED)
    with pytest.raises(WorkflowFailureError):
        await stage.result()

    assert "ERROR: etcd is not healthy" in progress.failure
    (key,) = (found for found in cloud.oss.objects if found.startswith(logs_prefix(stage.name)))
    assert progress.failure.endswith(f"; log: {log_command(key)}")
    log = cloud.oss.objects[key].decode()
    assert log.count("a line of its log") == 500
    assert TOKEN not in log
    assert [item for item in cloud.oss.objects if stage.name in item and "/history/" not in item] == [key]


def texts(node: Any) -> Iterator[str]:
    """Every text in a history, payloads decoded."""
    if isinstance(node, dict):
        for key, value in node.items():
            if key == "data" and isinstance(value, str):
                yield base64.b64decode(value).decode(errors="replace")
            else:
                yield from texts(value)
    elif isinstance(node, list):
        for item in node:
            yield from texts(item)
    else:
        yield str(node)


CONFIG = """
contexts: [{name: dev, context: {provider-key: alibaba.test}}]
current-context: dev
providers:
- name: alibaba.test
  provider:
    name: alibaba
    value:
      accessKeyId: LTAI-test
      accessKeySecret: secret
      bucketName: wdrip-index
      region: cn-hangzhou
      endpoints: {oss: "http://127.0.0.1:1"}
"""


def worker_environment(tmp_path: Path, address: str, build: str = "") -> dict[str, str]:
    """That configuration, the server's address and a build id, and nothing else."""
    config = tmp_path / "config"
    # The worker asks the bucket for its key at the start; this one does not answer.
    config.write_text(CONFIG, encoding="utf-8")
    return {
        "WDRIP_CONFIG": str(config),
        "TEMPORAL_ADDRESS": address,
        "HOME": str(tmp_path),
        "WDRIP_BUILD_ID": build,
    }


async def test_process_logs_readiness_stays_small_and_stops_on_sigterm(tmp_path: Path) -> None:
    async with temporal_server() as environment:
        address = environment.client.service_client.config.target_host
        # Not forked: the resident size of a fork leaves out the libraries that it has not touched yet.
        process = await asyncio.create_subprocess_exec(
            sys.executable,
            "worker.py",
            cwd=Path(__file__).parent.parent,
            env=worker_environment(tmp_path, address),
            stderr=asyncio.subprocess.PIPE,
        )
        assert process.stderr
        ready = (await process.stderr.readline()).decode()
        memory = Path(f"/proc/{process.pid}/status").read_text(encoding="ascii")
        process.terminate()
        rest = (await process.stderr.read()).decode()

    assert f"ready: task queue wdrip at {address}" in ready
    resident = int(memory.partition("VmRSS:")[2].split()[0]) // 1024
    assert resident < 250
    assert "stopped" in rest
    assert await process.wait() == 0


@pytest.mark.slow
async def test_first_worker_becomes_current_and_one_of_another_build_waits(tmp_path: Path) -> None:
    async with temporal_server() as environment:
        address = environment.client.service_client.config.target_host
        logged = list[str]()
        for build in ("", "0.9.9-next"):
            with run_module("worker", environment=worker_environment(tmp_path, address, build)) as worker:
                logged.append(worker.line_with(" version "))
                worker.process.terminate()
                assert worker.wait() == 0
            assert [line for line in worker.log if " version " in line] == logged[-1:]
        deployment = await describe_deployment(environment.client)

    first, second = logged
    assert deployment.current == build_id({})
    # If Temporal applies the change but reports an error, the worker finds its version current at the retry.
    assert f"{deployment.current} is the current" in first.replace(" is now ", " is ")
    assert "0.9.9-next takes no" in second
    assert deployment.current in second


@pytest.mark.slow
async def test_a_missing_worker_is_started_as_advised(tmp_path: Path, monkeypatch) -> None:
    async with temporal_server() as environment:
        client = environment.client
        monkeypatch.setattr("starters.client.temporal._WORKER_SECONDS", -1)
        with pytest.raises(InvalidInput) as refused:
            await require_worker(client)
        _, module = find_arguments(refused.value.remedy, "python -m")
        monkeypatch.setattr("starters.client.temporal._WORKER_SECONDS", ENOUGH_SECONDS)
        address = client.service_client.config.target_host
        with run_module(module, environment=worker_environment(tmp_path, address)) as worker:
            worker.line_with(" version ")
            await require_worker(client)


def read_refusal(environment: dict[str, str]) -> str:
    """Return the log of a worker that exits with code 1 and without a traceback."""
    with run_module("worker", environment=environment) as worker:
        assert worker.wait() == 1
    logged = "".join(worker.log)
    assert "Traceback" not in logged
    return logged


async def test_invalid_build_id_is_rejected_without_a_traceback(tmp_path: Path) -> None:
    async with temporal_server() as environment:
        address = environment.client.service_client.config.target_host
        logged = read_refusal(worker_environment(tmp_path, address, "of mine"))
    assert "WDRIP_BUILD_ID: `of mine`" in logged


def test_unreachable_server_is_reported_without_a_traceback(tmp_path: Path) -> None:
    logged = read_refusal(worker_environment(tmp_path, "127.0.0.1:1"))
    assert "temporal.address" in logged
    assert "127.0.0.1:1" in logged


async def test_a_namespace_without_search_attributes_is_refused_with_the_command_to_run() -> None:
    async with await WorkflowEnvironment.start_local(
        dev_server_existing_path=find_temporal_binary(),
        dev_server_log_level="error",
        data_converter=pydantic_data_converter,
    ) as environment:
        with pytest.raises(
            PermanentError, match=r"search-attribute create .*--name WdripCluster --type Keyword"
        ) as refusal:
            await require_search_attributes(environment.client)
        address = ("--address", environment.client.service_client.config.target_host)
        advised = find_arguments(str(refusal.value), "temporal operator")
        command = await asyncio.create_subprocess_exec(find_temporal_binary(), *advised, *address)
        assert await command.wait() == 0
        await require_search_attributes(environment.client)


async def test_a_namespace_with_search_attributes_is_accepted_without_an_operator_service() -> None:
    class Cloud(Client):
        @property
        def operator_service(self) -> Any:
            raise AssertionError("Temporal Cloud has no operator service")

    async with temporal_server() as environment:
        client = environment.client
        await require_search_attributes(Cloud(client.service_client, namespace=client.namespace))


def test_simulated_activities_match_the_workers(cloud: MemoryCloud) -> None:
    def signatures(methods: list[Any]) -> dict[str, tuple[Any, Any]]:
        definitions = [activity._Definition.must_from_callable(method) for method in methods]
        return {
            str(definition.name): (definition.arg_types, definition.ret_type) for definition in definitions
        }

    real = signatures(activities(cloud.clients()))
    assert signatures(SimulatedActivities(World()).all_of()) == real


def test_every_activity_argument_has_a_type(cloud: MemoryCloud) -> None:
    methods = activities(cloud.clients())
    definitions = [activity._Definition.must_from_callable(method) for method in methods]
    untyped = [
        str(definition.name)
        for method, definition in zip(methods, definitions, strict=True)
        if len(definition.arg_types or ()) != len(signature(method).parameters)
    ]
    assert untyped == []
