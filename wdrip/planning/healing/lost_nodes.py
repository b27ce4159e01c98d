"""Telling Nodes that have disappeared together, as after a restore of etcd, from those that a user deleted.

The loss of such a Node is no consent to delete local volumes, even after the circuit breaker has closed.
"""

from collections.abc import Sequence

from wdrip.models.observation.cluster import MachineState
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.facts import symptoms
from wdrip.planning.facts.circuit_breakers import is_tripped
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.remediation import CONFIRM_AFTER
from wdrip.planning.healing.workers import list_pools_without_nodes

_MASTERS = ""
"""A master's `node_pool`."""


def record_lost_nodes(plane: ControlPlane) -> Memory:
    """Return the memory with the machines that lost their Nodes together. Call it after `refresh_memory`."""
    memory, observation = plane.memory, plane.observation
    missing = [machine for machine in observation.machines if _lacks_node(plane, machine)]
    if not missing:
        return memory
    groups = _find_affected_groups(plane)
    lost = [
        machine.instance_id
        for machine in missing
        if machine.node_pool in groups
        # A user has probably deleted the Node of a broken machine, but that guess must not cost any data.
        and (plane.may_have_data(machine) or not plane.was_broken_before_node_loss(machine.instance_id))
    ]
    if groups or all(master.machine in missing for master in plane.masters):
        lost += [
            machine.instance_id for machine in observation.retired if machine.node_name not in plane.nodes
        ]
    return memory.model_copy(update={"lost_nodes": tuple(sorted({*memory.lost_nodes, *lost}))})


def _lacks_node(plane: ControlPlane, machine: MachineState) -> bool:
    is_absent = plane.nodes_readable and machine.node_name not in plane.nodes
    return is_absent and machine.instance_id in plane.memory.joined


def _have_just_lost_nodes(plane: ControlPlane, machines: Sequence[MachineState]) -> bool:
    """True if many of the machines lost their Nodes at once, so that none has been taken as deleted yet."""
    ids = [machine.instance_id for machine in machines if _lacks_node(plane, machine)]
    new = [id_ for id_ in ids if not plane.has_symptom_for(symptoms.NODE_MISSING, id_, CONFIRM_AFTER)]
    return any(id_ not in plane.memory.held for id_ in new) and is_tripped(len(new), len(machines))


def _find_affected_groups(plane: ControlPlane) -> set[str]:
    """Return the pools, and `_MASTERS`, that lack so many Nodes that a user is unlikely to be the cause."""

    def lacks_many(machines: Sequence[MachineState]) -> bool:
        # Unlike in a circuit breaker, stopped machines and those in a disrupted zone count too.
        ids = {machine.instance_id for machine in machines}
        missing = {machine.instance_id for machine in machines if _lacks_node(plane, machine)}
        held = ids.intersection(plane.memory.held)
        if not missing - held:
            # Users may delete the Nodes of any number of held machines.
            return False
        # A held machine that lost its Node long ago says nothing about this loss.
        recent = missing - held.intersection(plane.memory.lost_nodes)
        return is_tripped(len(missing - held), len(ids - held)) or is_tripped(len(recent), len(ids))

    pools, masters = plane.machines_by_pool, [master.machine for master in plane.masters]
    workers = [machine for machines in pools.values() for machine in machines]
    # A single master or worker node is never "many", but it is part of a loss that affects both kinds.
    if _have_just_lost_nodes(plane, [*masters, *workers]):
        return {_MASTERS, *pools}
    is_cluster_wide = lacks_many(workers)
    groups = {pool for pool, machines in pools.items() if is_cluster_wide or lacks_many(machines)}
    groups.update(list_pools_without_nodes(plane))
    if plane.has_lost_master_nodes or lacks_many(masters):
        groups.add(_MASTERS)
    return groups
