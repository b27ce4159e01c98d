"""Which broken machines are held for their data or subscription, and whose volumes may be lost."""

from wdrip.models.observation.cluster import MachineState
from wdrip.models.observation.workload import LOST_VOLUMES
from wdrip.models.reconcile.machine import KnownMachine
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.facts import leases
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.healing.workers import list_due_holds


def record_held(plane: ControlPlane) -> Memory:
    """Return the memory with the holds. A machine stays held until it is healthy or gone."""
    memory, machines = plane.memory, plane.observation.machines
    may_be_held = plane.observation.node_data or any(machine.subscribed_until for machine in machines)
    are_marked = memory.select(lambda known: known.held or known.lost_volumes or known.unseen_since_recovery)
    if not plane.nodes_readable or not (may_be_held or are_marked):
        return memory
    due = list_due_holds(plane)
    existing = {one.instance_id: _update(plane, one, is_due=one.instance_id in due) for one in machines}
    # A machine that ECS omits keeps `lost_volumes`, because nothing else could renew its hold.
    absent = {
        id_: memory.machines[id_].model_copy(update={"held": None}) for id_ in are_marked - existing.keys()
    }
    return memory.with_machines(existing | absent)


def _update(plane: ControlPlane, machine: MachineState, *, is_due: bool) -> KnownMachine:
    known, data = plane.memory.machine(machine.instance_id), plane.node_data(machine)
    if _is_healthy(plane, machine, known):
        return known.model_copy(update={"held": None, "lost_volumes": False, "unseen_since_recovery": False})
    if data.volumes:
        # A machine whose volumes a recovery has restored may have newer ones too.
        lost_volumes = known.unseen_since_recovery
    else:
        # A Node that registers again does not bring its volumes back, and the deletion of the cluster's other
        # local volumes says nothing about this machine's.
        is_doubted = bool(machine.node_pool) and (known.lost_node or known.unseen_since_recovery)
        lost_volumes = known.lost_volumes or (is_doubted and data == LOST_VOLUMES)
    return known.model_copy(
        update={"held": known.held or (plane.at if is_due else None), "lost_volumes": lost_volumes}
    )


def _is_healthy(plane: ControlPlane, machine: MachineState, known: KnownMachine) -> bool:
    node = plane.nodes.get(machine.node_name)
    if machine.status != "Running" or node is None or not node.is_ready or node.crashing:
        return False
    # A restored Node's status is as old as the backup.
    is_restored = known.lost_volumes or known.unseen_since_recovery
    return not is_restored or leases.is_renewed(node, plane.memory.first_seen, plane.at)
