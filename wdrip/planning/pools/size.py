"""How many machines an autoscaled pool should have, whoever else writes its `desiredCapacity`.

The number is a lower bound: machines above it are removed only by the autoscaler's rules, or by a lower
`max`. So a manifest that is applied again, or that leaves the number out, deletes no machine that is in use.

The autoscaler writes the number when it changes the size. If somebody puts the earlier number back, as GitOps
tools do, the field is contested: wdrip leaves it alone, grows without writing it, and does not shrink below
it.
"""

from collections.abc import Collection
from datetime import datetime, timedelta

from wdrip.models.api.node_pool import AutoscalingBounds
from wdrip.models.observation.cluster import MachineState, NodePoolState
from wdrip.models.reconcile.memory import Outcome, pool_group
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.control_plane import ControlPlane
from wdrip.planning.pools.machines import pool_machines

CONTESTED_FOR = timedelta(hours=6)
"""How long the field is left alone after a write that was undone. Not for ever: a user may have asked for
the same number twice."""


def size_in_force(plane: ControlPlane, pool: NodePoolState, going: Collection[str] = ()) -> int:
    """How many machines the pool should have. going: instance ids that a running step removes."""
    bounds = pool.spec.autoscaling
    if bounds is None:
        return pool.desired
    machines = pool_machines(plane, pool.name).certain
    staying = sum(not is_leaving(plane, machine) and machine.instance_id not in going for machine in machines)
    return max(pool.desired, min(staying, bounds.max))


def sized(plane: ControlPlane, pool: NodePoolState) -> NodePoolState:
    """The pool with the size in force as its `desired`."""
    return pool.model_copy(update={"desired": size_in_force(plane, pool)})


def is_leaving(plane: ControlPlane, machine: MachineState) -> bool:
    """True if the machine's removal has begun and was not given up."""
    node = plane.nodes.get(machine.node_name)
    last = plane.memory.last(machine.instance_id, StepKind.SHRINK_POOL)
    if node is None or node.deleted is not None:
        # ECS lists a deleted machine for a moment.
        return last is not None and last.outcome is Outcome.DONE
    if not (node.is_ready and node.cordoned_by_wdrip) or plane.is_left_cordoned(machine.instance_id):
        return False
    # A cordon from before the last attempt ended is left over: the uncordon was refused.
    return last is None or (node.cordoned is not None and node.cordoned > last.finished)


def contested_until(plane: ControlPlane, pool: NodePoolState) -> datetime | None:
    """Until when `desiredCapacity` is left to the writer that has reset it; None if nobody has."""
    if pool.spec.autoscaling is None:
        return None
    number, group = pool.spec.infra.desired_capacity, pool_group(pool.name)
    written, overwritten = -1, None
    for attempt in plane.memory.attempts:
        if attempt.group == group and attempt.resize is not None:
            # A number that the autoscaler only passed through is nobody else's.
            if attempt.resize.before == number and written != number:
                overwritten = attempt.finished
            written = attempt.resize.after
    if overwritten is None or written == number or plane.at >= overwritten + CONTESTED_FOR:
        return None
    return overwritten + CONTESTED_FOR


def bounds_in_force(plane: ControlPlane, pool: NodePoolState, bounds: AutoscalingBounds) -> AutoscalingBounds:
    """The bounds, with a contested number as `min`: a machine removed below it would be bought again."""
    if contested_until(plane, pool) is None:
        return bounds
    return bounds.model_copy(update={"min": max(bounds.min, min(pool.spec.requested, bounds.max))})
