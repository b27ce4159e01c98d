"""What the planners in `scale.py`, `grow.py` and `shrink.py` know about one pool."""

from collections.abc import Sequence
from dataclasses import dataclass

from wdrip.models.observation.cluster import NodePoolState
from wdrip.models.observation.workload import PoolObservation, ScalingDecision
from wdrip.models.reconcile.decision import Act, StepKind, Target
from wdrip.models.reconcile.memory import pool_group
from wdrip.planning.control_plane import ControlPlane
from wdrip.planning.pools.machines import PoolMachines


@dataclass(frozen=True)
class PoolContext:
    plane: ControlPlane
    pool: NodePoolState
    machines: PoolMachines
    facts: PoolObservation
    scaling: ScalingDecision | None
    """None if the pool is not autoscaled, or the autoscaler could not decide."""
    cluster_zones: Sequence[str]

    def act(self, step: StepKind, target: Target, reason: str) -> Act:
        return Act(step=step, target=target, reason=reason, group=pool_group(self.pool.name))
