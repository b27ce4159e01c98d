"""An operation that only tests use: the product waits for Nodes through the API server."""

from pathlib import Path

from wdrip.nodes.launcher import EXIT_CODES, NodeOperation, render_standalone


def wait_node_ready(node_name: str, deadline_seconds: int) -> NodeOperation:
    """Wait until the Node is Ready; on NOT_IN_TIME the output has its conditions and the kubelet's log."""
    body = Path(__file__).with_name("wait-node-ready.sh").read_text(encoding="utf-8")
    settings = f"WDRIP_NODE_NAME={node_name}\nWDRIP_DEADLINE={deadline_seconds}\n{EXIT_CODES}"
    return NodeOperation(
        "wait-node-ready", render_standalone("common") + settings + body, caches_success=False
    )
