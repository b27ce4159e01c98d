"""Two nodes without Kubernetes: namespaces with the machine image's tools, the real service, and pods.

The pods are network namespaces that the real CNI plugins connect, as the service's configuration says.
"""

import ctypes
import json
import os
import signal
import socket
import subprocess
import tarfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from localcloud.images import default_cache
from localcloud.images.store import rootfs
from tests.wdrip.nodes.pod_network.api_server import PORT, ApiServer
from wdrip.nodes.launcher import render_standalone
from wdrip.package import OLDEST_VERSION
from wdrip.package.build import build_package

POD_CIDR = "172.16.0.0/16"
CONFIGURATION = "/etc/cni/net.d/10-wdrip.conflist"
CACHE = "/var/lib/wdrip/pod-network.nodes"
SERVICE_IP = "172.19.0.10"
DEADLINE_SECONDS = 60

_PATH = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin"}
_ECHO_PORT = 7000
_CLONE_NEWNET = 0x40000000
_libc = ctypes.CDLL(None, use_errno=True)

# The first process of the namespaces. With its input, everything in them ends.
_BOOT = """
set -e
read -r pid _ </proc/self/stat
mount -t tmpfs node /mnt
mkdir /mnt/{upper,work,root}
mount -t overlay node -o "lowerdir=$1,upperdir=/mnt/upper,workdir=/mnt/work" /mnt/root
cd /mnt/root
mount -t proc proc proc
mount -t sysfs sys sys
mount --rbind /dev dev
mount --bind -o ro "$2" usr/local/bin
mkdir -p etc/kubernetes var/lib/cni/results
exec chroot . /bin/bash -c "ip link set lo up; echo $pid; read -r"
"""

_KUBECONFIG = {
    "clusters": [{"name": "lab", "cluster": {"server": f"http://127.0.0.1:{PORT}"}}],
    "contexts": [{"name": "lab", "context": {"cluster": "lab"}}],
    "current-context": "lab",
}

# What the pod network consists of, without the numbers and hardware addresses that the kernel chooses.
_DESCRIBE = rf"""
cd /proc/sys/net
grep . ipv4/ip_forward ipv4/conf/{{eth0,wdrip0,cni0}}/forwarding bridge/bridge-nf-call-iptables
ip -o -d link show wdrip0 | grep -oE 'ether \S+|vxlan id .* dstport \S+'
ip -o -d link show | sed -E 's/^\S+ ([^:@]+)\S* <[^>]*\b(UP)\b/\1 \2 /' |
    grep -oE '^\w+ UP | mtu \S+|master \S+|hairpin \S+' | paste -sd' ' | sed -E 's/ (\w+ UP)/\n\1/g'
ip -o -4 address show | awk '{{ print $2, $4 }}'
ip -4 route show
ip -4 neighbour show nud permanent
bridge fdb show dev wdrip0
iptables-save | grep -e '^-A'
cat {CONFIGURATION} {CACHE}
true
"""


def wait_for(read: Callable[[], object], expected: object = True, *, log: Callable[[], str] = str) -> None:
    deadline = time.monotonic() + DEADLINE_SECONDS
    while (found := read()) != expected:
        if time.monotonic() > deadline:
            if isinstance(found, set):
                found = f"without {expected - found} and with {found - expected}"
            raise AssertionError(f"still {found}\n{log()[-3000:]}")
        time.sleep(0.2)


def _socket_in(namespace: Path, kind: int) -> socket.socket:
    def create() -> socket.socket:
        with namespace.open() as file:
            assert _libc.setns(file.fileno(), _CLONE_NEWNET) == 0, os.strerror(ctypes.get_errno())
        return socket.socket(socket.AF_INET, kind)

    with ThreadPoolExecutor(1) as thread:
        return thread.submit(create).result()


@dataclass(frozen=True)
class Endpoint:
    """A pod, or a node itself."""

    namespace: Path
    ip: str
    port: str = ""
    """A pod's interface on its node."""

    def reaches(self, other: "Endpoint", *, at: str = "", seen_as: str = "") -> bool:
        """True if a packet of full size gets to `other` from the expected address, and back."""
        payload = os.urandom(1422)
        with (
            _socket_in(self.namespace, socket.SOCK_DGRAM) as client,
            _socket_in(other.namespace, socket.SOCK_DGRAM) as server,
            suppress(OSError),
        ):
            server.bind((other.ip, _ECHO_PORT))
            client.connect((at or other.ip, _ECHO_PORT))
            # Packets are delivered while they are sent, so this is no race on a busy host.
            server.settimeout(0.3)
            client.settimeout(0.3)
            client.send(payload)
            received, source = server.recvfrom(2000)
            server.sendto(received, source)
            return client.recv(2000) == payload and source[0] == (seen_as or self.ip)
        return False


class Node:
    def __init__(self, name: str, ip: str, pid: int, folder: Path) -> None:
        self.name, self.ip, self.pid = name, ip, pid
        self.host = Endpoint(Path(f"/proc/{pid}/ns/net"), ip)
        self._log = folder / f"{name}.log"
        self._enter = ["nsenter", f"--target={pid}", "--mount", "--net", "--pid", "--root", "--wd"]
        self.service: subprocess.Popen | None = None

    def path(self, absolute: str) -> Path:
        return Path(f"/proc/{self.pid}/root{absolute}")

    def run(self, script: str, given: str = "") -> str:
        command = [*self._enter, "/bin/bash", "-c", script]
        done = subprocess.run(command, input=given, capture_output=True, text=True, env=_PATH, check=False)
        assert done.returncode == 0, f"{script}: {done.stdout}{done.stderr}"
        return done.stdout

    def install(self, path: str, program: str) -> None:
        self.path(path).write_text(program)
        self.path(path).chmod(0o755)

    def start(self, *, fast: bool = True, metadata: str = "") -> None:
        """Start or restart the service. fast: it checks the network every second. metadata: is blocked."""
        self.stop()
        program = render_standalone("pod-network")
        self.install(
            "/pod-network", program.replace("REPAIR_SECONDS=5", "REPAIR_SECONDS=1") if fast else program
        )
        environment = _PATH | {"WDRIP_NODE_NAME": self.name, "WDRIP_POD_CIDR": POD_CIDR}
        environment["WDRIP_METADATA"] = metadata
        with self._log.open("w") as log:
            self.service = subprocess.Popen(
                [*self._enter, "/pod-network"],
                env=environment,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def stop(self) -> None:
        if self.service:
            with suppress(ProcessLookupError):
                os.killpg(self.service.pid, signal.SIGKILL)
            self.service.wait()
            self.service = None

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Keep the service from repairing, so that a test can see the damage."""
        os.killpg(self.service.pid, signal.SIGSTOP)
        try:
            yield
        finally:
            os.killpg(self.service.pid, signal.SIGCONT)

    def log(self) -> str:
        return self._log.read_text()

    def describe(self) -> set[str]:
        return set(self.run(_DESCRIBE).splitlines())

    def routes(self) -> str:
        return self.run("ip -4 route show")

    def add_pod(self, name: str) -> Endpoint:
        """Do what containerd does for a pod's network."""
        network = json.loads(self.path(CONFIGURATION).read_text())
        plugin = network["plugins"][0] | {key: network[key] for key in ("name", "cniVersion")}
        result = self.run(
            f"touch /run/{name}; unshare --net=/run/{name} true; CNI_COMMAND=ADD CNI_CONTAINERID={name} "
            f"CNI_NETNS=/run/{name} CNI_IFNAME=eth0 CNI_PATH=/usr/local/bin /usr/local/bin/cni-bridge",
            json.dumps(plugin),
        )
        self.path(f"/var/lib/cni/results/wdrip-{name}-eth0").write_text(result)
        made = json.loads(result)
        ip = made["ips"][0]["address"].partition("/")[0]
        return Endpoint(self.path(f"/run/{name}"), ip, made["interfaces"][1]["name"])


@contextmanager
def _booted(name: str, ip: str, programs: Path, folder: Path) -> Iterator[Node]:
    namespaces = ["unshare", "--mount", "--net", "--pid", "--fork"]
    command = [*namespaces, "/bin/bash", "-c", _BOOT, "boot", rootfs(), programs]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=_PATH) as first:
        node = Node(name, ip, int(first.stdout.readline()), folder)
        node.path("/etc/kubernetes/kubelet.conf").write_text(json.dumps(_KUBECONFIG))
        try:
            yield node
        finally:
            node.stop()


class Lab:
    """`node` is under test, and has two pods. `peer` has one, and its service has stopped after its work."""

    def __init__(self, api: ApiServer, node: Node, peer: Node, *, fast: bool) -> None:
        self.api, self.node, self.peer = api, node, peer
        for each in (node, peer):
            # As on a machine with Docker or a firewall. Strict rp_filter is the default of several images.
            each.run(
                f"ip address add {each.ip}/24 dev eth0 && ip link set eth0 up && iptables -P FORWARD DROP && "
                "sysctl -q net.ipv4.conf.all.rp_filter=1 net.ipv4.ip_forward=1"
            )
            each.start(fast=fast)
        for each in (node, peer):
            wait_for(each.path(CONFIGURATION).exists, log=each.log)
            wait_for(lambda each=each: each.run("iptables-save").count("wdrip-pod-network"), 3, log=each.log)
        self.pod, self.neighbour, self.remote = node.add_pod("a"), node.add_pod("b"), peer.add_pod("c")
        node.run(f"iptables -t nat -A PREROUTING -d {SERVICE_IP} -j DNAT --to {self.neighbour.ip}")
        wait_for(self.broken_paths, set(), log=node.log)
        wait_for(node.path(CACHE).exists)
        wait_for(lambda: api.watches >= 2)
        peer.stop()
        self.intact = node.describe()

    def broken_paths(self) -> set[str]:
        paths = {
            "to a remote pod": self.pod.reaches(self.remote),
            "from a remote pod": self.remote.reaches(self.pod),
            "through a Service": self.pod.reaches(self.neighbour, at=SERVICE_IP),
            "out of the pod range": self.pod.reaches(self.peer.host, seen_as=self.node.ip),
            "from the node": self.node.host.reaches(self.remote, seen_as="172.16.0.1"),
        }
        return {name for name, works in paths.items() if not works}

    def await_repair(self) -> None:
        wait_for(self.node.describe, self.intact, log=self.node.log)
        wait_for(self.broken_paths, set(), log=self.node.log)


@contextmanager
def running_lab(programs: Path, folder: Path, *, fast: bool = True) -> Iterator[Lab]:
    """programs: has kubectl and the CNI plugins."""
    api = ApiServer()
    with ExitStack() as stack:
        nodes = []
        for number, name in enumerate(("node", "peer")):
            node = stack.enter_context(_booted(name, f"192.168.0.{number + 1}", programs, folder))
            api.put(name, node.ip, f"172.16.{number}.0/24")
            stack.enter_context(api.serving(_socket_in(node.host.namespace, socket.SOCK_STREAM)))
            nodes.append(node)
        cable = f"link add eth0 netns {nodes[0].pid} type veth peer name eth0 netns {nodes[1].pid}"
        subprocess.run(["nsenter", f"--net={nodes[0].host.namespace}", "ip", *cable.split()], check=True)
        yield Lab(api, *nodes, fast=fast)


def extract_programs(folder: Path) -> None:
    """Put kubectl and the CNI plugins into the folder."""
    # `bridge` is also a command of iproute2.
    wanted = {"kubectl": "kubectl", "bridge": "cni-bridge", "host-local": "host-local"}
    with tarfile.open(build_package(default_cache(), OLDEST_VERSION, print).archive) as archive:
        while wanted:
            member = archive.next()
            if name := wanted.pop(member.name.rpartition("/")[2], None):
                (folder / name).write_bytes(archive.extractfile(member).read())
                (folder / name).chmod(0o755)
