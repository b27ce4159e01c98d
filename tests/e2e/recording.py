"""Waits for a cluster's deltas, and measures what the loss of all its masters costs."""

import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime

from tests.e2e.live_cluster import LiveCluster
from tests.e2e.serving import back_up
from tests.e2e.writer import Writer
from wdrip.clients.oss import Bucket
from wdrip.store.backups import BackupStore
from wdrip.store.timeline import TimelineStore


def await_recorded(cluster: LiveCluster) -> str:
    """Wait until the deltas have all changes so far. Return a time for --at that has no later change."""
    stamp = f"recorded={time.time_ns()}"
    printed = "jsonpath={.metadata.resourceVersion}"
    revision = int(cluster.kubectl("annotate", "--overwrite", "namespace/default", stamp, "-o", printed))
    bucket = Bucket(cluster.stack.provider)

    def is_recorded() -> bool:
        newest = BackupStore(bucket, cluster.name).index().entries[0]
        timeline = TimelineStore(bucket, cluster.name, newest.cluster_uid).load()
        return any(
            chain.history == newest.history and chain.last_revision >= revision for chain in timeline.chains
        )

    cluster.stack.until(is_recorded, 300, f"a delta with revision {revision}")
    # Leave a margin on both sides, because the recorder's times are not exact.
    time.sleep(2)
    at = datetime.now(UTC).isoformat()
    time.sleep(2)
    return at


def start_recording(cluster: LiveCluster) -> str:
    """Take a backup, which starts the recorder of a new or recovered cluster, and return its date."""
    date = back_up(cluster)
    await_recorded(cluster)
    return date


def delete_masters(cluster: LiveCluster) -> None:
    """Delete all masters with their disks at once, so that none has time to upload what the others wrote."""
    with ThreadPoolExecutor() as pool:
        list(pool.map(cluster.ecs.delete_instance, [master.instance_id for master in cluster.masters()]))


def measure_loss(cluster: LiveCluster, writes: int = 500) -> float:
    """Delete all masters under a writer, recover, and return how many seconds of writes are lost.

    500 writes take at least 25 s, all of which the snapshot alone would lose.
    """
    start_recording(cluster)
    with Writer(cluster.kubeconfig) as writer:
        cluster.stack.until(lambda: writer.acknowledged >= writes, 300, f"{writes} writes")
        delete_masters(cluster)
    cluster.stack.wdrip("recover", cluster.name, "--yes", seconds=900)
    return writer.lost_seconds()
