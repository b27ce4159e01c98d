"""Which Nodes are orphans."""

import pytest

from wdrip.planning.facts.topology import is_orphaned

MACHINES = {"i-lives": "192.168.0.78", "i-starts": ""}


@pytest.mark.parametrize(
    ("node", "orphaned"),
    [
        ("192.168.0.77.i-gone", True),
        ("192.168.0.78.i-lives", False),
        # A Node of the address that the machine had before.
        ("192.168.0.70.i-lives", True),
        # Its machine has no address yet.
        ("192.168.0.79.i-starts", False),
        # Not of wdrip's making.
        ("virtual-kubelet", False),
        ("192.168.0.77", False),
        ("", False),
    ],
)
def test_node_is_orphaned_if_its_machine_is_gone(node: str, orphaned: bool) -> None:
    assert is_orphaned(node, MACHINES) is orphaned
