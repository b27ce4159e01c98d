"""The loads by which a shrinking pool chooses its machines, without reading all pods of a large cluster."""

from collections.abc import Collection, Mapping, Sequence

from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.clients.kubernetes.objects import pod_state
from wdrip.models.observation.cluster import MachineState, NodePoolState, NodeState
from wdrip.models.observation.workload import NodeLoad
from wdrip.planning.pools.drain import loads, node_load
from wdrip.planning.pools.scale import MAX_REMOVALS

EXAMINED = 2 * MAX_REMOVALS
"""Ordinary Nodes of a pool whose pods are read: more than a step removes, since some may have bare pods."""


def read_loads(
    api: ClusterApi,
    pools: Sequence[NodePoolState],
    machines: Sequence[MachineState],
    nodes: Sequence[NodeState],
    stuck: Collection[str],
) -> Mapping[str, NodeLoad]:
    """The load of each Node whose pool may have to shrink, by its name. Raises what the client raises.

    Nodes that are removed first (broken, cordoned) or perhaps not at all are always examined. Of the ordinary
    ones, those with the fewest pods are, and the worst is assumed of the others. If that leaves too few to
    remove without losing a pod, or there are too many to examine, all pods are read.

    stuck: instance ids of the machines whose removal has failed.
    """
    running = {machine.node_name for machine in machines}
    # A finalizer may hold a deleted machine's Node for ever.
    named = {node.name for node in nodes if node.deleted is None or node.name in running}
    # Their machines are looked up later, and may belong to any pool.
    unknown = sorted(named - running)
    ordinary = {each.name for each in nodes if each.is_ready and not each.unschedulable}
    ordinary &= {each.node_name for each in machines if each.is_confirmed and each.instance_id not in stuck}
    newest_first = sorted(machines, key=lambda each: each.created, reverse=True)
    shrinking, special = list[list[str]](), set[str]()
    for pool in pools:
        own = [each.node_name for each in newest_first if each.node_pool == pool.name] + unknown
        if pool.deleting or len(own) > pool.desired:
            shrinking.append([each for each in own if each in ordinary])
            special |= named.intersection(own) - ordinary
    if len(special) > EXAMINED:
        return loads(map(pod_state, api.list_pods()))
    counts = api.count_pods() if any(len(each) > EXAMINED for each in shrinking) else {}
    found = {each: _read_load(api, each) for each in special}
    for own in shrinking:
        own.sort(key=lambda node: counts.get(node, 0))
        lightest, others = own[:EXAMINED], own[EXAMINED:]
        found |= {each: _read_load(api, each) for each in lightest}
        if others and sum(not found[each].bare for each in lightest) < MAX_REMOVALS:
            return loads(map(pod_state, api.list_pods()))
        found |= {each: NodeLoad(pods=counts.get(each, 1), bare=counts.get(each, 1)) for each in others}
    return found


def _read_load(api: ClusterApi, node: str) -> NodeLoad:
    return node_load(map(pod_state, api.list_pods(node, cached=True)))
