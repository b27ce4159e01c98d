"""An observation of a cluster.

The planners in `wdrip/planning` decide from the observation and the memory alone. Whatever could not be read
is None or unknown, never empty: an empty list would mean that nothing exists.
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
from wdrip.models.change_state.findings import Finding
from wdrip.models.cluster.record import MachineRecord
from wdrip.models.observation.pools import EvictedWorkloads, PoolObservation
from wdrip.models.observation.workload import Workload
from wdrip.models.reconcile.dependents import Dependents
from wdrip.models.reconcile.load import LoadCheck
from wdrip.models.reconcile.local_data import LocalVolume, NodeData
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.memory import CertificateEnd
from wdrip.models.reconcile.network_check import NetworkCheck
from wdrip.models.reconcile.survey import Survey
from wdrip.models.reconcile.system_events import SystemEvents

UNKNOWN_STATUS = "Unknown"
"""`MachineState.status` of a machine that ECS does not list."""

LEADER_LEASES = ("kube-controller-manager", "kube-scheduler")
"""The leases in kube-system that the active controller manager and scheduler renew."""


class ApiRead(StrEnum):
    """The API reads of an observation. Each one succeeds or fails independently."""

    NODES = "nodes"
    LEASES = "leases"
    """The Node leases."""
    EVENTS = "events"
    PODS = "pods"
    VOLUMES = "volumes"
    """PersistentVolumeClaims, PersistentVolumes, StorageClasses and CSINodes."""
    BUDGETS = "poddisruptionbudgets"
    MASTER_SET = "mastersets"
    NODE_POOLS = "nodepools"
    CRDS = "customresourcedefinitions"
    API_SERVERS = "apiserver-pods"
    ENDPOINTS = "endpoints"
    ADDONS = "addons"
    POLICIES = "networkpolicies"
    LEADERS = "leader-leases"
    JOIN = "join-configuration"


class Discovery(StrEnum):
    """How a machine was found."""

    LISTED = "listed"
    """ECS lists it by the cluster's tags."""
    BY_ID = "by-id"
    """It was found by its id, but tags are missing: its role and pool come from the memory."""
    UNCLEAR = "unclear"
    """ECS does not list it, but its deletion could not be confirmed, or its Node or etcd member is still
    alive. Everything known about it comes from the memory."""


class MachineState(WorkflowState):
    """An observed machine of the cluster."""

    instance_id: str
    private_ip: str = ""
    """Empty until it has one."""
    zone_id: str
    role: str
    """`names.ROLE_MASTER` or `names.ROLE_WORKER`."""
    node_pool: str = ""
    """Empty for masters."""
    status: str
    """The ECS status (`Pending`, `Starting`, `Running`, `Stopping`, `Stopped`), or `UNKNOWN_STATUS`. Released
    machines are not listed."""
    created: AwareDatetime
    instance_type: str = ""
    image_id: str = ""
    discovery: Discovery = Discovery.LISTED
    lock: str = ""
    """Why ECS has locked it, e.g. `financial`."""
    spec: str = ""
    """Its tag `names.TAG_SPEC`, which `DesiredSpecs` interprets; empty if it has none."""
    lost_spec: bool = False
    """True if that tag is missing, and `spec` comes from the memory."""
    data_disks: int = 0
    """The number of data disks with which it was launched."""
    lost_data_disks: bool = False
    """True if `names.TAG_DATA_DISKS` is missing, and `data_disks` comes from the memory."""
    spot: bool = False
    spot_strategy: str = ""
    """`NoSpot`, `SpotAsPriceGo` or `SpotWithPriceLimit`; empty if unknown."""
    subscribed_until: AwareDatetime | None = None
    """When its subscription expires; None if it has none, or that has expired."""
    delete_local_volumes: bool = False
    """True if a user has consented with `names.TAG_DELETE_LOCAL_VOLUMES`."""
    price: str = ""
    """For example `0.78 CNY an hour`. Empty unless the machine may be held, and the cloud has quoted it."""

    @property
    def is_reclaimed(self) -> bool:
        """True for a pool's spot instance that ECS is about to release."""
        return self.lock == names.LOCK_RECLAIMED and bool(self.node_pool)

    @property
    def is_confirmed(self) -> bool:
        """True if the machine's tags prove that it is this cluster's. Destructive steps require this."""
        return self.discovery is Discovery.LISTED

    @property
    def node_name(self) -> str:
        """The name of its Node and of its etcd member."""
        return names.node_name(self.private_ip, self.instance_id)

    @property
    def record(self) -> MachineRecord:
        """The fields that are stored in the cluster's record in the bucket."""
        return MachineRecord(
            instance_id=self.instance_id,
            private_ip=self.private_ip,
            zone_id=self.zone_id,
            role=self.role,
            data_disks=self.data_disks,
        )


class NodeState(WorkflowState):
    """An observed Node."""

    name: str
    ready: Health = Health.UNKNOWN
    """Its Ready condition: True, False, or Unknown because its kubelet does not report."""
    not_ready: Text = ""
    """The message of its Ready condition while it is not Ready."""
    lacks_network: bool = False
    """True if it is not Ready only for lack of the user's own pod network. No repair of the machine helps,
    so `ready` says that it is healthy. It runs no pods, and users are told."""
    ready_changed: AwareDatetime | None = None
    """When its Ready condition last changed; not always read while the Node is healthy."""
    unschedulable: bool = False
    cordoned_by_wdrip: bool = False
    """True if wdrip cordoned it, rather than a user."""
    cordoned: AwareDatetime | None = None
    """When wdrip cordoned it; None if it did not, or the time is not recorded."""
    created: AwareDatetime | None = None
    lease_renewed: AwareDatetime | None = None
    """When its kubelet last renewed the Node's lease, which it does every 10 s."""
    crashing: bool = False
    """True if its kubelet is in a crash loop: it reports Ready after each start, but does no work."""
    impairment: Text = ""
    """The oldest condition or taint for which it rejects pods even while it is Ready, e.g. `DiskPressure`."""
    impaired_since: AwareDatetime | None = None
    oom_killed: tuple[str, ...] = ()
    """The processes that the kernel killed for lack of memory, e.g. `etcd`, from the kubelet's Events of the
    last hour. A kubelet that has just started reports all of them since the machine booted."""
    node_pool: str = ""
    """The pool that its labels name, if any."""
    topology_labels: tuple[str, ...] | None = None
    """Which of the region, zone, instance type and spot strategy labels it has; None if not recorded."""
    deleted: AwareDatetime | None = None
    """Its deletionTimestamp: only its `finalizers` delay the deletion."""
    finalizers: tuple[str, ...] = ()
    volumes_attached: tuple[str, ...] = ()
    """The names in `status.volumesAttached`. Not always read while the Node is Ready and schedulable;
    `ClusterApi.node` always reads them."""
    paused: bool = False
    """True if it has `names.ANNOTATION_PAUSED`."""
    delete_local_volumes: bool = False
    """True if a user has consented with `names.ANNOTATION_DELETE_LOCAL_VOLUMES`."""
    marked_outdated: bool = False
    """True if wdrip has given it `names.TAINT_OUTDATED`."""
    excluded_by_wdrip: bool = False
    """True if wdrip has excluded it from load balancers."""
    last_applied: str = ""
    """Its `names.ANNOTATION_LAST_APPLIED`; empty if it has none."""
    proxy_turn: Text = ""
    """Its `names.ANNOTATION_PROXY_TURN`; empty if it has none."""
    credentials: Text = ""
    """Its `names.ANNOTATION_CREDENTIALS`; empty if it has none."""
    credentials_updated: AwareDatetime | None = None

    @property
    def is_ready(self) -> bool:
        return self.ready is Health.HEALTHY


class RetiredMachine(WorkflowState):
    """A machine that is out of service: a recovery has replaced it, or it is a held former master."""

    instance_id: str
    node_name: str = ""
    """Empty if ECS shows no address."""
    hold: str = ""
    """Its tag `names.TAG_HELD`; empty unless it is held."""
    node: NodeState | None = None
    data: NodeData = NodeData(unknown="its volumes have not been read")
    subscribed_until: AwareDatetime | None = None
    delete_local_volumes: bool = False
    price: str = ""
    """For these three, see `MachineState`."""

    @property
    def has_node(self) -> bool:
        return self.node is not None and self.node.deleted is None


class MasterSetState(WorkflowState):
    """The MasterSet as the user wrote it."""

    replicas: int
    generation: int = 0
    problem: Text = ""
    """Why its spec cannot be parsed. An observation then has the last accepted number in `replicas`."""


class NodePoolState(WorkflowState):
    """A NodePool as the user wrote it."""

    name: str
    generation: int = 0
    desired: int
    deleting: bool = False
    """True if it is being deleted and still has wdrip's finalizer, unless `spec.deletionProtection` blocks
    the deletion. `ClusterObservation.crds` shows whether a user deleted the pool itself or its CRD."""
    deleted: AwareDatetime | None = None
    """Its deletionTimestamp; None if it has none, or this was not recorded."""
    spec: NodePoolSpec
    evicted: EvictedWorkloads | None = None
    problems: tuple[Finding, ...] = ()
    """The fields that cannot be parsed. `spec` lacks them, so no machine may be made from it."""

    @property
    def spec_digest(self) -> str:
        """A digest of the spec without `desiredCapacity`. Deleting the pool changes it too."""
        content = self.spec.dump_for_digest() + (" deleted" if self.deleting else "")
        return hashlib.sha256(content.encode()).hexdigest()[:16]


class CrdState(WorkflowState):
    """One of wdrip's CRDs, as observed."""

    name: str
    """For example `nodepools.alibabacloud.com`."""
    uid: str = ""
    """Empty if the CRD does not exist."""
    terminating: bool = False
    """True if it is being deleted, with all its objects."""
    created: AwareDatetime | None = None
    """None if it does not exist, or this was not recorded."""

    def was_created_after(self, deleted: datetime | None) -> bool:
        """True if this CRD was created at or after an object's deletionTimestamp.

        The object then counts as deleted with an earlier CRD, and not by a user: removing the finalizer of
        a deleted CRD leaves its objects behind, still terminating.
        """
        # The API server writes whole seconds. On a tie, assume that no user deleted the object.
        return bool(deleted and self.created and deleted <= self.created)

    @property
    def is_usable(self) -> bool:
        return bool(self.uid) and not self.terminating


class ClusterObservation(WorkflowState):
    """The state of the machines, etcd and the API server at one moment."""

    at: AwareDatetime
    """By the Temporal worker's clock; the times of different observations can be compared."""
    api: Health
    """Healthy if an API server behind the load balancer can read from etcd, which proves a quorum. Single
    reads may still fail: see `unreadable`."""
    machines: tuple[MachineState, ...] = ()
    nodes: tuple[NodeState, ...] | None = None
    """None if they could not be read."""
    retired: tuple[RetiredMachine, ...] = ()
    """These are not in `machines`, and their Nodes are not in `nodes`."""
    members: tuple[EtcdMember, ...] | None = None
    """None if no master could list them."""
    members_read: bool = True
    """False if the masters were not queried: `members` are then the last known ones, and each one's API
    server has confirmed that it is healthy."""
    different_members: tuple[str, ...] | None = None
    """The ids of members whose data differs from the majority's; None if it was not compared."""
    comparison_failed: bool = False
    """True if a comparison was due, and the masters returned no result."""
    certificates: dict[str, CertificateEnd] = Field(default_factory=dict)
    """The first certificate to expire on each master that reported one, by instance id."""
    responding_masters: tuple[str, ...] = ()
    """The instance ids of masters whose Cloud Assistant responded. Without a quorum all running masters are
    queried, and the state of those that do not respond is unknown."""
    load_checks: dict[str, LoadCheck] = Field(default_factory=dict)
    """By instance id, for the masters whose CPU load is being measured."""
    network_check: NetworkCheck | None = None
    """The remembered check of the pod network, with what this observation has read or started."""
    api_failure: Text = ""
    """Why the health of the API server is unknown, if it is."""
    disagreement: Text = ""
    """Names the masters whose report differs from `members`, if any."""
    split: Text = ""
    """Names two masters that belong to different etcd clusters, each with a quorum, if any."""
    commands_refused: Text = ""
    """Why Cloud Assistant rejected the commands for the masters, e.g. a quota. A missing response then
    proves nothing."""
    master_set: MasterSetState | None = None
    """None if it could not be read, or does not exist."""
    node_pools: tuple[NodePoolState, ...] | None = None
    """None if they could not be read, or the API server does not serve the kind."""
    crds: tuple[CrdState, ...] | None = None
    """The CRDs of MasterSet and NodePool, read after the objects; None if they could not be read."""
    addons: tuple[str, ...] | None = None
    """The add-ons that exist, e.g. `DaemonSet kube-proxy`; None if they could not be read."""
    unenforced_policies: tuple[str, ...] = ()
    """The NetworkPolicies, as `NAMESPACE/NAME`, if wdrip's pod network is known not to enforce them."""
    failing_firewall: str = ""
    """A failing pod of the add-on network-policy, if that is the cause."""
    backends: tuple[str, ...] | None = None
    """The instance ids behind the load balancer; None if unknown."""
    stack_failed: str = ""
    """The stack's status if its last update ended halfway: `backends` are unknown until another update."""
    lookup_failure: str = ""
    """Why machines could not be looked up by their ids, if that failed."""
    bucket_reachable: bool = True
    """If False, another workflow may have taken over the cluster unnoticed."""
    leaders: dict[str, AwareDatetime | None] | None = None
    """When each of LEADER_LEASES was last renewed (None if it does not exist or has no holder); None if they
    could not be read."""
    api_servers: tuple[str, ...] | None = None
    """The addresses in the Endpoints `default/kubernetes`; None if not read."""
    join_problem: Text = ""
    """Names the missing or damaged objects that `kubeadm join` needs; empty if none, or unknown."""
    system_events: SystemEvents | None = None
    """None if this observation did not query ECS for system events."""
    dependents: Dependents | None = None
    """The token Secrets and pods that need a rotation's old credentials; None if they were not read."""
    node_data: dict[str, NodeData] = Field(default_factory=dict)
    """The local volumes and other ties to workloads, by Node name. Only machines that may be removed soon are
    read, so a missing entry proves nothing: the step that destroys a machine checks again."""
    mounts: dict[str, tuple[LocalVolume, ...]] = Field(default_factory=dict)
    """The entries of `Memory.local_data` that have changed."""
    survey: Survey | None = None
    """The new value of `Memory.survey`."""
    unreadable: dict[str, Text] = Field(default_factory=dict)
    """The error of each read that failed although the API server is healthy, by `ApiRead` value."""


class Observed(WorkflowState):
    """All facts that one observation gathered: the input of `decide`."""

    observation: ClusterObservation
    pools: dict[str, PoolObservation] = Field(default_factory=dict)
    """By pool name; empty if the API server could not be read."""
    workload: Workload | None = Field(default=None, repr=False)
    """None unless a pool is autoscaled, and Nodes and pods could be read."""
    vswitch_ids: dict[str, str] = Field(default_factory=dict)
    """The stack's vSwitches by zone; empty if ROS could not be read."""
    objects: StoredObjects | None = None
    """MasterSet and NodePools, to be stored in the bucket; None if they could not be read."""
    terminating_pools: tuple[StoredObject, ...] = ()
    """The NodePools that are being deleted with their CRD or an earlier one; also to be stored."""
