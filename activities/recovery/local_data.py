"""Reads the local data of the machines that a recovery replaces, while the old cluster still knows it."""

from collections.abc import Sequence

from activities.machine.local_data import read_cluster_data, read_consent, recall_memory
from activities.support.clients import Clients
from wdrip.errors import WdripError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import MachineState
from wdrip.models.reconcile.local_data import NodeData
from wdrip.models.recovery.plan import RecoveryPlan
from wdrip.planning.facts.local_data import recall_unreadable
from wdrip.planning.recovery.local_data import shows_all_data, was_unreadable, without_volumes
from wdrip.planning.workloads.consent import may_destroy


def read_protected_data(
    clients: Clients,
    record: ClusterRecord,
    plan: RecoveryPlan,
    machines: Sequence[MachineState],
    *,
    live: bool,
    memory_version: int,
) -> dict[str, NodeData]:
    """Return the data of the machines that must not be destroyed, by instance id.

    live: ask the old API server. Without it, or if it does not respond, what was last seen counts.
    In an outage that rules no data out, so only a recovery to the newest state deletes such a machine.
    memory_version: see `read_cluster_data`.
    """
    nodes = [machine.node_name for machine in machines]
    try:
        memory = recall_memory(clients, record.key, nodes, memory_version)
    except WdripError as error:
        # Nothing else knows where a pod that is gone has left data.
        unknown = NodeData(unknown=str(error))
        return {one.instance_id: unknown for one in machines if not may_destroy(one, unknown, None)}
    if live and nodes:
        found = read_cluster_data(clients, record, nodes, memory_version)
    elif was_unreadable(plan):
        found = {node: recall_unreadable(memory, node) for node in nodes}
    else:
        found = {node: memory.recall_data(node) for node in nodes}
    remaining = []
    for machine in machines:
        data = without_volumes(found[machine.node_name], plan.consented_volumes.get(machine.instance_id, ()))
        has_never_joined = machine.instance_id in memory.select(lambda known: not known.joined)
        # The check before the deletion reads the recovered cluster, and holds the machine if that fails.
        if has_never_joined or shows_all_data(plan, machine.created):
            data = data.model_copy(update={"unknown": ""})
        if not may_destroy(machine, data, None):
            remaining.append((machine, data))
    by_name, pools = read_consent(clients, record) if live and remaining else ({}, {})
    return {
        machine.instance_id: data
        for machine, data in remaining
        if not may_destroy(machine, data, by_name.get(machine.node_name), pools.get(machine.node_pool))
    }
