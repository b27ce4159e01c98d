"""A cluster on the scripted cloud, and the planning of its changes."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from activities.change.plan import ChangePlanning
from activities.machine.lookup import cluster_tags
from tests.activities.conftest import Run
from tests.activities.indexed import add_to_index
from tests.activities.scripted import ScriptedCloud, pool_item
from tests.wdrip.planning.change.clusters import NOW, PACKAGES, cluster, file
from tests.world.stocked import sign, stock
from wdrip import names
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.change.plan import ChangePlan, ChangeRequest, PlanTask
from wdrip.models.cluster.local_data import LocalData
from wdrip.models.package import PackageIndex
from wdrip.models.reconcile.members import EtcdMember
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.pool_facts import Baseline
from wdrip.models.reconcile.pool_memory import PoolMemory
from wdrip.models.reconcile.stored_memory import StoredMemory

Plan = Callable[..., ChangePlan]


@pytest.fixture
def cloud(tmp_path: Path) -> ScriptedCloud:
    """Three masters, of which the first leads; two workers in a pool with a strategy, and one in another."""
    cloud, record = ScriptedCloud(tmp_path), cluster()
    stock(cloud)
    masters = [cloud.machines.add(f"i-{name}", cluster_tags(record), names.ROLE_MASTER) for name in "abc"]
    for number, pool in enumerate(("rolling", "rolling", "plain")):
        cloud.machines.add(f"i-w{number}", cluster_tags(record), names.ROLE_WORKER, pool)
    rolling = pool_item("rolling", 2)
    rolling["spec"]["strategy"] = {"maxSurge": "50%"}
    master_set = {"metadata": {"name": "masters"}, "spec": {"replicas": 3}}
    leader = EtcdMember(id="1", name=names.node_name(masters[0].private_ip, "i-a"), peer_url="", leader=True)
    pools = dict.fromkeys(("rolling", "plain"), PoolMemory(baseline=Baseline()))
    documents = {
        names.PACKAGE_INDEX_KEY: PackageIndex(packages=list(PACKAGES)),
        names.stored_objects_key("c1"): StoredObjects.of(
            record.uid, NOW, master_set, [rolling, pool_item("plain")]
        ),
        names.memory_key("c1"): StoredMemory(
            cluster_uid=record.uid, version=1, at=NOW, memory=Memory(last_members=(leader,), pools=pools)
        ),
    }
    cloud.oss.objects |= {key: document.model_dump_json().encode() for key, document in documents.items()}
    cloud.oss.objects |= {package.key: b"software" for package in PACKAGES}
    sign(cloud.provider(""), cloud.oss, *PACKAGES)
    return cloud


@pytest.fixture
def plan(cloud: ScriptedCloud, run: Run, monkeypatch: pytest.MonkeyPatch) -> Plan:
    # The checks of the running cluster have their own tests.
    monkeypatch.setattr("activities.change.preflight.run._select_rules", lambda _scope: [])
    monkeypatch.setattr("activities.change.local_data.read_losses", lambda *_, **__: LocalData())
    key = add_to_index(cloud, cluster())

    def plan(edits: dict[str, Any] | None = None, **fields: Any) -> ChangePlan:
        request = ChangeRequest(config=None if edits is None else file(edits), **fields)
        return run(ChangePlanning(cloud.clients()).plan_change, PlanTask(cluster=key, request=request))

    return plan
