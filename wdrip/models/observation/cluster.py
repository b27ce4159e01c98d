"""An observation of a cluster.

The decisions of `wdrip/planning` are based on it and on the memory only. Everything that could not be read is
None or `unknown`: never empty, since an empty list would mean that nothing exists.
"""

import hashlib
from datetime import datetime
from enum import StrEnum

from pydantic import AwareDatetime, Field

from wdrip import names
from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.api.stored_objects import StoredObject, StoredObjects
from wdrip.models.base.text import Text
from wdrip.models.base.workflow_state import WorkflowState
from wdrip.models.cluster.record import MachineRecord
from wdrip.models.observation.workload import PoolObservation
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.memory import CertificateEnd

UNKNOWN_STATUS = "Unknown"
"""`MachineState.status` of a machine that ECS does not list."""

LEADER_LEASES = ("kube-controller-manager", "kube-scheduler")
"""The leases in kube-system that the active controller manager and scheduler renew."""


class ApiRead(StrEnum):
    """The reads of an observation. Each one succeeds or fails by itself."""

    NODES = "nodes"
    LEASES = "leases"
    """Of the Nodes."""
    EVENTS = "events"
    PODS = "pods"
    VOLUMES = "volumes"
    """Claims, volumes, StorageClasses and CSINodes."""
    BUDGETS = "poddisruptionbudgets"
    MASTER_SET = "mastersets"
    NODE_POOLS = "nodepools"
    CRDS = "customresourcedefinitions"
    API_SERVERS = "apiserver-pods"
    ENDPOINTS = "endpoints"
    ADDONS = "addons"
    LEADERS = "leader-leases"
    JOIN = "join-configuration"


class Discovery(StrEnum):
    """How it is known that a machine exists."""

    LISTED = "listed"
    """Its tags say what it is."""
    BY_ID = "by-id"
    """It was found by its id, but tags are missing: its role and pool come from memory."""
    UNCLEAR = "unclear"
    """ECS does not list it, and that could not be confirmed, or its Node or its etcd member contradicts it.
    Everything known about it comes from memory."""


class MachineState(WorkflowState):
    """A machine of the cluster as it was observed; the record in the bucket has its `record`."""

    instance_id: str
    private_ip: str = ""
    """Empty until it has one."""
    zone_id: str
    role: str
    """`names.ROLE_MASTER` or `names.ROLE_WORKER`."""
    node_pool: str = ""
    """Name of its pool; empty for masters."""
    status: str
    """Alibaba's word: `Pending`, `Starting`, `Running`, `Stopping` or `Stopped`; else `UNKNOWN_STATUS`. A
    released one is not listed."""
    created: AwareDatetime
    instance_type: str = ""
    image_id: str = ""
    discovery: Discovery = Discovery.LISTED

    @property
    def is_confirmed(self) -> bool:
        """Whether its tags say that it belongs to the cluster; otherwise nothing destructive is done to
        it."""
        return self.discovery is Discovery.LISTED

    @property
    def node_name(self) -> str:
        """The name that its Node and its etcd member have."""
        return names.node_name(self.private_ip, self.instance_id)

    @property
    def record(self) -> MachineRecord:
        """What the cluster's record in the bucket keeps of it."""
        return MachineRecord(
            instance_id=self.instance_id,
            private_ip=self.private_ip,
            zone_id=self.zone_id,
            role=self.role,
        )


class NodeState(WorkflowState):
    """A Node of the cluster's API."""

    name: str
    ready: Health = Health.UNKNOWN
    """Its Ready condition: True, False, or Unknown because its kubelet does not report."""
    not_ready: Text = ""
    """The message of its Ready condition while it is not Ready."""
    ready_changed: AwareDatetime | None = None
    """When its Ready condition last changed; not always read while the Node is well."""
    unschedulable: bool = False
    cordoned_by_wdrip: bool = False
    """It is unschedulable because wdrip cordoned it, not a person."""
    cordoned: AwareDatetime | None = None
    """When wdrip cordoned it; None if it did not, or the time is not recorded."""
    created: AwareDatetime | None = None
    lease_renewed: AwareDatetime | None = None
    """When its kubelet last renewed the Node's lease, every 10 s."""
    crashing: bool = False
    """Its kubelet starts again and again: it reports Ready each time, and serves nobody in between."""
    oom_killed: tuple[str, ...] = ()
    """Programs that the machine has ended because its memory was full, e.g. `etcd`, by its kubelet's reports
    of the last hour. A kubelet that has just started reports all since the machine's boot."""
    node_pool: str = ""
    """The pool in its labels; empty when it has none."""
    topology_labels: tuple[str, ...] | None = None
    """Which of the labels of its region, zone and instance type it has; None: not recorded."""
    deleted: AwareDatetime | None = None
    """Its deletionTimestamp: it was deleted, and only its `finalizers` hold it."""
    finalizers: tuple[str, ...] = ()
    volumes_attached: tuple[str, ...] = ()
    """Names in its `status.volumesAttached`. Not always read while the Node is Ready and schedulable;
    `ClusterApi.node` always reads them."""

    @property
    def is_ready(self) -> bool:
        """Whether its Ready condition is True."""
        return self.ready is Health.HEALTHY


class MasterSetState(WorkflowState):
    """The MasterSet as a person wrote it."""

    replicas: int
    generation: int = 0


class NodePoolState(WorkflowState):
    """A NodePool as a person wrote it."""

    name: str
    generation: int = 0
    desired: int
    deleting: bool = False
    """It is being deleted and still has wdrip's finalizer; without that it is no longer listed. Whether a
    person deleted it, or its whole kind ended, follows from `ClusterObservation.crds`. False while
    `spec.deletionProtection` holds the deletion back."""
    deleted: AwareDatetime | None = None
    """Since when it is being deleted; None: it is not, or this was not recorded."""
    spec: NodePoolSpec

    @property
    def spec_digest(self) -> str:
        """Identifies the spec apart from its number of machines; the pool's deletion changes it as well."""
        said = self.spec.model_dump_json(exclude={"infra": {"desired_capacity"}})
        said += " deleted" if self.deleting else ""
        return hashlib.sha256(said.encode()).hexdigest()[:16]


class CrdState(WorkflowState):
    """A CustomResourceDefinition of wdrip's own, as the API server has it."""

    name: str
    """Such as `nodepools.alibabacloud.com`."""
    uid: str = ""
    """Empty: it does not exist."""
    terminating: bool = False
    """It is being deleted, with all its objects."""
    created: AwareDatetime | None = None
    """None: it does not exist, or this was not recorded."""

    def was_created_after(self, deleted: datetime | None) -> bool:
        """Whether an object deleted at that time ended with an earlier definition, and was not deleted by a
        person: a definition whose finalizer is removed leaves its objects behind, still being deleted."""
        # In whole seconds, as the API server writes them: in doubt not deleted by a person.
        return bool(deleted and self.created and deleted <= self.created)

    @property
    def is_usable(self) -> bool:
        """Whether it exists and is not being deleted."""
        return bool(self.uid) and not self.terminating


class ClusterObservation(WorkflowState):
    """One observation of everything that decisions depend on."""

    at: AwareDatetime
    """By the worker's clock; times of different observations may be compared."""
    api: Health
    """Whether an API server behind the load balancer reads from etcd, which then has its quorum. Single reads
    may fail all the same: see `unreadable`."""
    machines: tuple[MachineState, ...] = ()
    nodes: tuple[NodeState, ...] | None = None
    """None: the API could not be asked."""
    members: tuple[EtcdMember, ...] | None = None
    """None: no master lists them."""
    members_read: bool = True
    """Whether masters have listed the members; otherwise they are the remembered ones, and each one's API
    server has confirmed that it is healthy."""
    different_members: tuple[str, ...] | None = None
    """Ids of the members whose data differs from that of most; None: it was not compared."""
    comparison_failed: bool = False
    """Whether it was time to compare it, and the masters gave no result."""
    certificates: dict[str, CertificateEnd] = Field(default_factory=dict)
    """By instance id, of the masters that were asked and reported one."""
    responding_masters: tuple[str, ...] = ()
    """Instance ids of masters whose Cloud Assistant answered. Without a quorum every running one was asked:
    the others are silent, and their state is unknown."""
    api_failure: Text = ""
    """Why the health of the API server is unknown; otherwise empty."""
    disagreement: Text = ""
    """Which masters report something else than `members`, in words; otherwise empty."""
    split: Text = ""
    """Two masters that belong to different clusters of etcd, each with a quorum; otherwise empty."""
    commands_refused: Text = ""
    """Why the cloud passed no command on to masters, e.g. since a quota is used up: then their silence shows
    nothing. Otherwise empty."""
    master_set: MasterSetState | None = None
    """None: could not be read, or does not exist."""
    node_pools: tuple[NodePoolState, ...] | None = None
    """None: the API could not be asked, or does not serve the kind."""
    crds: tuple[CrdState, ...] | None = None
    """Of MasterSet and NodePool, read after the objects; None: the API could not be asked."""
    addons: tuple[str, ...] | None = None
    """The workloads of the cluster's add-ons that exist, e.g. `DaemonSet kube-proxy`; None: the API could not
    be asked."""
    backends: tuple[str, ...] | None = None
    """Instance ids behind the load balancer; None: unknown."""
    stack_failed: str = ""
    """The stack's status when its last update ended halfway: `backends` are unknown until another update."""
    lookup_failure: str = ""
    """Why machines could not be looked up by their ids; otherwise empty."""
    bucket_reachable: bool = True
    """Whether the bucket does; otherwise nobody knows who keeps the cluster by now."""
    leaders: dict[str, AwareDatetime | None] | None = None
    """When each lease of LEADER_LEASES was last renewed, None for one that does not exist or has no holder.
    None: they could not be read."""
    api_servers: tuple[str, ...] | None = None
    """Addresses in the Endpoints `default/kubernetes`; None: not read."""
    join_problem: Text = ""
    """What is missing or damaged of the objects that `kubeadm join` needs. Empty: nothing, or unknown."""
    unreadable: dict[str, Text] = Field(default_factory=dict)
    """The error of each read that failed although the API server answers, by the value of its `ApiRead`."""


class Observed(WorkflowState):
    """What the planners get from an observation; nothing longer than needed."""

    observation: ClusterObservation
    pools: dict[str, PoolObservation] = Field(default_factory=dict)
    """By name of the pool; empty when the API could not be asked."""
    vswitch_ids: dict[str, str] = Field(default_factory=dict)
    """Zone to vSwitch, of the stack; empty when ROS could not be asked."""
    objects: StoredObjects | None = None
    """MasterSet and NodePools, to be kept; None when they could not be read from the API server."""
    terminating_pools: tuple[StoredObject, ...] = ()
    """The NodePools that end with their definition, or with the previous one; also to be kept."""
