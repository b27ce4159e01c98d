"""A cluster with etcd on its own disk is recovered, scaled and healed, and a pool has data disks."""

import json
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest
from alibabacloud_ecs20140526 import models
from alibabacloud_ecs20140526.client import Client

from tests.docs.task_pages import read_steps
from tests.e2e.live_cluster import JOINED_SECONDS, POOL, LiveCluster
from tests.e2e.serving import busybox_image, in_pod, lose_and_recover, reach_by_name, serving_cluster
from tests.e2e.stack import Stack
from wdrip import names
from wdrip.clients.alibaba import sdk_config
from wdrip.clients.ecs import Instance

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(1500)]

DISK = {"size": "20G", "type": "cloud_essd", "performanceLevel": "PL0", "encrypted": True}
IAAS = f"  etcdDisk: {json.dumps(DISK)}\n  tags: {{team: search}}\n"
PAGE = "docs/reference/machines/disks.md"
DATABASE = f"""
apiVersion: v1
kind: PersistentVolume
metadata: {{name: data}}
spec:
  capacity: {{storage: 20Gi}}
  accessModes: [ReadWriteOnce]
  local: {{path: /mnt/data}}
  nodeAffinity:
    required:
      nodeSelectorTerms:
      - matchExpressions: [{{key: kubernetes.io/hostname, operator: In, values: [NODE]}}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: data}}
spec: {{accessModes: [ReadWriteOnce], volumeName: data, resources: {{requests: {{storage: 20Gi}}}}}}
---
apiVersion: v1
kind: Pod
metadata: {{name: db}}
spec:
  terminationGracePeriodSeconds: 1
  volumes: [{{name: data, persistentVolumeClaim: {{claimName: data}}}}]
  containers:
  - name: db
    image: {busybox_image()}
    imagePullPolicy: Never
    command: [/bin/busybox, sleep, "9999"]
    volumeMounts: [{{name: data, mountPath: /data}}]
"""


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


def set_data_disks(cluster: LiveCluster, size: str) -> None:
    disks = [DISK | {"containerStorage": True}, DISK | {"mountPath": "/mnt/data", "size": size}]
    patch = {"spec": {"infra": {"desiredCapacity": 1, "dataDisks": disks}}}
    cluster.kubectl("patch", "nodepool", POOL, "--type=merge", "-p", json.dumps(patch))


@pytest.fixture(scope="module")
def worker(with_disks: LiveCluster) -> Instance:
    with_disks.scale_pool(0)
    with_disks.await_pool(POOL, 0, JOINED_SECONDS)
    set_data_disks(with_disks, "20G")
    with_disks.await_pool(POOL, 1, JOINED_SECONDS)
    (machine,) = with_disks.machines(names.ROLE_WORKER, POOL)
    return machine


def test_a_pool_gets_data_disks_and_runs_pods_on_them(with_disks: LiveCluster, worker: Instance) -> None:
    assert worker.tags["team"] == "search"
    assert_on_disk(
        with_disks, worker.instance_id, "containers", "/var/lib/containerd", "/var/lib/kubelet/pods"
    )
    assert_on_disk(with_disks, worker.instance_id, "/mnt/data", "/mnt/data")
    assert len(reach_by_name(with_disks)) == 2


def test_a_data_disk_is_enlarged_in_place_as_the_manual_says(
    with_disks: LiveCluster, worker: Instance
) -> None:
    cluster, machine = with_disks, worker.instance_id
    manifest = DATABASE.replace("NODE", names.node_name(worker.private_ip, machine))

    def start_database() -> None:
        cluster.kubectl("apply", "-f", "-", stdin=manifest)
        cluster.kubectl("wait", "pod/db", "--for=condition=Ready", "--timeout=120s")

    start_database()
    digest = in_pod(
        cluster, "db", "busybox head -c 9999999 /dev/urandom >/data/rows; busybox md5sum /data/rows"
    )
    set_data_disks(cluster, "40G")
    cluster.await_status(1, f"see {PAGE}")

    section = (Path(__file__).parents[2] / PAGE).read_text().partition("## Enlarging a data disk")[2]
    while_mounted, unmounted = (step.command for step in read_steps(section.partition("\n## ")[0]))
    set_data_disks(cluster, "20G")
    (disk,) = (disk for disk in cluster.ecs.own_disks(machine) if disk.use == "/mnt/data")
    provider = cluster.stack.provider
    console = Client(sdk_config(provider, provider.endpoints.ecs))
    console.resize_disk(models.ResizeDiskRequest(disk_id=disk.disk_id, new_size=40, type="online"))
    if (result := cluster.on(machine, while_mounted)).exit_code != 0:
        assert "Permission denied" in result.output
        cluster.kubectl("delete", "pod", "db")
        cluster.succeed(machine, unmounted)
        start_database()

    assert in_pod(cluster, "db", "busybox md5sum /data/rows") == digest
    blocks, block_size = in_pod(cluster, "db", "busybox stat -f -c '%b %S' /data").split()
    assert int(blocks) * int(block_size) > 38 * 2**30
    cluster.await_status(0)
    assert [one.instance_id for one in cluster.machines(names.ROLE_WORKER, POOL)] == [machine]
    cluster.kubectl("delete", "pod/db", "pvc/data", "pv/data")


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
