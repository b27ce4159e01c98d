"""The pod network service restores what it depends on, whatever the API server does, and nothing else."""

import json
import random
import re

import pytest

from tests.wdrip.nodes.pod_network.api_server import State
from tests.wdrip.nodes.pod_network.faults import FAULTS
from tests.wdrip.nodes.pod_network.lab import (
    CACHE,
    CONFIGURATION,
    Endpoint,
    Lab,
    extract_programs,
    running_lab,
    wait_for,
)

pytestmark = pytest.mark.machines
long = pytest.mark.long


@pytest.fixture(scope="module")
def programs(tmp_path_factory):
    folder = tmp_path_factory.mktemp("programs")
    extract_programs(folder)
    return folder


@pytest.fixture
def lab(programs, tmp_path):
    with running_lab(programs, tmp_path) as running:
        yield running


def break_together(lab: Lab, names) -> None:
    with lab.node.paused():
        # One fault can remove what another one changes.
        lab.node.run("\n".join([*(FAULTS[name].script(lab) for name in names), "true"]))


def record_commands(lab: Lab):
    """Return a function that lists the service's network commands from now on."""
    for program in ("ip", "bridge", "iptables"):
        shim = f'#!/bin/bash\necho "{program} $*" >>/commands\nexec /usr/sbin/{program} "$@"\n'
        lab.node.install(f"/usr/local/sbin/{program}", shim)
    lab.node.path("/commands").touch()
    return lambda: lab.node.path("/commands").read_text().splitlines()


def count_checks(commands) -> int:
    return sum(command.startswith("bridge fdb show") for command in commands())


def await_checks(commands, count: int) -> None:
    end = count_checks(commands) + count
    wait_for(lambda: count_checks(commands) >= end)


def test_only_the_node_itself_reaches_the_metadata_service_whatever_the_filter_accepts(lab):
    # An address for documentation stands in for the service. The nodes' only cable is between them.
    address = "192.0.2.200"
    lab.peer.run(f"ip address add {address}/32 dev lo")
    lab.node.run(f"ip route add {address} via {lab.peer.ip}")
    # This is how kube-router accepts what a NetworkPolicy allows, and how kube-proxy forwards to an endpoint.
    lab.node.run("iptables -I FORWARD -j ACCEPT")
    lab.node.run(f"iptables -t nat -A PREROUTING -d 172.19.0.11 -j DNAT --to {address}")
    service = Endpoint(lab.peer.host.namespace, address)

    def pod_reaches() -> list[bool]:
        return [lab.pod.reaches(service, at=at, seen_as=lab.node.ip) for at in (address, "172.19.0.11")]

    assert pod_reaches() == [True, True]
    lab.node.start(metadata=address)
    wait_for(lambda: address in lab.node.run("iptables-save -t mangle"), log=lab.node.log)
    connect = f"nsenter --net=/run/a timeout 10 bash -c ': </dev/tcp/{address}/80' 2>&1 || true"
    assert "No route to host" in lab.node.run(connect)
    assert pod_reaches() == [False, False]
    assert lab.node.host.reaches(service)
    assert lab.broken_paths() == set()
    with lab.node.paused():
        lab.node.run("ip rule delete pref 10")
        assert pod_reaches() == [False, False]
    wait_for(lambda: lab.node.run("ip rule show").count(address), 1)


def test_everything_is_repaired_at_once_while_the_api_server_hangs(lab):
    lab.api.state = State.HUNG
    break_together(lab, FAULTS)
    lab.await_repair()
    # The service has replaced the device, so it has not yet had to correct one.
    break_together(lab, ["device's hardware address"])
    lab.await_repair()


@long
@pytest.mark.parametrize(
    ("state", "restarts"),
    [(State.QUIET, False), (State.BUSY, False), (State.DOWN, False), (State.DOWN, True), (State.HUNG, True)],
)
def test_each_fault_is_repaired_and_logged(lab, state, restarts):
    lab.api.state = state
    if restarts:
        lists = lab.api.lists
        lab.node.start()
        wait_for(lambda: lab.api.lists > lists)
    for name, fault in FAULTS.items():
        with lab.node.paused():
            start = len(lab.node.log())
            lab.node.run(fault.script(lab))
            assert lab.node.describe() != lab.intact, name
            assert not fault.stops_traffic or lab.broken_paths(), name
        lab.await_repair()
        wait_for(lambda text=fault.logged, start=start: text in lab.node.log()[start:], log=lab.node.log)


@long
def test_random_faults_are_repaired_together(programs, tmp_path):
    """With the interval that machines have."""
    chance = random.Random(1)
    with running_lab(programs, tmp_path, fast=False) as lab:
        for _ in range(8):
            lab.api.state = chance.choice(list(State))
            break_together(lab, chance.sample(list(FAULTS), 8))
            lab.await_repair()


@long
def test_pods_learn_the_new_hardware_address_of_their_gateway(lab):
    wait_for(lambda: "arp_notify was 0" in lab.node.log())
    for command in ("ip link set cni0 address 02:00:00:00:00:03", "ip link delete cni0"):
        lab.node.run(command)
        wait_for(lab.node.describe, lab.intact)
        address = lab.node.path("/sys/class/net/cni0/address").read_text().strip()
        # Without traffic, only an announcement changes the entry.
        wait_for(lambda new=address: new in lab.node.run("nsenter --net=/run/a ip neighbour show 172.16.0.1"))
        lab.await_repair()


@long
def test_an_intact_network_of_1000_nodes_is_only_read(lab):
    for number in range(998):
        high, low = divmod(number, 200)
        lab.api.nodes[f"n{number}"] = (
            f"10.0.{high}.{low + 1}",
            f"172.16.{2 + number // 4}.{number % 4 * 64}/26",
        )
    commands = record_commands(lab)
    lists = lab.api.lists
    lab.node.start()
    # Its first list, that of kubectl's watch, and the one that closes the gap between them.
    wait_for(lambda: lab.api.lists >= lists + 3)
    wait_for(lambda: lab.node.routes().count("onlink"), 999)
    await_checks(commands, 3)
    lab.api.state = State.BUSY
    lab.node.path("/commands").write_text("")
    log, first_process = lab.node.log(), int(lab.node.run("echo $$"))
    while count_checks(commands) < 5:
        assert lab.broken_paths() == set()
    processes = int(lab.node.run("echo $$")) - first_process
    assert processes <= 20 * count_checks(commands)
    assert [command for command in commands() if not re.search(" show| -C ", command)] == []
    assert lab.node.log() == log


@long
@pytest.mark.parametrize("state", [State.DOWN, State.HUNG, State.EMPTY, State.TRUNCATED])
def test_a_missing_answer_removes_no_peer(lab, state):
    """Not even if the cache lacks the peer."""
    lab.node.stop()
    lab.node.path(CACHE).write_text("node 192.168.0.1 172.16.0.0/24\npeer 192.168.0.2 172.1")
    lab.api.state, lists = state, lab.api.lists
    commands = record_commands(lab)
    lab.node.start()
    wait_for(lambda: lab.api.lists > lists)
    await_checks(commands, 3)
    assert lab.broken_paths() == set()
    lab.api.state = State.QUIET
    lab.await_repair()


@long
def test_nodes_come_and_go_while_events_never_stop(lab):
    lab.api.state, watches = State.BUSY, lab.api.watches
    lab.node.start()
    wait_for(lambda: lab.api.watches > watches)
    lab.api.nodes["missed"] = "192.168.0.3", "172.16.3.0/24"
    lab.api.put("joining", "192.168.0.4", "")
    lab.api.put("joining", "192.168.0.4", "172.16.4.0/24")
    lab.api.put("earlier-owner-of-the-address", lab.node.ip, "172.16.5.0/24")
    lab.api.put("earlier-owner-of-the-range", "192.168.0.6", "172.16.0.0/24")
    expected = ["172.16.1.0/24", "172.16.3.0/24", "172.16.4.0/24"]
    wait_for(lambda: re.findall(r"(\S+) via", lab.node.routes()), expected, log=lab.node.log)
    assert lab.broken_paths() == set()
    for name in list(lab.api.nodes)[2:]:
        lab.api.delete(name)
    lab.await_repair()
    assert "FAILED" not in lab.node.log()


@long
def test_a_node_that_is_registered_again_gives_new_pods_its_new_range(lab):
    lab.api.delete("node")
    lab.api.put("node", lab.node.ip, "172.16.7.0/24")
    wait_for(lambda: "172.16.7.0/24" in lab.node.path(CONFIGURATION).read_text(), log=lab.node.log)
    lab.peer.start()
    pod = lab.node.add_pod("new")
    assert pod.ip.startswith("172.16.7.")
    wait_for(lambda: pod.reaches(lab.remote) and pod.reaches(lab.peer.host, seen_as=lab.node.ip))


@long
def test_what_belongs_to_other_programs_is_left_alone(lab):
    network = json.loads(lab.node.path(CONFIGURATION).read_text())
    network["plugins"].append({"type": "mesh", "log": 'a "b" \\ [', "ports": [1, -2.5e3], "token": None})
    with lab.node.paused():
        lab.node.path(CONFIGURATION).write_text(json.dumps(network, indent=1, sort_keys=True))
    lab.node.run(
        "ip link add veth0123abcd type veth peer name other && ip route add 10.1.0.0/16 via 192.168.0.2 && "
        "iptables -I FORWARD -s 172.16.0.99 -j DROP"
    )
    lab.intact = lab.node.describe()
    break_together(lab, ["bridge deleted", "device deleted"])
    lab.await_repair()


@long
@pytest.mark.parametrize("program", ["iptables", "dd"])
def test_a_held_lock_or_a_stalled_disk_delays_no_other_repair(lab, program):
    lab.node.install(f"/usr/local/sbin/{program}", "#!/bin/bash\necho >>/waiting\nexec sleep infinity\n")
    break_together(lab, ["cache empty"])
    wait_for(lab.node.path("/waiting").exists)
    for _ in range(3):
        break_together(lab, ["device deleted"])
        wait_for(lab.broken_paths, set(), log=lab.node.log)
    assert lab.node.path("/waiting").read_text() == "\n"


@long
def test_a_full_disk_delays_no_repair(lab):
    lab.node.run("for full in /tmp /var/tmp /var/lib/wdrip; do mount -t tmpfs -o ro full $full; done")
    lab.api.put("new", "192.168.0.3", "172.16.3.0/24")
    break_together(lab, ["device deleted", "forwarding rules flushed"])
    wait_for(lab.broken_paths, set(), log=lab.node.log)
    wait_for(lambda: "172.16.3.0/24" in lab.node.routes())
