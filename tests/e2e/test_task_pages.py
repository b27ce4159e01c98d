"""The commands of the task pages, run on a terminal as they are written there, on one cluster."""

import json
from collections.abc import Iterator

import pytest

from tests.docs.task_pages import TASKS, read_steps, run_steps
from tests.e2e.live_cluster import JOINED_SECONDS, POOL, LiveCluster
from tests.e2e.serving import reach_by_name, serving_cluster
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


def follow(cluster: LiveCluster, page: str, section: str = "") -> list[str]:
    """Run the page or one of its sections, and return the differences in its output."""
    text = (TASKS / f"{page}.md").read_text(encoding="utf-8")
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


def test_pools_and_masters_are_scaled(cluster: LiveCluster) -> None:
    cluster.scale_pool(0)
    cluster.await_pool(POOL, 0, JOINED_SECONDS)
    cluster.kubectl("apply", "-f", "-", stdin=WEB_POOL)
    differences = follow(cluster, "gitops") + follow(cluster, "scale")

    cluster.await_masters(3, JOINED_SECONDS)
    cluster.await_pool("web", 2, JOINED_SECONDS)
    assert differences == []
