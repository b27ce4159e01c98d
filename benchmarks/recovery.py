"""How long the recovery of a cluster of one master takes, compared with a manual recovery."""

import base64
import json
import os
import sys
from functools import partial
from pathlib import Path

from benchmarks.clusters import running
from benchmarks.ratio import Ratio, repeat, run_for_last_line, time_call
from tests.e2e.live_cluster import NAME, LiveCluster
from tests.e2e.recording import start_recording
from tests.e2e.stack import BIN
from wdrip.clients.oss import Bucket
from wdrip.package import NEWEST_VERSION
from wdrip.store.backups import BackupStore

_BARE = Path(__file__).parent / "bare" / "create.sh"
_SETTINGS = (
    "backup: {encrypt: false, intervalSeconds: 86400, continuous: false}\naddons: {networkPolicy: false}\n"
)
"""The bare script decrypts nothing, replays nothing and waits for no kube-router. No backup interferes."""
_OBJECT_BYTES = 250_000
_BATCH = 100
_SECONDS = 900


def measure(folder: Path) -> list[Ratio]:
    """Measure each run on a separate stack below the folder."""
    runs = repeat(lambda run: (*_time_both(folder / str(run), 0), _time_defaults(folder / f"defaults-{run}")))
    plain = [(recovery, script) for recovery, script, _ in runs]
    defaults = [(recovery, script) for _, script, recovery in runs]
    return [
        Ratio.median("recover in place, with the defaults", "shell script", defaults, 0.85),
        Ratio.median("recover in place, without encryption and deltas", "shell script", plain, 0.85),
    ]


def measure_large(megabytes: int, folder: Path) -> list[Ratio]:
    """Measure a recovery with `megabytes` of ConfigMaps, which the control plane loads into its cache."""
    seconds = repeat(lambda run: _time_both(folder / str(run), megabytes))
    return [Ratio.median(f"recover {megabytes:,} MB in place", "shell script", seconds, 1.1)]


def _time_defaults(folder: Path) -> float:
    """Time a recovery that decrypts a snapshot and replays the changes since then."""
    # A scheduled backup would fall into some runs only.
    with running(folder, "backup: {intervalSeconds: 86400}\n") as cluster:
        start_recording(cluster)
        return time_recovery(cluster)


def _time_both(folder: Path, megabytes: int) -> tuple[float, float]:
    snapshot = folder / "snapshot.db"
    # The script restores this cluster's snapshot, has no key for its Secrets, and writes no audit log.
    with running(folder, _SETTINGS, safe_defaults=False) as cluster:
        _fill(cluster, megabytes * 10**6 // _OBJECT_BYTES)
        _download_backup(cluster, snapshot)
        recovery = time_recovery(cluster)
    # The script runs alone. Beside the cluster it would have less CPU than the recovery had.
    script = _time_script(snapshot)
    snapshot.unlink()
    return recovery, script


def _fill(cluster: LiveCluster, count: int) -> None:
    for first in range(0, count, _BATCH):
        items = [
            {
                "apiVersion": "v1",
                "kind": "ConfigMap",
                "metadata": {"name": f"filler-{number}"},
                "binaryData": {"random": base64.b64encode(os.urandom(_OBJECT_BYTES)).decode()},
            }
            for number in range(first, min(first + _BATCH, count))
        ]
        listed = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
        cluster.kubectl("create", "--validate=false", "-f", "-", stdin=listed)


def _download_backup(cluster: LiveCluster, file: Path) -> None:
    """Take a backup and download its snapshot into the file."""
    cluster.stack.wdrip("backup", "-n", NAME, seconds=_SECONDS)
    bucket = Bucket(cluster.stack.provider)
    bucket.download(BackupStore(bucket, NAME).index().entries[0].path, file)


def _time_script(snapshot: Path) -> float:
    """Boot, install, `snapshot restore` and kubeadm with a shell script, until names resolve again."""
    rootfs = run_for_last_line(sys.executable, "-m", "localcloud.images", "prepare")
    package = run_for_last_line(BIN / "wdrip", "build", "--kubernetes", NEWEST_VERSION)
    os.sync()
    return float(run_for_last_line(_BARE, rootfs, package, snapshot).removeprefix("seconds: "))


def time_recovery(cluster: LiveCluster) -> float:
    """Delete the only master, and time `wdrip recover`."""
    for master in cluster.masters():
        cluster.ecs.delete_instance(master.instance_id)
    # What the preparation has written must not reach the disk during the measurement.
    os.sync()
    return time_call(partial(cluster.stack.wdrip, seconds=_SECONDS), "recover", "-n", NAME, "--yes")
