"""Updating what the memory knows about each node pool."""

from collections import Counter
from collections.abc import Mapping
from datetime import datetime

from wdrip.models.cluster.digests import pool_digest
from wdrip.models.observation.cluster import ClusterObservation, NodePoolState
from wdrip.models.observation.workload import PoolObservation
from wdrip.models.reconcile.memory import Memory, PoolMemory, Stall


def update_pools(
    memory: Memory, observation: ClusterObservation, pools: Mapping[str, PoolObservation]
) -> dict[str, PoolMemory] | None:
    """Return the memory of each pool; unchanged while pools or Nodes cannot be read."""
    if observation.node_pools is None or observation.nodes is None:
        return memory.pools
    before = memory.pools or {}
    counts = Counter(
        machine.node_pool
        for machine in observation.machines
        if machine.instance_id not in memory.held and not machine.is_reclaimed
    )
    return {
        pool.name: _pool_memory(
            pool,
            pools.get(pool.name, PoolObservation()),
            before.get(pool.name),
            counts[pool.name],
            observation.at,
        )
        for pool in observation.node_pools
    }


def _pool_memory(
    pool: NodePoolState, observed: PoolObservation, before: PoolMemory | None, machines: int, at: datetime
) -> PoolMemory:
    """Return a pool's updated memory. before: from the previous pass. machines: its current count."""
    limit = pool.spec.autoscaling.max if pool.spec.autoscaling else pool.desired
    # Remember the pending pods that a new machine did not help, but only while the spec is unchanged.
    unhelped_pods = before.in_vain if before and before.shape == pool.spec_digest else ()
    unready_since = (before.unready_since if before else None) or at
    return PoolMemory(
        generation=pool.generation,
        shape=pool.spec_digest,
        instance_type=observed.instance_type,
        gpus=observed.gpus,
        refusal=observed.refusal,
        measured=observed.allocatable,
        changed=observed.spec_changed,
        opened=observed.newest_schedulable,
        in_vain=unhelped_pods,
        first_spec=(before.first_spec if before else "") or pool_digest(pool.spec),
        first_marks=(before.first_marks if before else "") or pool.spec.marks.text,
        size=before.size if before and pool.spec.autoscaling else None,
        size_limit=limit,
        limit_changed=before.limit_changed if before and before.size_limit == limit else at,
        machines=machines,
        ordered_removals=_count_requested_removals(before or PoolMemory(), limit, machines),
        unready_since=unready_since if observed.workload_wait else None,
        stall=_update_stall(before.stall if before else None, pool, observed, at),
    )


def _count_requested_removals(before: PoolMemory, limit: int, machines: int) -> int | None:
    """Count the surplus machines that are due to a user lowering the pool's size; None if unknown."""
    surplus = max(machines - limit, 0)
    # If the limit is zero, a user has asked for the removal of every machine.
    if not surplus or not limit:
        return surplus
    # `ordered_removals` is the previous result. If it is unknown, it stays so until the limit is lowered.
    if before.size_limit is None or (before.ordered_removals is None and before.size_limit <= limit):
        return None
    removed = max(before.machines - machines, 0)
    still_pending = max((before.ordered_removals or 0) - removed, 0)
    lowered_by = before.size_limit - limit
    return max(0, min(still_pending + lowered_by, surplus))


def _update_stall(
    before: Stall | None, pool: NodePoolState, observed: PoolObservation, at: datetime
) -> Stall | None:
    """Return a stall, which stops the rollout, if evicted pods were not Ready by their deadline. Clear it
    only if they may have had to wait for their machines' deletion, and are now Ready."""
    wait, evicted = observed.workload_wait, pool.evicted
    if evicted is None:
        return before
    if wait is not None and wait.until is not None and at >= wait.until:
        return Stall(at=evicted.since, message=wait.message)
    has_recovered = observed.workloads_ready and evicted.after_deletion
    is_same_drain = before is not None and before.at == evicted.since
    return None if is_same_drain and has_recovered else before
