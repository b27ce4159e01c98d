"""A spot pool on real machines keeps its service running through reclaims, and recovers when sold out."""

import sys
from collections.abc import Iterator

import pytest

from tests.e2e.live_cluster import JOINED_SECONDS, POOL, LiveCluster, answered
from tests.e2e.serving import REQUEST, busybox_image, serving_cluster
from tests.e2e.stack import Stack
from tests.receivers import Hook
from wdrip import names
from wdrip.clients.ecs import Instance
from wdrip.nodes.operations import parse_seconds_left, read_notice

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(2400)]

NAME = "spot"
NOTICE_SECONDS = 90
"""Shorter than the real five minutes, which makes the test both faster and stricter."""

REFILL_SECONDS = 300
_STRATEGY = "node.alibabacloud.com/spot-strategy"

_SPOT_POOL = """
apiVersion: alibabacloud.com/v1
kind: NodePool
metadata: {name: spot}
spec: {infra: {desiredCapacity: 2, spot: {priceLimit: 0.5, fallback: true}}}
"""
_SHOP = """
apiVersion: v1
kind: Service
metadata: {name: shop}
spec: {selector: {app: shop}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: shop}
spec: {selector: {matchLabels: {app: shop}}, maxUnavailable: 1}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop}
spec:
  replicas: 3
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec:
      # As process 1, httpd ignores SIGTERM, and so serves until its endpoint has been removed.
      terminationGracePeriodSeconds: 8
      nodeSelector: {POOL_LABEL: spot}
      containers:
      - name: shop
        image: "IMAGE"
        imagePullPolicy: Never
        command: [/bin/busybox, sh, -c]
        args: ["mkdir /w; echo open >/w/index.html; exec busybox httpd -f -p 8080 -h /w"]
        readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 2}
""".replace("IMAGE", busybox_image()).replace("POOL_LABEL", names.TAG_NODE_POOL)
_CUSTOMER = """
apiVersion: v1
kind: Pod
metadata: {name: customer}
spec:
  nodeSelector: {node-role.kubernetes.io/control-plane: ""}
  tolerations: [{operator: Exists}]
  containers:
  - name: customer
    image: "IMAGE"
    imagePullPolicy: Never
    command: [/bin/busybox, sh, -c]
    args:
    - |
      while busybox sleep 0.25; do
        (REQUEST | busybox nc -w 3 $SHOP_SERVICE_HOST 80 2>&1 | busybox grep -x open || echo failed) &
      done
""".replace("IMAGE", busybox_image()).replace("REQUEST", REQUEST)


@pytest.fixture(scope="module")
def cluster(stack: Stack, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveCluster]:
    """One master and two spot instances."""
    with serving_cluster(stack, tmp_path_factory.mktemp(NAME), NAME) as created:
        created.kubectl("apply", "-f", "-", stdin=_SPOT_POOL)
        created.scale_pool(0)
        created.await_pool(NAME, 2, JOINED_SECONDS)
        created.await_pool(POOL, 0, JOINED_SECONDS)
        yield created
        sys.stdout.write(stack.wdrip("get", "-r", "operations", "-n", NAME).out)


def list_strategies(cluster: LiveCluster) -> list[str]:
    nodes = cluster.get("nodes", "-l", f"{names.TAG_NODE_POOL}={NAME}")["items"]
    return sorted(node["metadata"]["labels"][_STRATEGY] for node in nodes)


def reclaim(cluster: LiveCluster, old: Instance) -> Instance:
    """Let ECS reclaim the machine, and return its only replacement once the old Node is gone."""
    stack, node = cluster.stack, names.node_name(old.private_ip, old.instance_id)
    before = {machine.instance_id for machine in cluster.machines(names.ROLE_WORKER, NAME)}

    def list_new() -> list[Instance]:
        return [one for one in cluster.machines(names.ROLE_WORKER, NAME) if one.instance_id not in before]

    stack.admin.request("POST", f"/machines/{old.instance_id}/reclaim", {"seconds": NOTICE_SECONDS})
    responded = answered(lambda: bool(cluster.get("node", node)["spec"].get("unschedulable") and list_new()))
    stack.until(responded, 30, "the cordon and the launch of a replacement")
    notice = cluster.succeed(old.instance_id, read_notice().script)
    assert 0 < parse_seconds_left(notice) <= NOTICE_SECONDS
    stack.until(
        answered(lambda: node not in cluster.kubectl("get", "nodes")), JOINED_SECONDS, "the Node to go"
    )
    cluster.await_pool(NAME, 2, JOINED_SECONDS)
    (new,) = list_new()
    return new


def test_under_one_percent_of_requests_fail_while_every_machine_is_reclaimed(cluster: LiveCluster) -> None:
    cluster.kubectl("apply", "-f", "-", stdin=_SHOP)
    cluster.kubectl("rollout", "status", "deployment/shop", "--timeout=180s")
    cluster.kubectl("apply", "-f", "-", stdin=_CUSTOMER)
    cluster.stack.until(
        answered(lambda: "open" in cluster.kubectl("logs", "customer")), 120, "a first answer"
    )

    assert [reclaim(cluster, old).spot for old in cluster.machines(names.ROLE_WORKER, NAME)] == [True, True]
    answers = cluster.kubectl("logs", "customer").split()
    assert len(answers) > 2 * NOTICE_SECONDS
    assert answers.count("failed") < len(answers) / 100
    cluster.await_status(0)


def test_pool_falls_back_when_spot_is_sold_out(cluster: LiveCluster) -> None:
    cluster.stack.admin.set_account(spot_sold_out=True)
    try:
        assert not reclaim(cluster, cluster.machines(names.ROLE_WORKER, NAME)[0]).spot
    finally:
        cluster.stack.admin.set_account()
    assert list_strategies(cluster) == ["NoSpot", "SpotWithPriceLimit"]


def test_sold_out_pool_notifies_and_refills_within_five_minutes(cluster: LiveCluster, webhook: Hook) -> None:
    stack = cluster.stack

    def list_failures() -> list[dict]:
        return [event for event in webhook.events("OperationFailed") if event["reason"] == "GrowPools"]

    def has_failed_often() -> bool:
        # A backoff that went on doubling would now be eight minutes.
        return "5 launches failed in a row" in cluster.get("nodepool", NAME)["status"]["message"]

    patch = '{"spec":{"infra":{"spot":{"fallback":false}}}}'
    cluster.kubectl("patch", "nodepool", NAME, "--type", "merge", "-p", patch)
    old = next(machine for machine in cluster.machines(names.ROLE_WORKER, NAME) if machine.spot)
    stack.admin.set_account(spot_sold_out=True)
    try:
        stack.admin.request("POST", f"/machines/{old.instance_id}/reclaim", {"seconds": NOTICE_SECONDS})
        stack.until(list_failures, 300, "a notification")
        stack.until(answered(has_failed_often), 600, "five failed launches")
        (failure,) = list_failures()
        assert f"pool {NAME} has 1 of 2 machines" in str(failure)
        assert "NoStock" in str(failure)
    finally:
        stack.admin.set_account()
    cluster.await_pool(NAME, 2, REFILL_SECONDS)
    cluster.await_status(0)
