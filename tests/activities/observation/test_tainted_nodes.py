"""Finding the Nodes under pressure costs an idle cluster no request."""

from unittest.mock import Mock
from uuid import uuid4

import pytest

from activities.observation.tainted_nodes import with_tainted_nodes
from wdrip.clients.kubernetes.objects.nodes import node_state


def make_nodes(count):
    return {f"n{n}": {"metadata": {"name": f"n{n}", "uid": str(uuid4())}, "spec": {}} for n in range(count)}


def taint(node, time, pressure="False"):
    node["metadata"]["managedFields"] = [{"time": time, "fieldsV1": {"f:spec": {"f:taints": {}}}}]
    node["status"] = {"conditions": [{"type": "DiskPressure", "status": pressure}]}


def read(nodes):
    """Return the number of requests, and the impaired Nodes."""
    api = Mock(**{"node_object.side_effect": nodes.get, "list_nodes.side_effect": nodes.values})
    found = with_tainted_nodes(api, [{"metadata": node["metadata"]} for node in nodes.values()])
    return len(api.mock_calls), [node.name for node in map(node_state, found) if node.impairment]


def test_nodes_without_taints_are_not_read():
    assert read(make_nodes(50)) == (0, [])


@pytest.mark.parametrize(("count", "requests"), [(3, 3), (50, 1)])
def test_tainted_nodes_are_read_again_only_if_their_taints_change_or_they_are_impaired(count, requests):
    nodes = make_nodes(count)
    for node in nodes.values():
        taint(node, "first")
    assert [read(nodes), read(nodes)] == [(requests, []), (0, [])]

    taint(nodes["n1"], "second", pressure="True")
    assert [read(nodes), read(nodes)] == [(1, ["n1"])] * 2

    taint(nodes["n1"], "third")
    assert [read(nodes), read(nodes)] == [(1, []), (0, [])]
