"""Node pools on real machines: two at once, scaled up and down, blocked, refused, and deleted."""

from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

import pytest

from tests.e2e.live_cluster import JOINED_SECONDS, LiveCluster
from tests.world.examples import NODE_POOL
from wdrip import names

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(1200)]

SPECIAL = """
apiVersion: alibabacloud.com/v1
kind: NodePool
metadata: {name: special}
spec:
  infra:
    desiredCapacity: 2
    instanceType: ecs.c6.large
    tags: {team: blue}
  labels: {tier: batch}
  taints: [{key: only, value: batch, effect: NoSchedule}]
  kubeletArguments: {max-pods: "42"}
  drain: {timeoutSeconds: 20}
"""

WEB = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 1
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      nodeSelector: {tier: batch}
      tolerations: [{operator: Exists}]
      terminationGracePeriodSeconds: 0
      containers:
      - name: web
        image: registry-vpc.cn-hangzhou.aliyuncs.com/acs/kube-proxy:v1.20.2
        imagePullPolicy: Never
        command: [/bin/busybox, sleep, "86400"]
---
apiVersion: policy/v1beta1
kind: PodDisruptionBudget
metadata: {name: web-stays}
spec:
  minAvailable: 1
  selector: {matchLabels: {app: web}}
"""

ELASTIC = """
apiVersion: alibabacloud.com/v1
kind: NodePool
metadata: {name: elastic}
spec:
  infra: {desiredCapacity: 0}
  autoscaling: {min: 0, max: 1}
  labels: {tier: elastic}
"""

APART = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: apart}
spec:
  replicas: 2
  selector: {matchLabels: {app: apart}}
  template:
    metadata: {labels: {app: apart}}
    spec:
      nodeSelector: {tier: elastic}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - topologyKey: kubernetes.io/hostname
            labelSelector: {matchLabels: {app: apart}}
      terminationGracePeriodSeconds: 0
      containers:
      - name: main
        image: registry-vpc.cn-hangzhou.aliyuncs.com/acs/kube-proxy:v1.20.2
        imagePullPolicy: Never
        command: [/bin/busybox, sleep, "86400"]
        resources: {requests: {cpu: 100m}}
"""


@pytest.fixture(scope="module")
def pools(shared: LiveCluster) -> Iterator[LiveCluster]:
    """The cluster with the example pool of one machine and another of two."""
    assert "nodepool.alibabacloud.com/nodepool-01 created" in shared.kubectl(
        "apply", "-f", "-", stdin=NODE_POOL
    )
    shared.kubectl("apply", "-f", "-", stdin=SPECIAL)
    shared.await_pool("special", 2, JOINED_SECONDS)
    shared.await_pool("nodepool-01", 1, JOINED_SECONDS)
    yield shared
    for pool in ("nodepool-01", "special"):
        shared.kubectl("delete", "nodepool", pool, "--ignore-not-found")


def test_both_pools_have_what_they_ask_for(pools: LiveCluster) -> None:
    heading, *rows = pools.kubectl("get", "nodepool").splitlines()
    assert heading.split()[:6] == ["NAME", "DESIRED", "CURRENT", "READY", "PHASE", "TYPE"]
    shown = {row.split()[0]: row.split()[1:6] for row in rows}
    assert shown["nodepool-01"] == ["1", "1", "1", "Ready", "ecs.c6.xlarge"]
    assert shown["special"] == ["2", "2", "2", "Ready", "ecs.c6.large"]
    plain, *others = pools.machines(names.ROLE_WORKER, "nodepool-01")
    assert others == []
    assert plain.image_id == "centos_7_9_x64_20G_alibase_20210623.vhd"
    for machine in pools.machines(names.ROLE_WORKER, "special"):
        assert machine.tags["team"] == "blue"
        node = pools.get("node", names.node_name(machine.private_ip, machine.instance_id))
        assert node["metadata"]["labels"]["tier"] == "batch"
        assert node["status"]["allocatable"]["pods"] == "42"
        taints = [(taint["key"], taint.get("value"), taint["effect"]) for taint in node["spec"]["taints"]]
        # Kubernetes takes its own, of a Node that is not ready, off a moment after the Node is Ready.
        own = [taint for taint in taints if not taint[0].startswith("node.kubernetes.io/")]
        assert own == [("only", "batch", "NoSchedule")]


def test_a_pool_goes_up_and_down_and_the_newest_goes(pools: LiveCluster) -> None:
    first = pools.machines(names.ROLE_WORKER, "nodepool-01")
    assert "nodepool-01 scaled" in pools.kubectl("scale", "nodepool", "nodepool-01", "--replicas", "2")
    pools.await_pool("nodepool-01", 2, JOINED_SECONDS)
    pools.edit("s/desiredCapacity: 2/desiredCapacity: 1/", "nodepool", "nodepool-01")
    pools.await_pool("nodepool-01", 1, JOINED_SECONDS)
    assert pools.machines(names.ROLE_WORKER, "nodepool-01") == first


def test_deleted_crds_are_restored_and_no_worker_is_deleted(pools: LiveCluster) -> None:
    """Like a user who cleans up unknown CRDs."""
    machines, nodes = pools.machines(names.ROLE_WORKER), pools.get("nodes")["items"]
    spec, replicas = pools.get("nodepool", "special")["spec"], _replicas(pools)
    kinds = ("nodepools.alibabacloud.com", "mastersets.alibabacloud.com")
    former = {kind: pools.get("crd", kind)["metadata"]["uid"] for kind in kinds}
    since = datetime.now(UTC)
    # It returns when they are gone.
    pools.kubectl("delete", "crd", *kinds, "--timeout=120s")

    def restored() -> bool:
        crds = {item["metadata"]["name"]: item["metadata"] for item in pools.get("crd")["items"]}
        again = [kind for kind in kinds if kind in crds and crds[kind]["uid"] != former[kind]]
        return len(again) == len(kinds) and bool(pools.get("masterset")["items"])

    pools.stack.until(restored, 120, "both definitions to be back")
    for pool, desired in (("nodepool-01", 1), ("special", 2)):
        pools.await_pool(pool, desired, 120)
    assert _replicas(pools) == replicas
    assert pools.get("nodepool", "special")["spec"] == spec
    assert pools.machines(names.ROLE_WORKER) == machines
    assert _readiness(pools.get("nodes")["items"]) == _readiness(nodes)
    done = [
        operation for operation in pools.operations() if datetime.fromisoformat(operation["started"]) >= since
    ]
    assert {item["what"] for item in done} == {"RestoreDefinitions"}

    assert "nodepool-01 scaled" in pools.kubectl("scale", "nodepool", "nodepool-01", "--replicas", "2")
    pools.await_pool("nodepool-01", 2, JOINED_SECONDS)
    pools.kubectl("scale", "nodepool", "nodepool-01", "--replicas", "1")
    pools.await_pool("nodepool-01", 1, JOINED_SECONDS)


def _replicas(cluster: LiveCluster) -> int:
    """The masters that its MasterSet asks for."""
    return int(cluster.get("masterset", "masterset")["spec"]["replicas"])


def _readiness(nodes: list[dict[str, Any]]) -> dict[str, tuple[str, bool, str]]:
    """Name of a Node to its uid, whether it takes pods, and since when it is Ready."""
    return {
        node["metadata"]["name"]: (
            node["metadata"]["uid"],
            not node["spec"].get("unschedulable"),
            next(
                condition["lastTransitionTime"]
                for condition in node["status"]["conditions"]
                if condition["type"] == "Ready" and condition["status"] == "True"
            ),
        )
        for node in nodes
    }


def test_a_budget_that_blocks_a_drain_is_named_and_the_pool_goes_when_it_does_not(pools: LiveCluster) -> None:
    pools.kubectl("apply", "-f", "-", stdin=WEB)
    pools.kubectl("rollout", "status", "deployment", "web", "--timeout=120s")
    pools.edit("s/desiredCapacity: 2/desiredCapacity: 0/", "nodepool", "special")
    pools.stack.until(
        lambda: _status(pools)["blockingBudget"] == "default/web-stays", 120, "the budget's name"
    )
    pools.stack.until(lambda: _status(pools)["phase"] == "Waiting", 120, "the drain to be given up")
    status = _status(pools)
    assert "default/web-stays" in status["message"]
    assert status["replicas"] == 1
    # It takes pods again, and the pod never left.
    left = pools.machines(names.ROLE_WORKER, "special")
    assert pools.ready_nodes("tier=batch") == [names.node_name(left[0].private_ip, left[0].instance_id)]
    assert "1/1" in pools.kubectl("get", "deployment", "web", "--no-headers")

    pools.kubectl("delete", "poddisruptionbudget", "web-stays")
    # It returns when the finalizer is off.
    assert 'nodepool.alibabacloud.com "special" deleted' in pools.kubectl("delete", "nodepool", "special")
    assert pools.machines(names.ROLE_WORKER, "special") == []
    assert pools.kubectl("get", "nodes", "-l", "tier=batch", "-o", "name") == ""
    pools.kubectl("delete", "deployment", "web")


def test_a_pool_grows_for_pods_without_room_up_to_its_bound(shared: LiveCluster) -> None:
    """Each of two pods wants a machine of its own, and the pool may have one."""
    since = datetime.now(UTC)
    shared.kubectl("apply", "-f", "-", stdin=ELASTIC)
    shared.await_pool("elastic", 0, 60)
    shared.kubectl("apply", "-f", "-", stdin=APART)
    shared.stack.until(
        lambda: shared.get("nodepool", "elastic")["spec"]["infra"]["desiredCapacity"] == 1, 60, "a decision"
    )
    shared.stack.until(
        lambda: _status(shared, "elastic").get("readyReplicas") == 1, JOINED_SECONDS, "the pool to grow"
    )
    shared.stack.until(
        lambda: "max of 1" in _status(shared, "elastic")["autoscalingReason"], 60, "the bound to be told"
    )
    shared.await_pool("elastic", 1, 60)
    shared.stack.until(
        lambda: shared.get("deployment", "apart")["status"].get("readyReplicas") == 1, 60, "one pod to run"
    )
    (grown,) = [
        operation
        for operation in shared.operations()
        if operation["what"] == "SetDesired" and datetime.fromisoformat(operation["started"]) >= since
    ]
    assert "up by 1" in grown["why"]
    shared.kubectl("delete", "deployment", "apart")
    shared.kubectl("delete", "nodepool", "elastic")
    assert shared.machines(names.ROLE_WORKER, "elastic") == []


@pytest.mark.parametrize(
    ("spec", "words"),
    [
        ("infra: {desiredCapacity: -1}", "spec.infra.desiredCapacity"),
        ("infra: {desiredCapacity: 1, disk: {size: 3T, type: cloud_essd}}", "spec.infra.disk.size"),
        ("infra: {desiredCapacity: 1}, autoscaling: {min: 1}", 'missing required field "max"'),
        ("infra: {desiredCapacity: 1, colour: blue}", "colour"),
        ("labels: {tier: batch}", 'missing required field "infra"'),
    ],
)
def test_schema_rejects_an_invalid_pool(shared: LiveCluster, spec: str, words: str) -> None:
    assert words in shared.refusal("apply", "-f", "-", stdin=_pool("refused", spec))


def test_schema_accepts_the_disk_sizes_of_a_configuration(shared: LiveCluster) -> None:
    for size in ("100", "100Gi", "1Ti"):
        spec = f"infra: {{desiredCapacity: 0, disk: {{size: {size}, type: cloud_essd}}}}"
        shared.kubectl("apply", "-f", "-", stdin=_pool("sizes", spec))
    shared.kubectl("delete", "nodepool", "sizes")


def test_invalid_pool_is_reported_in_its_status_and_gets_no_machine(shared: LiveCluster) -> None:
    wrong = {
        "bounds": ("infra: {desiredCapacity: 1}, autoscaling: {min: 3, max: 1}", "spec.autoscaling"),
        "size": ("infra: {desiredCapacity: 1, cpu: 3, memory: 5}", "3 vCPU"),
        "zone": ("infra: {desiredCapacity: 1, zones: [cn-hangzhou-z]}", "cn-hangzhou-z"),
    }
    for name, (spec, _) in wrong.items():
        shared.kubectl("apply", "-f", "-", stdin=_pool(name, spec))
    shared.stack.until(
        lambda: all(_status(shared, name).get("phase") == "Refused" for name in wrong),
        60,
        "all to be refused",
    )
    for name, (_, words) in wrong.items():
        assert words in _status(shared, name)["message"]
        assert shared.machines(names.ROLE_WORKER, name) == []
    shared.kubectl("delete", "nodepool", *wrong)


def _status(shared: LiveCluster, pool: str = "special") -> dict[str, Any]:
    found: dict[str, Any] = shared.get("nodepool", pool).get("status", {})
    return found


def _pool(name: str, spec: str) -> str:
    return f"apiVersion: alibabacloud.com/v1\nkind: NodePool\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n"
