"""Continuous backup: what the loss of all masters costs, how a replay scales, and the cost of recording."""

import json
import time
from functools import partial
from pathlib import Path

from benchmarks.clusters import running
from benchmarks.objects import create_objects, measure_worker
from benchmarks.ratio import Ratio, repeat, time_call
from tests.e2e import recording
from tests.e2e.live_cluster import NAME, LiveCluster
from tests.e2e.serving import back_up

_SETTINGS = "backup: {intervalSeconds: 86400, keep: 10}\n"
"""A scheduled snapshot would shorten the replay, and those after a recovery must not displace its base."""

_LOSS_RUNS = 5
_LOSS_WRITES = 300
"""They take at least 15 s, so a recovery without deltas would miss the limit."""
_WRITES = 5_000
_IDLE_MINUTES = 5
"""A kubelet writes its Node's status that often."""
_CHANGES = 60_000
_KEYS = 10_000
_SECONDS = 900

_CHANGE_ALL_KEYS = r"""
paste <(printf /bench/%05d {1..10000} | base64 -w 16) \
    <(head -c $((387 * 10000)) /dev/urandom | base64 -w 0 | base64 -w 688) |
    awk '{ printf "{\"request_put\":{\"key\":\"%s\",\"value\":\"%s\"}}%s", $1, $2, NR % 125 ? "," : "\n" }' |
    sed 's/.*/{"success":[&]}/' | split --lines=1 --numeric-suffixes - /tmp/transaction-
curl --silent --show-error --cacert ca.crt --cert server.crt --key server.key --request POST \
    --header Expect: --upload-file '/tmp/transaction-[00-79]' https://127.0.0.1:2379/v3/kv/txn >/tmp/responses
[[ $(grep -o '"succeeded": *true' /tmp/responses | wc -l) == 80 ]]
"""
"""Writes 516 random characters to each of _KEYS keys, 125 at a time. The API server would take too long."""


def measure_loss(folder: Path) -> list[Ratio]:
    """Measure the worst loss of five, with one master and with three."""
    ratios = []
    with running(folder, _SETTINGS) as cluster:
        for masters, name in ((1, "the only master"), (3, "three masters")):
            cluster.scale_masters(masters)
            seconds = []
            for run in range(_LOSS_RUNS):
                cluster.await_healthy(masters)
                # Each run ends at another moment between two uploads.
                seconds.append(recording.measure_loss(cluster, _LOSS_WRITES + 14 * run))
            ratios.append(Ratio(f"writes lost with {name}", max(seconds), "allowed", 10, "s", 1))
    return ratios


def measure_replay(folder: Path) -> list[Ratio]:
    """Compare a recovery with and without a replay, and two replays in a sandbox that is already open."""
    with running(folder, _SETTINGS) as cluster:
        cluster.with_etcdctl(_CHANGE_ALL_KEYS)
        # The recoveries come first, so that neither a sandbox nor the hashing of many deltas slows one down.
        recoveries = repeat(lambda _: _compare_recoveries(cluster))
        cluster.await_healthy(1)
        base = recording.start_recording(cluster)
        times = []
        for count in (_CHANGES, 9 * _CHANGES):
            _change(cluster, count)
            # Each run needs its own revision: the sandbox would answer a repeated request from its cache.
            times.append(repeat(lambda _: recording.await_recorded(cluster)))
        recording.await_recorded(cluster)
        _open(cluster, base, "--backup", base)
        runs = [
            [measure_worker(cluster, partial(_open, cluster, base, "--at", at)) for at in pair]
            for pair in zip(*times, strict=True)
        ]
    opened = [(large[0], small[0]) for small, large in runs]
    # In later runs, the worker may still hold the memory of the large replay.
    small, large = runs[0]
    few, many = f"{_CHANGES:,} changes", f"{10 * _CHANGES:,} changes"
    return [
        Ratio.median(f"recover with {few}", "the snapshot alone", recoveries, 1.2),
        Ratio.median(f"open {many} in a sandbox", few, opened, 10),
        Ratio(f"worker's peak memory with {many}", large[1], few, small[1], "MB", 1.5),
    ]


def measure_recording(folder: Path) -> list[Ratio]:
    """Count an idle cluster's uploads, and time the API server's writes with and without the recorder."""
    with running(folder, _SETTINGS) as cluster:
        recording.start_recording(cluster)
        # The status of a new cluster's objects still changes.
        time.sleep(30)
        before = len(cluster.stack.admin.calls("oss", "PostObject"))
        time.sleep(60 * _IDLE_MINUTES)
        uploads = len(cluster.stack.admin.calls("oss", "PostObject")) - before
        seconds = repeat(partial(_compare_writes, cluster))
    return [
        Ratio("idle cluster, per minute", uploads / _IDLE_MINUTES, "allowed", 2, "uploads", 1),
        Ratio.median(f"{2 * _WRITES:,} writes with recording", "without", seconds, 1.11),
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


def _compare_recoveries(cluster: LiveCluster) -> tuple[float, float]:
    """Return the seconds of a recovery with a replay, and of one from the same snapshot alone."""
    cluster.await_healthy(1)
    base = recording.start_recording(cluster)
    at = _change(cluster, _CHANGES)
    recording.await_recorded(cluster)
    replayed = _time_recovery(cluster, base, "--at", at)
    # A backup ends only when the worker has hashed the deltas, which would slow the baseline down.
    back_up(cluster)
    return replayed, _time_recovery(cluster, base, "--backup", base)


def _time_recovery(cluster: LiveCluster, base: str, *state: str) -> float:
    cluster.await_healthy(1)
    recording.delete_masters(cluster)
    began = time.monotonic()
    plan = cluster.stack.wdrip("recover", NAME, "--yes", *state, "-o", "json", seconds=_SECONDS).out
    if json.loads(plan)["backup"]["date"] != base:
        raise RuntimeError("a newer snapshot has shortened the replay")
    return time.monotonic() - began


def _compare_writes(cluster: LiveCluster, run: int) -> tuple[float, float]:
    """Return the seconds of the same writes with and without the recorder."""
    (master,) = cluster.masters()
    # Each batch makes the cluster larger, so the batches without the recorder lie between those with it.
    first = _time_writes(cluster, f"first-{run}")
    cluster.succeed(master.instance_id, "#!/bin/bash\nsystemctl stop wdrip-recorder")
    without = _time_writes(cluster, f"second-{run}") + _time_writes(cluster, f"third-{run}")
    cluster.succeed(master.instance_id, "#!/bin/bash\nsystemctl start wdrip-recorder")
    recording.await_recorded(cluster)
    return first + _time_writes(cluster, f"last-{run}"), without


def _time_writes(cluster: LiveCluster, namespace: str) -> float:
    cluster.kubectl("create", "namespace", namespace)
    return time_call(create_objects, cluster, namespace, range(_WRITES), 1)
