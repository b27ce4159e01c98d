"""Each supported minor version of Kubernetes since 1.34, from its own package, on real machines."""

import json
from pathlib import Path

import pytest

from tests.e2e.live_cluster import JOINED_SECONDS, POOL, LiveCluster
from tests.e2e.serving import back_up, lose_and_recover, reach_by_name, serving_cluster
from tests.e2e.stack import Stack
from tests.e2e.writer import Writer
from wdrip import names
from wdrip.package import OLDEST_VERSION
from wdrip.package.versions import companions
from wdrip.planning.create.versions import KNOWN_RELEASES

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(2400)]

# Most other tests run the oldest version.
RELEASES = [release for release in KNOWN_RELEASES if release != OLDEST_VERSION]
SCALED = RELEASES[-2:]
"""They have different minor versions of etcd."""

_VERSIONS = "kubelet --version; containerd --version | cut -d' ' -f3; etcd --version 2>/dev/null | head -n 1"
"""A worker node has no etcd."""


@pytest.mark.parametrize("version", RELEASES)
def test_a_cluster_with_a_worker_node_serves_and_is_recovered_from_its_backup(
    stack: Stack, tmp_path: Path, version: str
) -> None:
    with serving_cluster(stack, tmp_path, f"minor-{version.replace('.', '-')}", version=version) as cluster:
        assert_runs_version(cluster, version)
        assert len(reach_by_name(cluster)) == 2
        stack.wdrip("backup", "verify", cluster.name, "--backup", back_up(cluster))

        lose_and_recover(cluster)

        cluster.await_pool(POOL, 1, JOINED_SECONDS)
        assert len(reach_by_name(cluster)) == 2
        if version in SCALED:
            assert_scaling_masters_loses_no_write(cluster)


def assert_runs_version(cluster: LiveCluster, version: str) -> None:
    runs = companions(version)
    expected = [f"Kubernetes v{version}", f"v{runs.containerd}", f"etcd Version: {runs.etcd}"]
    (master,), (worker,) = cluster.masters(), cluster.machines(names.ROLE_WORKER)
    assert cluster.on(master.instance_id, _VERSIONS).output.splitlines() == expected
    assert cluster.on(worker.instance_id, _VERSIONS).output.splitlines() == expected[:2]
    assert json.loads(cluster.kubectl("get", "--raw", "/version"))["gitVersion"] == f"v{version}"


def assert_scaling_masters_loses_no_write(cluster: LiveCluster) -> None:
    with Writer(cluster.kubeconfig) as writer:
        for count, nodes in ((3, 4), (1, 2)):
            cluster.scale_masters(count)
            cluster.await_masters(count, 2 * JOINED_SECONDS)
            assert len(reach_by_name(cluster)) == nodes
    assert writer.acknowledged > 100
    assert writer.lost() == []
