"""What is observed about a node pool besides its machines, and what the autoscaler decides for it."""

from datetime import datetime

from pydantic import AwareDatetime, BaseModel, ConfigDict, Field

from wdrip.models.base.text import Text
from wdrip.models.reconcile.pool_facts import AcceptedSpec, SpotVolumes


class _Model(BaseModel):
    model_config = ConfigDict(extra="forbid", frozen=True)


class NodeLoad(_Model):
    """How many pods a drain of a Node would evict."""

    pods: int
    bare: int
    """How many of them have no controller that would recreate them."""


class EvictedWorkloads(_Model):
    """How many Ready pods each workload had before a drain. See `names.ANNOTATION_EVICTED`."""

    model_config = ConfigDict(extra="ignore")

    since: AwareDatetime
    """When the drain ended, or when it began if it is still running."""
    nodes: tuple[str, ...]
    ready: dict[str, int]
    """The number of Ready pods by `PodState.workload`."""
    after_deletion: bool = False
    """True if the pods may be unable to run until the machines are deleted, e.g. without a surge machine."""


class UnreadyWorkload(_Model):
    """A workload that has fewer Ready pods than before a drain."""

    message: Text
    pod_created: datetime | None = None
    """When its newest pod that is not Ready was created; None if it has no such pod."""
    terminating: bool = False
    """True if the replacement waits for the evicted pod to end."""


class WorkloadWait(_Model):
    """What a pool's next drain waits for."""

    message: Text
    until: datetime | None
    """The deadline; None while the pods' new machine is still starting."""


class DiskWait(_Model):
    """A pending pod whose volume can be used only in a zone in which its pool has no room."""

    pod: str
    """`namespace/name`."""
    zone: str


class PoolObservation(_Model):
    """What was observed about one pool, besides its machines."""

    loads: dict[str, NodeLoad] = Field(default_factory=dict)
    """By Node name; an unlisted Node has no pods to evict. May be empty if the pool cannot shrink."""
    refusal: Text = ""
    """Why no instance type suits the spec (see `planning/pools/instance_types`); empty if one does."""
    is_refused: bool = False
    """True if no machine can be launched from the spec, for that or any other reason."""
    instance_type: str = ""
    """The instance type of new machines."""
    gpus: int | None = None
    """The GPUs of that type; None if unknown."""
    allocatable: dict[str, int] = Field(default_factory=dict)
    """The allocatable resources of a Node of that type in this pool; empty if none was ever observed."""
    estimated_allocatable: dict[str, int] | None = None
    """An estimate from the instance type's size. Only made if the autoscaler needs it and ECS responds."""
    spec_changed: datetime | None = None
    """When the current `spec_digest` was first observed. Earlier failures say nothing about this spec."""
    newest_schedulable: datetime | None = None
    """The creation time of the newest Node that has been schedulable. Nodes up to that time are not suspected
    of a stuck startup taint. None if the pool is not autoscaled."""
    workload_wait: WorkloadWait | None = None
    workloads_ready: bool = False
    """True if the drain in `NodePoolState.evicted` has ended, and wdrip no longer waits for its pods."""
    accepted: AcceptedSpec | None = None
    """The spec from which lost machines are replaced while the present one is refused."""
    disk_waits: tuple[DiskWait, ...] = ()
    """One for each machine that the pool lacks in the zone of a volume."""
    disk_zones: tuple[str, ...] = ()
    """The zones of these pods, until they are scheduled and the pool has its size again."""
    spare_nodes: tuple[str, ...] = ()
    """While there are such zones: the Nodes that can be removed in exchange for a machine there."""
    surplus_nodes: tuple[str, ...] = ()
    """While a pod waits: the spare Nodes above the pool's size whose removal leaves another Node spare."""
    why_none_is_spare: Text = ""
    """If there is no such Node: why one of the pool's Nodes must stay."""
    spare_nodes_unknown: Text = ""
    """Why the pods or volumes could not be read for `disk_waits` and `spare_nodes`; empty if they were, or if
    no pod can be waiting."""
    spot_volumes: SpotVolumes | None = None
    """None if the pool has no spot instances, and has lost no volume with one."""


class UnplacedPod(_Model):
    """A pending pod that a new machine of a pool would not help."""

    namespace: str
    name: str
    uid: str = ""
    message: Text


class ScalingDecision(_Model):
    """The autoscaler's decision for one pool."""

    desired: int
    """The new number of machines; the current one if nothing changes."""
    remove: tuple[str, ...] = ()
    """The names of the Nodes to remove; empty unless `desired` is below the current number."""
    reason: Text
    """For the status, also if nothing changes."""
    under_used_since: dict[str, datetime] = Field(default_factory=dict)
    """Since when each Node has been under-used. Stored in the memory for the next decision."""
    unhelped_pods: tuple[str, ...] = ()
    """The uids of pending pods that a new machine did not help. Also stored in the memory."""
    required_zones: tuple[str, ...] = ()
    """A zone for each machine to launch that is useful only in that zone."""
    unplaced: tuple[UnplacedPod, ...] = ()
    """The first few pods that no pool can help, each with the reason why this pool cannot."""
    unplaced_count: int = 0
    """The total number of such pods."""
