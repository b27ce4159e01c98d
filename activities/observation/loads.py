"""Reading the loads by which a shrinking pool chooses machines, without listing all of a cluster's pods."""

from collections.abc import Collection, Mapping, Sequence

from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.clients.kubernetes.objects.pods import pod_state
from wdrip.models.observation.cluster import MachineState, NodePoolState, NodeState
from wdrip.models.observation.workload import NodeLoad
from wdrip.planning.pools.drain import loads_by_node, node_load
from wdrip.planning.pools.shrink import MAX_REMOVALS

MAX_EXAMINED = 2 * MAX_REMOVALS
"""Ordinary Nodes per pool whose pods are read: more than a step removes, because some may have bare pods."""


def read_loads(
    api: ClusterApi,
    pools: Sequence[NodePoolState],
    machines: Sequence[MachineState],
    nodes: Sequence[NodeState],
    failed_removals: Collection[str],
) -> Mapping[str, NodeLoad]:
    """Return the load of each Node whose pool may have to shrink, by name. Raises the client's errors.

    Special Nodes (unhealthy, cordoned, or with an instance id in `failed_removals`) are always examined. Of
    the ordinary ones, those with the fewest pods are, and the worst is assumed of the others. All pods are
    listed only if too few Nodes can then be removed without losing a pod, or too many are special.
    """
    with_machine = {machine.node_name for machine in machines}
    # A finalizer may block the deletion of a deleted machine's Node forever.
    relevant = {node.name for node in nodes if node.deleted is None or node.name in with_machine}
    # The machines of these Nodes are looked up later, and may belong to any pool.
    unknown = sorted(relevant - with_machine)
    ordinary = {node.name for node in nodes if node.is_ready and not node.unschedulable}
    ordinary &= {
        machine.node_name
        for machine in machines
        if machine.is_confirmed and machine.instance_id not in failed_removals
    }
    newest_first = sorted(machines, key=lambda machine: machine.created, reverse=True)
    shrinking, special = list[list[str]](), set[str]()
    for pool in pools:
        own = [machine.node_name for machine in newest_first if machine.node_pool == pool.name] + unknown
        if pool.deleting or len(own) > pool.desired:
            shrinking.append([name for name in own if name in ordinary])
            special |= relevant.intersection(own) - ordinary
    if len(special) > MAX_EXAMINED:
        return loads_by_node(map(pod_state, api.list_pods()))
    counts = api.count_pods() if any(len(own) > MAX_EXAMINED for own in shrinking) else {}
    loads = {name: _read_load(api, name) for name in special}
    for own in shrinking:
        own.sort(key=lambda name: counts.get(name, 0))
        lightest, others = own[:MAX_EXAMINED], own[MAX_EXAMINED:]
        loads |= {name: _read_load(api, name) for name in lightest}
        if others and sum(not loads[name].bare for name in lightest) < MAX_REMOVALS:
            return loads_by_node(map(pod_state, api.list_pods()))
        loads |= {name: NodeLoad(pods=counts.get(name, 1), bare=counts.get(name, 1)) for name in others}
    return loads


def _read_load(api: ClusterApi, node: str) -> NodeLoad:
    return node_load(map(pod_state, api.list_pods(node, cached=True)))
