"""Pods and disruption budgets, as far as drains and the autoscaler need them.

These lists can be long. They stay inside the activity that reads them; a workflow gets the short results of
`wdrip/planning/pools/drain.py` and `wdrip/planning/pools/autoscale.py`.
"""

from collections.abc import Mapping
from datetime import datetime
from typing import Literal

from pydantic import BaseModel, ConfigDict, Field

from wdrip.models.base.text import Text

SAFE_TO_EVICT = "cluster-autoscaler.kubernetes.io/safe-to-evict"
"""Annotation by which a pod's owner says whether the autoscaler may move it, as for Kubernetes' own
autoscaler."""

SAFE_LOCAL_VOLUMES = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"
"""Annotation with the names, by commas, of a pod's local volumes whose data may be lost."""

SCALE_DOWN_DISABLED = "cluster-autoscaler.kubernetes.io/scale-down-disabled"
"""Annotation `true` of a Node that the autoscaler may not remove."""

REGION = "topology.kubernetes.io/region"
ZONE = "topology.kubernetes.io/zone"
INSTANCE_TYPE = "node.kubernetes.io/instance-type"
"""Labels that every Node of wdrip's has."""

HOSTNAME = "kubernetes.io/hostname"
"""Label that every Node has with a value of its own."""

NODE_NAME = "metadata.name"
"""The Node's name in a requirement: the only field that Kubernetes lets a node affinity match."""

Amounts = Mapping[str, int]
"""Resource name to amount: `cpu` in thousandths, everything else in whole units (memory in bytes, `pods`)."""

ATTACHABLE_VOLUMES_PREFIX = "attachable-volumes-csi-"
"""Before a volume driver's name: the resource of which each of its volumes uses one. A Node that does not
list it takes any number."""


class _Model(BaseModel):
    model_config = ConfigDict(extra="forbid", frozen=True)


class Requirement(_Model):
    """One expression of a selector, of labels or of Nodes."""

    key: str
    operator: Literal["In", "NotIn", "Exists", "DoesNotExist", "Gt", "Lt"]
    values: tuple[str, ...] = ()


class Selector(_Model):
    """A label selector: every requirement must hold. Without any, it holds for everything."""

    requirements: tuple[Requirement, ...] = ()


class PodRule(_Model):
    """A required rule between a pod and others, by domains: the Nodes with one value of a label."""

    kind: Literal["apart", "together", "spread"]
    """Pod anti-affinity, pod affinity, or a topology spread that must hold."""
    topology: str
    """The label, e.g. `kubernetes.io/hostname`."""
    pods: Selector | None = None
    """The others; None matches none."""
    namespaces: tuple[str, ...] = ()
    """Of the others; empty: all."""
    max_skew: int = 1
    """Of a spread: how many more of the pods a domain may have than the one with the fewest."""
    min_domains: int = 1
    """Of a spread: with fewer domains the fewest counts as none."""


class Toleration(_Model):
    """A taint that a pod tolerates. Empty key with `Exists`: every taint. Empty effect: every effect."""

    key: str = ""
    operator: Literal["Exists", "Equal"] = "Equal"
    value: str = ""
    effect: str = ""


class NodeTaint(_Model):
    """A taint of a Node."""

    key: str
    value: str = ""
    effect: str


class PodState(_Model):
    """A pod."""

    namespace: str
    name: str
    uid: str = ""
    node: str = ""
    """Name of its Node; empty while it has none."""
    phase: Literal["Pending", "Running", "Succeeded", "Failed", "Unknown"]
    created: datetime
    labels: dict[str, str] = Field(default_factory=dict)
    owner: str = ""
    """Kind of its controller, e.g. `ReplicaSet`; empty when nothing would recreate it."""
    mirror: bool = False
    """Made by a kubelet from a file (annotation `kubernetes.io/config.mirror`)."""
    deleting: bool = False
    safe_to_evict: bool | None = None
    """The annotation SAFE_TO_EVICT; None when it is missing."""
    priority: int = 0
    requests: dict[str, int] = Field(default_factory=dict)
    """Sum over its containers, see Amounts; without `pods`."""
    node_selector: dict[str, str] = Field(default_factory=dict)
    node_affinity: tuple[Selector, ...] = ()
    """Required terms, of which one must hold; empty: no restriction."""
    tolerations: tuple[Toleration, ...] = ()
    rules: tuple[PodRule, ...] = ()
    host_ports: tuple[str, ...] = ()
    """E.g. `80/TCP`."""
    claims: tuple[str, ...] = ()
    """Names of its PersistentVolumeClaims."""
    volumes: tuple[tuple[Selector, ...], ...] = ()
    """Of each of its volumes that is bound to some Nodes, e.g. those of a zone: the terms of which one must
    hold."""
    local_data: str = ""
    """A volume of the pod whose data is on its machine and would be lost with it, e.g. an `emptyDir`."""
    nominated: bool = False
    """The scheduler is making room for it on a Node."""
    unschedulable_since: datetime | None = None
    """Since when the scheduler has found no Node for it (condition PodScheduled, reason Unschedulable)."""
    unschedulable: Text = ""
    """The scheduler's words on that."""
    unplaceable: Text = ""
    """Why no Node could take it, whatever that offers, e.g. a claim that does not exist."""

    @property
    def full_name(self) -> str:
        """`namespace/name`."""
        return f"{self.namespace}/{self.name}"


class BudgetState(_Model):
    """A PodDisruptionBudget."""

    namespace: str
    name: str
    selector: Selector | None = None
    """None matches no pod; one without requirements every pod of the namespace (policy/v1)."""
    disruptions_allowed: int = 0
    """How many of its pods may be evicted now, by the API server's last count."""

    @property
    def full_name(self) -> str:
        """`namespace/name`."""
        return f"{self.namespace}/{self.name}"


class NodeCapacity(_Model):
    """A Node, or the kind of Node that a pool would add, as the scheduler sees it."""

    name: str
    pool: str = ""
    """Its node pool; empty for masters and foreign Nodes."""
    ready: bool = True
    unschedulable: bool = False
    allocatable: dict[str, int]
    """See Amounts; `pods` is the maximum number of pods."""
    labels: dict[str, str] = Field(default_factory=dict)
    taints: tuple[NodeTaint, ...] = ()
    created: datetime | None = None
    ready_since: datetime | None = None
    scale_down_disabled: bool = False
    """The autoscaler may not remove it (annotation SCALE_DOWN_DISABLED)."""


class NodeLoad(_Model):
    """How many pods a drain of a Node would move: a summary for workflows."""

    pods: int
    """Pods that would have to leave."""
    bare: int
    """Of these, those that nothing recreates."""


class UnplacedPod(_Model):
    """A pod that waits for a Node and that no further machine of a pool would help."""

    namespace: str
    name: str
    uid: str = ""
    why: Text


class ScalingDecision(_Model):
    """The autoscaler's decision for one pool."""

    desired: int
    """The new number of machines; the present one when nothing changes."""
    remove: tuple[str, ...] = ()
    """Names of the Nodes to remove; empty unless `desired` is below the present number."""
    reason: Text
    """For people, also when nothing changes."""
    under_used_since: dict[str, datetime] = Field(default_factory=dict)
    """Since when each Node has been under-used; to be remembered and passed to the next decision."""
    in_vain: tuple[str, ...] = ()
    """Uids of waiting pods that a new machine did not help; likewise."""
    bound: tuple[str, ...] = ()
    """Of the machines that are still to be launched: the zones of those that help only there."""
    unplaced: tuple[UnplacedPod, ...] = ()
    """The first of the pods that no pool helps, each with the reason why this one does not."""
    unplaced_count: int = 0
    """How many there are in all."""


class PoolObservation(_Model):
    """The result of reading the workload of one pool."""

    loads: dict[str, NodeLoad] = Field(default_factory=dict)
    """By name of the Node; a missing Node has nothing to move. May be empty unless the pool may shrink."""
    scale: ScalingDecision | None = None
    """None when the pool has no autoscaling."""
    refusal: Text = ""
    """Why the cloud cannot launch such machines (see `planning/pools/instance_types`); empty when it can."""
    instance_type: str = ""
    """The instance type of new machines."""
    gpus: int | None = None
    """Of that type; None: not known."""
    measured: dict[str, int] = Field(default_factory=dict)
    """What a Node of that type in this pool offers pods, see Amounts; empty when none was ever seen."""
    changed: datetime | None = None
    """When this spec, apart from its number of machines, was first seen: failures before it say nothing about
    it."""
    opened: datetime | None = None
    """Nodes created up to this time are not suspected of a start-up taint that stays: one of that age has
    been open to pods. None: the pool is not autoscaled."""
