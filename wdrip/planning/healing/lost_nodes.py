"""Telling Nodes that have disappeared together, as after a restore of etcd, from those that a user deleted.

The loss of such a Node is no request for a replacement, and the machine's volumes may be lost with it.
"""

from collections.abc import Sequence

from wdrip.models.observation.cluster import MachineState, NodeState
from wdrip.models.reconcile.machine import KnownMachine
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.facts import symptoms
from wdrip.planning.facts.circuit_breakers import is_tripped
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.remediation import CONFIRM_AFTER
from wdrip.planning.facts.topology import instance_of
from wdrip.planning.healing.breakers import list_pools_without_nodes

_MASTERS = ""
"""A master's `node_pool`."""


def record_lost_nodes(plane: ControlPlane) -> Memory:
    """Return the memory with the machines that lost their Nodes together. Call it after `refresh_memory`."""
    machines = plane.observation.machines
    missing = [machine for machine in machines if _lacks_node(plane, machine)]
    groups = _find_affected_groups(plane, missing) if missing else set()
    if missing and _has_registered_again(plane):
        # No pass has seen how many Nodes were missing at once, so any group may be affected.
        groups = {_MASTERS, *plane.machines_by_pool}
    lost = {
        machine.instance_id
        for machine in missing
        if machine.node_pool in groups
        # A user has probably deleted the Node of a broken machine, but that guess must not hide any data.
        and (plane.may_have_data(machine) or not plane.was_broken_before_node_loss(machine.instance_id))
    }

    def update(machine: MachineState) -> KnownMachine:
        known, node = plane.memory.machine(machine.instance_id), plane.nodes.get(machine.node_name)
        return known.model_copy(
            update={
                "lost_node": known.lost_node or machine.instance_id in lost,
                "registered": (node.created if node else None) if plane.nodes_readable else known.registered,
                "empty": known.empty if node is None else _is_empty(plane, machine, node),
            }
        )

    return plane.memory.with_machines({machine.instance_id: update(machine) for machine in machines})


def _has_registered_again(plane: ControlPlane) -> bool:
    """True if a Node has disappeared and returned since the Nodes were last read."""
    return any(
        node.created != before
        for machine in plane.observation.machines
        if (node := plane.nodes.get(machine.node_name)) and node.created
        if (before := plane.memory.machine(machine.instance_id).registered)
    )


def _is_empty(plane: ControlPlane, machine: MachineState, node: NodeState) -> bool:
    """A NotReady Node gets no new volumes, so it cannot be lost with any."""
    was_read = machine.node_name in plane.observation.node_data
    return was_read and not node.is_ready and not plane.may_have_data(machine)


def _lacks_node(plane: ControlPlane, machine: MachineState) -> bool:
    is_absent = plane.nodes_readable and machine.node_name not in plane.nodes
    return is_absent and plane.memory.machine(machine.instance_id).joined


def _find_vanished(plane: ControlPlane) -> dict[str, str]:
    """Return the pool of each machine that has just disappeared together with its Node, by instance id.

    ECS may have omitted such a machine by mistake, so its Node counts as missing too.
    """
    with_node = set(map(instance_of, plane.nodes))
    return {
        id_: known.node_pool
        for id_, known in plane.memory.machines.items()
        if plane.since(symptoms.GONE, id_) == plane.at and id_ not in with_node and not known.lost_node
    }


def _find_affected_groups(plane: ControlPlane, without_node: Sequence[MachineState]) -> set[str]:
    """Return the pools, and `_MASTERS`, that lack so many Nodes that a user is unlikely to be the cause."""
    vanished, held = _find_vanished(plane), set(plane.memory.held)
    missing = {*vanished, *(machine.instance_id for machine in without_node)}
    # A held machine that lost its Node long ago says nothing about this loss.
    missing -= plane.memory.select(lambda known: known.held and known.lost_node)
    # Unlike in a circuit breaker, stopped machines and those in a disrupted zone count too.
    members = {pool: {one.instance_id for one in group} for pool, group in plane.machines_by_pool.items()}
    members[_MASTERS] = {master.id for master in plane.masters}
    for id_, pool in vanished.items():
        members.setdefault(pool, set()).add(id_)
    everyone = {id_ for ids in members.values() for id_ in ids}

    def are_many(lost: set[str], ids: set[str]) -> bool:
        # Users may delete the Nodes of any number of held machines.
        return bool((lost & ids) - held) and is_tripped(len(lost & ids), len(ids))

    def lacks_many(ids: set[str]) -> bool:
        return are_many(missing, ids) or are_many(missing, ids - held)

    # A single master or worker node is never "many", but it is part of a loss that affects both kinds. Only
    # the Nodes that have not been taken as deleted yet count here.
    new = {id_ for id_ in missing if not plane.has_symptom_for(symptoms.NODE_MISSING, id_, CONFIRM_AFTER)}
    if are_many(new, everyone):
        return set(members)
    groups = {group for group, ids in members.items() if lacks_many(ids)}
    if lacks_many(everyone - members[_MASTERS]):
        groups |= members.keys() - {_MASTERS}
    if plane.has_lost_master_nodes:
        groups.add(_MASTERS)
    return groups.union(list_pools_without_nodes(plane))
