"""Pods, Nodes, volumes and disruption budgets, as far as drains and the autoscaler need them.

These lists can be long. They stay inside the activity that reads them, and never enter a workflow's history.
"""

import re
from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Literal

from pydantic import BaseModel, ConfigDict, Field

from wdrip.models.base.text import MAX_TEXT_LENGTH, Text
from wdrip.models.reconcile.local_data import NodeData

SAFE_TO_EVICT = "cluster-autoscaler.kubernetes.io/safe-to-evict"
"""Pod annotation: whether the autoscaler may evict the pod, as in Kubernetes' Cluster Autoscaler."""

SAFE_LOCAL_VOLUMES = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"
"""Pod annotation: the comma-separated names of local volumes whose data may be lost."""

SCALE_DOWN_DISABLED = "cluster-autoscaler.kubernetes.io/scale-down-disabled"
"""Node annotation: `true` if the autoscaler must not remove the Node."""

REGION = "topology.kubernetes.io/region"
ZONE = "topology.kubernetes.io/zone"
INSTANCE_TYPE = "node.kubernetes.io/instance-type"
"""Labels that wdrip puts on every Node."""

SPOT_STRATEGY = "node.alibabacloud.com/spot-strategy"
"""Label of every worker node, with its machine's `SpotStrategy` in ECS, as in ACK."""

HOSTNAME = "kubernetes.io/hostname"

EXCLUDE_FROM_LOAD_BALANCERS = "node.kubernetes.io/exclude-from-external-load-balancers"
"""Node label. wdrip sets it to `wdrip`, to tell its own label from one that a user has set."""

NODE_NAME = "metadata.name"
"""The only Node field that a node affinity can match."""

Amounts = Mapping[str, int]
"""Amounts by resource name: `cpu` in millicores, everything else in whole units (memory in bytes, `pods`)."""

ATTACHABLE_VOLUMES_PREFIX = "attachable-volumes-csi-"
"""Followed by a CSI driver's name: the resource that counts its attached volumes. Unlimited if not listed."""


class _Model(BaseModel):
    model_config = ConfigDict(extra="forbid", frozen=True)


class Requirement(_Model):
    """One expression of a label selector or node selector."""

    key: str
    operator: Literal["In", "NotIn", "Exists", "DoesNotExist", "Gt", "Lt"]
    values: tuple[str, ...] = ()


class Selector(_Model):
    """A label selector: all requirements must match. Without requirements it matches everything."""

    requirements: tuple[Requirement, ...] = ()


class PodRule(_Model):
    """A required scheduling constraint between a pod and other pods, per topology domain."""

    kind: Literal["apart", "together", "spread"]
    """Pod anti-affinity, pod affinity, or a topology spread constraint."""
    topology: str
    """The topology key, e.g. `kubernetes.io/hostname`."""
    pods: Selector | None = None
    """Selects the other pods; None matches none."""
    namespaces: tuple[str, ...] = ()
    """The namespaces of the other pods; empty means all."""
    max_skew: int = 1
    min_domains: int = 1
    """`maxSkew` and `minDomains` of a topology spread constraint."""
    honors_taints: bool = False
    """True with `nodeTaintsPolicy: Honor`: a Node whose taints the pod does not tolerate is no domain."""


class Toleration(_Model):
    """An empty key with `Exists` tolerates every taint; an empty effect matches every effect."""

    key: str = ""
    operator: Literal["Exists", "Equal"] = "Equal"
    value: str = ""
    effect: str = ""


class NodeTaint(_Model):
    key: str
    value: str = ""
    effect: str


class PodState(_Model):
    """An observed pod."""

    namespace: str
    name: str
    uid: str = ""
    node: str = ""
    """Empty until the pod is scheduled."""
    phase: Literal["Pending", "Running", "Succeeded", "Failed", "Unknown"]
    created: datetime
    labels: dict[str, str] = Field(default_factory=dict)
    owner: str = ""
    """The kind of its controller, e.g. `ReplicaSet`; empty if nothing would recreate the pod."""
    mirror: bool = False
    """True for the mirror pod of a static pod (annotation `kubernetes.io/config.mirror`)."""
    deleting: bool = False
    safe_to_evict: bool | None = None
    """The annotation SAFE_TO_EVICT; None if it is missing."""
    priority: int = 0
    requests: dict[str, int] = Field(default_factory=dict)
    """The sum over its containers, as `Amounts`, without `pods`."""
    node_selector: dict[str, str] = Field(default_factory=dict)
    node_affinity: tuple[Selector, ...] = ()
    """The required terms, one of which must match; empty means no restriction."""
    tolerations: tuple[Toleration, ...] = ()
    rules: tuple[PodRule, ...] = ()
    host_ports: tuple[str, ...] = ()
    """For example `80/TCP`."""
    claims: tuple[str, ...] = ()
    """The names of its PersistentVolumeClaims."""
    volumes: tuple[tuple[Selector, ...], ...] = ()
    """The node affinity of each volume that has one, e.g. to a zone: one term per volume must match."""
    local_data: str = ""
    """Names a volume whose data would be lost with the machine, e.g. an `emptyDir`."""
    nominated: bool = False
    """True if the scheduler is preempting other pods to make room for it."""
    unschedulable_since: datetime | None = None
    """Since when its PodScheduled condition has had the reason Unschedulable."""
    unschedulable: Text = ""
    """The message of that condition."""
    unplaceable: Text = ""
    """Why no Node at all could run it, e.g. a claim that does not exist."""
    workload: str = ""
    """`namespace/Kind/name` of the controller that keeps it running, e.g. `shop/Deployment/web`. Empty for a
    pod that has no controller, or that runs to completion."""
    not_ready: Text = ""
    """Why it is not Ready, e.g. `ImagePullBackOff`; empty if it is Ready."""
    pinned: bool = False
    """True if the pod was created with a `nodeName`, so that its replacement would run on the same Node."""
    host_paths: tuple[str, ...] = ()
    """The paths of the Node that it can write to, except `disposable_paths`."""
    disposable_paths: tuple[str, ...] = ()
    """The paths of the `hostPath` volumes that its annotation SAFE_LOCAL_VOLUMES names."""
    grace_seconds: int = 30
    """Its `terminationGracePeriodSeconds`."""

    @property
    def full_name(self) -> str:
        return f"{self.namespace}/{self.name}"


class BudgetState(_Model):
    """A PodDisruptionBudget."""

    namespace: str
    name: str
    selector: Selector | None = None
    """None matches no pod; a selector without requirements matches the whole namespace (policy/v1)."""
    disruptions_allowed: int = 0

    @property
    def full_name(self) -> str:
        return f"{self.namespace}/{self.name}"


class NodeCapacity(_Model):
    """A Node as the scheduler sees it, or the template of the Node that a pool would add."""

    name: str
    pool: str = ""
    """Empty for masters, and for Nodes that wdrip does not manage."""
    ready: bool = True
    unschedulable: bool = False
    allocatable: dict[str, int]
    """As `Amounts`; `pods` is the maximum number of pods."""
    labels: dict[str, str] = Field(default_factory=dict)
    taints: tuple[NodeTaint, ...] = ()
    created: datetime | None = None
    ready_since: datetime | None = None
    scale_down_disabled: bool = False


class VolumeState(_Model):
    """A PersistentVolume that has a user's data."""

    name: str
    claim: str
    """`namespace/name` of its PersistentVolumeClaim."""
    storage: Literal["node", "network", "unknown"] = "unknown"
    """Where the data is, judging by the volume's type. For most CSI drivers, only the node affinity tells."""
    terms: tuple[Selector, ...] = ()
    """Its node affinity, of which one term must match; empty if it has none."""
    selected_node: str = ""
    """The Node for which it was provisioned, if its claim says so."""
    created: datetime | None = None


DELETED_VOLUMES = "deleted local volumes: "
"""The start of the note on the local volumes that were deleted with a machine."""


def join_removal_notes(notes: Iterable[str]) -> str:
    """Join the notes on removed machines. If they do not fit into a `Text`, name only the volumes' claims."""
    joined = "; ".join(filter(None, notes))
    if len(joined) <= MAX_TEXT_LENGTH:
        return joined
    before, heading, volumes = joined.partition(DELETED_VOLUMES)
    # Keep only the first heading, and shorten each `VOLUME (claim NAME)` to `claim NAME`.
    return before + heading + re.sub(r"\S+ \((claim \S+)\)", r"\1", volumes.replace(DELETED_VOLUMES, ""))


LOST_VOLUMES = NodeData(unknown="the cluster may have lost its PersistentVolumes")
"""The data of a machine that shows no volume, after etcd has gone back to an earlier state."""


class Workload(_Model):
    """The Nodes of the whole cluster, and what runs on them."""

    nodes: tuple[NodeCapacity, ...]
    pods: tuple[PodState, ...]
    budgets: tuple[BudgetState, ...] = ()
    volumes: tuple[VolumeState, ...] = ()
    node_labels: dict[str, str] = Field(default_factory=dict)
    """The labels that every new Node gets: region, operating system and architecture."""
