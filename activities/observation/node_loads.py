"""Counting the pods that a drain would evict, without listing all pods of a large cluster."""

from collections.abc import Collection, Mapping, Sequence

from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.clients.kubernetes.objects.pods import pod_state
from wdrip.models.observation.cluster import (
    MachineState,
    NodePoolState,
    NodeState,
)
from wdrip.models.observation.pools import NodeLoad
from wdrip.planning.pools.drain import loads_by_node, node_load
from wdrip.planning.pools.shrink import MAX_REMOVALS

MAX_EXAMINED = 2 * MAX_REMOVALS
"""How many healthy Nodes per pool have their pods read. The margin allows for Nodes with bare pods."""


def read_loads(
    api: ClusterApi,
    pools: Sequence[NodePoolState],
    machines: Sequence[MachineState],
    nodes: Sequence[NodeState],
    failed_removals: Collection[str],
) -> Mapping[str, NodeLoad]:
    """Count the pods that a drain would evict from each Node of a shrinking pool. Raises the client's errors.

    To avoid listing all pods, they are read only for the Nodes that are likely to be removed: the troubled
    ones (e.g. unhealthy, cordoned, or in `failed_removals`), and each pool's Nodes with the fewest pods.
    """
    ordinary_by_pool, troubled = _classify_shrinking_nodes(pools, machines, nodes, failed_removals)
    if len(troubled) > MAX_EXAMINED:
        return _read_all_loads(api)
    has_large_pool = any(len(pool_nodes) > MAX_EXAMINED for pool_nodes in ordinary_by_pool)
    counts = api.count_pods() if has_large_pool else {}
    loads = {name: _read_load(api, name) for name in troubled}
    for pool_nodes in ordinary_by_pool:
        pool_nodes.sort(key=lambda name: counts.get(name, 0))
        lightest, unread = pool_nodes[:MAX_EXAMINED], pool_nodes[MAX_EXAMINED:]
        loads |= {name: _read_load(api, name) for name in lightest}
        # A bare pod has no controller to recreate it, so its Node is a bad choice for a removal.
        good_choices = [name for name in lightest if not loads[name].bare]
        if unread and len(good_choices) < MAX_REMOVALS:
            return _read_all_loads(api)
        # Assume the worst about the unread Nodes: that all their pods are bare.
        loads |= {name: NodeLoad(pods=counts.get(name, 1), bare=counts.get(name, 1)) for name in unread}
    return loads


def _read_all_loads(api: ClusterApi) -> Mapping[str, NodeLoad]:
    return loads_by_node(map(pod_state, api.list_pods()))


def _classify_shrinking_nodes(
    pools: Sequence[NodePoolState],
    machines: Sequence[MachineState],
    nodes: Sequence[NodeState],
    failed_removals: Collection[str],
) -> tuple[list[list[str]], set[str]]:
    """Return the ordinary Nodes of each shrinking pool, newest first, and the troubled Nodes of these pools.

    A Node is troubled if it is NotReady or cordoned, or if its machine is unknown, lacks its tags, or has had
    a failed removal. The other Nodes are ordinary.
    """
    with_machine = {machine.node_name for machine in machines}
    # Ignore a terminating Node without a machine: a finalizer may block its deletion forever.
    existing = {node.name for node in nodes if node.deleted is None or node.name in with_machine}
    ordinary = _find_ordinary_nodes(machines, nodes, failed_removals)
    newest_first = sorted(machines, key=lambda machine: machine.created, reverse=True)
    without_machine = sorted(existing - with_machine)
    ordinary_by_pool: list[list[str]] = []
    troubled: set[str] = set()
    for pool in pools:
        pool_nodes = [machine.node_name for machine in newest_first if machine.node_pool == pool.name]
        # A Node whose machine is not known yet may belong to any pool, so it counts for each.
        pool_nodes += without_machine
        if pool.deleting or len(pool_nodes) > pool.desired:
            ordinary_by_pool.append([name for name in pool_nodes if name in ordinary])
            troubled |= existing.intersection(pool_nodes) - ordinary
    return ordinary_by_pool, troubled


def _find_ordinary_nodes(
    machines: Sequence[MachineState], nodes: Sequence[NodeState], failed_removals: Collection[str]
) -> set[str]:
    """Return the names of the Ready, schedulable Nodes whose machine has its tags and no failed removal."""
    schedulable = {node.name for node in nodes if node.is_ready and not node.unschedulable}
    return schedulable & {
        machine.node_name
        for machine in machines
        if machine.is_confirmed and machine.instance_id not in failed_removals
    }


def _read_load(api: ClusterApi, node: str) -> NodeLoad:
    return node_load(map(pod_state, api.list_pods(node, cached=True)))
