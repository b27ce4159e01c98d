"""The probe fails if the pod network's port is blocked, and not because of policies or a peer's outage."""

import pytest

from tests.wdrip.nodes.pod_network.lab import extract_programs, running_lab
from wdrip.nodes.network_probe import parse_blocked, probe_pod_network

pytestmark = pytest.mark.machines

VXLAN = "-p udp --dport 4789 -j"


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    programs = tmp_path_factory.mktemp("programs")
    extract_programs(programs)
    with running_lab(programs, tmp_path_factory.mktemp("lab")) as running:
        running.node.stop()
        yield running


@pytest.fixture(autouse=True)
def restored_rules(lab):
    saved = {node: node.run("iptables-save") for node in (lab.node, lab.peer)}
    yield
    for node, rules in saved.items():
        node.run("iptables-restore", rules)


def probe(lab, address=""):
    script = probe_pod_network([address or lab.peer.ip])
    return parse_blocked(lab.node.run(script.replace("TRIES=5", "TRIES=1")))


@pytest.mark.parametrize(("side", "action"), [("peer", "DROP"), ("peer", "REJECT"), ("node", "DROP")])
def test_a_port_that_is_blocked_in_either_direction_is_found(lab, side, action):
    assert probe(lab) == ()
    getattr(lab, side).run(f"iptables -I INPUT {VXLAN} {action}")
    assert not lab.pod.reaches(lab.remote)
    assert probe(lab) == (lab.peer.ip,)


def test_policies_that_isolate_every_pod_do_not_fail_it(lab):
    pods = ",".join(pod.ip for pod in (lab.pod, lab.neighbour, lab.remote))
    for node in (lab.node, lab.peer):
        for chain in ("INPUT", "FORWARD", "OUTPUT"):
            node.run(f"iptables -I {chain} -s {pods} -j DROP && iptables -I {chain} -d {pods} -j DROP")
    assert not lab.pod.reaches(lab.remote)
    assert probe(lab) == ()


def test_a_peer_that_is_down_proves_nothing(lab):
    lab.peer.run("iptables -I INPUT -j DROP")
    assert probe(lab) is None


def test_a_peer_that_goes_down_during_the_probe_proves_nothing(lab):
    once = "-p tcp -i eth0 -m limit --limit 1/hour --limit-burst 1"
    lab.peer.run(f"iptables -I INPUT -j DROP && iptables -I INPUT {once} -j ACCEPT")
    assert probe(lab) is None


def test_a_peer_without_a_route_proves_nothing(lab):
    lab.peer.run("ip address add 192.168.0.3/24 dev eth0")
    assert probe(lab, "192.168.0.3") is None


def test_a_peer_whose_address_an_old_node_also_has_proves_nothing(lab):
    route = f"10.99.0.0/25 via {lab.peer.ip} dev wdrip0 onlink"
    lab.peer.run("ip route add blackhole 10.99.0.0/25")
    lab.node.run(f"ip route add {route}")
    try:
        assert probe(lab) is None
    finally:
        lab.node.run(f"ip route delete {route}")
