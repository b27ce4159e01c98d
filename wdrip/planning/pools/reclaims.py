"""Replacing the spot instances that ECS reclaims.

A notice leaves five minutes, so the workflow drains and replaces such a machine in parallel with any step.
The machine leaves its pool at once (`ControlPlane.machines_by_pool`), and ECS deletes it. Until the outcome
is recorded, the pool only grows: its planner must not launch, join or remove the same replacement.
"""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace

from wdrip.models.api.conditions import Reason
from wdrip.models.base.text import abbreviate_list
from wdrip.models.observation.cluster import ClusterObservation, MachineState, NodePoolState
from wdrip.models.reconcile.decision import Decision, Launch, Wait, first_of
from wdrip.models.reconcile.machine import Reclaim
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.pools import grow
from wdrip.planning.pools.context import PoolContext

MAX_RECLAIMS = 100
"""How many machines of a cluster are handled at a time. The others follow."""


def uses_spot(observation: ClusterObservation) -> bool:
    """True if the cluster has spot instances, or may launch some in its next step."""
    has_spot_pool = any(pool.spec.infra.spot is not None for pool in observation.node_pools or ())
    return has_spot_pool or any(machine.spot for machine in observation.machines)


def list_unhandled(memory: Memory) -> dict[str, str]:
    """Return the pool name by instance id for each spot instance whose reclaim notice is not handled yet."""
    return {
        instance_id: known.node_pool
        for instance_id, known in sorted(memory.machines.items())
        if known.reclaim is Reclaim.ANNOUNCED
    }


def plan_during_reclaims(context: PoolContext) -> Decision | None:
    """Plan the pool while ECS reclaims some of its spot instances; None if it reclaims none.

    Those machines are replaced separately. The pool waits for that, and grows only if it lacks others too.
    """
    plane, pool, machines = context.plane, context.pool, context.machines
    ids = [instance for instance, name in list_unhandled(plane.memory).items() if name == pool.name]
    if not ids:
        return None
    message = (
        f"ECS reclaims {abbreviate_list(ids)} of pool {pool.name}; wdrip drains and replaces each machine"
    )
    wait = Wait(message=message, reason_code=Reason.REPLACING)
    reduced_size = pool.desired - len(ids)
    if pool.deleting or machines.failed or machines.refused or len(machines.active) >= reduced_size:
        return wait
    circuit_breaker = plane.wait_to_confirm_gone(pool.name) or plane.circuit_breaker_for_gone(pool.name)
    growth = circuit_breaker or grow.plan_growth(_hide_joins(context).with_size(reduced_size))
    return first_of((growth, wait))


def _hide_joins(context: PoolContext) -> PoolContext:
    """Return the context with the joining machines listed as unhealthy, so that no join is resumed.

    They may be replacements of reclaimed machines, whose joins are still running. Unhealthy machines still
    count towards the pool's size.
    """
    machines = context.machines
    unhealthy = (*machines.unhealthy, *machines.joining)
    return replace(context, machines=replace(machines, joining=(), unhealthy=unhealthy))


def wait_for_release(context: PoolContext) -> Wait | None:
    """Return a wait if the only machines of a deleted pool are those that ECS is about to release."""
    name, machines = context.pool.name, context.plane.observation.machines
    ids = [machine.instance_id for machine in machines if machine.node_pool == name]
    # `context.machines` leaves out the machines that ECS is reclaiming; `ids` includes them.
    if context.machines.all or not ids:
        return None
    return Wait(message=f"pool {name} is deleted once ECS has reclaimed {abbreviate_list(ids)}")


def count_replacements(plane: ControlPlane, pool: NodePoolState) -> int:
    """Return how many machines to launch so that the pool has its size once the reclaimed ones are gone."""
    size, autoscaling = pool.desired, pool.spec.autoscaling
    if autoscaling is not None:
        pool_memory = plane.memory.pool(pool.name)
        # `pool_memory.size` is the autoscaler's last decision.
        size = min(max(size, pool_memory.size or 0), autoscaling.max)
    machines = plane.machines_by_pool.get(pool.name, ())
    staying = sum(not plane.is_held(machine.instance_id) for machine in machines)
    return 0 if pool.deleting else max(size - staying, 0)


def place_replacements(
    reclaimed: Iterable[MachineState], zones: Sequence[str], with_volumes: Collection[str]
) -> list[Launch]:
    """Return a launch for each machine, in its zone if the pool still uses that.

    zones: the pool's. with_volumes: the machines with attached cloud disks, which work only in that zone.
    """
    return [
        Launch(
            node_pool=machine.node_pool,
            zone_id=machine.zone_id if machine.zone_id in zones else zones[0],
            only_here=machine.zone_id in zones and machine.instance_id in with_volumes,
            replaces=machine.instance_id,
            reclaim=True,
        )
        for machine in reclaimed
    ]
