"""Reporting the worker nodes that wdrip would remove, and that stay because of their local volumes."""

from wdrip.models.api.conditions import Reason
from wdrip.models.observation.cluster import MachineState, NodePoolState
from wdrip.models.reconcile.decision import Wait
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.system_events import find_due
from wdrip.planning.pools.machines import classify_machines
from wdrip.planning.pools.outdated import find_rollout


def list_held(plane: ControlPlane, pool: NodePoolState) -> list[Wait]:
    """Return a notice for each held machine that is broken, outdated or due for the cloud's maintenance."""
    if pool.deleting or not plane.observation.node_data:
        return []
    machines = classify_machines(plane, pool.name)
    ready = {machine.instance_id for machine in machines.ready}
    events = find_due(plane.memory, ready, plane.config.maintenance_windows, plane.at)
    due = {*plane.memory.held, *(event.instance_id for event in events)}
    due |= {machine.instance_id for machine in (*machines.failed, *find_rollout(plane, pool).held)}
    return [report_held(plane, one) for one in machines.all if one.instance_id in due and plane.why_held(one)]


def report_held(plane: ControlPlane, machine: MachineState) -> Wait:
    """Return the notice that names the machine's data, and the command that gives consent."""
    return Wait(message=plane.why_held(machine), reason_code=Reason.MACHINE_HELD, subject=machine.instance_id)
