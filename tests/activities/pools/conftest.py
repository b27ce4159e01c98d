"""A running cluster with one pool, on a cloud in memory."""

from collections.abc import Callable
from pathlib import Path

import pytest

from activities.pools.steps import PoolSteps
from tests.activities.pools.hosting import Hosting
from tests.activities.pools.reconciling import Reconciling
from tests.activities.recovery.recoveries import secrets_of
from tests.activities.scripted import ScriptedCloud, node_item, pool_item
from tests.activities.step_helpers import REPORT, indexed, report, tags
from tests.world.stocked import stock
from wdrip import names
from wdrip.clients.ros import Stack
from wdrip.models.cluster.record import ClusterRecord
from wdrip.security.encryption import encrypt_object, load_key

AddWorker = Callable[[str], str]


@pytest.fixture(autouse=True)
def short_drain_rounds(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("activities.machine.drain.ROUND_SECONDS", 0.02)


@pytest.fixture
def cloud(tmp_path: Path) -> ScriptedCloud:
    made = ScriptedCloud(tmp_path)
    stock(made)
    made.api.pools["p"] = pool_item(desired=2)
    return made


@pytest.fixture
def record(cloud: ScriptedCloud, record: ClusterRecord) -> ClusterRecord:
    key = names.secrets_key(record.name)
    bundle = secrets_of(record.name)
    cloud.oss.objects[key] = encrypt_object(bundle.to_bytes(), load_key(cloud.provider("")), key)
    cloud.stacks.stacks["stack-1"] = Stack("stack-1", record.name, "CREATE_COMPLETE", "", cloud.outputs, {})
    return indexed(cloud, record.model_copy(update={"stack_id": "stack-1"}))


@pytest.fixture
def pools(cloud: ScriptedCloud, record: ClusterRecord) -> PoolSteps:
    return PoolSteps(cloud.clients())


@pytest.fixture
def add_worker(cloud: ScriptedCloud, record: ClusterRecord) -> AddWorker:
    """Adds a machine of the pool with a Ready Node; returns the Node's name."""

    def add(instance_id: str) -> str:
        machine = cloud.machines.add(instance_id, tags(record), names.ROLE_WORKER, "p")
        node = names.node_name(machine.private_ip, instance_id)
        cloud.api.node_items[node] = node_item(node)
        return node

    return add


@pytest.fixture
def loop(cloud: ScriptedCloud, record: ClusterRecord, monkeypatch: pytest.MonkeyPatch) -> Reconciling:
    """A master that takes no pods, and no workers yet."""
    return _prepare(Reconciling(cloud, record), monkeypatch)


@pytest.fixture
def cluster(cloud: ScriptedCloud, record: ClusterRecord, monkeypatch: pytest.MonkeyPatch) -> Hosting:
    """Like `loop`, with workloads and healing."""
    monkeypatch.setattr("activities.pools.steps.check_services", lambda *_: None)
    made = _prepare(Hosting(cloud, record), monkeypatch)
    cloud.machines.report = report(1)
    made.install(monkeypatch)
    return made


def _prepare(made, monkeypatch):
    cloud, record = made.cloud, made.record
    cloud.machines.report = REPORT
    cloud.machines.add("i-m1", tags(record), names.ROLE_MASTER)
    made.register("i-m1")["spec"]["taints"] = [{"key": "control-plane", "effect": "NoSchedule"}]
    monkeypatch.setattr("activities.support.clock.now", lambda: made.now)
    monkeypatch.setattr("activities.healing.steps.MachineSteps.join_and_await", made.join)
    monkeypatch.setattr("activities.support.waiting.FIRST_INTERVAL", 0)
    monkeypatch.setattr("activities.machine.drain.ROUND_SECONDS", 0)
    return made
