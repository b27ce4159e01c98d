"""Compares the time of `wdrip restore` with a recovery's, and measures how `diff` and `export` scale."""

import json
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from http.client import HTTPSConnection
from pathlib import Path

from benchmarks.clusters import running
from benchmarks.ratio import Ratio, read_megabytes, repeat, time_call
from benchmarks.recovery import time_recovery
from tests.e2e.live_cluster import NAME, LiveCluster
from tests.e2e.writer import tls_context

_SETTINGS = "backup: {intervalSeconds: 86400, continuous: false}\n"
"""No other backup must run meanwhile, and both restores must read the same snapshot."""

_RESTORED = 200
_SIZES = (5_000, 50_000)
_CONNECTIONS = 8

_POD = {
    "metadata": {"labels": {"app": "web"}},
    "spec": {"containers": [{"name": "web", "image": "web"}]},
}
_DATA = {"data": {"settings": "AAAA" * 256}}
_KINDS = (
    ("/api/v1", "configmaps", _DATA),
    ("/api/v1", "secrets", _DATA),
    ("/api/v1", "services", {"spec": {"selector": {"app": "web"}, "ports": [{"port": 80}]}}),
    (
        "/apis/apps/v1",
        "deployments",
        # Pods would measure the only machine, not the restore.
        {"spec": {"replicas": 0, "selector": {"matchLabels": {"app": "web"}}, "template": _POD}},
    ),
)


def measure_restore(folder: Path) -> list[Ratio]:
    """Measure each run on a separate stack below the folder."""
    closed, opened = zip(*repeat(lambda run: _time_restores(folder / str(run))), strict=True)
    name = f"restore {_RESTORED} objects"
    return [
        Ratio.median(name, "recover in place", closed, 0.8),
        Ratio.median(f"{name}, sandbox open", "recover in place", opened, 0.2),
    ]


def _time_restores(folder: Path) -> list[tuple[float, float]]:
    """Restore two namespaces of one backup: the first opens the sandbox, and the second finds it open."""
    namespaces = ("first", "second")
    with running(folder, _SETTINGS) as cluster:
        for namespace in namespaces:
            cluster.kubectl("create", "namespace", namespace)
            create_objects(cluster, namespace, range(_RESTORED - 1), len(_KINDS))
        cluster.stack.wdrip("backup", NAME)
        cluster.kubectl("delete", "namespace", *namespaces)
        closed, opened = (time_call(_restore, cluster, namespace) for namespace in namespaces)
        recovered = time_recovery(cluster)
    return [(closed, recovered), (opened, recovered)]


def measure_scale(folder: Path) -> list[Ratio]:
    """Measure each run on a separate stack below the folder. For memory, the worst run counts."""
    runs = repeat(lambda run: _measure_sizes(folder / str(run)))
    few, many = (f"{size:,} objects" for size in _SIZES)
    ratios = []
    for index, command in enumerate(("diff", "export")):
        seconds = [(large[index][0], small[index][0]) for small, large in runs]
        memory = [(large[index][1], small[index][1]) for small, large in runs]
        peak, baseline = max(memory, key=lambda pair: pair[0] / pair[1])
        ratios.append(Ratio.median(f"{command} of {many}", few, seconds, 12))
        ratios.append(Ratio(f"worker's peak memory, {command} of {many}", peak, few, baseline, "MB", 2))
    return ratios


def _measure_sizes(folder: Path) -> list[list[tuple[float, float]]]:
    """Measure with the backup open, so that the time to start a machine does not hide the growth."""
    figures, created = [], 0
    with running(folder, _SETTINGS) as cluster:
        cluster.kubectl("create", "namespace", "load")
        for size in _SIZES:
            create_objects(cluster, "load", range(created, size), 1)
            cluster.stack.wdrip("backup", NAME)
            cluster.kubectl("-n", "load", "create", "secret", "generic", f"after-{size}")
            cluster.stack.wdrip("backup", "diff", NAME, "--namespace", "default")
            calls = (partial(_diff, cluster), partial(_export, cluster, folder / f"{size}.yaml", size))
            figures.append([measure_worker(cluster, call) for call in calls])
            created = size
    return figures


def _restore(cluster: LiveCluster, namespace: str) -> None:
    printed = cluster.stack.wdrip("restore", NAME, "--namespace", namespace, "--yes", "-o", "json")
    _require("restored objects", json.loads(printed.out)["counts"]["restored"], _RESTORED)


def _diff(cluster: LiveCluster) -> None:
    changed = json.loads(cluster.stack.wdrip("backup", "diff", NAME, "-o", "json").out)["objects"]
    _require("differences", sum(found["namespace"] == "load" for found in changed), 1)


def _export(cluster: LiveCluster, file: Path, size: int) -> None:
    cluster.stack.wdrip("backup", "export", NAME, "--namespace", "load", "-w", str(file))
    _require("exported objects", file.read_bytes().count(b"\nkind: ConfigMap\n"), size)


def _require(what: str, found: int, expected: int) -> None:
    if found != expected:
        raise RuntimeError(f"{found} {what}, not {expected}")


def measure_worker(cluster: LiveCluster, call: Callable[[], None]) -> tuple[float, float]:
    """Return the seconds that the call takes, and the worker's peak memory meanwhile."""
    worker = Path(f"/proc/{json.loads((cluster.stack.state / 'worker.json').read_bytes())['pid']}")
    # Resets the peak to the current value (proc(5)).
    (worker / "clear_refs").write_text("5")
    return time_call(call), read_megabytes((worker / "status").read_text(), "VmHWM")


def create_objects(cluster: LiveCluster, namespace: str, numbers: range, kinds: int) -> None:
    """Create one object for each number, of the first `kinds` kinds in turn. kubectl would take too long."""
    host, port, context = tls_context(cluster.kubeconfig)

    def send(share: Iterable[int]) -> None:
        connection = HTTPSConnection(host, port, context=context, timeout=60)
        for number in share:
            version, plural, fields = _KINDS[number % kinds]
            body = json.dumps({"metadata": {"name": f"object-{number}"}, **fields})
            path = f"{version}/namespaces/{namespace}/{plural}"
            connection.request("POST", path, body, {"Content-Type": "application/json"})
            response = connection.getresponse()
            answer = response.read()
            if response.status != 201:
                raise RuntimeError(answer.decode())
        connection.close()

    with ThreadPoolExecutor(_CONNECTIONS) as pool:
        list(pool.map(send, (numbers[start::_CONNECTIONS] for start in range(_CONNECTIONS))))
