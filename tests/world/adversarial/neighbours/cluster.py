"""A cluster with workloads, admission and Kubernetes' own controllers."""

import copy
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from itertools import count

from tests.world.adversarial.neighbours.controllers import PodControllers
from tests.world.adversarial.neighbours.objects import ApiNode, Json, merge, timestamp
from tests.world.adversarial.neighbours.pods import CSI_NODE, MASTER, Storage, Workload
from tests.world.adversarial.neighbours.refusals import (
    CILIUM,
    Failure,
    Refuser,
    StartupTaint,
    StatusError,
    Write,
)
from tests.world.machines import NEWEST, Host
from wdrip import names
from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.api.resources import API_VERSION
from wdrip.models.observation.cluster import NodePoolState
from wdrip.models.observation.workload import HOSTNAME, INSTANCE_TYPE, ZONE
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.step_kind import StepKind

TYPE = "ecs.c6.xlarge"
CPUS = {TYPE: 4, "ecs.g6.large": 2}
"""Of each instance type that the cloud sells."""

NODE_GRACE = timedelta(seconds=40)
"""`--node-monitor-grace-period` of the controller manager."""

_ANY_SPEC = NodePoolSpec.read({"infra": {"desiredCapacity": 0}})
_CONFIG_MAPS = {
    "kubeadm-config": {
        "ClusterConfiguration": "apiVersion: kubeadm.k8s.io/v1beta2\nkind: ClusterConfiguration\n"
    },
    "kubelet-config-1.20": {
        "kubelet": "apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\n"
    },
}


@dataclass(frozen=True)
class Registration:
    """What a kubelet registers its Node with."""

    labels: dict[str, str]
    taints: tuple[Json, ...] = ()


@dataclass
class SharedCluster(PodControllers):
    """`pools` has what users want of each pool; the API server has `pool_objects`."""

    pool_objects: dict[str, Json] = field(default_factory=dict)
    manifests: dict[str, Json] = field(default_factory=dict)
    """The spec of each pool as users wrote it."""
    masters_status: Json = field(default_factory=dict)
    config_maps: dict[str, Json] = field(default_factory=dict)
    """Of kube-system."""
    events: dict[str, Json] = field(default_factory=dict)
    refusers: dict[Write, Refuser] = field(default_factory=dict)
    failing_lists: dict[str, Failure] = field(default_factory=dict)
    """By resource, such as `events`."""
    stuck_taints: set[StartupTaint] = field(default_factory=set)
    """Those whose controller is down."""
    detach_takes: timedelta = timedelta(seconds=20)
    registrations: dict[str, Registration] = field(default_factory=dict)
    """By instance id, of the machines whose kubelet is configured."""
    heard: dict[str, datetime] = field(default_factory=dict)
    """When each Node's lease was last renewed, by the controller manager's clock."""
    registering: set[str] = field(default_factory=set)
    """Machines whose kubelet has started and has no Node yet. It tries for ever, but only once per start."""
    access_key: str = "LTAI-first"
    """The id of the key in the worker's configuration."""
    bought: list[Host] = field(default_factory=list)
    types: dict[str, str] = field(default_factory=dict)
    """The instance types of the machines that pools have bought, by instance id."""
    sold_out: set[str] = field(default_factory=set)
    """The zones in which pools get no machine."""
    spot_sold_out: bool = False
    volumes_torn_off: list[str] = field(default_factory=list)
    """Those that were still attached when wdrip deleted their machine."""
    controllers_renewed: datetime | None = None

    def __post_init__(self) -> None:
        super().__post_init__()
        self._versions = count(1)
        for name in _CONFIG_MAPS:
            self.upload_config(name)

    def upload_config(self, name: str) -> None:
        """`kubeadm init phase upload-config` for that ConfigMap."""
        metadata = {"name": name, "namespace": "kube-system", "resourceVersion": "1"}
        self.config_maps[name] = {"metadata": metadata, "data": dict(_CONFIG_MAPS[name])}

    def finish_setup(self) -> None:
        """Make the machines that were started so far complete Nodes, with the workloads' pods on them."""
        for host in self.hosts.values():
            pool = {names.TAG_NODE_POOL: host.node_pool} if host.node_pool else {}
            self.registrations[host.id] = Registration({**pool, ZONE: host.zone, INSTANCE_TYPE: TYPE})
            host.blank = False
            node = self.nodes[host.node_name] = self._new_node(host, host.created)
            node.has_pod_cidr = node.original = True
            node.report(Health.HEALTHY, host.created)
        self.bought.clear()
        self.run_controllers()

    # --- what users do --------------------------------------------------------------------------

    def apply_manifest(self, name: str, spec: Json, manager: str = "kubectl") -> None:
        """Apply a NodePool: the fields of the manifest get its values, and all others stay."""
        self.manifests[name] = copy.deepcopy(spec)
        metadata = {"name": name, "uid": f"uid-{name}", "creationTimestamp": timestamp(self.now())}
        empty = {"apiVersion": API_VERSION, "kind": "NodePool", "metadata": metadata, "spec": {}}
        self.pool_objects.setdefault(name, empty)
        self.patch_pool(name, {"spec": spec}, manager)

    def apply_pool(self, name: str, desired: int, deleting: bool = False) -> None:
        """See `SimulatedCluster`."""
        spec = copy.deepcopy(self.manifests.get(name, {}))
        merge(spec, {"infra": {"desiredCapacity": desired}})
        self.apply_manifest(name, spec)
        if deleting:
            self.delete_pool(name)

    def delete_pool(self, name: str) -> None:
        """`kubectl delete nodepool`."""
        metadata = self.pool_objects[name]["metadata"]
        if "deletionTimestamp" not in metadata:
            deleted = {"deletionTimestamp": timestamp(self.now()), "generation": metadata["generation"] + 1}
            self.patch_pool(name, {"metadata": deleted}, "kubectl")

    def patch_pool(self, name: str, patch: Json, manager: str) -> None:
        """Store a merge patch that admission has let through."""
        found = self.pool_objects[name]
        metadata, before = found["metadata"], copy.deepcopy(found["spec"])
        merge(found, copy.deepcopy(patch))
        metadata["resourceVersion"] = str(next(self._versions))
        if found["spec"] != before:
            metadata["generation"] = metadata.get("generation", 0) + 1
        if _size(found["spec"]) != _size(before):
            owned = {"f:spec": {"f:infra": {"f:desiredCapacity": {}}}}
            metadata["managedFields"] = [
                {"manager": manager, "time": timestamp(self.now()), "fieldsV1": owned}
            ]
        if "deletionTimestamp" in metadata and not metadata.get("finalizers"):
            del self.pool_objects[name]
        self._record_requests()

    def delete_node(self, node_name: str) -> None:
        """Delete the Node, unless admission refuses that. Its finalizers hold it."""
        node = self.nodes.get(node_name)
        if node is not None and Write.DELETE_NODE not in self.refusers:
            node.deleted = node.deleted or self.now()
            self.run_controllers()

    def admit(self, write: Write, name: str) -> None:
        """Raise StatusError when admission refuses that write."""
        if refuser := self.refusers.get(write):
            raise refuser.error(write, name)

    def refusal(self, write: Write, name: str) -> str:
        """Return the API server's message if admission refuses that write; otherwise empty."""
        try:
            self.admit(write, name)
        except StatusError as error:
            return str(error)
        return ""

    def is_autoscaled(self, pool: str) -> bool:
        """Whether the pool's manifest has bounds."""
        return "autoscaling" in self.manifests.get(pool, {})

    def _record_requests(self) -> None:
        self.pools = {
            name: NodePoolState(
                name=name,
                desired=self._needed(name),
                deleting="deletionTimestamp" in found["metadata"]
                and not found["spec"].get("deletionProtection"),
                spec=_ANY_SPEC,
            )
            for name, found in self.pool_objects.items()
        }

    def _needed(self, pool: str) -> int:
        """The number in the manifest; for an autoscaled pool, as many machines as its pods fill."""
        spec = self.manifests[pool]
        if not self.is_autoscaled(pool):
            return _size(spec) or 0
        own = [workload for workload in self.workloads.values() if workload.pool == pool]
        filled = sum(-(-workload.replicas // (CPUS[TYPE] * 1000 // workload.millicores)) for workload in own)
        return int(max(spec["autoscaling"]["min"], min(spec["autoscaling"]["max"], filled)))

    def deploy(self, workload: Workload) -> None:
        """`kubectl apply` of a workload."""
        self.workloads[workload.name] = workload
        self._record_requests()

    # --- machines ---------------------------------------------------------------------------------

    def add_host(self, token: str, zone: str, role: str = names.ROLE_MASTER, node_pool: str = "") -> Host:
        """A new machine has no kubelet before it joins."""
        before = set(self.hosts)
        host = super().add_host(token, zone, role, node_pool)
        if host.id not in before:
            host.blank = True
            self.bought.append(host)
        return host

    def delete_host(self, instance_id: str) -> None:
        """See `SimulatedCluster`."""
        host = self.hosts.get(instance_id)
        if host and host.node_name in self.nodes:
            self.volumes_torn_off += self.nodes[host.node_name].volumes
        super().delete_host(instance_id)

    def wipe(self, host: Host) -> None:
        """Give the machine a new system disk."""
        host.cure(StepKind.REPLACE_SYSTEM_DISK)
        host.blank = host.controllers = True
        if member := self.member_of(host):
            member.data = False
        if node := self.nodes.get(host.node_name):
            node.original = False

    def add_node(self, instance_id: str, ready: bool = False) -> None:
        """The machine's kubelet starts."""
        self.hosts[instance_id].awaits_join = False
        self.registering.add(instance_id)
        self.run_controllers()

    def join_objects_error(self) -> str:
        """Why kubeadm cannot read its configuration from the cluster; empty when it can."""
        prefix = "unable to fetch the kubeadm-config ConfigMap: "
        found = self.config_maps.get("kubeadm-config")
        if found is None:
            return f'{prefix}failed to get config map: configmaps "kubeadm-config" not found'
        intact = found["data"] == _CONFIG_MAPS["kubeadm-config"]
        return "" if intact else f"{prefix}failed to decode cluster configuration data"

    def _new_node(self, host: Host, at: datetime) -> ApiNode:
        registration = self.registrations[host.id]
        labels = {HOSTNAME: host.node_name, "kubernetes.io/os": "linux", **registration.labels}
        labels |= {CSI_NODE: host.node_name, **({} if host.node_pool else {MASTER: ""})}
        cpu = CPUS[self.types.get(host.id, TYPE)]
        taints = [*registration.taints, *([CILIUM.json] if CILIUM in self.stuck_taints else [])]
        return ApiNode(name=host.node_name, created=at, cpu=cpu, changed=at, labels=labels, taints=taints)

    # --- Kubernetes -------------------------------------------------------------------------------

    def run_controllers(self) -> None:
        """Let kubelets, the controller manager and the scheduler catch up. Call it after every change."""
        if not self.is_quorate():
            return
        for member in self.members.values():
            member.revision = NEWEST
        kubelets = {host.node_name: host for host in self.hosts.values() if host.kubelet_works}
        self._run_kubelets(kubelets)
        self.nodes = {name: node for name, node in self.nodes.items() if node.finalizers or not node.deleted}
        if leader := self.leading_master():
            self.controllers_renewed = self.now() + leader.ahead
            self._control_nodes(kubelets)
            self._control_pods(can_taint=Write.UPDATE_NODE not in self.refusers)
            self._schedule()
        self._report_nodes(kubelets)
        self._run_pods(kubelets)

    def _run_kubelets(self, kubelets: dict[str, Host]) -> None:
        for name, host in kubelets.items():
            if (
                host.id in self.registering
                and name not in self.nodes
                and Write.CREATE_NODE not in self.refusers
            ):
                self.nodes[name] = self._new_node(host, self.now())
            if name in self.nodes:
                self.registering.discard(host.id)
                self.renewed[name] = self.now() + host.ahead
                self.heard[name] = self.now()
        ended = [pod for pod in self.pods.values() if pod.deleted and pod.deleted < self.now()]
        for pod in ended:
            if pod.node in kubelets:
                del self.pods[pod.name]

    def _report_nodes(self, kubelets: dict[str, Host]) -> None:
        for name in kubelets.keys() & self.nodes.keys():
            node = self.nodes[name]
            node.report(Health.HEALTHY if node.has_pod_cidr else Health.UNHEALTHY, self.now())

    def _control_nodes(self, kubelets: dict[str, Host]) -> None:
        now, stuck = self.now(), {taint.key for taint in self.stuck_taints}
        for name, node in self.nodes.items():
            if name not in kubelets and now >= (overdue := self.heard.get(name, node.created) + NODE_GRACE):
                node.report(Health.UNKNOWN, overdue)
            if Write.UPDATE_NODE not in self.refusers:
                node.has_pod_cidr = True
                node.taints = [taint for taint in node.taints if taint["key"] in stuck]
            node.volumes = {key: used for key, used in node.volumes.items() if now - used < self.detach_takes}
        for pod in self.pods.values():
            if pod.owner.storage is Storage.ZONAL and pod.node in self.nodes:
                self.nodes[pod.node].volumes[pod.disk] = now

    def seen(self) -> dict[str, str]:
        """See `SimulatedCluster`."""
        pools = {
            f"nodepools/{name}": str(pool["metadata"]["generation"])
            for name, pool in self.pool_objects.items()
        }
        return super().seen() | pools | {f"pods/{pod.name}": "Pending" for pod in self.pending_pods()}


def _size(spec: Json) -> int | None:
    size: int | None = spec.get("infra", {}).get("desiredCapacity")
    return size
