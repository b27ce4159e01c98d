"""A scripted cluster that can be observed."""

from functools import partial
from pathlib import Path

import pytest

from activities.observation.cluster import observe
from tests.activities.conftest import Run
from tests.activities.recovery.recoveries import secrets_of
from tests.activities.scripted import ScriptedCloud, node_item, pool_item
from tests.activities.step_helpers import REPORT, indexed, tags
from tests.world.stocked import stock
from wdrip import names
from wdrip.clients.ros import Stack
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import Observed
from wdrip.models.reconcile.memory import Memory
from wdrip.security.encryption import encrypt_object, load_key


@pytest.fixture
def cloud(tmp_path: Path) -> ScriptedCloud:
    made = ScriptedCloud(tmp_path)
    stock(made)
    made.machines.report = REPORT
    made.api.masters = {
        "metadata": {"name": "masterset", "uid": "uid-masters", "generation": 2},
        "spec": {"replicas": 3},
    }
    made.api.pools["p"] = pool_item(desired=0)
    for name in ("192.168.0.1.i-m1", "192.168.0.2.i-m2"):
        made.api.node_items[name] = node_item(name)
    return made


@pytest.fixture
def record(cloud: ScriptedCloud, record: ClusterRecord) -> ClusterRecord:
    """A running cluster of two masters."""
    key = names.secrets_key(record.name)
    bundle = secrets_of(record.name)
    cloud.oss.objects[key] = encrypt_object(bundle.to_bytes(), load_key(cloud.provider("")), key)
    parameters = {"MasterInstanceIds": "i-m1"}
    cloud.stacks.stacks["stack-1"] = Stack(
        "stack-1", "c1", "UPDATE_COMPLETE", "", cloud.outputs, {}, parameters
    )
    for name in ("i-m1", "i-m2"):
        cloud.machines.add(name, tags(record), names.ROLE_MASTER)
    return indexed(cloud, record.model_copy(update={"stack_id": "stack-1"}))


def observe_once(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, memory: Memory | None = None
) -> Observed:
    seen: Observed = run(partial(observe, cloud.clients(), record, memory or Memory()))
    return seen
