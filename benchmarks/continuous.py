"""Continuous backup: what the loss of all masters costs, how a replay scales, and the cost of recording."""

import json
import time
from functools import partial
from pathlib import Path

from benchmarks.clusters import running
from benchmarks.objects import create_objects, measure_worker
from benchmarks.ratio import Ratio, time_call
from tests.e2e import recording
from tests.e2e.live_cluster import NAME, LiveCluster

_SETTINGS = "backup: {intervalSeconds: 86400, keep: 10, continuous: true}\n"
"""A scheduled snapshot would shorten the replay, and those after a recovery must not displace its base."""

_LOSS_RUNS = 5
_RATE_RUNS = 3
_WRITES = 5_000
_IDLE_MINUTES = 5
_CHANGES = 60_000
_KEYS = 10_000
_SECONDS = 900

_CHANGE_ALL_KEYS = f"""
for group in {{1..{_KEYS // 100}}}; do
    head -c 38400 /dev/urandom | base64 -w 512 |
        awk -v g=$group 'BEGIN {{ print "" }} {{ print "put /bench/" g "/" NR, $0 }} END {{ print "\\n" }}' |
        etcdctl txn >/dev/null
done
"""
"""Writes 512 random characters to each key, 100 keys at a time. The API server would take too long."""


def measure_loss(folder: Path) -> list[Ratio]:
    """Measure the worst loss of five, with one master and with three."""
    ratios = []
    with running(folder, _SETTINGS) as cluster:
        for masters, name in ((1, "the only master"), (3, "three masters")):
            cluster.scale_masters(masters)
            cluster.await_healthy(masters)
            seconds = []
            for run in range(_LOSS_RUNS):
                # Each run ends at another moment between two uploads.
                seconds.append(recording.measure_loss(cluster, 500 + 14 * run))
                cluster.await_healthy(masters)
            ratios.append(Ratio(f"writes lost with {name}", max(seconds), "allowed", 10, "s", 1))
    return ratios


def measure_replay(folder: Path) -> list[Ratio]:
    """Compare a recovery with and without a replay, and two replays in a sandbox that is already open."""
    with running(folder, _SETTINGS) as cluster:
        cluster.with_etcdctl(_CHANGE_ALL_KEYS)
        base = recording.start_recording(cluster)
        times = [_change(cluster, count) for count in (_CHANGES, 9 * _CHANGES)]
        recording.await_recorded(cluster)
        _open(cluster, base, "--backup", base)
        small, large = (measure_worker(cluster, partial(_open, cluster, base, "--at", at)) for at in times)
        replayed, alone = _time_recovery(cluster, "--at", times[0]), _time_recovery(cluster, "--backup", base)
    few, many = f"{_CHANGES:,} changes", f"{10 * _CHANGES:,} changes"
    return [
        Ratio(f"recover with {few}", replayed, "the snapshot alone", alone, "s", 1.2),
        Ratio(f"open {many} in a sandbox", large[0], few, small[0], "s", 10),
        Ratio(f"worker's peak memory with {many}", large[1], few, small[1], "MB", 1.5),
    ]


def measure_recording(folder: Path) -> list[Ratio]:
    """Count an idle cluster's uploads, and time the API server's writes with and without the recorder."""
    with running(folder, _SETTINGS) as cluster:
        recording.start_recording(cluster)
        # The status of a new cluster's objects still changes.
        time.sleep(60)
        before = len(cluster.stack.admin.calls("oss", "PostObject"))
        time.sleep(60 * _IDLE_MINUTES)
        uploads = len(cluster.stack.admin.calls("oss", "PostObject")) - before
        (master,), seconds = cluster.masters(), []
        for run in range(_RATE_RUNS):
            cluster.succeed(master.instance_id, "#!/bin/bash\nsystemctl stop wdrip-recorder")
            without = _time_writes(cluster, f"without-{run}")
            cluster.succeed(master.instance_id, "#!/bin/bash\nsystemctl start wdrip-recorder")
            recording.await_recorded(cluster)
            seconds.append((_time_writes(cluster, f"with-{run}"), without))
    return [
        Ratio("idle cluster, per minute", uploads / _IDLE_MINUTES, "allowed", 2, "uploads", 1),
        Ratio.median(f"{_WRITES:,} writes with recording", "without", seconds, 1.11),
    ]


def _change(cluster: LiveCluster, count: int) -> str:
    """Make so many changes, and return a time just after them."""
    for _ in range(count // _KEYS):
        cluster.with_etcdctl(_CHANGE_ALL_KEYS)
    return recording.await_recorded(cluster)


def _open(cluster: LiveCluster, base: str, *state: str) -> None:
    diff = ("backup", "diff", NAME, "--namespace", "default", *state, "-o", "json")
    if json.loads(cluster.stack.wdrip(*diff, seconds=_SECONDS).out)["backup"] != base:
        raise RuntimeError("a newer snapshot has shortened the replay")


def _time_recovery(cluster: LiveCluster, *state: str) -> float:
    cluster.await_healthy(1)
    recording.delete_masters(cluster)
    return time_call(partial(cluster.stack.wdrip, seconds=_SECONDS), "recover", NAME, "--yes", *state)


def _time_writes(cluster: LiveCluster, namespace: str) -> float:
    cluster.kubectl("create", "namespace", namespace)
    return time_call(create_objects, cluster, namespace, range(_WRITES), 1)
