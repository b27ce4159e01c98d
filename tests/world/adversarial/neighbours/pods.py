"""Users' workloads with their pods, budgets and volumes, and the JSON that the API server returns of them."""

from dataclasses import dataclass
from datetime import datetime

from tests.world.adversarial.neighbours.objects import DEVICE, Json, timestamp
from tests.world.adversarial.sources import Word
from wdrip import names
from wdrip.models.observation.workload import HOSTNAME, ZONE

CSI_NODE = "topology.topolvm.io/node"
MASTER = "node-role.kubernetes.io/control-plane"

_DISK_DRIVER = "diskplugin.csi.alibabacloud.com"
_TEMPLATE_HASH = "5d59d67564"


class Storage(Word):
    """The kind of a PersistentVolume."""

    LOCAL = "a `local` volume that selects the host name"
    LABELLED = "a `local` volume that selects a label which a user has set"
    HOST_PATH = "a `hostPath` volume without node affinity"
    LOCAL_CSI = "a volume of a CSI driver for local disks"
    ZONAL = "a cloud disk"


class Need(Word):
    """Something that a pod needs, and that only the cluster's first machines have."""

    CACHED_IMAGE = "an image that the registry no longer has"
    DEVICE = "an extended resource"


@dataclass(frozen=True)
class Workload:
    """A Deployment or, with `storage`, a StatefulSet."""

    name: str
    pool: str
    """Where its pods must run; empty for the masters."""
    replicas: int
    millicores: int = 100
    safe_to_evict: bool = True
    storage: Storage | None = None
    """Each pod has a volume of this kind."""
    max_unavailable: int | None = None
    """Of its PodDisruptionBudget, if it has one."""
    startup_seconds: int = 0
    needs: Need | None = None

    @property
    def selector(self) -> dict[str, str]:
        """The node selector of its pods."""
        return {names.TAG_NODE_POOL: self.pool} if self.pool else {MASTER: ""}

    @property
    def json(self) -> Json:
        """As the API server returns it."""
        return {"metadata": {"name": self.name, "namespace": "default"}, "spec": {"replicas": self.replicas}}

    def budget_json(self, allowed: int) -> Json:
        """Return its PodDisruptionBudget, which allows that many disruptions now."""
        return {
            "metadata": {"name": self.name, "namespace": "default"},
            "spec": {"selector": {"matchLabels": {"app": self.name}}, "maxUnavailable": self.max_unavailable},
            "status": {"disruptionsAllowed": allowed},
        }


@dataclass
class Volume:
    """A bound PersistentVolume with its claim."""

    pod: str
    storage: Storage
    created: datetime
    zone: str
    node: str
    """The Node on whose machine its data is, unless it is a cloud disk."""

    @property
    def claim(self) -> str:
        return f"data-{self.pod}"

    @property
    def selector(self) -> dict[str, str]:
        """The labels that its node affinity requires."""
        return {
            Storage.LOCAL: {HOSTNAME: self.node},
            Storage.LABELLED: {f"example.com/{self.pod}": f"{self.created:%d%H%M%S}"},
            Storage.HOST_PATH: {},
            Storage.LOCAL_CSI: {CSI_NODE: self.node},
            Storage.ZONAL: {ZONE: self.zone},
        }[self.storage]

    @property
    def json(self) -> Json:
        """As the API server returns it."""
        spec: Json = {
            "claimRef": {"namespace": "default", "name": self.claim},
            "persistentVolumeReclaimPolicy": "Delete" if self._driver else "Retain",
        }
        if self._driver:
            spec["csi"] = {"driver": self._driver, "volumeHandle": f"d-{self.pod}"}
        else:
            spec["hostPath" if self.storage is Storage.HOST_PATH else "local"] = {"path": f"/mnt/{self.pod}"}
        if rules := [
            {"key": key, "operator": "In", "values": [value]} for key, value in self.selector.items()
        ]:
            spec["nodeAffinity"] = {"required": {"nodeSelectorTerms": [{"matchExpressions": rules}]}}
        metadata = {"name": f"pv-{self.pod}", "creationTimestamp": timestamp(self.created)}
        return {"metadata": metadata, "spec": spec, "status": {"phase": "Bound"}}

    @property
    def claim_json(self) -> Json:
        """Its claim. The scheduler names the Node only in a claim whose volume a driver provisions."""
        annotations = {"volume.kubernetes.io/selected-node": self.node} if self._driver else {}
        return {
            "metadata": {"name": self.claim, "namespace": "default", "annotations": annotations},
            "spec": {"volumeName": f"pv-{self.pod}"},
            "status": {"phase": "Bound"},
        }

    @property
    def _driver(self) -> str:
        return {Storage.LOCAL_CSI: "topolvm.io", Storage.ZONAL: _DISK_DRIVER}.get(self.storage, "")


@dataclass
class Pod:
    """A pod of a workload."""

    name: str
    owner: Workload
    created: datetime
    node: str = ""
    unschedulable_since: datetime | None = None
    deleted: datetime | None = None
    started: datetime | None = None
    """When its container started; None while it does not run."""
    ready: bool = False
    """Its Ready condition. It outlasts a dead kubelet until the Node's own condition changes."""
    lacks_image: bool = False
    fails_probe: bool = False

    @property
    def serves(self) -> bool:
        """Whether its Service sends requests to it."""
        return self.ready and not self.deleted

    @property
    def disk(self) -> str:
        """Its cloud disk, as `status.volumesAttached` of its Node names it."""
        return f"kubernetes.io/csi/{_DISK_DRIVER}^d-{self.name}"

    @property
    def json(self) -> Json:
        """As the API server returns it."""
        return {"metadata": self._metadata(), "spec": self._spec(), "status": self._status()}

    def _metadata(self) -> Json:
        owner = self.owner
        labels, reference = {"app": owner.name}, {"kind": "StatefulSet", "name": owner.name}
        if not owner.storage:
            labels["pod-template-hash"] = _TEMPLATE_HASH
            reference = {"kind": "ReplicaSet", "name": f"{owner.name}-{_TEMPLATE_HASH}"}
        metadata: Json = {
            "name": self.name,
            "namespace": "default",
            "uid": f"uid-{self.name}-{self.created.timestamp():.0f}",
            "creationTimestamp": timestamp(self.created),
            "labels": labels,
            "ownerReferences": [{"apiVersion": "apps/v1", **reference, "controller": True}],
        }
        if not owner.safe_to_evict:
            metadata["annotations"] = {"cluster-autoscaler.kubernetes.io/safe-to-evict": "false"}
        if self.deleted:
            metadata["deletionTimestamp"] = timestamp(self.deleted)
        return metadata

    def _spec(self) -> Json:
        owner = self.owner
        requests = {"cpu": f"{owner.millicores}m", **({DEVICE: "1"} if owner.needs is Need.DEVICE else {})}
        spec: Json = {
            "nodeSelector": owner.selector,
            "containers": [{"name": "main", "resources": {"requests": requests}}],
        }
        if owner.storage:
            spec["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": f"data-{self.name}"}}]
        if self.node:
            spec["nodeName"] = self.node
        return spec

    def _status(self) -> Json:
        status: Json = {"phase": "Running" if self.node and not self.lacks_image else "Pending"}
        if self.lacks_image:
            waiting = {"reason": "ImagePullBackOff", "message": f'Back-off pulling image "{self.owner.name}"'}
            status["containerStatuses"] = [{"name": "main", "state": {"waiting": waiting}}]
        if self.node:
            reason = {} if self.ready else {"reason": "ContainersNotReady"}
            status["conditions"] = [{"type": "Ready", "status": str(self.ready), **reason}]
        elif self.unschedulable_since:
            status["conditions"] = [
                {
                    "type": "PodScheduled",
                    "status": "False",
                    "reason": "Unschedulable",
                    "message": "0/1 nodes are available: 1 Insufficient cpu.",
                    "lastTransitionTime": timestamp(self.unschedulable_since),
                }
            ]
        return status
