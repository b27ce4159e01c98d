"""What the planners in `scale.py`, `grow.py`, `shrink.py` and `rollout.py` know about one pool."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Self

from wdrip.models.api.node_pool import Strategy
from wdrip.models.observation.cluster import MachineState, NodePoolState
from wdrip.models.observation.pools import PoolObservation, ScalingDecision
from wdrip.models.reconcile.attempt import pool_group
from wdrip.models.reconcile.decision import Act, Target
from wdrip.models.reconcile.pool_memory import PoolMemory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.create.images import why_pool_image_fails
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.pools.machines import PoolMachines
from wdrip.planning.pools.outdated import Rollout


@dataclass(frozen=True)
class PoolContext:
    plane: ControlPlane
    pool: NodePoolState
    machines: PoolMachines
    facts: PoolObservation
    scaling: ScalingDecision | None
    """None if the pool is not autoscaled, or the autoscaler could not decide."""
    cluster_zones: Sequence[str]
    rollout: Rollout
    is_refused: bool = False
    """True if the pool's spec is refused. `pool` then has the last accepted one."""

    @property
    def declared_limits(self) -> tuple[int, int]:
        """Return maxSurge and maxUnavailable as the spec has them."""
        return (self.pool.spec.strategy or Strategy()).limits(self.pool.desired)

    @property
    def limits(self) -> tuple[int, int]:
        """Return maxSurge and maxUnavailable. While no machine can be launched, maxUnavailable is 0.

        The autoscaler lowers a size that it cannot reach, and then no machine seems to be missing. With the
        usual limits, the rollout would go on draining machines that it cannot replace.
        """
        surge, unavailable = self.declared_limits
        cannot_launch = self.rollout.launch_failed or self.refusal
        if cannot_launch:
            # Require a working new machine before the next drain.
            return max(surge, 1), 0
        return surge, unavailable

    @property
    def refusal(self) -> str:
        """Why no machine can be launched from the pool's spec, e.g. an unknown KMS key; empty if one can."""
        image_id = self.pool.spec.infra.image_id
        return self.facts.refusal or str(why_pool_image_fails(self.plane.config, image_id) or "")

    @property
    def surplus(self) -> int:
        """The number of machines above the size; negative if some are missing."""
        return len(self.machines.active) - self.pool.desired

    @property
    def size_field(self) -> str:
        """The field that a user raises to let the pool have more machines."""
        return "autoscaling.max" if self.pool.spec.autoscaling else "desiredCapacity"

    @property
    def memory(self) -> PoolMemory:
        return self.plane.memory.pool(self.pool.name)

    @property
    def is_shrink_requested(self) -> bool:
        """True if machines must still be removed because a user has lowered the size."""
        return self.surplus > 0 and bool(self.memory.ordered_removals)

    def select_staying(self, machines: Iterable[MachineState]) -> list[MachineState]:
        """Return the machines that the rollout does not replace."""
        due = {machine.instance_id for machine in self.rollout.due}
        return [machine for machine in machines if machine.instance_id not in due]

    def select_up_to_date(self, machines: Iterable[MachineState]) -> list[MachineState]:
        return [one for one in self.select_staying(machines) if one.instance_id not in self.rollout.kept]

    def with_size(self, size: int) -> Self:
        return replace(self, pool=self.pool.model_copy(update={"desired": size}))

    def act(self, step: StepKind, target: Target, reason: str) -> Act:
        return Act(step=step, target=target, reason=reason, group=pool_group(self.pool.name))
