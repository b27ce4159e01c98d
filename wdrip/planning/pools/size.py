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
from wdrip.models.reconcile.memory import Outcome, pool_group
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.system_events import find_near
from wdrip.planning.pools.machines import classify_machines, find_replacements
from wdrip.planning.pools.outdated import find_rollout

CONTESTED_FOR = timedelta(hours=6)
"""How long a reverted field is not written. Not forever: a user may have asked for the same size twice."""


def effective_size(plane: ControlPlane, pool: NodePoolState, removing: Collection[str] = ()) -> int:
    """Return how many machines the pool should have. removing: instance ids that a running step removes.

    An autoscaled pool keeps its machines above `desiredCapacity`, up to `max`, except for temporary ones.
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
    return max(pool.desired, min(staying - surge, bounds.max))


def with_effective_size(plane: ControlPlane, pool: NodePoolState) -> NodePoolState:
    return pool.model_copy(update={"desired": effective_size(plane, pool)})


def is_being_removed(plane: ControlPlane, machine: MachineState) -> bool:
    """True if the machine's removal has begun and has not been abandoned."""
    node = plane.nodes.get(machine.node_name)
    last_removal = plane.memory.last(machine.instance_id, StepKind.SHRINK_POOL)
    if node is None or node.deleted is not None:
        # ECS still lists a deleted machine for a moment.
        return last_removal is not None and last_removal.outcome is Outcome.DONE
    if not (node.is_ready and node.cordoned_by_wdrip) or plane.is_left_cordoned(machine.instance_id):
        return False
    # A cordon that is older than the end of the last attempt only means that its uncordon was refused.
    return last_removal is None or (node.cordoned is not None and node.cordoned > last_removal.finished)


def contested_until(plane: ControlPlane, pool: NodePoolState) -> datetime | None:
    """If another writer has reset `desiredCapacity`, return when wdrip may write it again; otherwise None."""
    if pool.spec.autoscaling is None:
        return None
    current, group = pool.spec.infra.desired_capacity, pool_group(pool.name)
    # Find when wdrip last changed the field away from its current value; -1 means no write so far.
    last_written, overwritten_at = -1, None
    for attempt in plane.memory.attempts:
        if attempt.group == group and attempt.resize is not None:
            # If the autoscaler wrote the current value itself, no other writer has reset it.
            if attempt.resize.before == current and last_written != current:
                overwritten_at = attempt.finished
            last_written = attempt.resize.after
    if overwritten_at is None or last_written == current or plane.at >= overwritten_at + CONTESTED_FOR:
        return None
    return overwritten_at + CONTESTED_FOR


def effective_bounds(
    plane: ControlPlane, pool: NodePoolState, bounds: AutoscalingBounds
) -> AutoscalingBounds:
    """Return the bounds, with `min` raised to `desiredCapacity` if e.g. a GitOps tool keeps resetting that.

    A machine that the autoscaler removed below that size would only be launched again.
    """
    if contested_until(plane, pool) is None:
        return bounds
    return bounds.model_copy(update={"min": max(bounds.min, min(pool.spec.requested, bounds.max))})
