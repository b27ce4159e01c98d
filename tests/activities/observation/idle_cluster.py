"""A scripted cluster with three healthy masters."""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from activities.observation.cluster import observe
from tests.activities.conftest import Run
from tests.activities.recovery.recoveries import secrets_of
from tests.activities.scripted import ScriptedCloud, node_item
from tests.activities.step_helpers import REPORT as MEMBERS
from tests.activities.step_helpers import indexed
from tests.world.stocked import stock
from wdrip import names
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import ClusterObservation, Observed
from wdrip.models.reconcile.memory import Memory
from wdrip.security.encryption import encrypt_object, load_key

REPORT = f"{MEMBERS}\nwdrip-certificate {4_000_000_000} {1_700_000_000} /etc/kubernetes/pki/apiserver.crt\n"
MASTERS = {"i-m1": "192.168.0.1.i-m1", "i-m2": "192.168.0.2.i-m2"}


def api_server(node: str, ready: str = "True") -> dict[str, Any]:
    """The mirror pod of a master's API server."""
    return {
        "metadata": {
            "namespace": "kube-system",
            "name": f"kube-apiserver-{node}",
            "creationTimestamp": "2026-01-01T00:00:00Z",
            "labels": {"component": "kube-apiserver", "tier": "control-plane"},
            "annotations": {"kubernetes.io/config.mirror": "1"},
        },
        "spec": {"nodeName": node, "containers": []},
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": ready}]},
    }


@pytest.fixture
def cloud(tmp_path: Path) -> ScriptedCloud:
    """Two masters, as desired, both healthy."""
    made = ScriptedCloud(tmp_path)
    stock(made)
    made.machines.report = REPORT
    made.api.masters = {"metadata": {"name": "masterset", "uid": "u"}, "spec": {"replicas": 2}}
    made.api.pods = [api_server(master) for master in MASTERS.values()]
    for name in MASTERS.values():
        made.api.node_items[name] = node_item(name)
        renew(made, name)
    return made


def renew(cloud: ScriptedCloud, node: str, ago: int = 0) -> None:
    """The kubelet renewed its lease so many seconds ago."""
    cloud.api.leases[node] = (datetime.now(UTC) - timedelta(seconds=ago)).isoformat()


@pytest.fixture
def record(cloud: ScriptedCloud, record: ClusterRecord) -> ClusterRecord:
    key = names.secrets_key(record.name)
    bundle = secrets_of(record.name)
    cloud.oss.objects[key] = encrypt_object(bundle.to_bytes(), load_key(cloud.provider("")), key)
    tags = {names.TAG_CLUSTER: record.name, names.TAG_CLUSTER_UID: record.uid}
    for name in MASTERS:
        cloud.machines.add(name, tags, names.ROLE_MASTER)
    return indexed(cloud, record)


@pytest.fixture
def observe_once(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> Callable[[Memory], ClusterObservation]:
    def observe_once(memory: Memory) -> ClusterObservation:
        seen: Observed = run(partial(observe, cloud.clients(), record, memory))
        return seen.observation

    return observe_once
