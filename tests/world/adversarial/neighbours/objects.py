"""The objects of the API as JSON, with the fields that a real API server of the cluster's version returns."""

from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from tests.world.machines import Node
from wdrip import names
from wdrip.models.reconcile.members import Health

Json = dict[str, Any]

DEVICE = "example.com/device"

_READY = {
    Health.HEALTHY: ("True", "KubeletReady", "kubelet is posting ready status"),
    Health.UNHEALTHY: (
        "False",
        "KubeletNotReady",
        "runtime network not ready: NetworkReady=false reason:NetworkPluginNotReady "
        "message:Network plugin returns error: cni plugin not initialized",
    ),
    Health.UNKNOWN: ("Unknown", "NodeStatusUnknown", "Kubelet stopped posting node status."),
}
_CONDITION_TAINTS = {Health.UNHEALTHY: "not-ready", Health.UNKNOWN: "unreachable"}
PRESSURE_TAINTS = {
    "DiskPressure": "disk-pressure",
    "MemoryPressure": "memory-pressure",
    "PIDPressure": "pid-pressure",
    "NetworkUnavailable": "network-unavailable",
}


def timestamp(moment: datetime) -> str:
    """As metav1.Time is written."""
    return f"{moment.isoformat()[:19]}Z"


def merge(target: Json, patch: Json) -> None:
    """Apply a JSON merge patch."""
    for key, value in patch.items():
        if value is None:
            target.pop(key, None)
        elif isinstance(value, dict):
            merge(target.setdefault(key, {}), value)
        else:
            target[key] = value


@dataclass(kw_only=True)
class ApiNode(Node):
    """A Node with everything that the API server stores of it."""

    name: str
    created: datetime
    cpu: int
    original: bool = False
    """True if its machine still has the system disk that it began the history with; see `Need`."""
    condition: Health = Health.UNHEALTHY
    """Its Ready condition."""
    labels: dict[str, str] = field(default_factory=dict)
    user_labels: set[str] = field(default_factory=set)
    """The keys of the labels that kubectl wrote."""
    annotations: dict[str, str] = field(default_factory=dict)
    taints: list[Json] = field(default_factory=list)
    """Without those that follow from its condition and its cordon."""
    pressure: dict[str, datetime] = field(default_factory=dict)
    """Since when each condition such as `DiskPressure` has been true."""
    avoided: Json | None = None
    """wdrip's `PreferNoSchedule` taint, if the Node has it."""
    finalizers: list[str] = field(default_factory=list)
    deleted: datetime | None = None
    cordoned_by: str = ""
    """The field manager."""
    cordoned_at: datetime | None = None
    has_pod_cidr: bool = False
    volumes: dict[str, datetime] = field(default_factory=dict)
    """The attached ones, and when a pod last used each."""

    def report(self, condition: Health, at: datetime) -> None:
        """Set the Ready condition."""
        if condition is not self.condition:
            self.condition, self.changed, self.ready = condition, at, condition is Health.HEALTHY

    @property
    def is_open(self) -> bool:
        """Whether the scheduler puts pods without tolerations on it."""
        return self.ready and not self.unschedulable and not self.taints and not self.pressure

    @property
    def json(self) -> Json:
        """As the API server returns it."""
        metadata: Json = {
            "name": self.name,
            "uid": f"uid-{self.name}",
            "resourceVersion": "1",
            "creationTimestamp": timestamp(self.created),
            "labels": dict(self.labels),
            "annotations": self.annotations | ({names.ANNOTATION_PAUSED: "true"} if self.paused else {}),
        }
        spec: Json = {"podCIDR": "172.16.0.0/25"} if self.has_pod_cidr else {}
        status, reason, message = _READY[self.condition]
        since = timestamp(self.changed or self.created)
        ready = {"type": "Ready", "status": status, "reason": reason, "message": message}
        taints = [*self.taints, *filter(None, [self.avoided])]
        if key := _CONDITION_TAINTS.get(self.condition):
            taints.append({"key": f"node.kubernetes.io/{key}", "effect": "NoSchedule"})
        if self.unschedulable:
            spec["unschedulable"] = True
            taints.append({"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"})
            owned = {"f:spec": {"f:unschedulable": {}}}
            metadata["managedFields"] = [
                {
                    "manager": self.cordoned_by,
                    "time": timestamp(self.cordoned_at or self.created),
                    "fieldsV1": owned,
                }
            ]
        conditions = [ready | {"lastTransitionTime": since}]
        for kind, began in self.pressure.items():
            conditions.append({"type": kind, "status": "True", "lastTransitionTime": timestamp(began)})
            taints.append({"key": f"node.kubernetes.io/{PRESSURE_TAINTS[kind]}", "effect": "NoSchedule"})
        if self.pressure or self.taints:
            changed = timestamp(max([self.created, *self.pressure.values()]))
            owned = {"f:spec": {"f:taints": {}}}
            entry = {"manager": "kube-controller-manager", "time": changed, "fieldsV1": owned}
            metadata.setdefault("managedFields", []).append(entry)
        if self.user_labels:
            owned = {"f:metadata": {"f:labels": {f"f:{key}": {} for key in self.user_labels}}}
            metadata.setdefault("managedFields", []).append({"manager": "kubectl-label", "fieldsV1": owned})
        if self.finalizers:
            metadata["finalizers"] = list(self.finalizers)
        if self.deleted:
            metadata["deletionTimestamp"] = timestamp(self.deleted)
        devices = {DEVICE: "100"} if self.original else {}
        attached = [{"name": name, "devicePath": ""} for name in self.volumes]
        return {
            "metadata": metadata,
            "spec": spec | ({"taints": taints} if taints else {}),
            "status": {
                "conditions": conditions,
                "allocatable": {"cpu": str(self.cpu), "memory": "7800Mi", "pods": "110", **devices},
                **({"volumesAttached": attached} if attached else {}),
            },
        }


def static_pod(component: str, node: str, created: datetime, *, ready: bool) -> Json:
    """The mirror pod of a component of the control plane."""
    return {
        "metadata": {
            "name": f"{component}-{node}",
            "namespace": "kube-system",
            "creationTimestamp": timestamp(created),
            "labels": {"component": component, "tier": "control-plane"},
            "annotations": {"kubernetes.io/config.mirror": "0"},
        },
        "spec": {"nodeName": node, "containers": [{"name": component}]},
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": str(ready)}]},
    }


def lease(name: str, holder: str, renewed: datetime, seconds: int) -> Json:
    """A Lease."""
    renew_time = renewed.strftime("%Y-%m-%dT%H:%M:%S.%fZ")
    spec = {"holderIdentity": holder, "leaseDurationSeconds": seconds, "renewTime": renew_time}
    return {"metadata": {"name": name}, "spec": spec}
