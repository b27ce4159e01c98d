"""The last accepted spec of a pool. While an edit is refused, lost machines are replaced from it."""

from pydantic import ValidationError

from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.observation.cluster import NodePoolState
from wdrip.models.reconcile.pool_facts import AcceptedSpec
from wdrip.models.reconcile.pool_memory import PoolMemory
from wdrip.planning.create.images import why_pool_image_fails
from wdrip.planning.pools.spec import find_pool_problems

_SIZE_FIELDS = ("spec.infra.desiredCapacity", "spec.autoscaling")


def is_valid(pool: NodePoolState, config: ClusterConfig) -> bool:
    """True if nothing is wrong with the spec that wdrip can tell without asking the cloud."""
    problems = find_pool_problems(pool, config, config.iaas.all_zones)
    return not problems and not why_pool_image_fails(config, pool.spec.infra.image_id)


def accept(pool: NodePoolState, size: int) -> AcceptedSpec:
    return AcceptedSpec(spec=pool.spec.model_dump_json(exclude_defaults=True), size=size)


def as_accepted(
    pool: NodePoolState, accepted: AcceptedSpec | None, config: ClusterConfig
) -> NodePoolState | None:
    """Return a refused pool with its last accepted spec and a fixed size; None if no other spec is usable."""
    if accepted is None:
        return None
    try:
        spec = NodePoolSpec.model_validate_json(accepted.spec)
    except ValidationError:
        # Another version of wdrip has accepted it.
        return None
    update = {
        "spec": spec.model_copy(update={"autoscaling": None}),
        "desired": _limit_size(pool, accepted.size),
        "problems": (),
    }
    earlier = pool.model_copy(update=update)
    is_unchanged = not pool.problems and spec == pool.spec
    return earlier if not is_unchanged and is_valid(earlier, config) else None


def _limit_size(pool: NodePoolState, size: int) -> int:
    """Return `size`, or less if the refused spec asks for less: no machine is bought that nobody wants."""
    if any(problem.field.startswith(_SIZE_FIELDS) for problem in pool.problems):
        return size
    return min(size, pool.spec.autoscaling.max if pool.spec.autoscaling else pool.desired)


def for_new_machines(pool: NodePoolState, memory: PoolMemory, config: ClusterConfig) -> NodePoolState | None:
    """Return the pool with the spec from which machines are launched and joined; None if there is none."""
    if not is_valid(pool, config):
        return as_accepted(pool, memory.accepted, config)
    is_refused_by_cloud = memory.refusal and memory.shape == pool.spec_digest
    return (as_accepted(pool, memory.accepted, config) if is_refused_by_cloud else None) or pool
