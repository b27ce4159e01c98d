"""Worker nodes with a kernel of their own withstand what happens on a real server.

One virtual machine for each image goes through all tests, in order. Every test leaves it serving.
"""

import json
from collections.abc import Iterator

import pytest

from tests.e2e.conftest import ExampleConfig
from tests.e2e.leftovers import assert_nothing_left
from tests.e2e.live_cluster import JOINED_SECONDS, LiveCluster
from tests.e2e.serving import busybox_image
from tests.e2e.virtual_ipvs import leave_ipvs
from tests.e2e.virtual_node import BOOT_ID, WEB, VirtualNode
from tests.localcloud.machines.virtual import (
    DISK_PREFIX,
    NETWORK_MANAGER,
    NETWORKD,
    assert_system_of,
    explaining,
)
from tests.world.examples import with_version
from wdrip.package import NEWEST_VERSION

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(2400)]

NAME = "virtual"
REPAIR_SECONDS = 90
"""The pod network takes 15 s on a real server."""

# The Node is Ready before the join's last step ends. Reading does not make the kernel write anything back.
CHECKSUMS = """
cd /var/lib/wdrip/operations
until [ -e configure-pod-network/exit-code ]; do sleep 1; done
find -L /etc/{kubernetes,wdrip,containerd,cni} /etc/systemd/system/{containerd,kubelet,wdrip-}* \\
    /etc/systemd/system/multi-user.target.wants /usr/local/{bin,lib/wdrip} /opt/cni/bin \\
    /var/lib/kubelet/{config.yaml,kubeadm-flags.env,pki} /var/lib/wdrip/identity.* \\
    {prepare-disks,install-package,join-*,configure-pod-network}/exit-code \\
    -type f ! -name '*.new' ! -name bootstrap-kubelet.conf -exec cksum {} + | sort -k3
"""
TAKE_ALL_MEMORY = 'BEGIN { s = "x"; for (i = 0; i < 20; i++) s = s s; for (i = 0; ; i++) kept[i] = s }'
SERVICES = "systemctl show --property=MainPID,NRestarts,ActiveState containerd kubelet wdrip-pod-network"


@pytest.fixture(scope="module")
def cluster(stack, tmp_path_factory) -> Iterator[LiveCluster]:
    """One master, with a pod of the Service `web` on every Node."""
    folder = tmp_path_factory.mktemp(NAME)
    kubectl, kubeconfig = folder / "kubectl", folder / "config.txt"
    build = ("build", "--kubernetes", NEWEST_VERSION, "--upload", "--extract", "kubectl", str(kubectl))
    stack.wdrip(*build, seconds=1800)
    config = ExampleConfig(stack, folder).write(NAME)
    config.write_text(with_version(config.read_text(), NEWEST_VERSION))
    stack.wdrip("create", "--wait", "--config", str(config), seconds=JOINED_SECONDS)
    stack.wdrip("get", "-r", "kubeconfig", "-n", NAME, "-w", str(kubeconfig))
    cluster = LiveCluster(stack, kubeconfig, NAME, kubectl)
    cluster.kubectl("apply", "-f", "-", stdin=WEB)
    yield cluster
    stack.wdrip("delete", "-n", NAME, "--delete-backups", "--delete-local-volumes", "--yes", "--wait")
    assert_nothing_left(stack, NAME)


@pytest.fixture(scope="module", params=[NETWORKD, NETWORK_MANAGER])
def node(request, cluster) -> Iterator[VirtualNode]:
    node = VirtualNode(cluster, request.param)
    try:
        with explaining(request, node.explanations()):
            node.join()
        yield node
    finally:
        node.remove()


@pytest.fixture(autouse=True)
def explain(request, node) -> Iterator[None]:
    with explaining(request, node.explanations()):
        yield


def run_greedy_pod(node: VirtualNode, resources: dict) -> str:
    """Run a pod that takes all the memory that it gets, until it is killed or evicted.

    The Node must stay Ready. Return the kernel's messages about the kill, which an eviction does not have.
    """
    node.run("dmesg --clear")
    cluster, ready = node.cluster, node.condition()
    container = {
        "name": "greedy",
        "image": busybox_image(),
        "imagePullPolicy": "Never",
        "command": ["/bin/busybox", "awk", TAKE_ALL_MEMORY],
        "resources": resources,
    }
    spec = {"nodeName": node.name, "restartPolicy": "Never", "containers": [container]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"generateName": "greedy-"}, "spec": spec}
    name = cluster.kubectl("create", "-o", "name", "-f", "-", stdin=json.dumps(pod)).strip()

    def has_ended() -> bool:
        # An API server that does not answer fails this too.
        now = node.condition()
        assert (now["status"], now["lastTransitionTime"]) == ("True", ready["lastTransitionTime"]), now
        return cluster.get(name)["status"]["phase"] in ("Failed", "Succeeded")

    node.until(has_ended, 400, f"{name} to be killed or evicted")
    status = cluster.get(name)["status"]
    cluster.kubectl("delete", name, "--wait=false")
    kills = node.run("dmesg | grep -E 'memory: usage|oom-kill:' || true")
    if "low on resource: memory" not in status.get("message", ""):
        (ended,) = status["containerStatuses"]
        assert (ended["state"]["terminated"]["exitCode"], "oom-kill:" in kills) == (137, True), status
    return kills


def assert_disks_are_mounted(node: VirtualNode) -> None:
    paths = {"containers": "/var/lib/containerd /var/lib/kubelet/pods", "/mnt/data": "/mnt/data"}
    disks = {disk.use: disk.disk_id for disk in node.cluster.ecs.own_disks(node.instance_id)}
    for use, gibibytes in (("containers", 20), ("/mnt/data", 30)):
        device = DISK_PREFIX[node.image] + disks[use].removeprefix("d-")
        script = f"blockdev --getsize64 {device}; stat -L -c %r {device}; stat -c %d {paths[use]}"
        size, *numbers = node.run(script).split()
        assert (int(size), len(set(numbers))) == (gibibytes * 2**30, 1), (use, size, numbers)


def test_power_cut_right_after_the_join_loses_nothing_that_was_reported_as_done(node):
    before = node.run(CHECKSUMS).splitlines()
    # The journal's commit records the canary's name, but not its content.
    node.run("echo lost >/root/canary; touch /root/commit; sync /root/commit")

    node.reboot(cut_power=True)

    assert node.run("cat /root/canary") == "", "the power cut lost nothing, so it proves nothing"
    assert sorted(set(before) - set(node.run(CHECKSUMS).splitlines())) == []
    # Pods only start if the unpacked images are whole too.
    node.await_serving()


def test_pods_reach_a_service_under_the_images_network_manager_and_cgroup_version(node):
    assert_system_of(node.image, node.run)
    settings = json.loads(node.cluster.kubectl("get", "--raw", f"/api/v1/nodes/{node.name}/proxy/configz"))
    assert settings["kubeletconfig"]["cgroupDriver"] == "systemd"
    node.await_serving()
    node.await_service_by_name()


def test_disks_are_found_by_serial_number_and_hold_the_containers(node):
    assert_disks_are_mounted(node)


def test_containerd_and_the_kubelet_are_protected_from_pods(node):
    scores = """
    for unit in containerd kubelet; do cat /proc/$(systemctl show -P MainPID $unit)/oom_score_adj; done
    cat /proc/$(pgrep --oldest --full '^busybox [h]ttpd')/oom_score_adj
    """
    *services, pod = map(int, node.run(scores).split())
    assert services == [-999, -999]
    assert pod > 900
    if node.image == NETWORKD:
        files = "cpu.weight memory.min {containerd,kubelet}.service/memory.min"
        weight, *guaranteed = map(int, node.run(f"cd /sys/fs/cgroup/wdrip.slice; cat {files}").split())
        assert weight == 1000
        assert min(guaranteed) > 0
    else:
        assert node.run("cat /sys/fs/cgroup/cpu/wdrip.slice/cpu.shares") == "10240\n"


def test_pod_is_killed_at_its_memory_limit(node):
    assert "limit 102400kB" in run_greedy_pod(node, {"limits": {"memory": "100Mi"}})


def test_pod_without_limits_is_killed_or_evicted_and_nothing_else_is(node):
    status = node.cluster.get("node", node.name)["status"]
    capacity, allocatable = (parse_kibibytes(status[key]["memory"]) for key in ("capacity", "allocatable"))
    assert 3.7 * 2**20 < capacity < 4 * 2**20
    # Without `reserveResources`, only the eviction threshold of 100Mi is left out.
    assert capacity - allocatable > 300 * 2**10
    services, neighbour = node.run(SERVICES), node.web_pod()["status"]["containerStatuses"]

    kills = run_greedy_pod(node, {})

    assert node.run(SERVICES) == services
    assert node.web_pod()["status"]["containerStatuses"] == neighbour
    assert "global_oom" not in kills, "the whole machine ran out of memory"
    node.await_pod_traffic(REPAIR_SECONDS)


def parse_kibibytes(quantity: str) -> float:
    for suffix, factor in (("Ki", 1), ("Mi", 2**10), ("Gi", 2**20)):
        if quantity.endswith(suffix):
            return int(quantity.removesuffix(suffix)) * factor
    return int(quantity) / 2**10


def test_pod_network_returns_after_a_hardening_agent_turns_forwarding_off(node):
    printed = node.run("echo net.ipv4.ip_forward=0 >>/etc/sysctl.conf; sysctl --system || true")
    assert [line for line in printed.splitlines() if ".ip_forward " in line][-1] == "net.ipv4.ip_forward = 0"

    node.await_pod_traffic(REPAIR_SECONDS)

    assert node.run("sysctl -n net.ipv4.ip_forward") == "1\n"


def test_pod_network_returns_after_its_hardware_address_is_changed(node):
    address = node.run("cat /sys/class/net/wdrip0/address; ip link set wdrip0 address 02:00:00:00:00:99")

    node.await_pod_traffic(REPAIR_SECONDS)

    assert node.run("cat /sys/class/net/wdrip0/address") == address


def test_node_serves_again_after_a_reboot_with_its_disks_and_data(node):
    boot = node.run(f"echo rows >/mnt/data/table; {BOOT_ID}")

    node.reboot(cut_power=False)

    assert node.run(BOOT_ID) != boot
    node.await_serving()
    node.await_service_by_name()
    assert_disks_are_mounted(node)
    assert node.run("cat /mnt/data/table") == "rows\n"


@pytest.mark.parametrize("node", [NETWORKD], indirect=True)
def test_apply_takes_the_node_from_ipvs_to_nftables_and_leaves_nothing_behind(node):
    leave_ipvs(node, node.cluster.kubeconfig.with_name(f"{NAME}.yaml"))
