"""Reading the Ready Nodes that may reject pods, without reading every Node in every pass.

A Node's summary has neither conditions nor taints. But Kubernetes taints a Node under pressure, and the
summary's managedFields show whether it has taints, and when they last changed.
"""

from collections.abc import Sequence

from wdrip.clients.kubernetes.api import MAX_SINGLE_NODE_READS, ClusterApi
from wdrip.clients.kubernetes.objects.nodes import find_impairments, is_summary, taint_signature
from wdrip.clients.kubernetes.transport import Json

MAX_REMEMBERED = 100_000
"""The limit for all clusters of a Temporal worker together. Beyond it, the tainted Nodes are read again."""

_harmless: dict[str | None, object] = {}
"""The `taint_signature` of each Node that had only ordinary taints, such as its pool's, by the Node's uid."""


def with_tainted_nodes(api: ClusterApi, nodes: Sequence[Json]) -> Sequence[Json]:
    """Replace the summary of each tainted Node by the whole Node, unless the taints are known as harmless."""
    names = [node["metadata"]["name"] for node in nodes if _may_be_impaired(node)]
    if len(names) > MAX_SINGLE_NODE_READS:
        whole: dict[str, Json | None] = {node["metadata"]["name"]: node for node in api.list_nodes()}
    else:
        whole = {name: api.node_object(name) for name in names}
    nodes = [whole.get(node["metadata"]["name"]) or node for node in nodes]
    if len(_harmless) > MAX_REMEMBERED:
        _harmless.clear()
    for node in nodes:
        if not is_summary(node) and (signature := taint_signature(node)):
            _harmless[node["metadata"].get("uid")] = None if find_impairments(node) else signature
    return nodes


def _may_be_impaired(node: Json) -> bool:
    signature = taint_signature(node) if is_summary(node) else ()
    return bool(signature) and signature != _harmless.get(node["metadata"].get("uid"))
