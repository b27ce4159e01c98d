"""What the memory retains about a node pool."""

from pydantic import AwareDatetime, Field

from wdrip.models.base.text import Text
from wdrip.models.base.workflow_state import WorkflowState
from wdrip.models.reconcile.pool_facts import AcceptedSpec, Baseline, SpotVolumes


class Stall(WorkflowState):
    """Evicted pods that were not Ready again at their deadline."""

    at: AwareDatetime
    """`EvictedWorkloads.since` of their drain."""
    message: Text
    may_retry: bool = False
    """True if another machine's failure may be the cause, so that the stall ends when the pods are Ready."""


class PoolMemory(WorkflowState):
    """The last known state of a pool."""

    generation: int = 0
    """`metadata.generation` of the NodePool."""
    shape: str = ""
    """See `NodePoolState.spec_digest`."""
    instance_type: str = ""
    """The instance type of new machines; empty: unknown."""
    gpus: int | None = None
    """GPUs of that instance type; None: unknown."""
    refusal: Text = ""
    """Why the cloud cannot launch such machines; empty when it can."""
    changed: AwareDatetime | None = None
    """When this spec digest was first observed; None: at the very first observation."""
    under_used_since: dict[str, AwareDatetime] = Field(default_factory=dict)
    """By Node name."""
    measured: dict[str, int] = Field(default_factory=dict)
    """Allocatable resources observed on a Node with this instance type and spec; empty if there was none.
    They include what `kubernetes.reserveResources` reserves."""
    in_vain: tuple[str, ...] = ()
    """UIDs of pending pods that a new machine with this spec did not help."""
    opened: AwareDatetime | None = None
    """See `PoolObservation.newest_schedulable`."""
    first_spec: str = ""
    first_marks: str = ""
    """The pool's digest, and its labels and taints, when they were first observed. These are assumed for a
    machine without `names.TAG_SPEC`, and for a Node without `names.ANNOTATION_LAST_APPLIED`."""
    baseline: Baseline | None = None
    """None until a spec that is not refused has been observed. wdrip 0.6.0 recorded none."""
    size: int | None = None
    """The autoscaler's last decision; None if it made none."""
    size_limit: int | None = None
    """The most machines that the user wants: `autoscaling.max`, or else `desiredCapacity`."""
    machines: int = 0
    """How many machines it has that are not held."""
    ordered_removals: int | None = None
    """How many machines are above that limit because a user lowered it; None if that is unknown."""
    unready_since: AwareDatetime | None = None
    """Since when the evicted workloads have had fewer Ready pods than before their drain."""
    stall: Stall | None = None
    """The latest missed deadline. It stops the rollout even if the pods run again on the old machine."""
    accepted: AcceptedSpec | None = None
    disk_zones: tuple[str, ...] = ()
    spot_volumes: SpotVolumes | None = None
    """For these three, see `PoolObservation`."""
