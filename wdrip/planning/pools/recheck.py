"""Checks, right before a machine is deleted, whether its removal is still needed."""

from collections.abc import Sequence

from wdrip.models.api.node_pool import Strategy
from wdrip.models.observation.cluster import NodePoolState
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.topology import instance_of
from wdrip.planning.gates.crds import describe_crd_problem
from wdrip.planning.pools.machines import (
    classify_machines,
)
from wdrip.planning.pools.outdated import find_rollout
from wdrip.planning.pools.size import effective_size


def confirm_removals(plane: ControlPlane, pool: str, planned: Sequence[str]) -> tuple[str, ...]:
    """Return the `planned` instance ids that must still be removed; empty if that cannot be determined.

    A SHRINK_POOL step calls this with a fresh observation before each deletion, because a user may have
    raised the size during a long drain.
    """
    state = next((state for state in plane.observation.node_pools or () if state.name == pool), None)
    if state is None or plane.observation.nodes is None or describe_crd_problem(plane, state):
        return ()
    machines = classify_machines(plane, pool)
    size = effective_size(plane, state, removing=planned)
    if state.spec.autoscaling is not None:
        # A size above max may stay in the spec: another writer resets it, or wdrip's write is refused.
        size = min(size, state.spec.autoscaling.max)
    # A user may have paused the Node by annotation during the drain, after the removal was planned.
    paused = {instance_of(node.name) for node in plane.observation.nodes if node.paused}
    unpaused = [instance_id for instance_id in planned if instance_id not in paused]
    # Of these, failed machines are removed at any size, and broken ones only if the pool is deleted.
    removable = {machine.instance_id for machine in machines.failed}
    if state.deleting:
        removable.update(machine.instance_id for machine in machines.held)
    # Active machines are removed only as far as the pool still has too many.
    active = {machine.instance_id for machine in machines.active}
    min_size = _lowest_allowed_size(plane, state, size, removing=active.intersection(planned))
    excess = len(active) if state.deleting else max(0, len(machines.confirmed) - min_size)
    if state.problems and not state.deleting:
        # The size may be among the fields that cannot be parsed.
        excess = 0
    removable.update([instance_id for instance_id in unpaused if instance_id in active][:excess])
    return tuple(instance_id for instance_id in unpaused if instance_id in removable)


def _lowest_allowed_size(plane: ControlPlane, pool: NodePoolState, size: int, removing: set[str]) -> int:
    """Return `size`, minus maxUnavailable if a rollout replaces all the instances in `removing`."""
    rollout = find_rollout(plane, pool)
    outdated = {machine.instance_id for machine in rollout.due}
    if rollout.is_active and removing <= outdated:
        _, max_unavailable = (pool.spec.strategy or Strategy()).limits(size)
        return size - max_unavailable
    return size
