"""How long the recovery of a cluster of one master takes, compared with a manual recovery."""

import sys
from pathlib import Path

from benchmarks.clusters import running
from benchmarks.ratio import Ratio, run_for_last_line, time_call
from tests.e2e.live_cluster import NAME, LiveCluster
from tests.e2e.stack import BIN
from wdrip.clients.backup_store import BackupStore
from wdrip.clients.oss import Bucket
from wdrip.package import NEWEST_VERSION

_BARE = Path(__file__).parent / "bare" / "create.sh"


def measure(folder: Path) -> list[Ratio]:
    """Measure once, on a separate stack below the folder."""
    # The bare script decrypts nothing.
    with running(folder, "backup: {encrypt: false}\n") as cluster:
        bare = _time_script(_download_backup(cluster, folder / "snapshot.db"))
        recovered = _time_recovery(cluster)
    return [Ratio("recover in place", recovered, "shell script", bare, "s", 0.85)]


def _download_backup(cluster: LiveCluster, file: Path) -> Path:
    """Take a backup and download its snapshot into the file."""
    cluster.stack.wdrip("backup", "-n", NAME)
    bucket = Bucket(cluster.stack.provider)
    content = bucket.get(BackupStore(bucket, NAME).index().entries[0].path)
    if content is None:
        raise RuntimeError("the backup has no snapshot")
    file.write_bytes(content)
    return file


def _time_script(snapshot: Path) -> float:
    """Boot, install, `snapshot restore` and kubeadm with a shell script, until names resolve again."""
    rootfs = run_for_last_line(sys.executable, "-m", "localcloud.images", "prepare")
    package = run_for_last_line(BIN / "wdrip", "build", "--kubernetes", NEWEST_VERSION)
    return float(run_for_last_line(_BARE, rootfs, package, snapshot).removeprefix("seconds: "))


def _time_recovery(cluster: LiveCluster) -> float:
    """Delete the only master, and time `wdrip recover`."""
    for master in cluster.masters():
        cluster.ecs.delete_instance(master.instance_id)
    return time_call(cluster.stack.wdrip, "recover", "-n", NAME, "--yes")
