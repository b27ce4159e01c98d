"""Kubernetes 1.36 goes to 1.37 and back on real machines, with the commands of the documentation.

One cluster goes through all of it. Every test but the last leaves it running the old version.
"""

import json
from collections.abc import Iterator
from datetime import UTC, datetime

import pytest
import yaml

from starters.client.session import require_record
from tests.e2e.live_cluster import JOINED_SECONDS, POOL, LiveCluster
from tests.e2e.serving import reach_by_name, serving_cluster
from tests.e2e.stack import Output, Stack
from tests.e2e.writer import Writer
from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.models.change_state.change import ChangePhase
from wdrip.package import NEWEST_VERSION
from wdrip.package.versions import companions

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(2400)]

NAME = "upgraded"
OLD, NEW = "1.36.8", NEWEST_VERSION
GATE = "SidecarContainers"
"""Removed in Kubernetes 1.37."""

_SYSTEM = ("--namespace", "kube-system")
_CHANGE_SECONDS = 1800


@pytest.fixture(scope="module")
def cluster(stack: Stack, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveCluster]:
    """One master and one worker node of the old version."""
    stack.wdrip("build", "--kubernetes", NEW, "--upload", seconds=1800)
    with serving_cluster(stack, tmp_path_factory.mktemp(NAME), NAME, version=OLD) as created:
        yield created


def upgrade(cluster: LiveCluster, *flags: str, fails: int = 0) -> Output:
    return cluster.stack.wdrip("upgrade", NAME, *flags, fails=fails, seconds=_CHANGE_SECONDS)


def instance_ids(cluster: LiveCluster, role: str) -> set[str]:
    return {machine.instance_id for machine in cluster.machines(role)}


def kubelets(cluster: LiveCluster, selector: str) -> list[str]:
    nodes = cluster.get("nodes", "-l", selector)["items"]
    return sorted(node["status"]["nodeInfo"]["kubeletVersion"].removeprefix("v") for node in nodes)


def pause_when_replaced(cluster: LiveCluster, role: str, crashes: bool = False) -> None:
    """Begin the upgrade, and pause it once the first machine of that role is deleted.

    crashes: kill the worker with SIGKILL in each stage that is seen.
    """
    before, seen = instance_ids(cluster, role), set()
    upgrade(cluster, "--kubernetes", NEW, "--no-rehearsal", "--yes", "--no-wait")
    bucket = Bucket(cluster.stack.provider)

    def is_replaced() -> bool:
        stage = require_record(bucket, NAME).stage_kind
        if crashes and stage and stage not in seen:
            seen.add(stage)
            cluster.stack.kill("worker")
            cluster.stack.wdrip("up")
        return not stage or bool(before - instance_ids(cluster, role))

    cluster.stack.until(is_replaced, _CHANGE_SECONDS, f"an old {role} to be deleted")
    change = require_record(bucket, NAME).change
    assert change and change.is_active, change and change.describe()
    cluster.stack.wdrip("pause", NAME, "--wait", seconds=JOINED_SECONDS)
    assert before & instance_ids(cluster, role), "this is the middle of the rollout"


def await_change(cluster: LiveCluster) -> None:
    """Wait until the running change has ended, and assert that it is done."""
    bucket = Bucket(cluster.stack.provider)
    cluster.stack.until(
        lambda: require_record(bucket, NAME).stage_kind is None, _CHANGE_SECONDS, "the end of the change"
    )
    change = require_record(bucket, NAME).change
    assert change is not None
    assert change.phase is ChangePhase.DONE, change.message


def assert_controllers_work(cluster: LiveCluster) -> None:
    """Deleting a namespace needs the discovery of every API, which differs between two versions."""
    cluster.kubectl("create", "namespace", "short-lived")
    cluster.kubectl("delete", "namespace", "short-lived", "--timeout=120s")


def assert_runs(cluster: LiveCluster, version: str, masters: int, workers: int) -> None:
    """Every component has that version, and pods on every node reach a Service by name."""
    cluster.await_masters(masters, JOINED_SECONDS)
    cluster.await_pool(POOL, workers, JOINED_SECONDS)
    assert kubelets(cluster, "kubernetes.io/os=linux") == [version] * (masters + workers)
    assert json.loads(cluster.kubectl("get", "--raw", "/version"))["gitVersion"] == f"v{version}"
    # From 3.6 on, etcdctl warns of ETCDCTL_API, and a command's output has both streams.
    statuses = json.loads(cluster.with_etcdctl("env -u ETCDCTL_API etcdctl endpoint status --write-out=json"))
    assert [member["Status"]["version"] for member in statuses] == [companions(version).etcd] * masters
    kubeadm = yaml.safe_load(
        cluster.get(*_SYSTEM, "configmap", "kubeadm-config")["data"]["ClusterConfiguration"]
    )
    assert kubeadm["kubernetesVersion"] == f"v{version}"
    (proxy,) = cluster.get(*_SYSTEM, "daemonset", "kube-proxy")["spec"]["template"]["spec"]["containers"]
    assert proxy["image"].endswith(f":v{version}")
    # The test's pods run from kube-proxy's image, and a machine has only that of its own package.
    cluster.kubectl("set", "image", "daemonset/web", f"web={proxy['image']}")
    cluster.kubectl("delete", "pods", "-l", "app=web")
    assert len(reach_by_name(cluster)) == masters + workers
    assert_controllers_work(cluster)


def test_a_cluster_that_was_not_upgraded_has_no_rollback(cluster: LiveCluster) -> None:
    assert "nothing to roll back" in upgrade(cluster, "--back", "--yes", fails=2).err


def test_the_rehearsal_stops_an_upgrade_for_a_removed_feature_gate(cluster: LiveCluster) -> None:
    def write_kubeadm_config(text: str) -> None:
        patch = json.dumps({"data": {"ClusterConfiguration": text}})
        cluster.kubectl(*_SYSTEM, "patch", "configmap", "kubeadm-config", "--patch", patch)

    original = cluster.get(*_SYSTEM, "configmap", "kubeadm-config")["data"]["ClusterConfiguration"]
    edited, masters = yaml.safe_load(original), instance_ids(cluster, names.ROLE_MASTER)
    arguments = edited["apiServer"].setdefault("extraArgs", [])
    arguments.append({"name": "feature-gates", "value": f"{GATE}=true"})
    write_kubeadm_config(yaml.safe_dump(edited))
    try:
        assert GATE in upgrade(cluster, "--kubernetes", NEW, "--plan", fails=2).err
        stopped = upgrade(cluster, "--kubernetes", NEW, "--yes", "--ignore-preflight", "arguments", fails=1)
    finally:
        write_kubeadm_config(original)

    assert "kube-apiserver does not start" in stopped.out + stopped.err
    assert any(GATE in item["detail"] for item in cluster.operations() if item["what"] == "change")
    assert instance_ids(cluster, names.ROLE_MASTER) == masters
    assert_runs(cluster, OLD, masters=1, workers=1)


def test_rollback_from_the_middle_of_the_masters_loses_no_write(cluster: LiveCluster) -> None:
    cluster.scale_masters(2)
    cluster.await_masters(2, JOINED_SECONDS)
    workers, began = instance_ids(cluster, names.ROLE_WORKER), datetime.now(UTC)
    with Writer(cluster.kubeconfig) as writer:
        pause_when_replaced(cluster, names.ROLE_MASTER)
        assert set(kubelets(cluster, "node-role.kubernetes.io/control-plane")) == {OLD, NEW}
        assert_controllers_work(cluster)
        assert "no write is lost" in upgrade(cluster, "--back", "--yes", "--no-wait").out
        cluster.stack.wdrip("resume", NAME)
        await_change(cluster)
        assert_runs(cluster, OLD, masters=2, workers=1)

    assert writer.acknowledged > 100
    assert writer.lost() == []
    assert "recover" not in cluster.steps(began)
    assert instance_ids(cluster, names.ROLE_WORKER) == workers


def test_rollback_from_the_middle_of_the_pools_replaces_them_first_and_then_asks(
    cluster: LiveCluster,
) -> None:
    cluster.scale_masters(1)
    cluster.scale_pool(2)
    cluster.await_masters(1, JOINED_SECONDS)
    cluster.await_pool(POOL, 2, JOINED_SECONDS)
    cluster.kubectl("create", "configmap", "before-the-upgrade")
    pool = f"{names.TAG_NODE_POOL}={POOL}"
    with Writer(cluster.kubeconfig) as writer:
        pause_when_replaced(cluster, names.ROLE_WORKER, crashes=True)
        assert set(kubelets(cluster, pool)) == {OLD, NEW}
        cluster.kubectl("create", "configmap", "after-the-masters")
        upgrade(cluster, "--back", "--yes", "--no-wait")
        cluster.stack.wdrip("resume", NAME)
        await_change(cluster)
        offered = upgrade(cluster, "--back", "--yes")

    assert writer.lost() == []
    assert kubelets(cluster, pool) == [OLD, OLD]
    assert kubelets(cluster, "node-role.kubernetes.io/control-plane") == [NEW], "--yes is the first consent"
    assert "what is lost: every change after" in offered.out
    assert f"wdrip approve {NAME}" in offered.err

    cluster.stack.wdrip("approve", NAME, "--yes", seconds=_CHANGE_SECONDS)
    config_maps = cluster.kubectl("get", "configmap", "-o", "name").split()
    assert "configmap/before-the-upgrade" in config_maps
    assert "configmap/after-the-masters" not in config_maps
    # The stopped master's Node stays until the recovered cluster has a backup.
    cluster.stack.until(
        lambda: NEW not in kubelets(cluster, "kubernetes.io/os=linux"), JOINED_SECONDS, "the old Node to go"
    )
    assert_runs(cluster, OLD, masters=1, workers=2)


def test_forward_with_a_rehearsal_loses_no_write(cluster: LiveCluster) -> None:
    cluster.scale_pool(1)
    cluster.await_pool(POOL, 1, JOINED_SECONDS)
    assert "Rehearse" in upgrade(cluster, "--kubernetes", NEW, "--plan").out
    with Writer(cluster.kubeconfig) as writer:
        upgrade(cluster, "--kubernetes", NEW, "--yes")
    assert writer.acknowledged > 100
    assert writer.lost() == []
    assert_runs(cluster, NEW, masters=1, workers=1)

    assert "is kept until" in upgrade(cluster, "--back", "--plan").out
    upgrade(cluster, "--finalize", "--yes")
    assert "nothing to roll back" in upgrade(cluster, "--back", "--yes", fails=2).err
