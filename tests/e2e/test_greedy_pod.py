"""A pod without limits takes all the memory of a master, with and without `kubernetes.reserveResources`.

A machine is a container whose cgroup has the memory of its instance type. The kubelet reads /proc/meminfo,
which shows the host's, so the test replaces that file. OOM scores and `MemoryMin` have an effect only if the
host has CAP_SYS_RESOURCE and cgroup v2. Use `pytest -s` to see how long the API server did not answer.
"""

import json
import os
import signal
import time
from contextlib import suppress
from pathlib import Path

import pytest

from localcloud.core.context import cloud_identity
from localcloud.machines.control_groups import hierarchies
from tests.e2e.conftest import ExampleConfig
from tests.e2e.live_cluster import JOINED_SECONDS, POOL, LiveCluster, answered
from tests.e2e.serving import busybox_image
from tests.e2e.writer import Writer
from tests.world.examples import with_version
from wdrip import names
from wdrip.clients.kubernetes.objects.fields import parse_amount
from wdrip.package import NEWEST_VERSION, OLDEST_VERSION

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(900)]

MIB = 2**20
INSTANCE_TYPE, MEMORY_MIB = "ecs.c6.large", 4096
RESERVED_MIB, EVICTION_MIB = 1024 + 409, 100
MAX_SILENCE_SECONDS = 10
GREEDY_SECONDS = 45
"""Without a reservation, a machine can thrash for minutes before the kernel kills the pod, and that slows
down the whole host. After this time, the test kills the pod itself."""

_SHOW_LIMIT = f"""
sed 's/^MemTotal:.*/MemTotal: {MEMORY_MIB * 1024} kB/' /proc/meminfo >/run/meminfo
mount --bind /run/meminfo /proc/meminfo
systemctl restart kubelet
"""
_PROCESSES = "pidof etcd containerd kubelet kube-apiserver"
_SLICES = "systemctl show --property=Slice etcd containerd kubelet"

# The pod waits until the test has seen it inside the machine's limit, and never takes much more than that.
_MARK = "until-the-limit-is-verified"
_GREEDY = f"""
while [ ! -e /{_MARK} ]; do busybox sleep 1; done
exec busybox awk 'BEGIN {{
    for (text = "x"; length(text) < {MIB};) text = text text
    for (i = 0; i < {MEMORY_MIB + 512}; i++) held[i] = text i
}}'
"""


def create(stack, folder, name, version, *, reserve):
    kubectl, kubeconfig = folder / "kubectl", folder / "config.txt"
    stack.wdrip(
        "build", "--kubernetes", version, "--upload", "--extract", "kubectl", str(kubectl), seconds=1800
    )
    config = ExampleConfig(stack, folder).write(name)
    text = with_version(config.read_text(), version, "" if reserve else "  reserveResources: false\n")
    config.write_text(text.replace("ecs.c6.xlarge", INSTANCE_TYPE))
    stack.wdrip("create", "--wait", "--config", str(config))
    stack.wdrip("get", "-r", "kubeconfig", "-n", name, "-w", str(kubeconfig))
    return LiveCluster(stack, kubeconfig, name, kubectl)


def memory_group(stack, instance_id):
    """Return the machine's memory cgroup on the host, after asserting that it has its limit."""
    parent = f"wl-{cloud_identity(stack.state / 'cloud')}"
    files = (
        mount / parent / instance_id / name
        for mount in hierarchies()
        for name in ("memory.limit_in_bytes", "memory.max")
    )
    (limit,) = filter(Path.exists, files)
    assert limit.read_text().strip() == str(MEMORY_MIB * MIB)
    return limit.parent


def find_waiting_pod(group):
    """Return the id of the pod's process, if it is in the cgroup or below it."""
    found = []
    for file in group.rglob("cgroup.procs"):
        with suppress(OSError):
            for pid in file.read_text().split():
                if _MARK in Path(f"/proc/{pid}/cmdline").read_text():
                    found.append(int(pid))
    # The shell's children have its command line until they execute another program.
    return found[0] if len(found) == 1 else None


def ends_in_time(pid):
    """True if the process ends within GREEDY_SECONDS. Otherwise it is killed."""
    deadline = time.monotonic() + GREEDY_SECONDS
    while Path(f"/proc/{pid}").exists():
        if time.monotonic() > deadline:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
            return False
        time.sleep(0.2)
    return True


def pods_limit(group):
    """Return the memory limit of all pods together, in MiB."""
    (pods,) = (*group.rglob("kubepods"), *group.rglob("kubepods.slice"))
    (limit,) = filter(Path.exists, (pods / "memory.limit_in_bytes", pods / "memory.max"))
    return int(limit.read_text()) // MIB


def allocatable_mib(cluster):
    (node,) = cluster.get("nodes")["items"]
    return parse_amount("memory", node["status"]["allocatable"]["memory"]) // MIB


def start_waiting_pod(cluster, version, node):
    container = {
        "name": "greedy",
        "image": busybox_image(version),
        "imagePullPolicy": "Never",
        "command": ["/bin/busybox", "sh", "-c", _GREEDY],
    }
    spec = {"nodeName": node, "restartPolicy": "Never", "containers": [container]}
    pod = json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "greedy"}, "spec": spec})
    # The namespace's service account may not exist yet.
    cluster.stack.until(answered(lambda: bool(cluster.kubectl("apply", "-f", "-", stdin=pod))), 60, "the pod")
    cluster.kubectl("wait", "--for=condition=Ready", "pod/greedy", "--timeout=50s")


def why_ended(cluster):
    status = cluster.get("pod", "greedy")["status"]
    ended = status.get("containerStatuses", [{}])[0].get("state", {}).get("terminated", {})
    return status.get("reason") or ended.get("reason", "")


@pytest.mark.parametrize(
    ("version", "reserve"),
    [(NEWEST_VERSION, True), (NEWEST_VERSION, False), (OLDEST_VERSION, True)],
    ids=["reserved", "not-reserved", "reserved-on-the-oldest-version"],
)
def test_the_master_recovers_and_with_a_reservation_it_keeps_answering(stack, tmp_path, version, reserve):
    name = f"greedy-{version.split('.')[1]}-{'on' if reserve else 'off'}"
    cluster = create(stack, tmp_path, name, version, reserve=reserve)
    (master,) = cluster.masters()
    machine, node = master.instance_id, names.node_name(master.private_ip, master.instance_id)
    group = memory_group(stack, machine)
    cluster.succeed(machine, _SHOW_LIMIT)
    for_pods = MEMORY_MIB - (RESERVED_MIB if reserve else 0)
    stack.until(lambda: allocatable_mib(cluster) == for_pods - EVICTION_MIB, 60, "the Node's new size")
    # The kubelet may report its size before it has started its container manager.
    stack.until(lambda: pods_limit(group) == for_pods, 60, "the memory limit of all pods")
    assert cluster.succeed(machine, _SLICES).split() == ["Slice=wdrip.slice"] * 3

    start_waiting_pod(cluster, version, node)
    pid = None

    def is_limited():
        nonlocal pid
        pid = find_waiting_pod(group)
        return pid is not None

    stack.until(is_limited, 30, "the pod to be inside the machine's memory limit")
    pod_score = cluster.kubectl("exec", "greedy", "--", "/bin/busybox", "cat", "/proc/1/oom_score_adj")
    assert pod_score.strip() == "1000"
    processes = cluster.succeed(machine, _PROCESSES)
    with Writer(cluster.kubeconfig) as writer:
        stack.until(lambda: writer.acknowledged > 10, 60, "writes before the pod grows")
        cluster.kubectl("exec", "greedy", "--", "/bin/busybox", "touch", f"/{_MARK}")
        was_stopped_by_machine = ends_in_time(pid)
        stack.until(answered(lambda: bool(why_ended(cluster))), 240, "the pod's status")
        before = writer.acknowledged
        stack.until(lambda: writer.acknowledged > before + 100, 120, "writes after the pod's end")
    reason = why_ended(cluster) if was_stopped_by_machine else f"killed by the test after {GREEDY_SECONDS} s"
    silence = writer.longest_silence()
    print(f"\n{name}: the pod was {reason}; the API server did not answer for {silence:.1f} s")  # noqa: T201

    assert writer.lost() == []
    stack.until(answered(lambda: cluster.ready_nodes("") == [node]), 120, "the Node to be Ready")
    if reserve:
        assert reason in ("OOMKilled", "Evicted")
        assert cluster.succeed(machine, _PROCESSES) == processes
        assert silence < MAX_SILENCE_SECONDS
        assert_own_reservation_of_a_pool_wins(cluster)
    stack.wdrip("delete", "-n", name, "--delete-backups", "--yes", "--wait")


def assert_own_reservation_of_a_pool_wins(cluster):
    spec = {"infra": {"desiredCapacity": 1}, "kubeletArguments": {"kube-reserved": "cpu=123m"}}
    cluster.kubectl("patch", "nodepool", POOL, "--type=merge", "--patch", json.dumps({"spec": spec}))
    cluster.await_pool(POOL, 1, JOINED_SECONDS)
    (node,) = cluster.ready_nodes(f"{names.TAG_NODE_POOL}={POOL}")
    kubelet = json.loads(cluster.kubectl("get", "--raw", f"/api/v1/nodes/{node}/proxy/configz"))
    reserved = kubelet["kubeletconfig"]["kubeReserved"]
    assert (reserved["cpu"], reserved["memory"].endswith("Mi")) == ("123m", True)
