"""Rollouts and upgrades on real machines keep users' services running and their local data."""

import json
import sys
from collections.abc import Iterator

import pytest

from tests.e2e.database import Database
from tests.e2e.live_cluster import JOINED_SECONDS, POOL, LiveCluster, answered
from tests.e2e.serving import busybox_image, serving_cluster
from tests.e2e.stack import Stack
from wdrip import names
from wdrip.package import NEWEST_VERSION

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(2400)]

NAME, OLD = "workloads", "1.36.8"

_SECOND_POOL = """
apiVersion: alibabacloud.com/v1
kind: NodePool
metadata: {name: second}
spec: {infra: {desiredCapacity: 1}}
"""
_CACHED_IMAGE = "localhost/only-cached:1"
_SHOP = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop}
spec:
  replicas: 2
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec:
      terminationGracePeriodSeconds: 1
      nodeSelector: {SELECTOR}
      containers:
      - {name: shop, image: "IMAGE", imagePullPolicy: Never, command: [/bin/busybox, sleep, "86400"]}
""".replace("IMAGE", _CACHED_IMAGE).replace("SELECTOR", f"{names.TAG_NODE_POOL}: {POOL}")


@pytest.fixture(scope="module")
def cluster(stack: Stack, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveCluster]:
    """One master and one worker node of the old version."""
    stack.wdrip("build", "--kubernetes", NEWEST_VERSION, "--upload", seconds=1800)
    with serving_cluster(stack, tmp_path_factory.mktemp(NAME), NAME, version=OLD) as created:
        yield created
        sys.stdout.write(stack.wdrip("get", "-r", "operations", "-n", NAME).out)


@pytest.fixture(scope="module", autouse=True)
def broken(cluster: LiveCluster) -> Database:
    """A database in a second pool, whose kubelet is broken. Healing gives up on it during the first test."""
    cluster.kubectl("apply", "-f", "-", stdin=_SECOND_POOL)
    cluster.await_pool("second", 1, JOINED_SECONDS)
    database = Database.start(cluster, "archive", "second", busybox_image(OLD))
    database.break_kubelet()
    return database


def edit_pool(cluster: LiveCluster, **spec: object) -> None:
    cluster.kubectl("patch", "nodepool", POOL, "--type", "merge", "--patch", json.dumps({"spec": spec}))


def running_replicas(cluster: LiveCluster) -> set[str]:
    pods = cluster.get("pods", "-l", "app=shop", "--field-selector", "status.phase=Running")["items"]
    return {pod["metadata"]["uid"] for pod in pods if "deletionTimestamp" not in pod["metadata"]}


def test_rollout_stops_and_keeps_a_replica_if_pods_cannot_start_on_new_machines(cluster: LiveCluster) -> None:
    (old,) = cluster.machines(names.ROLE_WORKER, POOL)
    cluster.succeed(
        old.instance_id, f"ctr --namespace k8s.io images tag {busybox_image(OLD)} {_CACHED_IMAGE}"
    )
    cluster.kubectl("apply", "-f", "-", stdin=_SHOP)
    cluster.kubectl("rollout", "status", "deployment/shop", "--timeout=180s")
    before = running_replicas(cluster)

    def says_why() -> bool:
        conditions = cluster.get("nodepool", POOL)["status"]["conditions"]
        messages = [found["message"] for found in conditions if found["reason"] == "RolloutStopped"]
        return any("shop-" in message and "ErrImageNeverPull" in message for message in messages)

    edit_pool(cluster, kubeletArguments={"max-pods": "42"}, drain={"workloadTimeoutSeconds": 60})
    try:
        cluster.stack.until(answered(says_why), JOINED_SECONDS, "the rollout to stop and name the pod")
        cluster.await_status(1, "ErrImageNeverPull")
        assert before & running_replicas(cluster), "one of the first pods has run all the time"
        assert cluster.ecs.instance(old.instance_id) is not None
    finally:
        edit_pool(cluster, kubeletArguments=None, drain=None)
        cluster.kubectl("delete", "deployment", "shop")
    cluster.await_pool(POOL, 1, JOINED_SECONDS)


def test_local_volumes_survive_an_upgrade_until_a_user_consents(
    cluster: LiveCluster, broken: Database
) -> None:
    stack, upgrade = (
        cluster.stack,
        ("upgrade", NAME, "--kubernetes", NEWEST_VERSION, "--no-rehearsal", "--yes"),
    )
    early = Database.start(cluster, "early", POOL, busybox_image(OLD))
    for command in ((*upgrade, "--ignore-preflight", "nodes"), ("delete", NAME, "--yes")):
        refusal = " ".join(stack.wdrip(*command, fails=2).err.split())
        assert "claim default/data-early-0 of pod early-0" in refusal
        assert "--delete-local-volumes" in refusal
    early.assert_undisturbed()
    cluster.kubectl("delete", "statefulset/early", "pvc/data-early-0", "pv/early")

    # The held machine stops neither the preflight nor the stages that involve every Node.
    broken.await_machine_beside()
    # The pause makes sure that the volume is bound after the preflight, and before its machine's turn.
    stack.wdrip("pause", NAME, "--wait")
    stack.wdrip(*upgrade, "--no-wait")
    late = Database.start(cluster, "late", POOL, busybox_image(OLD))
    stack.wdrip("resume", NAME)

    def list_old_nodes() -> set[str]:
        versions = {
            node["metadata"]["name"]: node["status"]["nodeInfo"]["kubeletVersion"]
            for node in cluster.get("nodes")["items"]
        }
        return {name for name, version in versions.items() if version != f"v{NEWEST_VERSION}"}

    others_done = answered(lambda: list_old_nodes() <= {broken.node, late.node})
    stack.until(others_done, 2 * JOINED_SECONDS, "the upgrade of the machines without data")
    late.await_report()
    late.assert_undisturbed()
    assert cluster.condition("Changing")["status"] == "True"

    late.give_up()
    stack.until(lambda: not cluster.condition("Changing"), JOINED_SECONDS, "the upgrade to be done")
    assert list_old_nodes() == {broken.node}
    broken.assert_data_is_intact()
