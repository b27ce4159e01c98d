"""Fixtures and helpers for tests of step activities on an in-memory cloud."""

import json
from functools import cache
from pathlib import Path
from typing import Any

import pytest

from activities.masters.steps import MasterSteps
from activities.pools.steps import PoolSteps
from activities.tasks import StepResult, StepTask
from tests.activities.scripted import ScriptedCloud, node_item, pool_item
from tests.world.cloud import MemoryCloud
from tests.world.stocked import stock
from wdrip import names
from wdrip.clients.ros import Stack
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.reconcile.attempt import Outcome
from wdrip.models.reconcile.decision import Act, Target
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.security.bundle import SecretsBundle
from wdrip.security.encryption import encrypt_object, load_key


def report(masters: int, *, full: bool = False) -> str:
    """What `list-etcd-members` prints of so many healthy members; the first leads."""
    errors = ["memberID:1 alarm:NOSPACE"] if full else []
    members, endpoints = [], []
    for number in range(1, masters + 1):
        url = f"https://192.168.0.{number}"
        name = f"192.168.0.{number}.i-m{number}"
        members.append(
            {"ID": number, "name": name, "peerURLs": [f"{url}:2380"], "clientURLs": [f"{url}:2379"]}
        )
        status = {
            "header": {"member_id": number, "revision": 5},
            "leader": 1,
            "raftTerm": 2,
            "errors": errors,
        }
        endpoints.append({"url": f"{url}:2379", "health": True, "status": [{"Status": status}]})
    text = json.dumps({"members": {"members": members}, "endpoints": endpoints})
    return f"-----BEGIN ETCD MEMBERS-----\n{text}\n-----END ETCD MEMBERS-----"


REPORT = report(2)


@cache
def _secrets() -> bytes:
    """Generated once: its RSA keys take half a second."""
    return SecretsBundle.new("abcdef.0123456789abcdef").to_bytes()


@pytest.fixture
def cloud(tmp_path: Path) -> ScriptedCloud:
    made = ScriptedCloud(tmp_path)
    stock(made)
    return made


@pytest.fixture
def record(cloud: ScriptedCloud, record: ClusterRecord) -> ClusterRecord:
    """A running cluster with its stack and its secrets."""
    key = names.secrets_key(record.name)
    cloud.oss.objects[key] = encrypt_object(_secrets(), load_key(cloud.provider("")), key)
    stack = Stack("stack-1", record.name, "CREATE_COMPLETE", "", cloud.outputs, {})
    cloud.stacks.stacks["stack-1"] = stack
    cloud.stacks.parameters["stack-1"] = {}
    return indexed(cloud, record.model_copy(update={"stack_id": "stack-1"}))


@pytest.fixture
def pools(cloud: ScriptedCloud, record: ClusterRecord) -> PoolSteps:
    cloud.api.pools["p"] = pool_item(desired=2, labels={"tier": "web"})
    return PoolSteps(cloud.clients())


def indexed(cloud: MemoryCloud, record: ClusterRecord) -> ClusterRecord:
    """The record, as activities find it by its key."""
    cloud.oss.objects[names.cluster_key(record.name)] = record.model_dump_json(by_alias=True).encode()
    return record


def tags(record: ClusterRecord) -> dict[str, str]:
    return {names.TAG_CLUSTER: record.name, names.TAG_CLUSTER_UID: record.uid}


def task(record: ClusterRecord, step: StepKind, attempt_id: str = "a", **target: Any) -> StepTask:
    act = Act(step=step, target=Target(**target), reason="a test")
    return StepTask(cluster=record.key, act=act, attempt_id=attempt_id)


def outcomes(result: StepResult) -> list[tuple[str, Outcome]]:
    return [(attempt.subject, attempt.outcome) for attempt in result.attempts]


def masters(cloud: ScriptedCloud, record: ClusterRecord, count: int = 2) -> MasterSteps:
    for number in range(1, count + 1):
        cloud.machines.add(f"i-m{number}", tags(record), names.ROLE_MASTER)
    cloud.machines.report = report(count)
    return MasterSteps(cloud.clients())


def worker(cloud: ScriptedCloud, record: ClusterRecord, instance_id: str = "i-w") -> str:
    name = cloud.machines.add(instance_id, tags(record), names.ROLE_WORKER, "p").private_ip
    node = names.node_name(name, instance_id)
    cloud.api.node_items[node] = node_item(node)
    return node
