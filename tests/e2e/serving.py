"""Clusters with a pod on each node that serves and asks the Service `web`."""

from collections import Counter
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from tests.e2e.conftest import ExampleConfig
from tests.e2e.leftovers import assert_nothing_left
from tests.e2e.live_cluster import JOINED_SECONDS, POOL, LiveCluster, answered
from tests.e2e.stack import Stack
from tests.world.examples import with_version
from wdrip.package import NEWEST_VERSION

WEB = """
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 0
      tolerations: [{operator: Exists}]
      containers:
      - name: web
        image: registry-vpc.cn-hangzhou.aliyuncs.com/acs/kube-proxy:v{version}
        imagePullPolicy: Never
        command: [/bin/busybox, sh, -c]
        args: ["mkdir /w; hostname >/w/index.html; echo it serves; exec busybox httpd -f -p 8080 -h /w"]
        resources: {limits: {cpu: 100m, memory: 32Mi}}
"""

# A static wget looks a port up by its name, which needs libraries that are not in the image.
REQUEST = r"printf 'GET / HTTP/1.0\r\n\r\n'"
_ASK = f"""
address=$(busybox nslookup {{service}}.default.svc.cluster.domain | busybox sed -n 's/^Address: //p')
{REQUEST} | busybox nc -w 3 $address 80 | busybox tail -n 1
"""


def busybox_image(version: str = NEWEST_VERSION) -> str:
    """Return an image with /bin/busybox that every machine of that Kubernetes version has."""
    return f"registry-vpc.cn-hangzhou.aliyuncs.com/acs/kube-proxy:v{version}"


@contextmanager
def serving_cluster(
    stack: Stack,
    folder: Path,
    name: str,
    *,
    version: str = NEWEST_VERSION,
    kubernetes: str = "",
    addons: str = "",
    iaas: str = "",
    settings: str = "",
) -> Iterator[LiveCluster]:
    """One master and one worker, until the block ends; their files are in `folder`.

    version: of Kubernetes. kubernetes: further lines of that section of the configuration. addons: the
    optional ones. iaas: further lines of that section. settings: further sections.
    """
    kubectl, kubeconfig = folder / "kubectl", folder / "config.txt"
    build = ("build", "--kubernetes", version, "--upload", "--extract", "kubectl", str(kubectl))
    stack.wdrip(*build, seconds=1800)
    config = ExampleConfig(stack, folder).write(name)
    text = with_version(config.read_text(), version, kubernetes).replace("iaas:\n", f"iaas:\n{iaas}", 1)
    config.write_text(f"{text}{settings}addons: {{{addons}manifests: [web.yaml]}}\n")
    (folder / "web.yaml").write_text(WEB.replace("{version}", version))
    stack.wdrip("create", "--wait", "--config", str(config))
    stack.wdrip("get", "-r", "kubeconfig", "-n", name, "-w", str(kubeconfig))
    cluster = LiveCluster(stack, kubeconfig, name, kubectl)
    cluster.edit("s/desiredCapacity: 0/desiredCapacity: 1/", "nodepool", POOL)
    cluster.await_pool(POOL, 1, JOINED_SECONDS)
    yield cluster
    stack.wdrip("delete", "-n", name, "--delete-backups", "--delete-local-volumes", "--yes", "--wait")
    assert_nothing_left(stack, name)


def pods(cluster: LiveCluster) -> list[dict[str, Any]]:
    """One that serves on each node; waits until they are so."""
    found: list[dict[str, Any]] = []

    def ready() -> bool:
        nodes = {item["metadata"]["name"] for item in cluster.get("nodes")["items"]}
        found[:] = [
            item
            for item in cluster.get("pods", "-l", "app=web")["items"]
            if "deletionTimestamp" not in item["metadata"]
        ]
        states = [
            {one["type"]: one["status"] for one in item["status"].get("conditions", ())} for item in found
        ]
        there = [item["spec"].get("nodeName") for item in found]
        return Counter(there) == Counter(nodes) and all(state.get("Ready") == "True" for state in states)

    cluster.stack.until(answered(ready), 120, "a ready pod on each node")
    return found


def in_pod(cluster: LiveCluster, pod: str, command: str) -> str:
    """What a shell command in the pod comes to."""
    return cluster.kubectl("exec", pod, "--", "/bin/busybox", "sh", "-c", command).strip()


def reach_by_name(cluster: LiveCluster, service: str = "web") -> set[str]:
    """From a pod on each node, reach the Service by its name; the pods that were asked."""
    there = {pod["metadata"]["name"] for pod in pods(cluster)}
    for pod in there:
        ask = partial(in_pod, cluster, pod, _ASK.replace("{service}", service))
        cluster.stack.until(partial(answers, ask, there), 60, f"an answer by name in {pod}")
    return there


def back_up(cluster: LiveCluster) -> str:
    """Take a backup; its date."""
    (row,) = cluster.stack.wdrip("backup", "-n", cluster.name).out.splitlines()[1:]
    return row.split()[2]


def lose_and_recover(cluster: LiveCluster) -> None:
    """Delete the only master after a backup; exactly what the backup held comes back."""
    cluster.kubectl("create", "configmap", "at-the-backup")
    date = back_up(cluster)
    cluster.kubectl("create", "configmap", "after")
    (master,) = cluster.masters()
    cluster.ecs.delete_instance(master.instance_id)
    cluster.stack.wdrip("recover", "-n", cluster.name, "--yes", "--backup", date, seconds=JOINED_SECONDS)
    there = cluster.kubectl("get", "configmap", "-o", "name").split()
    assert "configmap/at-the-backup" in there
    assert "configmap/after" not in there


def answers(question: Callable[[], str], among: Collection[str]) -> bool:
    """Whether the answer is one of these; no while there is none."""
    return answered(lambda: question() in among)()
