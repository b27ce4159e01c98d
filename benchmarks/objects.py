"""Compares the time of `wdrip restore` with a recovery's, and measures how `diff` and `export` scale."""

import json
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from http.client import HTTPSConnection
from pathlib import Path

from benchmarks.clusters import running
from benchmarks.ratio import Ratio, read_megabytes, time_call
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
    name = f"restore {_RESTORED} objects"
    return [
        Ratio(name, closed, "recover in place", recovered, "s", 0.8),
        Ratio(f"{name}, sandbox open", opened, "recover in place", recovered, "s", 0.2),
    ]


def measure_scale(folder: Path) -> list[Ratio]:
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
    few, many = (f"{size:,} objects" for size in _SIZES)
    ratios = []
    for command, small, large in zip(("diff", "export"), *figures, strict=True):
        ratios.append(Ratio(f"{command} of {many}", large[0], few, small[0], "s", 12))
        ratios.append(Ratio(f"worker's peak memory, {command} of {many}", large[1], few, small[1], "MB", 2))
    return ratios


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
