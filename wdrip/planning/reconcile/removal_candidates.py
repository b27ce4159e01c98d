"""Which machines may be removed soon. Only their volumes and pods are read, so an idle cluster reads none."""

from collections.abc import Container, Sequence

from wdrip.models.change_state.change import StageKind
from wdrip.models.observation.cluster import MachineState, NodePoolState, Observed
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.system_events import find_near
from wdrip.planning.pools.autoscaler.plan import plan_autoscaling
from wdrip.planning.pools.autoscaler.scale_down import UNDER_USED_FOR
from wdrip.planning.pools.backoff import find_failed_removals
from wdrip.planning.pools.machines import classify_machines
from wdrip.planning.pools.outdated import find_rollout
from wdrip.planning.pools.size import effective_size


def list_candidates(plane: ControlPlane, observed: Observed) -> list[Sequence[MachineState]]:
    """Return groups of machines that may be removed soon, each in its likely order of removal.

    The caller lists pods only for the first machines of each group. `plane.memory` is still that of the
    previous reconcile pass.
    """
    ids = [machine.instance_id for machine in plane.observation.machines]
    near_maintenance = {event.instance_id for event in find_near(plane.memory, ids, plane.at)}
    at_risk = {*near_maintenance, *plane.memory.held}
    groups: list[Sequence[MachineState]] = []
    if _may_remove_master(plane) or any(master.id in at_risk for master in plane.masters):
        groups.append([master.machine for master in plane.masters])
    failed_removals = find_failed_removals(plane.memory)
    scaled_down = _find_scaled_down(plane, observed)
    for pool in plane.observation.node_pools or ():
        groups += _list_pool_groups(
            plane, pool, at_risk, failed_removals, scaled_down=pool.name in scaled_down
        )
    return _only_joined(plane, groups)


def _list_pool_groups(
    plane: ControlPlane,
    pool: NodePoolState,
    at_risk: set[str],
    failed_removals: Container[str],
    *,
    scaled_down: bool,
) -> list[Sequence[MachineState]]:
    """Return a pool's candidates for removal: a group of one for each machine that may be removed at any
    time, then the group that a rollout replaces, then the group from which a scale-down chooses."""
    machines = classify_machines(plane, pool.name)
    stable = {machine.instance_id for machine in machines.ready if _is_stable(plane, machine)} - at_risk
    surplus = _list_surplus(plane, pool, machines.active, scaled_down=scaled_down)
    rollout = find_rollout(plane, pool)
    unstable = [machine for machine in machines.all if machine.instance_id not in stable]
    to_retry = [machine for machine in (*surplus, *rollout.due) if machine.instance_id in failed_removals]
    groups: list[Sequence[MachineState]] = [[machine] for machine in (*unstable, *to_retry)]
    if not rollout.failure:
        groups.append(rollout.replaceable)
    return [*groups, surplus]


def _only_joined(plane: ControlPlane, groups: list[Sequence[MachineState]]) -> list[Sequence[MachineState]]:
    """Leave out the machines that never joined, which have neither pods nor volumes, and empty groups."""
    with_node = (machine for machine in plane.observation.machines if machine.node_name in plane.nodes)
    joined = {
        *plane.memory.select(lambda known: known.joined),
        *(machine.instance_id for machine in with_node),
    }
    groups = [[machine for machine in group if machine.instance_id in joined] for group in groups]
    return [group for group in groups if group]


def _is_stable(plane: ControlPlane, machine: MachineState) -> bool:
    return machine.status == "Running" and not plane.nodes[machine.node_name].crashing


def _may_remove_master(plane: ControlPlane) -> bool:
    masters = plane.masters
    rolling = plane.record is not None and plane.record.stage_kind is StageKind.ROLL_MASTERS
    desired = plane.desired_masters or len(masters)
    is_unhealthy = len(plane.healthy_masters) < len(masters) or bool(plane.memory.different_members)
    return rolling or len(masters) > desired or is_unhealthy


def _list_surplus(
    plane: ControlPlane, pool: NodePoolState, machines: Sequence[MachineState], *, scaled_down: bool
) -> list[MachineState]:
    """Return the machines of a pool that is deleted or about to shrink, newest first; else none."""
    size, bounds = effective_size(plane, pool), pool.spec.autoscaling
    if not (scaled_down or pool.deleting) and len(machines) <= (min(size, bounds.max) if bounds else size):
        return []
    return sorted(machines, key=lambda machine: machine.created, reverse=True)


def _find_scaled_down(plane: ControlPlane, observed: Observed) -> set[str]:
    """Return the pools from which the autoscaler would remove machines if none had local volumes."""
    under_used_since = (
        since for pool in (plane.memory.pools or {}).values() for since in pool.under_used_since.values()
    )
    if not any(since + UNDER_USED_FOR <= plane.at for since in under_used_since):
        return set()
    decisions = plan_autoscaling(observed, plane.memory, plane.config, plane.record)
    return {name for name, decision in decisions.items() if decision.remove}
