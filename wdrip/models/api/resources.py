"""The CRDs of MasterSet and NodePool, with which users request masters and workers.

Both are cluster-scoped: there is one control plane, and a pool's machines belong to no namespace. kubectl
accepts them with and without `-n kube-system`.
"""

import copy
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from wdrip.models.api import node_pool
from wdrip.models.api.stored_objects import StoredObject
from wdrip.models.base import patterns
from wdrip.models.base.patterns import anchor
from wdrip.models.config.disk import DISK_TYPES, PERFORMANCE_LEVELS

GROUP = "alibabacloud.com"
VERSION = "v1"
API_VERSION = f"{GROUP}/{VERSION}"

MASTER_SET_NAME = "masterset"
"""A cluster has one MasterSet; the CRD rejects every other name."""

DEFAULT_NODE_POOL = "default-nodepool"

MASTER_SET_CRD = f"mastersets.{GROUP}"
NODE_POOL_CRD = f"nodepools.{GROUP}"

POOL_FINALIZER = f"{GROUP}/machines"
"""Blocks the deletion of a NodePool until its machines are gone. Added before the first one is launched."""

REVISION_ANNOTATION = f"{GROUP}/schema-revision"
REVISION = 5
"""Raise it with every change to a schema: wdrip upgrades the CRDs of a cluster that has a lower revision. A
reworded description needs no new revision, but then reaches only new clusters."""

_CEL_FIELD_PATH_SINCE = 28
"""The first minor version of Kubernetes whose CEL rules have `fieldPath`."""

_Schema = dict[str, Any]
_NULLABLE_STRING: _Schema = {"type": "string", "nullable": True}
"""A string that may be empty. The API server of the software package (1.20.2, built with a newer Go than its
release) validates an empty string as null, and rejects it unless the field is nullable. Its OpenAPI v2 has no
null, so there `kubectl explain` shows `<>` as the type."""

_Column = tuple[str, str, str]
"""Title, type and path of a column of `kubectl get`."""


def master_set_crd() -> dict[str, Any]:
    spec: _Schema = {
        "type": "object",
        "description": "The desired control plane.",
        "required": ["replicas"],
        "properties": {
            "replicas": {
                "type": "integer",
                "format": "int32",
                "minimum": 1,
                "description": "Number of masters. Odd numbers up to 7 are recommended: an even number "
                "tolerates no more failures than the odd number below it.",
            }
        },
    }
    return _crd(
        kind="MasterSet",
        plural="mastersets",
        short_names=["ms"],
        spec=spec,
        status=_status(),
        desired_path=".spec.replicas",
        # A schema may restrict an object's name, and nothing else of its metadata.
        only_name=MASTER_SET_NAME,
    )


def node_pool_crd() -> dict[str, Any]:
    spec: _Schema = {
        "type": "object",
        "description": "The desired pool.",
        "required": ["infra"],
        # Every API server enforces this; see `adapt_to_server`.
        "anyOf": [
            {"properties": {"infra": {"required": ["desiredCapacity"]}}},
            {"required": ["autoscaling"]},
        ],
        "properties": {
            "id": _string(
                "An identifier for your own use. wdrip ignores it.", max_length=node_pool.IDENTIFIER_LENGTH
            ),
            "infra": _infrastructure(),
            "labels": {
                "type": "object",
                "description": "Labels of the pool's Nodes.",
                "maxProperties": node_pool.MAX_LABELS,
                "additionalProperties": {**_NULLABLE_STRING, "pattern": anchor(patterns.LABEL_VALUE)},
            },
            "taints": _taints(),
            "kubeletArguments": {
                "type": "object",
                "description": 'Kubelet flags without the leading dashes, e.g. max-pods: "64". Only the '
                "flags listed in wdrip's documentation of node pools are accepted.",
                "maxProperties": node_pool.MAX_ARGUMENTS,
                "additionalProperties": {
                    **_NULLABLE_STRING,
                    "pattern": anchor(patterns.ARGUMENT_VALUE),
                    "maxLength": node_pool.ARGUMENT_VALUE_LENGTH,
                },
            },
            "setup": {
                "type": "string",
                "description": "Files and commands for the machines: a name under nodeSetup.named in the "
                "cluster's configuration.",
                "pattern": anchor(patterns.DNS_LABEL),
            },
            "autoscaling": {
                "type": "object",
                "description": (
                    "Enables the autoscaler, which adds machines for unschedulable pods and "
                    "removes underused machines."
                ),
                "required": ["min", "max"],
                "properties": {
                    "min": _count("Minimum number of machines."),
                    "max": _count("Maximum number of machines. Must be at least min."),
                },
            },
            "deletionProtection": {
                "type": "boolean",
                "description": (
                    "If true, deleting the pool deletes no machine until this field is set to false."
                ),
            },
            "strategy": {
                "type": "object",
                "description": "If set, even to {}, outdated machines are replaced. Otherwise a changed spec "
                "reaches only new machines, and only an upgrade replaces machines.",
                "properties": {
                    "maxSurge": _count_or_percentage("Machines above the pool's size. Defaults to 1."),
                    "maxUnavailable": _count_or_percentage("Machines below the pool's size. Defaults to 0."),
                },
            },
            "drain": {
                "type": "object",
                "description": "How a machine is drained before it is deleted.",
                "properties": {
                    "timeoutSeconds": _integer(
                        f"Seconds for which evictions are retried. Defaults to {node_pool.DRAIN_SECONDS}.",
                        1,
                        node_pool.MAX_DRAIN_SECONDS,
                    ),
                    "onTimeout": {
                        "type": "string",
                        "enum": list(node_pool.ON_TIMEOUT),
                        "description": (
                            "What happens after the timeout. Stop (the default): leave the machine "
                            "and retry later. Delete: delete it, even with pods that a "
                            "PodDisruptionBudget protects."
                        ),
                    },
                    "deleteLocalVolumes": {
                        "type": "boolean",
                        "description": "If true, machines are replaced even if that destroys their local "
                        "PersistentVolumes. Set it only if the data is replicated.",
                    },
                    "workloadTimeoutSeconds": _integer(
                        "Seconds for which a rollout waits until evicted pods are Ready again. Defaults to "
                        f"{node_pool.WORKLOAD_SECONDS}. With 0, a rollout does not watch the workloads.",
                        0,
                        node_pool.MAX_DRAIN_SECONDS,
                    ),
                    "ignoreBudgets": {
                        "type": "array",
                        "maxItems": node_pool.MAX_IGNORED_BUDGETS,
                        "items": {"type": "string", "pattern": anchor(node_pool.BUDGET_NAME)},
                        "description": "PodDisruptionBudgets, as namespace/name, that block no drain. Their "
                        "pods are deleted after all other pods have left.",
                    },
                },
            },
        },
    }
    return _crd(
        kind="NodePool",
        plural="nodepools",
        short_names=["np"],
        spec=spec,
        status=_status(
            instanceType=_string("The instance type selected by cpu and memory."),
            blockingBudget=_string("namespace/name of the PodDisruptionBudget that blocks a drain."),
            autoscalingReason=_string("Why the autoscaler last scaled the pool, or why it did not."),
        ),
        desired_path=".spec.infra.desiredCapacity",
        columns=[("Type", "string", ".status.instanceType")],
        wide_columns=[
            ("CPU", "integer", ".spec.infra.cpu"),
            ("Memory", "integer", ".spec.infra.memory"),
            ("Min", "integer", ".spec.autoscaling.min"),
            ("Max", "integer", ".spec.autoscaling.max"),
            ("Blocked-By", "string", ".status.blockingBudget"),
            ("Autoscaling", "string", ".status.autoscalingReason"),
        ],
    )


def adapt_to_server(crd: dict[str, Any], minor: Callable[[], int]) -> dict[str, Any]:
    """Return the CRD adapted to the API server's minor version, which `minor` fetches on demand.

    If the server supports it, a CEL rule replaces NodePool's `anyOf`, whose error cannot say what to do.
    """
    if crd["metadata"]["name"] != NODE_POOL_CRD or minor() < _CEL_FIELD_PATH_SINCE:
        return crd
    adapted = copy.deepcopy(crd)
    spec = adapted["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]
    spec.pop("anyOf", None)
    spec["x-kubernetes-validations"] = [
        {
            "rule": "has(self.infra.desiredCapacity) || has(self.autoscaling)",
            "fieldPath": ".infra.desiredCapacity",
            "reason": "FieldValueRequired",
            "message": node_pool.SIZE_REMEDY,
        }
    ]
    return adapted


def _infrastructure() -> _Schema:
    return {
        "type": "object",
        "description": "The machines of the pool.",
        "properties": {
            "desiredCapacity": _count(
                "Number of machines. Required without autoscaling. With autoscaling, additional machines "
                "are removed only when they are underused."
            ),
            "cpu": _integer(
                "vCPUs of each machine. Together with memory, it selects the instance type.",
                1,
                node_pool.MAX_CPU,
            ),
            "memory": _integer("Memory of each machine, in GiB.", 1, node_pool.MAX_MEMORY),
            "instanceType": _string(
                "The instance type by name, e.g. ecs.c6.xlarge, instead of cpu and memory.",
                anchor(patterns.INSTANCE_TYPE),
            ),
            "imageId": _string(
                "ECS image of the machines. Defaults to the cluster's image.", anchor(patterns.IMAGE_OR_NONE)
            ),
            "zones": {
                "type": "array",
                "description": "Zones to spread the machines over. Defaults to all zones of the cluster.",
                "maxItems": node_pool.MAX_ZONES,
                "items": {"type": "string", "pattern": anchor(patterns.REGION_OR_ZONE)},
            },
            "disk": _disk(
                "System disk. Defaults to the cluster's disk settings.",
                size=_size("Size, from 20G to 2048G.", patterns.DISK_SIZE, patterns.DISK_GIGABYTES),
            ),
            "dataDisks": {
                "type": "array",
                "description": "Additional disks of each machine. They are deleted with the machine.",
                "maxItems": node_pool.MAX_DATA_DISKS,
                "items": _disk(
                    "A data disk. Set either mountPath or containerStorage.",
                    size=_size(
                        "Size, e.g. 200G or 1Ti.", patterns.DATA_DISK_SIZE, patterns.DATA_DISK_GIGABYTES
                    ),
                    mountPath=_string(
                        "Where to mount the disk, e.g. /mnt/data.", anchor(patterns.MOUNT_PATH)
                    ),
                    containerStorage={
                        "type": "boolean",
                        "description": "Use the disk for containerd and the kubelet.",
                    },
                ),
            },
            "spot": _spot(),
            "tags": {
                "type": "object",
                "description": "ECS tags of the machines, in addition to wdrip's own.",
                "maxProperties": node_pool.MAX_TAGS,
                "additionalProperties": {**_NULLABLE_STRING, "maxLength": node_pool.TAG_VALUE_LENGTH},
            },
        },
    }


def _spot() -> _Schema:
    return {
        "type": "object",
        "description": "If set, even to {}, new machines are spot instances, which ECS may reclaim.",
        "properties": {
            "priceLimit": {
                "type": "number",
                "minimum": node_pool.MIN_PRICE,
                "maximum": node_pool.MAX_PRICE,
                "description": "Highest hourly price of one instance, in the account's currency, with up to "
                "three decimals. By default, any market price is paid.",
            },
            "fallback": {
                "type": "boolean",
                "description": "If true, pay-as-you-go instances are bought while spot is sold out.",
            },
        },
    }


def _size(description: str, pattern: str, gigabytes: range) -> _Schema:
    """Return the schema of a disk's size. The pattern applies to text, and the bounds to a number."""
    return {
        "x-kubernetes-int-or-string": True,
        "description": f"{description} A number is in GiB, and G and T mean Gi and Ti.",
        "minimum": gigabytes[0],
        "maximum": gigabytes[-1],
        "pattern": anchor(pattern),
    }


def _disk(description: str, **properties: _Schema) -> _Schema:
    return {
        "type": "object",
        "description": description,
        "required": ["size", "type"],
        "properties": {
            **properties,
            "type": {
                "type": "string",
                "enum": list(DISK_TYPES),
                "description": "Disk category, e.g. cloud_essd.",
            },
            "performanceLevel": {
                "type": "string",
                "enum": list(PERFORMANCE_LEVELS),
                "description": "Performance level of a cloud_essd disk. ECS defaults to PL1.",
            },
            "encrypted": {"type": "boolean", "description": "Encrypt the disk."},
            "kmsKeyId": _string(
                "KMS key of an encrypted disk. ECS defaults to the account's service key.",
                anchor(patterns.KMS_KEY),
            ),
        },
    }


def _taints() -> _Schema:
    return {
        "type": "array",
        "description": "Taints of the pool's Nodes.",
        "maxItems": node_pool.MAX_TAINTS,
        "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": ["key", "effect"],
        "items": {
            "type": "object",
            "required": ["key", "effect"],
            "properties": {
                "key": {"type": "string", "pattern": anchor(patterns.LABEL_KEY)},
                "value": {**_NULLABLE_STRING, "pattern": anchor(patterns.LABEL_VALUE)},
                "effect": {"type": "string", "enum": list(node_pool.EFFECTS)},
            },
        },
    }


def _string(description: str, pattern: str | None = None, max_length: int | None = None) -> _Schema:
    """Return a string's schema. It is nullable if it may be empty: the 1.20 package reads '' as null."""
    limits = {"pattern": pattern, "maxLength": max_length}
    may_be_empty = pattern is None or re.fullmatch(pattern, "") is not None
    return {
        **(_NULLABLE_STRING if may_be_empty else {"type": "string"}),
        "description": description,
        **{name: limit for name, limit in limits.items() if limit is not None},
    }


def _integer(description: str, minimum: int, maximum: int) -> _Schema:
    return {
        "type": "integer",
        "format": "int32",
        "minimum": minimum,
        "maximum": maximum,
        "description": description,
    }


def _count(description: str) -> _Schema:
    return _integer(description, 0, node_pool.MAX_MACHINES)


def _count_or_percentage(description: str) -> _Schema:
    return {
        "x-kubernetes-int-or-string": True,
        "description": f"{description} A number, or a percentage of the size such as 25%.",
        "minimum": 0,
        "maximum": node_pool.MAX_MACHINES,
        "pattern": anchor(node_pool.PERCENTAGE),
    }


def master_set() -> dict[str, Any]:
    """Return the MasterSet that every cluster starts with."""
    return _object("MasterSet", MASTER_SET_NAME, {"replicas": 1})


def default_node_pool() -> dict[str, Any]:
    """Return the empty pool that every cluster starts with."""
    return _object("NodePool", DEFAULT_NODE_POOL, {"infra": {"desiredCapacity": 0}})


def restored_manifest(kind: str, stored: StoredObject) -> dict[str, Any]:
    """Return the manifest that recreates a MasterSet or NodePool from its stored copy."""
    manifest = _object(kind, stored.name, stored.spec)
    manifest["metadata"] |= {"labels": dict(stored.labels), "annotations": dict(stored.annotations)}
    return manifest


def _object(kind: str, name: str, spec: Mapping[str, Any]) -> dict[str, Any]:
    return {"apiVersion": API_VERSION, "kind": kind, "metadata": {"name": name}, "spec": dict(spec)}


def _crd(
    kind: str,
    plural: str,
    short_names: list[str],
    spec: _Schema,
    status: _Schema,
    desired_path: str,
    columns: Sequence[_Column] = (),
    wide_columns: Sequence[_Column] = (),
    only_name: str | None = None,
) -> dict[str, Any]:
    metadata: _Schema = {"type": "object"}
    if only_name is not None:
        metadata["properties"] = {"name": {"type": "string", "pattern": f"^{only_name}$"}}
    all_columns = (
        ("Desired", "integer", desired_path),
        ("Current", "integer", ".status.replicas"),
        ("Ready", "integer", ".status.readyReplicas"),
        ("Phase", "string", ".status.phase"),
        *columns,
        ("Up-To-Date", "integer", ".status.upToDateReplicas"),
        ("Message", "string", ".status.message"),
        ("Age", "date", ".metadata.creationTimestamp"),
    )
    version = {
        "name": VERSION,
        "served": True,
        "storage": True,
        "schema": {
            "openAPIV3Schema": {
                "type": "object",
                "required": ["spec"],
                "properties": {
                    "apiVersion": {"type": "string"},
                    "kind": {"type": "string"},
                    "metadata": metadata,
                    "spec": spec,
                    "status": status,
                },
            }
        },
        "subresources": {
            "status": {},
            "scale": {"specReplicasPath": desired_path, "statusReplicasPath": ".status.replicas"},
        },
        # Priority 1: shown by `kubectl get -o wide` only.
        "additionalPrinterColumns": [
            *({"name": name, "type": type_, "jsonPath": path} for name, type_, path in all_columns),
            *(
                {"name": name, "type": type_, "jsonPath": path, "priority": 1}
                for name, type_, path in wide_columns
            ),
        ],
    }
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.{GROUP}", "annotations": {REVISION_ANNOTATION: str(REVISION)}},
        "spec": {
            "group": GROUP,
            "scope": "Cluster",
            "names": {
                "kind": kind,
                "listKind": f"{kind}List",
                "plural": plural,
                "singular": kind.lower(),
                "shortNames": short_names,
                "categories": ["wdrip"],
            },
            "versions": [version],
        },
    }


def _status(**extra_properties: _Schema) -> _Schema:
    text = _NULLABLE_STRING
    condition: _Schema = {
        "type": "object",
        "required": ["type", "status"],
        "properties": {
            "type": {"type": "string"},
            "status": {"type": "string", "enum": ["True", "False", "Unknown"]},
            "reason": text,
            "message": text,
            "lastTransitionTime": {"type": "string", "format": "date-time"},
            "observedGeneration": {"type": "integer", "format": "int64"},
        },
    }
    return {
        "type": "object",
        "description": "Observed state.",
        "properties": {
            "observedGeneration": {"type": "integer", "format": "int64"},
            "replicas": {"type": "integer", "format": "int32", "description": "Existing machines."},
            "readyReplicas": {
                "type": "integer",
                "format": "int32",
                "description": "Healthy machines.",
            },
            "upToDateReplicas": {
                "type": "integer",
                "format": "int32",
                "description": "Machines that are made from the desired spec.",
            },
            "phase": text,
            "message": {**text, "description": "What wdrip is waiting for, and why."},
            **extra_properties,
            "conditions": {
                "type": "array",
                "items": condition,
                "x-kubernetes-list-type": "map",
                "x-kubernetes-list-map-keys": ["type"],
            },
        },
    }
