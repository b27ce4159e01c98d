"""Which machines of a pool are reported as held, and what the messages say."""

from collections.abc import Iterable, Sequence

from wdrip.models.api.conditions import Reason
from wdrip.models.cluster.digests import pool_digest
from wdrip.models.observation.cluster import MachineState, NodePoolState
from wdrip.models.reconcile.decision import Wait
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.system_events import find_due
from wdrip.planning.gates.crds import describe_crd_problem
from wdrip.planning.pools.machines import (
    classify_machines,
)
from wdrip.planning.pools.outdated import find_rollout
from wdrip.planning.workloads.consent import describe_hold

_ENLARGE_IN_PLACE = "to enlarge a disk in place, see docs/reference/machines/disks.md"
_REGISTER_AGAIN = "to get its Node back, restart its kubelet"


def explain_hold(plane: ControlPlane, machine: MachineState) -> str:
    """Return why the machine is held, and what a user can do about it."""
    data, node = plane.node_data(machine), plane.nodes.get(machine.node_name)
    if data.volumes and not machine.subscribed_until:
        if node is None and machine.status == "Running":
            return describe_hold(plane.config.clusterid, machine, data, node, _REGISTER_AGAIN)
        if _may_want_larger_disk(plane, machine):
            return describe_hold(plane.config.clusterid, machine, data, node, _ENLARGE_IN_PLACE)
    return plane.why_held(machine)


def _may_want_larger_disk(plane: ControlPlane, machine: MachineState) -> bool:
    """True if a working machine is outdated by an edit of its pool, and the pool has a mounted data disk.

    Its tag has only a digest of the earlier spec, which does not show the field that was edited.
    """
    if plane.is_held(machine.instance_id):
        return False
    return any(
        pool.name == machine.node_pool
        and any(disk.mount_path for disk in pool.spec.infra.data_disks)
        and not machine.spec.endswith(f".{pool_digest(pool.spec)}")
        for pool in plane.observation.node_pools or ()
    )


def list_held(plane: ControlPlane, pool: NodePoolState) -> list[Wait]:
    """Return a notice for each machine that is surplus, broken, outdated or due for ECS maintenance, but is
    held: its local volumes or its subscription prevent its deletion."""
    has_subscriptions = any(machine.subscribed_until for machine in plane.machines_by_pool.get(pool.name, ()))
    if describe_crd_problem(plane, pool) or not (plane.observation.node_data or has_subscriptions):
        return []
    machines = classify_machines(plane, pool.name)
    ready = {machine.instance_id for machine in machines.ready}
    events = find_due(plane.memory, ready, plane.config.maintenance_windows, plane.at)
    unwanted = {*plane.memory.held, *(event.instance_id for event in events)}
    surplus = _list_held_surplus(plane, pool, machines.active)
    unwanted |= {one.instance_id for one in (*surplus, *machines.failed, *find_rollout(plane, pool).held)}
    held = (
        machine for machine in machines.all if machine.instance_id in unwanted and plane.why_held(machine)
    )
    return [report_held(plane, machine) for machine in held]


def _list_held_surplus(
    plane: ControlPlane, pool: NodePoolState, active: Sequence[MachineState]
) -> list[MachineState]:
    """Return the machines with local data that remain too many after a requested scale-down or deletion."""
    requested = plane.memory.pool(pool.name).ordered_removals
    count = len(active) if pool.deleting else requested or 0
    held = [machine for machine in active if plane.why_data_held(machine)] if count else []
    return sort_held(held)[: max(0, count - (len(active) - len(held)))]


def report_held(plane: ControlPlane, machine: MachineState) -> Wait:
    """Return the notice that says why the machine is held, and how to release it."""
    message = explain_hold(plane, machine)
    return Wait(message=message, reason_code=Reason.MACHINE_HELD, subject=machine.instance_id)


def sort_held(machines: Iterable[MachineState]) -> list[MachineState]:
    """Sort held machines so that every pass reports the same ones as surplus: the newest."""
    return sorted(machines, key=lambda machine: (machine.created, machine.instance_id), reverse=True)
