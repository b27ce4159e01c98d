"""Fixtures that run activities in the SDK's `ActivityEnvironment`, against an in-memory cloud."""

import dataclasses
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from unittest.mock import patch
from uuid import uuid4

import pytest
from temporalio import activity
from temporalio.testing import ActivityEnvironment

from tests.activities.recovery.recoveries import Recovery, secrets_of
from tests.activities.scripted import ZONES, ScriptedCloud
from tests.world.cloud import MemoryCloud
from tests.world.examples import example_config
from tests.world.stocked import stock
from wdrip import names
from wdrip.clients.ros import Stack
from wdrip.models.cluster.record import ClusterRecord, InfrastructureOutputs, MachineRecord, Phase, Versions

Run = Callable[..., Any]


@pytest.fixture
def cloud(tmp_path: Path) -> MemoryCloud:
    """A cloud with the example configuration's instance type and image, and one package."""
    return stock(MemoryCloud(tmp_path))


@pytest.fixture
def run(monkeypatch: pytest.MonkeyPatch) -> Run:
    """Run an activity method with its argument, long before its deadline. Pauses pass ten times faster."""
    wait = activity.wait_for_cancelled_sync
    monkeypatch.setattr(activity, "wait_for_cancelled_sync", lambda seconds: wait(seconds / 10))
    return _environment(timedelta(minutes=2)).run


@pytest.fixture
def run_late() -> Run:
    """Run an activity method three seconds before its deadline. Its pauses pass in no real time."""
    environment = _environment(timedelta(seconds=3))

    def skip(seconds: float) -> None:
        earlier = environment.info.scheduled_time - timedelta(seconds=seconds)
        environment.info = dataclasses.replace(environment.info, scheduled_time=earlier)

    def run(*arguments: Any) -> Any:
        environment.info = dataclasses.replace(environment.info, scheduled_time=datetime.now(UTC))
        with patch("temporalio.activity.wait_for_cancelled_sync", skip):
            return environment.run(*arguments)

    return run


def _environment(timeout: timedelta) -> ActivityEnvironment:
    environment = ActivityEnvironment()
    environment.info = dataclasses.replace(
        environment.info,
        scheduled_time=datetime.now(UTC),
        schedule_to_close_timeout=timeout,
        start_to_close_timeout=timeout,
    )
    return environment


@pytest.fixture
def record() -> ClusterRecord:
    """A cluster that has been accepted."""
    now = datetime(2026, 1, 1, tzinfo=UTC)
    return ClusterRecord(
        name="c1",
        uid="uid-1",
        provider="alibaba.test",
        region="cn-hangzhou",
        phase=Phase.CREATING,
        config=example_config("c1"),
        asked=Versions(kubernetes="1.20.4-aliyun.1", etcd="v3.4.3", runtime="docker 19.03.5"),
        actual=Versions(kubernetes="v1.20.2", etcd="v3.4.23", runtime="containerd 1.6.20"),
        package="kubernetes-v1.20.2-linux-amd64",
        created=now,
        updated=now,
    )


@pytest.fixture
def unique(record: ClusterRecord) -> ClusterRecord:
    """A cluster whose name no other test uses, for servers that tests share."""
    name = f"c{uuid4().hex[:8]}"
    return record.model_copy(update={"name": name, "config": example_config(name)})


@pytest.fixture
def machine() -> MachineRecord:
    """The first master."""
    return MachineRecord(instance_id="i-1", private_ip="192.168.0.77", zone_id="cn-hangzhou-k", role="master")


@pytest.fixture
def outputs() -> InfrastructureOutputs:
    """The stack's outputs."""
    return InfrastructureOutputs(
        stack_id="stack-1",
        vpc_id="vpc-1",
        vswitch_ids={"cn-hangzhou-k": "vsw-1"},
        security_group_id="sg-1",
        public_endpoint="127.47.0.1",
        private_endpoint="192.168.0.75",
        master_role="c1-master-role",
        worker_role="c1-worker-role",
    )


@pytest.fixture
def recovery(tmp_path: Path, run: Run, record: ClusterRecord) -> Recovery:
    """A running cluster with its stack in two zones and its secrets; no machines yet."""
    cloud = ScriptedCloud(tmp_path)
    stock(cloud)
    outputs = {**cloud.outputs, "VSwitchIds": {zone: f"vsw-{zone}" for zone in ZONES}}
    cloud.stacks.stacks["stack-1"] = Stack("stack-1", record.name, "CREATE_COMPLETE", "", outputs, {})
    cloud.stacks.outputs, cloud.stacks.parameters["stack-1"] = outputs, {}
    iaas = record.config.iaas.model_copy(update={"zones": list(ZONES)})
    changes = {"config": record.config.model_copy(update={"iaas": iaas}), "phase": Phase.RUNNING}
    recovery = Recovery(cloud, run, record.model_copy(update={**changes, "stack_id": "stack-1"}))
    own = names.secrets_key(record.name)
    recovery.objects[own] = recovery.sealed(secrets_of(record.name), own)
    return recovery
