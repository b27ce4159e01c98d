"""Where a pod may go beside others, as the scheduler decides."""

from typing import Any

import pytest

from tests.wdrip.planning.pods_and_nodes import node, pod
from wdrip.models.observation.workload import (
    HOSTNAME,
    ZONE,
    NodeCapacity,
    PodRule,
    PodState,
    Requirement,
    Selector,
)
from wdrip.planning.workloads.layout import Layout, SimulatedNode

WEB = Selector(requirements=(Requirement(key="app", operator="In", values=("web",)),))


def rule(kind: Any, topology: str = ZONE, **more: Any) -> PodRule:
    return PodRule(kind=kind, topology=topology, pods=WEB, namespaces=("default",), **more)


def web(name: str, on: str = "", **more: Any) -> PodState:
    return pod(name, cpu=100, node=on, labels={"app": "web"}, **more)


def node_in_zone(name: str, zone: str) -> NodeCapacity:
    return node(name, labels={HOSTNAME: name, ZONE: zone} if zone else {HOSTNAME: name})


def allowed_nodes(wanted: PodState, *there: PodState) -> list[str]:
    """The Nodes to which the pod may go: two in zone k, one in h, one without a zone."""
    nodes = [node_in_zone("k1", "k"), node_in_zone("k2", "k"), node_in_zone("h1", "h"), node_in_zone("x", "")]
    layout = Layout(SimulatedNode.of(node, [one for one in there if one.node == node.name]) for node in nodes)
    return [node.node.name for node in layout.nodes if not layout.why_not(wanted, node)]


@pytest.mark.parametrize(
    ("wanted", "there", "nodes"),
    [
        (web("p"), (), ["k1", "k2", "h1", "x"]),
        (web("p", rules=(rule("together"),)), (), ["k1", "k2", "h1"]),
        (web("p", rules=(rule("together"),)), (web("a", "h1"),), ["h1"]),
        (pod("db", cpu=100, rules=(rule("together"),)), (), []),
        (web("p", rules=(rule("apart"),)), (web("a", "k1"),), ["h1", "x"]),
        (web("p", rules=(rule("apart", HOSTNAME),)), (web("a", "k1"),), ["k2", "h1", "x"]),
        (web("p"), (web("a", "k1", rules=(rule("apart"),)),), ["h1", "x"]),
        (web("p", rules=(rule("spread"),)), (web("a", "k1"),), ["h1"]),
        (web("p", rules=(rule("spread"),)), (web("a", "k1", deleting=True),), ["k1", "k2", "h1"]),
        (web("p", rules=(rule("spread", max_skew=2),)), (web("a", "k1"),), ["k1", "k2", "h1"]),
        (web("p", rules=(rule("spread", min_domains=3),)), (web("a", "k1"), web("b", "h1")), []),
        (web("p", rules=(rule("spread"),), node_selector={ZONE: "k"}), (web("a", "k1"),), ["k1", "k2"]),
        (web("p", host_ports=("80/TCP",)), (web("a", "k1", host_ports=("80/TCP",)),), ["k2", "h1", "x"]),
    ],
)
def test_inter_pod_rules_restrict_the_nodes(
    wanted: PodState, there: tuple[PodState, ...], nodes: list[str]
) -> None:
    assert allowed_nodes(wanted, *there) == nodes


def test_placed_pod_affects_the_next_one() -> None:
    layout = Layout([SimulatedNode.of(node_in_zone("k1", "k")), SimulatedNode.of(node_in_zone("h1", "h"))])
    pods = [web(f"p{number}", rules=(rule("apart"),)) for number in range(3)]
    places = [layout.place(pod) for pod in pods]
    assert [place and place.node.name for place in places] == ["k1", "h1", None]
