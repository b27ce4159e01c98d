"""The loads by which a shrinking pool chooses its machines, without reading all pods of a large cluster."""

from collections.abc import Mapping, Sequence

from wdrip.clients.cluster_objects import pod_state
from wdrip.clients.kubernetes import ClusterApi
from wdrip.models.observation import MachineState, NodePoolState
from wdrip.models.workload import NodeLoad
from wdrip.planning.pools.drain import loads, node_load
from wdrip.planning.pools.scale import MOST_REMOVALS

EXAMINED = 2 * MOST_REMOVALS
"""Nodes of a pool whose pods are read: more than a step removes, since some may have to stay."""


def read_loads(
    api: ClusterApi, pools: Sequence[NodePoolState], machines: Sequence[MachineState], nodes: frozenset[str]
) -> Mapping[str, NodeLoad]:
    """The load of each Node whose pool may have to shrink, by its name. Raises what the client raises.

    In a pool of more than EXAMINED, those with the fewest pods are examined, and the worst is assumed of the
    others. If that leaves too few to remove without losing a pod, all pods are read.

    nodes: the names of all.
    """
    # Their machines are looked up later, and may belong to any pool.
    unknown = sorted(nodes - {each.node_name for each in machines})
    newest_first = sorted(machines, key=lambda each: each.created, reverse=True)
    shrinking = []
    for pool in pools:
        own = [each.node_name for each in newest_first if each.node_pool == pool.name] + unknown
        if pool.deleting or len(own) > pool.desired:
            shrinking.append([each for each in own if each in nodes])
    counts = api.count_pods() if any(len(each) > EXAMINED for each in shrinking) else {}
    found = dict[str, NodeLoad]()
    for own in shrinking:
        lightest = sorted(own, key=lambda node: counts.get(node, 0))[:EXAMINED]
        found |= {each: node_load(map(pod_state, api.list_pods(each))) for each in set(lightest) - set(found)}
        if len(own) > EXAMINED and sum(not found[each].bare for each in lightest) < MOST_REMOVALS:
            return loads(map(pod_state, api.list_pods()))
    return {node: NodeLoad(pods=count, bare=count) for node, count in counts.items()} | found
