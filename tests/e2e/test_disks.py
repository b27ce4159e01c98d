"""A cluster with etcd on its own disk is recovered, scaled and healed, and a pool has data disks."""

import json
from collections.abc import Iterator
from datetime import UTC, datetime

import pytest

from tests.e2e.live_cluster import JOINED_SECONDS, POOL, LiveCluster
from tests.e2e.serving import lose_and_recover, reach_by_name, serving_cluster
from tests.e2e.stack import Stack
from wdrip import names

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(1500)]

DISK = {"size": "20G", "type": "cloud_essd", "performanceLevel": "PL0", "encrypted": True}
IAAS = f"  etcdDisk: {json.dumps(DISK)}\n  tags: {{team: search}}\n"


@pytest.fixture(scope="module")
def with_disks(stack: Stack, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveCluster]:
    with serving_cluster(stack, tmp_path_factory.mktemp("disks"), "disks", iaas=IAAS) as cluster:
        yield cluster


def assert_on_disk(cluster: LiveCluster, instance_id: str, use: str, *paths: str) -> None:
    (disk,) = (disk for disk in cluster.ecs.own_disks(instance_id) if disk.use == use)
    device = f"/dev/disk/by-id/virtio-{disk.disk_id.removeprefix('d-')}"
    numbers = cluster.succeed(instance_id, f"stat -c %r {device} && stat -c %d {' '.join(paths)}")
    assert len(set(numbers.split())) == 1


def assert_etcd_on_disks(cluster: LiveCluster, count: int) -> None:
    # After a recovery, the MasterSet still has the status from the backup.
    cluster.await_healthy(count)
    for master in cluster.masters():
        assert_on_disk(cluster, master.instance_id, "etcd", "/var/lib/etcd/member-data/member/wal")


def test_a_pool_gets_data_disks_and_runs_pods_on_them(with_disks: LiveCluster) -> None:
    with_disks.scale_pool(0)
    with_disks.await_pool(POOL, 0, JOINED_SECONDS)
    disks = [DISK | {"containerStorage": True}, DISK | {"mountPath": "/mnt/data"}]
    patch = {"spec": {"infra": {"desiredCapacity": 1, "dataDisks": disks}}}
    with_disks.kubectl("patch", "nodepool", POOL, "--type=merge", "-p", json.dumps(patch))
    with_disks.await_pool(POOL, 1, JOINED_SECONDS)
    (worker,) = with_disks.machines(names.ROLE_WORKER, POOL)
    assert worker.tags["team"] == "search"
    assert_on_disk(
        with_disks, worker.instance_id, "containers", "/var/lib/containerd", "/var/lib/kubelet/pods"
    )
    assert_on_disk(with_disks, worker.instance_id, "/mnt/data", "/mnt/data")
    assert len(reach_by_name(with_disks)) == 2


def test_a_recovered_master_has_etcd_on_its_disk(with_disks: LiveCluster) -> None:
    assert_etcd_on_disks(with_disks, 1)
    lose_and_recover(with_disks)
    assert_etcd_on_disks(with_disks, 1)


def test_masters_are_scaled_and_one_is_healed_by_a_new_system_disk(with_disks: LiveCluster) -> None:
    with_disks.scale_masters(3)
    assert_etcd_on_disks(with_disks, 3)
    since, broken = datetime.now(UTC), with_disks.masters()[-1].instance_id
    damage = "touch /var/lib/etcd/old && rm -r /var/lib/etcd/member-data/member/wal"
    with_disks.succeed(broken, f"systemctl stop etcd && {damage} && systemctl start --no-block etcd")
    with_disks.await_step(broken, "ReplaceSystemDisk", since)
    assert_etcd_on_disks(with_disks, 3)
    with_disks.succeed(broken, "test ! -e /var/lib/etcd/old")
