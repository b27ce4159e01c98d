"""Updating what the memory knows about each node pool."""

from collections import Counter
from collections.abc import Mapping
from datetime import datetime

from wdrip.models.cluster.digests import pool_digest
from wdrip.models.observation.cluster import ClusterObservation, NodePoolState
from wdrip.models.observation.pools import PoolObservation
from wdrip.models.reconcile.attempt import Outcome, pool_group
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.pool_memory import PoolMemory, Stall
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.remediation import REMEDIATIONS
from wdrip.planning.facts.topology import instance_of

MAX_RETRIED_STALLS = 2
"""How often a machine is drained again because another machine's failure may have made the pods late. In a
large pool some machine often fails, and each drain for a spec that does not work interrupts a workload."""

_HEALING_STEPS = (*REMEDIATIONS, StepKind.START_MACHINE, StepKind.DELETE_NODE)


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
        if not memory.machine(machine.instance_id).held and not machine.is_reclaimed
    )
    return {
        pool.name: _pool_memory(
            pool,
            pools.get(pool.name, PoolObservation()),
            before.get(pool.name, PoolMemory()),
            counts[pool.name],
            observation.at,
            is_drained_lost=_is_drained_lost(memory, observation, pool),
            has_other_failed=_has_other_failed(memory, observation, pool),
        )
        for pool in observation.node_pools
    }


def _is_drained_lost(memory: Memory, observation: ClusterObservation, pool: NodePoolState) -> bool:
    """True if the machines of the pool's last drain are gone, although their removal did not finish."""
    drained = {instance_of(node) for node in pool.evicted.nodes} if pool.evicted else set()
    removals = (memory.last(instance, StepKind.SHRINK_POOL) for instance in drained)
    was_removed = any(removal and removal.outcome is Outcome.DONE for removal in removals)
    return not was_removed and drained.isdisjoint(machine.instance_id for machine in observation.machines)


def _has_other_failed(memory: Memory, observation: ClusterObservation, pool: NodePoolState) -> bool:
    """True if another machine of the pool was healed or lost after the last drain, which may be retried."""
    if pool.evicted is None:
        return False
    since, drained = pool.evicted.since, {instance_of(node) for node in pool.evicted.nodes}
    edited = memory.pool(pool.name).changed
    uncordons = (one for id_ in drained for one in memory.tried(id_, (StepKind.UNCORDON,), edited))
    undone_drains = Counter(one.subject for one in uncordons if one.finished < since)
    if max(undone_drains.values(), default=0) >= MAX_RETRIED_STALLS:
        return False
    attempts = [one for one in memory.attempts if one.group == pool_group(pool.name) and one.finished > since]
    healed = {one.subject for one in attempts if one.step in _HEALING_STEPS}
    # The spec may be why a new machine fails.
    healed -= {one.subject for one in memory.attempts if one.rollout}
    known = {id_ for id_, one in memory.machines.items() if one.node_pool == pool.name and one.seen >= since}
    removed = {one.subject for one in attempts if one.step is StepKind.SHRINK_POOL}
    lost = known - removed - {machine.instance_id for machine in observation.machines}
    return bool((healed | lost) - drained)


def _pool_memory(
    pool: NodePoolState,
    observed: PoolObservation,
    before: PoolMemory,
    machines: int,
    at: datetime,
    *,
    is_drained_lost: bool,
    has_other_failed: bool,
) -> PoolMemory:
    """Return what to remember about a pool, from this observation and the previous pass's memory (`before`).

    machines: how many machines the pool has now.
    """
    limit = pool.spec.autoscaling.max if pool.spec.autoscaling else pool.desired
    # Remember the pending pods that a new machine did not help, but only while the spec is unchanged.
    unhelped_pods = before.in_vain if before.shape == pool.spec_digest else ()
    unready_since = before.unready_since or at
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
        # The spec, labels and taints as first observed. They are assumed for machines that record none.
        # No machine was launched from a refused spec.
        first_spec=before.first_spec or ("" if observed.is_refused else pool_digest(pool.spec)),
        first_marks=before.first_marks or pool.spec.marks.text,
        baseline=before.baseline,
        size=before.size if pool.spec.autoscaling else None,
        size_limit=limit,
        machines=machines,
        ordered_removals=_count_requested_removals(before, limit, machines),
        unready_since=unready_since if observed.workload_wait else None,
        stall=_update_stall(
            before.stall,
            pool,
            observed,
            at,
            is_drained_lost=is_drained_lost,
            has_other_failed=has_other_failed,
        ),
        accepted=observed.accepted,
        disk_zones=observed.disk_zones,
        spot_volumes=observed.spot_volumes,
    )


def _count_requested_removals(before: PoolMemory, limit: int, machines: int) -> int | None:
    """Count the machines above `limit` that are there because a user lowered it; None if that is unknown.

    The count carries over from the previous pass (`before`). It rises by as much as the limit was lowered,
    and falls with each machine that was removed.
    """
    surplus = max(machines - limit, 0)
    if surplus == 0:
        return 0
    if limit == 0:
        # The user has asked for the removal of every machine.
        return surplus
    if before.size_limit is None:
        return None
    previous_count = before.ordered_removals
    lowered_by = before.size_limit - limit
    if previous_count is None and lowered_by <= 0:
        # An unknown count stays unknown until the limit is lowered again.
        return None
    removed = max(before.machines - machines, 0)
    still_pending = max((previous_count or 0) - removed, 0)
    return max(0, min(still_pending + lowered_by, surplus))


def _update_stall(
    before: Stall | None,
    pool: NodePoolState,
    observed: PoolObservation,
    at: datetime,
    *,
    is_drained_lost: bool,
    has_other_failed: bool,
) -> Stall | None:
    """Return the stall that stops the pool's rollout, or None. before: the stall of the previous pass.

    A rollout stalls when the pods that a drain evicted are not Ready again by their deadline.
    """
    wait, evicted = observed.workload_wait, pool.evicted
    if evicted is None:
        return before
    is_same_drain = before is not None and before.at == evicted.since
    if wait is not None and wait.until is not None and at >= wait.until:
        may_retry = has_other_failed or (is_same_drain and before is not None and before.may_retry)
        return Stall(at=evicted.since, message=wait.message, may_retry=may_retry)
    if before is None or not observed.workloads_ready:
        return before
    # Ready pods alone do not end a stall, because they may be running on the old machine again. They end it
    # only if they may have been late because that machine still existed, or because a machine failed.
    is_explained = evicted.after_deletion or is_drained_lost or has_other_failed
    # By now, `evicted` may describe the drain of the surge machine.
    return None if before.may_retry or (is_same_drain and is_explained) else before
