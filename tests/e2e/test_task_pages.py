"""The commands of the task pages, run on a terminal as they are written there, on one cluster."""

import json
import re
import time
from collections.abc import Iterator
from datetime import UTC, datetime

import pytest

from tests.docs.task_pages import TASKS, read_steps, run_steps
from tests.e2e.live_cluster import JOINED_SECONDS, POOL, LiveCluster
from tests.e2e.rotating import read_ca, read_record, request_with_certificate, write_kubeconfig
from tests.e2e.serving import back_up, reach_by_name, serving_cluster
from tests.e2e.stack import Stack
from wdrip.store.second_copies import second_bucket

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(2400)]

NAME, OLD, NEW = "demo", "1.36.8", "1.37.3"
WEB_POOL = """
apiVersion: alibabacloud.com/v1
kind: NodePool
metadata: {name: web}
spec: {deletionProtection: true, infra: {desiredCapacity: 1, cpu: 4, memory: 8}}
"""


@pytest.fixture(scope="module")
def cluster(stack: Stack, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveCluster]:
    with serving_cluster(stack, tmp_path_factory.mktemp(NAME), NAME, version=OLD) as created:
        yield created


def follow(cluster: LiveCluster, page: str, section: str = "", **options: str) -> list[str]:
    """Run the page or one of its sections, and return the differences in its output.

    options: the values that a reader would put in place of the page's, such as the time after `--at`.
    """
    text = (TASKS / f"{page}.md").read_text(encoding="utf-8")
    for option, value in options.items():
        text = re.sub(rf"--{option} \S+", f"--{option} {value}", text)
    if section:
        text = text.partition(f"\n## {section}\n")[2].partition("\n## ")[0]
    folder, environment = cluster.kubeconfig.parent, cluster.stack.environment
    kubectl = {"KUBECONFIG": str(cluster.kubeconfig), "PATH": f"{folder}:{environment['PATH']}"}
    cast = folder / f"{'-'.join([page, *section.lower().split()])}.cast"
    return run_steps(read_steps(text), environment | kubectl, cast)


def versions(cluster: LiveCluster) -> list[str]:
    """Return the versions of the API server and of each kubelet."""
    server = json.loads(cluster.kubectl("get", "--raw", "/version"))["gitVersion"]
    kubelets = [node["status"]["nodeInfo"]["kubeletVersion"] for node in cluster.get("nodes")["items"]]
    return [version.removeprefix("v") for version in (server, *kubelets)]


def test_a_finished_upgrade_is_rolled_back(cluster: LiveCluster) -> None:
    cluster.kubectl("create", "configmap", "before-the-upgrade")
    differences = follow(cluster, "upgrading-kubernetes", "Upgrade")
    assert versions(cluster) == [NEW] * 3

    differences += follow(cluster, "upgrading-kubernetes", "Roll back")
    assert versions(cluster) == [OLD] * 3
    assert "configmap/before-the-upgrade" in cluster.kubectl("get", "configmap", "-o", "name").split()
    assert len(reach_by_name(cluster)) == 2
    assert differences == []


def test_backups_are_verified_and_copied_to_a_second_bucket(cluster: LiveCluster) -> None:
    differences = follow(cluster, "back-up")

    stack = cluster.stack
    copies = second_bucket(stack.provider, "my-copies", stack.provider.region)
    stack.until(lambda: copies.name in stack.wdrip("backup", "policy", NAME).out, 60, "the new policy")
    stack.wdrip("backup", NAME)
    stack.until(lambda: any("snapshot" in item.key for item in copies.list("")), 180, "a second copy")
    assert differences == []


def test_a_change_and_a_deletion_are_undone(cluster: LiveCluster) -> None:
    stack, prices = cluster.stack, ("--namespace", "shop", "configmap/prices")
    cluster.kubectl("create", "namespace", "shop")
    cluster.kubectl("create", "--namespace", "shop", "configmap", "prices", "--from-literal=tea=3.50")
    back_up(cluster)
    # The page gives the time in whole seconds, so no write may be that close to it.
    time.sleep(2)
    before = f"{datetime.now(UTC):%FT%TZ}"
    time.sleep(2)
    cluster.kubectl("patch", *prices, "-p", '{"data": {"tea": "4.20"}}')
    stack.until(lambda: "changed" in stack.wdrip("backup", "log", NAME, *prices).out, 120, "the delta")
    differences = follow(cluster, "undo-a-deletion", "Undo a change", at=before)
    assert cluster.get(*prices)["data"] == {"tea": "3.50"}

    cluster.kubectl("delete", "namespace", "shop")
    differences += follow(cluster, "undo-a-deletion", "Restore a namespace")
    assert cluster.get(*prices)["data"] == {"tea": "3.50"}
    assert differences == []


def test_a_cluster_is_recovered_from_a_snapshot(cluster: LiveCluster) -> None:
    cluster.kubectl("create", "configmap", "at-the-backup")
    date = back_up(cluster)
    cluster.kubectl("create", "configmap", "after-the-backup")
    differences = follow(cluster, "recover", backup=date)

    found = cluster.kubectl("get", "configmap", "-o", "name").split()
    assert "configmap/at-the-backup" in found
    assert "configmap/after-the-backup" not in found
    assert len(reach_by_name(cluster)) == 2
    assert differences == []


def test_a_cluster_without_a_workflow_is_adopted(cluster: LiveCluster) -> None:
    cluster.stack.temporal("workflow", "terminate", "--workflow-id", NAME)
    differences = follow(cluster, "adopt")

    cluster.await_healthy(1)
    assert differences == []


def test_a_leaked_kubeconfig_is_revoked(cluster: LiveCluster) -> None:
    if read_record(cluster).way_back:
        cluster.stack.wdrip("upgrade", NAME, "--finalize", "--yes")
    leaked = write_kubeconfig(cluster, cluster.kubeconfig.with_name("leaked.txt"))
    differences = follow(cluster, "after-a-leak", "Rotate", write=str(cluster.kubeconfig))
    differences += follow(cluster, "after-a-leak", "Clean up")

    assert request_with_certificate(leaked, read_ca(cluster.kubeconfig.read_text())) == 401
    assert differences == []


def test_pools_and_masters_are_scaled(cluster: LiveCluster) -> None:
    cluster.scale_pool(0)
    cluster.await_pool(POOL, 0, JOINED_SECONDS)
    cluster.kubectl("apply", "-f", "-", stdin=WEB_POOL)
    differences = follow(cluster, "gitops") + follow(cluster, "scale")

    cluster.await_masters(3, JOINED_SECONDS)
    cluster.await_pool("web", 2, JOINED_SECONDS)
    assert differences == []
