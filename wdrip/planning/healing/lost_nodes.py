"""Telling Nodes that have disappeared together, as after a restore of etcd, from those that a user deleted.

The loss of such a Node is no request for a replacement, and the machine's volumes may be lost with it.
"""

from collections.abc import Sequence
from datetime import datetime

from wdrip.models.observation.cluster import MachineState
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.facts import symptoms
from wdrip.planning.facts.circuit_breakers import is_tripped
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.remediation import CONFIRM_AFTER
from wdrip.planning.facts.topology import instance_of
from wdrip.planning.healing.workers import list_pools_without_nodes

_MASTERS = ""
"""A master's `node_pool`."""


def record_lost_nodes(plane: ControlPlane) -> Memory:
    """Return the memory with the machines that lost their Nodes together. Call it after `refresh_memory`."""
    observation = plane.observation
    memory = plane.memory.model_copy(
        update={"empty_machines": _list_empty(plane), "registrations": _list_registrations(plane)}
    )
    missing = [machine for machine in observation.machines if _lacks_node(plane, machine)]
    groups = _find_affected_groups(plane, missing) if missing else set()
    if _has_registered_again(plane):
        # No pass has seen how many Nodes were missing at once, so any group may be affected.
        groups = {_MASTERS, *plane.machines_by_pool}
    lost = [
        machine.instance_id
        for machine in missing
        if machine.node_pool in groups
        # A user has probably deleted the Node of a broken machine, but that guess must not hide any data.
        and (plane.may_have_data(machine) or not plane.was_broken_before_node_loss(machine.instance_id))
    ]
    return memory.model_copy(update={"lost_nodes": tuple(sorted({*memory.lost_nodes, *lost}))})


def _list_registrations(plane: ControlPlane) -> dict[str, datetime]:
    """Return `Memory.registrations`."""
    if not plane.nodes_readable:
        return plane.memory.registrations
    nodes = {one.instance_id: plane.nodes.get(one.node_name) for one in plane.observation.machines}
    return {id_: node.created for id_, node in nodes.items() if node and node.created}


def _has_registered_again(plane: ControlPlane) -> bool:
    """True if a Node has disappeared and returned since the Nodes were last read."""
    before = plane.memory.registrations
    return any(before.get(id_, created) != created for id_, created in _list_registrations(plane).items())


def _list_empty(plane: ControlPlane) -> tuple[str, ...]:
    """Return `Memory.empty_machines`. A NotReady Node gets no new volumes, so it cannot be lost with any."""
    before = set(plane.memory.empty_machines)

    def is_empty(machine: MachineState) -> bool:
        node = plane.nodes.get(machine.node_name)
        if node is None:
            return machine.instance_id in before
        was_read = machine.node_name in plane.observation.node_data
        return was_read and not node.is_ready and not plane.may_have_data(machine)

    return tuple(machine.instance_id for machine in plane.observation.machines if is_empty(machine))


def _lacks_node(plane: ControlPlane, machine: MachineState) -> bool:
    is_absent = plane.nodes_readable and machine.node_name not in plane.nodes
    return is_absent and machine.instance_id in plane.memory.joined


def _find_vanished(plane: ControlPlane) -> dict[str, str]:
    """Return the pool of each machine that has just disappeared together with its Node, by instance id.

    ECS may have omitted such a machine by mistake, so its Node counts as missing too.
    """
    with_node = set(map(instance_of, plane.nodes))
    return {
        id_: known.node_pool
        for id_, known in plane.memory.machines.items()
        if plane.since(symptoms.GONE, id_) == plane.at
        and id_ not in with_node
        and id_ not in plane.memory.lost_nodes
    }


def _find_affected_groups(plane: ControlPlane, without_node: Sequence[MachineState]) -> set[str]:
    """Return the pools, and `_MASTERS`, that lack so many Nodes that a user is unlikely to be the cause."""
    vanished, held = _find_vanished(plane), set(plane.memory.held)
    missing = {*vanished, *(machine.instance_id for machine in without_node)}
    # A held machine that lost its Node long ago says nothing about this loss.
    missing -= held.intersection(plane.memory.lost_nodes)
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
