"""With the guide's files, a database survives every request to remove its machine, and goes after consent.

The tests take one database through a scale-down, the deletion of its Node, and the deletion of its pool.
"""

import time
from collections.abc import Iterator

import pytest

from tests.e2e.conftest import ExampleConfig
from tests.e2e.database import Database
from tests.e2e.leftovers import assert_nothing_left
from tests.e2e.live_cluster import JOINED_SECONDS, LiveCluster, answered
from tests.e2e.serving import busybox_image
from tests.e2e.stack import Stack
from tests.world.examples import NODE_POOL
from wdrip import names
from wdrip.package import OLDEST_VERSION

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(1800)]

NAME = "with-data"
POOL = "nodepool-01"
WRITER = """
apiVersion: v1
kind: Pod
metadata: {name: writer}
spec:
  nodeName: NODE
  terminationGracePeriodSeconds: 1
  volumes: [{name: data, hostPath: {path: /srv/rows}}]
  containers:
  - name: writer
    image: IMAGE
    imagePullPolicy: Never
    command: [/bin/busybox, sleep, "86400"]
    volumeMounts: [{name: data, mountPath: /data}]
"""


@pytest.fixture(scope="module")
def cluster(stack: Stack, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveCluster]:
    folder = tmp_path_factory.mktemp(NAME)
    stack.wdrip("create", "--wait", "--config", str(ExampleConfig(stack, folder).write(NAME)))
    stack.wdrip("get", "-r", "kubeconfig", "-n", NAME, "-w", str(folder / "config.txt"))
    yield LiveCluster(stack, folder / "config.txt", NAME)
    stack.wdrip("delete", "-n", NAME, "--delete-backups", "--delete-local-volumes", "--yes", "--wait")
    assert_nothing_left(stack, NAME)


@pytest.fixture(scope="module")
def database(cluster: LiveCluster) -> Database:
    cluster.kubectl("apply", "-f", "-", stdin=NODE_POOL)
    cluster.await_pool(POOL, 1, JOINED_SECONDS)
    return Database.start(cluster, "orders", POOL, busybox_image(OLDEST_VERSION))


def list_machines(cluster: LiveCluster) -> set[str]:
    return {machine.instance_id for machine in cluster.machines(names.ROLE_WORKER, POOL)}


def await_hold(database: Database, advice: str) -> None:
    """Wait until the pool's condition and `wdrip status` name the claim, the price and the advice."""
    cluster, stack = database.cluster, database.cluster.stack
    parts = f"{database.instance_id} is held and still billed (", " an hour)", "default/data-orders-0", advice

    def has_parts(text: str) -> bool:
        return all(part in " ".join(text.split()) for part in parts)

    def is_reported() -> bool:
        return has_parts(cluster.condition("Ready", "nodepool", POOL).get("message", ""))

    stack.until(answered(is_reported), JOINED_SECONDS, "the pool to report the held machine")
    shown = answered(lambda: has_parts(stack.wdrip("status", NAME, fails=1).out))
    stack.until(shown, 120, "`wdrip status` to report the held machine")


def test_database_keeps_running_when_its_pool_is_scaled_to_zero(database: Database) -> None:
    cluster = database.cluster
    cluster.kubectl("scale", "nodepool", POOL, "--replicas=0")
    await_hold(database, f"kubectl {' '.join(database.consent)}")
    database.assert_undisturbed()

    cluster.kubectl("scale", "nodepool", POOL, "--replicas=1")
    cluster.await_pool(POOL, 1, JOINED_SECONDS)
    cluster.await_status(0)
    assert list_machines(cluster) == {database.instance_id}


def test_deleted_node_is_replaced_and_its_data_stays(database: Database) -> None:
    cluster = database.cluster
    cluster.kubectl("delete", "node", database.node)
    database.await_machine_beside()

    def is_collected() -> bool:
        return all(pod["metadata"]["uid"] != database.pod_uid for pod in cluster.get("pods")["items"])

    cluster.stack.until(answered(is_collected), 180, "Kubernetes to delete the pod")
    await_hold(database, f"wdrip release {NAME} {database.instance_id}")
    database.assert_data_is_intact()
    assert len(list_machines(cluster)) == 2


def test_deleted_pool_loses_only_its_machine_without_data(database: Database) -> None:
    cluster = database.cluster
    cluster.kubectl("delete", "nodepool", POOL, "--wait=false")
    cluster.stack.until(lambda: len(list_machines(cluster)) < 2, JOINED_SECONDS, "the empty machine to go")
    await_hold(database, f"wdrip release {NAME} {database.instance_id}")
    assert cluster.get("nodepool", POOL)["status"]["phase"] == "Deleting"
    database.assert_data_is_intact()


def test_machine_and_pool_go_after_consent(database: Database) -> None:
    cluster, stack = database.cluster, database.cluster.stack
    assert "default/data-orders-0" in stack.wdrip("release", NAME, database.instance_id, "--yes").err

    def is_pool_gone() -> bool:
        return all(pool["metadata"]["name"] != POOL for pool in cluster.get("nodepools")["items"])

    stack.until(answered(is_pool_gone), JOINED_SECONDS, "the pool's deletion")
    assert cluster.ecs.instance(database.instance_id) is None
    assert "deleted local volumes: orders (claim default/data-orders-0)" in str(cluster.operations())
    cluster.await_status(0)


def test_host_path_of_a_pod_that_lived_for_seconds_holds_its_machine(cluster: LiveCluster) -> None:
    cluster.scale_pool(1)
    cluster.await_pool("default-nodepool", 1, JOINED_SECONDS)
    cluster.await_status(0)
    # Let the passes that follow the join end.
    time.sleep(45)
    (worker,) = cluster.get("nodes", "-l", f"{names.TAG_NODE_POOL}=default-nodepool")["items"]
    writer = WRITER.replace("IMAGE", busybox_image(OLDEST_VERSION)).replace(
        "NODE", worker["metadata"]["name"]
    )
    cluster.kubectl("apply", "-f", "-", stdin=writer)
    cluster.kubectl("wait", "--for=condition=Ready", "pod/writer", "--timeout=120s")
    cluster.kubectl("delete", "pod", "writer")

    cluster.scale_pool(0)

    cluster.await_status(1, "hostPath /srv/rows")
    assert len(cluster.machines(names.ROLE_WORKER)) == 1
