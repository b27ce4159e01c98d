"""The one budget for a pool's machines above its size.

A rollout, a pending pod's disk and the cloud's maintenance each launch a machine before they remove one, and
share the budget. A machine that is held, or that ECS reclaims, has left the pool (see `machines.py`), so its
replacement is within the size.
"""

from wdrip.planning.pools.context import PoolContext
from wdrip.planning.pools.machines import find_replacements


def count_free(context: PoolContext) -> int:
    """Return how many more machines the pool may launch above its size."""
    return max(0, _find_limit(context) - max(0, context.surplus))


def _find_limit(context: PoolContext) -> int:
    if context.is_refused:
        # The pool gives no machine back until its spec is accepted, so each launch needs its own spare Node.
        return max(len(context.facts.spare_nodes), 1)
    if context.is_shrink_requested:
        # The machines above the size are leaving, and their drains may be blocked for days.
        return context.surplus + 1
    max_surge, _ = context.limits
    return max(max_surge, 1)


def is_exceeded_in_rollout(context: PoolContext) -> bool:
    """True if the pool has machines above its size that the rollout cannot use."""
    max_surge, _ = context.limits
    # More than maxSurge may exist: after a failed launch, even a pool with `maxSurge: 0` launches one.
    launched = len(find_replacements(context.plane, context.machines))
    # Only up-to-date machines can be surge machines: one of an earlier spec may never have been checked.
    up_to_date = len(context.select_up_to_date(context.machines.active))
    return context.surplus > min(max(max_surge, launched), up_to_date)
