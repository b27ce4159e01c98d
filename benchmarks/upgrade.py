"""What clients notice of an upgrade by one minor version, and how long it takes for one master."""

import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from benchmarks.clusters import running
from benchmarks.ratio import Ratio, repeat, time_call
from tests.e2e.live_cluster import JOINED_SECONDS, NAME, POOL, LiveCluster
from tests.e2e.writer import Writer
from wdrip.package import NEWEST_VERSION

_OLD_VERSION = "1.36.8"
MAX_SILENCE_SECONDS = 5
_LOG_SECONDS = 3
"""The pause between reads of the client's log. Shorter than its grace period, so no line is missed."""

# CoreDNS' image is the only one with a server that both packages have. The client borrows its node's curl.
_WORKLOAD = """
apiVersion: v1
kind: ConfigMap
metadata: {name: served}
data:
  Corefile: |
    .:1053 {
        health :8080 {
            lameduck 5s
        }
    }
---
apiVersion: v1
kind: Service
metadata: {name: served}
spec: {selector: {app: served}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: served}
spec: {minAvailable: 1, selector: {matchLabels: {app: served}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: served}
spec:
  replicas: 2
  selector: {matchLabels: {app: served}}
  template:
    metadata: {labels: {app: served}}
    spec:
      containers:
      - name: served
        image: IMAGE
        args: [-conf, /etc/served/Corefile]
        readinessProbe: {httpGet: {path: /health, port: 8080}, periodSeconds: 2}
        volumeMounts: [{name: config, mountPath: /etc/served}]
      volumes: [{name: config, configMap: {name: served}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: client}
spec:
  selector: {matchLabels: {app: client}}
  template:
    metadata: {labels: {app: client}}
    spec:
      terminationGracePeriodSeconds: 10
      containers:
      - name: client
        image: IMAGE
        env: [{name: PATH, value: /usr/bin}]
        command: [/usr/bin/bash, -c]
        args:
        - |
          trap 'sleep 8; exit' TERM
          while sleep 0.2; do
            { curl -fsm 2 -o /dev/null http://served/health && echo ok || echo failed; } &
          done
        volumeMounts:
        - {name: usr, mountPath: /usr, readOnly: true}
        - {name: usr, mountPath: /lib, subPath: lib, readOnly: true}
        - {name: usr, mountPath: /lib64, subPath: lib64, readOnly: true}
      volumes: [{name: usr, hostPath: {path: /usr}}]
"""


def measure(folder: Path) -> list[Ratio]:
    """Upgrade three masters and a pool of two, under a writer and a client of a Service."""
    with five_machines(folder) as cluster:
        with count_requests(cluster) as requests, Writer(cluster.kubeconfig) as writer:
            upgrade(cluster)
        lost, silence = len(writer.lost()), writer.longest_silence()
    return [
        Ratio("writes lost in an upgrade", lost, "acknowledged", writer.acknowledged, "writes", 0),
        Ratio("longest silence of the API", silence, "allowed", MAX_SILENCE_SECONDS, "s", 1),
        Ratio("failed requests to a Service", requests["failed"], "sent", requests.total(), "requests", 0.01),
    ]


def measure_one_master(folder: Path) -> list[Ratio]:
    """Compare a single master's upgrade with growing by one and shrinking by one."""
    seconds = repeat(lambda run: _time_one_master(folder / str(run)))
    return [Ratio.median("one master upgraded", "1 to 2 to 1 masters", seconds, 1.2)]


def _time_one_master(folder: Path) -> tuple[float, float]:
    with _old_cluster(folder) as cluster, Writer(cluster.kubeconfig):
        cluster.await_masters(1, JOINED_SECONDS)
        scaled = sum(time_call(_scale, cluster, count) for count in (2, 1))
        return time_call(upgrade, cluster), scaled


@contextmanager
def _old_cluster(folder: Path) -> Iterator[LiveCluster]:
    with running(folder, version=_OLD_VERSION) as cluster:
        cluster.stack.build(NEWEST_VERSION)
        yield cluster


@contextmanager
def five_machines(folder: Path) -> Iterator[LiveCluster]:
    """Run three masters and two worker nodes of the previous minor version."""
    with _old_cluster(folder) as cluster:
        cluster.scale_masters(3)
        cluster.scale_pool(2)
        cluster.await_masters(3, 2 * JOINED_SECONDS)
        cluster.await_pool(POOL, 2, JOINED_SECONDS)
        yield cluster


def _scale(cluster: LiveCluster, count: int) -> None:
    cluster.stack.wdrip("scale", NAME, "--target-count", str(count), "--wait", seconds=JOINED_SECONDS)


def upgrade(cluster: LiveCluster) -> None:
    flags = ("--kubernetes", NEWEST_VERSION, "--no-rehearsal", "--yes")
    cluster.stack.wdrip("upgrade", NAME, *flags, seconds=3600)


@contextmanager
def count_requests(cluster: LiveCluster) -> Iterator[Counter[str]]:
    """Send requests to a Service from a pod during the block, and count them as `ok` or `failed`."""
    dns = cluster.get("--namespace", "kube-system", "deployment", "coredns")
    image = dns["spec"]["template"]["spec"]["containers"][0]["image"]
    served, _, client = _WORKLOAD.replace("IMAGE", image).rpartition("---")
    for name, manifest in (("served", served), ("client", client)):
        cluster.kubectl("apply", "-f", "-", stdin=manifest)
        cluster.kubectl("rollout", "status", f"deployment/{name}", "--timeout=120s")
    logs, requests, ended = dict[str, str](), Counter[str](), threading.Event()

    def read_logs() -> None:
        # The client moves with each drain, and its log ends with its pod. A read may meet a leaving master.
        while not ended.wait(_LOG_SECONDS):
            with suppress(AssertionError):
                for pod in cluster.kubectl("get", "pods", "-l", "app=client", "-o", "name").split():
                    with suppress(AssertionError):
                        logs[pod] = max(logs.get(pod, ""), cluster.kubectl("logs", pod), key=len)

    reader = threading.Thread(target=read_logs, daemon=True)
    reader.start()
    try:
        yield requests
    finally:
        ended.set()
        reader.join()
    requests.update(line for log in logs.values() for line in log.splitlines() if line in ("ok", "failed"))
    if not requests["ok"]:
        raise RuntimeError(f"the client reached no Service: {next(iter(logs.values()), 'no log')[-500:]}")
