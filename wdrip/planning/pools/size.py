"""The effective size of an autoscaled pool, whoever else writes its `desiredCapacity`.

`desiredCapacity` is a lower bound: machines above it are removed only by the autoscaler's rules, or by a
lower `max`. So applying a manifest again, or one without the field, deletes no machine that is in use.

The autoscaler writes the field when it changes the size. If another writer restores the earlier value, as
GitOps tools do, the field is contested: wdrip grows without writing it, and does not shrink below it.
"""

from collections.abc import Collection
from datetime import datetime, timedelta

from wdrip.models.api.node_pool import AutoscalingBounds
from wdrip.models.observation.cluster import MachineState, NodePoolState
from wdrip.models.reconcile.attempt import pool_group
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.known_machines import was_removed_by_wdrip
from wdrip.planning.facts.system_events import find_near
from wdrip.planning.pools.machines import classify_machines, find_replacements
from wdrip.planning.pools.outdated import find_rollout

CONTESTED_FOR = timedelta(hours=6)
"""How long a reverted field is not written. Not forever: a user may have asked for the same size twice."""


def effective_size(plane: ControlPlane, pool: NodePoolState, removing: Collection[str] = ()) -> int:
    """Return how many machines the pool should have.

    That is `desiredCapacity`, but an autoscaled pool that has more machines keeps them, up to `max`.

    removing: the instance ids of the machines that a running step removes.
    """
    bounds = pool.spec.autoscaling
    if bounds is None:
        return pool.desired
    pool_memory = (plane.memory.pools or {}).get(pool.name)
    if pool_memory is not None and pool_memory.size is not None and find_rollout(plane, pool).is_active:
        # Use the remembered size, because the number of machines varies during a rollout.
        return max(pool.desired, min(pool_memory.size, bounds.max))
    if len(plane.machines_by_pool.get(pool.name, ())) <= pool.desired:
        # This is the usual case, and classifying the machines of a large pool takes time.
        return pool.desired
    return max(pool.desired, min(_count_permanent_machines(plane, pool, removing), bounds.max))


def _count_permanent_machines(plane: ControlPlane, pool: NodePoolState, removing: Collection[str]) -> int:
    """Count the pool's machines, except those being removed and the extra ones that replace another."""
    classified = classify_machines(plane, pool.name)
    machines = classified.confirmed
    staying = sum(
        not is_being_removed(plane, machine) and machine.instance_id not in removing for machine in machines
    )
    instance_ids = [machine.instance_id for machine in machines]
    if staying == pool.desired + 1 and find_near(plane.memory, instance_ids, plane.at):
        # The machine above the size replaces one that is due for the cloud's maintenance.
        return pool.desired
    # Subtract surge machines, except those that wdrip tried and failed to remove: they are in use.
    surge = sum(
        plane.memory.last(machine.instance_id, StepKind.SHRINK_POOL) is None
        for machine in find_replacements(plane, classified).values()
    )
    return staying - surge


def with_effective_size(plane: ControlPlane, pool: NodePoolState) -> NodePoolState:
    return pool.model_copy(update={"desired": effective_size(plane, pool)})


def is_being_removed(plane: ControlPlane, machine: MachineState) -> bool:
    """True if the machine's removal has begun and has not been abandoned."""
    node = plane.nodes.get(machine.node_name)
    if node is None or node.deleted is not None:
        # ECS still lists a deleted machine for a moment.
        return was_removed_by_wdrip(plane.memory, machine.instance_id)
    if not node.is_ready or not node.cordoned_by_wdrip:
        return False
    if plane.is_left_cordoned(machine.instance_id):
        return False  # The cordon comes from a Drain step, not from shrinking the pool.
    last_removal = plane.memory.last(machine.instance_id, StepKind.SHRINK_POOL)
    if last_removal is None:
        return True
    # An earlier removal may have failed to uncordon the Node, so only a newer cordon shows a new removal.
    return node.cordoned is not None and node.cordoned > last_removal.finished


def contested_until(plane: ControlPlane, pool: NodePoolState) -> datetime | None:
    """If another writer has reset `desiredCapacity`, return when wdrip may write it again; otherwise None."""
    if pool.spec.autoscaling is None:
        return None
    written_at = _find_reverted_write(plane, pool)
    if written_at is None or plane.at >= written_at + CONTESTED_FOR:
        return None
    return written_at + CONTESTED_FOR


def _find_reverted_write(plane: ControlPlane, pool: NodePoolState) -> datetime | None:
    """Return the time of the autoscaler's last write of `desiredCapacity` that someone else has reverted.

    For example, a manifest says 3, the autoscaler wrote 5, and the field is 3 again. Returns None if there
    is no such write, or if the current value is what the autoscaler wrote last.
    """
    current, group = pool.spec.infra.desired_capacity, pool_group(pool.name)
    written_at = None
    autoscaler_wrote_current = False
    for attempt in plane.memory.attempts:
        if attempt.group == group and attempt.resize is not None:
            if attempt.resize.before == current and not autoscaler_wrote_current:
                written_at = attempt.finished
            autoscaler_wrote_current = attempt.resize.after == current
    return None if autoscaler_wrote_current else written_at


def effective_bounds(
    plane: ControlPlane, pool: NodePoolState, bounds: AutoscalingBounds
) -> AutoscalingBounds:
    """Return the bounds, with `min` raised to `desiredCapacity` if e.g. a GitOps tool keeps resetting that.

    A machine that the autoscaler removed below that size would only be launched again.
    """
    if contested_until(plane, pool) is None:
        return bounds
    return bounds.model_copy(update={"min": max(bounds.min, min(pool.spec.requested, bounds.max))})
