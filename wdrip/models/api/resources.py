"""The custom resources with which people ask for masters and workers: MasterSet and NodePool.

Both are cluster-scoped: there is one control plane, and a pool's machines belong to no namespace. kubectl
accepts them with and without `-n kube-system`, as in the guide.
"""

import copy
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from wdrip.models.api import node_pool
from wdrip.models.api.stored_objects import StoredObject
from wdrip.models.base import patterns
from wdrip.models.base.patterns import anchor
from wdrip.models.config.cluster import DISK_TYPES

GROUP = "alibabacloud.com"
VERSION = "v1"
API_VERSION = f"{GROUP}/{VERSION}"

MASTER_SET_NAME = "masterset"
"""The one MasterSet of a cluster; its definition rejects every other name."""

DEFAULT_NODE_POOL = "default-nodepool"

MASTER_SET_CRD = f"mastersets.{GROUP}"
NODE_POOL_CRD = f"nodepools.{GROUP}"
"""Names of the CustomResourceDefinitions of MasterSet and NodePool."""

POOL_FINALIZER = f"{GROUP}/machines"
"""Keeps a deleted NodePool until its machines are gone; set before the first of them is launched."""

REVISION_ANNOTATION = f"{GROUP}/schema-revision"
REVISION = 1
"""Raise it with every change to a CRD: running clusters get the CRDs again when theirs have a lower one."""

_CEL_FIELD_PATH_SINCE = 28
"""Minor version of Kubernetes."""

_Schema = dict[str, Any]
_EMPTY_TEXT: _Schema = {"type": "string", "nullable": True}
"""A text that may be empty. The API server of the software package (1.20.2, built with a newer Go than its
own release) treats an empty text as null in validation, and rejects it where null is not allowed.
Its OpenAPI v2 has no null, so there `kubectl explain` shows `<>` as the type."""

_Column = tuple[str, str, str]
"""Title, type and path of a column of `kubectl get`."""


def master_set_crd() -> dict[str, Any]:
    """The CustomResourceDefinition of MasterSet, with status and scale."""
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
    return _definition(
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
    """The CustomResourceDefinition of NodePool, with status and scale."""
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
            "id": _text("Your own identifier; wdrip does not use it.", most=node_pool.IDENTIFIER_LENGTH),
            "infra": _infrastructure(),
            "labels": {
                "type": "object",
                "description": "Labels of the pool's Nodes.",
                "maxProperties": node_pool.MOST_LABELS,
                "additionalProperties": {**_EMPTY_TEXT, "pattern": anchor(patterns.LABEL_VALUE)},
            },
            "taints": _taints(),
            "kubeletArguments": {
                "type": "object",
                "description": 'Flags of the kubelet without the leading hyphens, e.g. max-pods: "64". Only '
                "those that wdrip's documentation of node pools lists.",
                "maxProperties": node_pool.MOST_ARGUMENTS,
                "additionalProperties": {
                    **_EMPTY_TEXT,
                    "pattern": anchor(patterns.ARGUMENT_VALUE),
                    "maxLength": node_pool.ARGUMENT_VALUE_LENGTH,
                },
            },
            "autoscaling": {
                "type": "object",
                "description": "Lets wdrip change desiredCapacity itself: up for unschedulable pods, down "
                "for underused machines.",
                "required": ["min", "max"],
                "properties": {
                    "min": _count("The fewest machines."),
                    "max": _count("The most machines; not below min."),
                },
            },
            "deletionProtection": {
                "type": "boolean",
                "description": "If true, a deletion of the pool waits, and its machines stay, until this is "
                "set to false.",
            },
            "drain": {
                "type": "object",
                "description": "How a machine is drained before it is deleted.",
                "properties": {
                    "timeoutSeconds": _whole(
                        f"How long evictions are tried, in seconds; default {node_pool.DRAIN_SECONDS}.",
                        1,
                        node_pool.MAX_DRAIN_SECONDS,
                    ),
                    "onTimeout": {
                        "type": "string",
                        "enum": list(node_pool.ON_TIMEOUT),
                        "description": "Stop (the default): the machine is kept, and retried later. Delete: "
                        "it is deleted, with the pods that a PodDisruptionBudget still blocks.",
                    },
                },
            },
        },
    }
    return _definition(
        kind="NodePool",
        plural="nodepools",
        short_names=["np"],
        spec=spec,
        status=_status(
            instanceType=_text("The instance type that cpu and memory chose."),
            blockingBudget=_text("namespace/name of the PodDisruptionBudget that blocks a drain."),
            autoscalingReason=_text(
                "The reason of the autoscaler's last decision, also when it does nothing."
            ),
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


def adapt_to_server(definition: dict[str, Any], minor: Callable[[], int]) -> dict[str, Any]:
    """The CRD as it is applied. minor: asks for the API server's minor version, if that matters.

    Where CEL rules can name a field, one replaces NodePool's `anyOf`, whose error cannot say what to do.
    """
    if definition["metadata"]["name"] != NODE_POOL_CRD or minor() < _CEL_FIELD_PATH_SINCE:
        return definition
    adapted = copy.deepcopy(definition)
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
                "Number of machines; required without autoscaling. With autoscaling, machines above it are "
                "removed only when they are underused."
            ),
            "cpu": _whole(
                "Virtual CPUs of each machine; with memory it determines the instance type.",
                1,
                node_pool.MOST_CPU,
            ),
            "memory": _whole("Memory of each machine, in GiB.", 1, node_pool.MOST_MEMORY),
            "instanceType": _text(
                "The instance type by name, e.g. ecs.c6.xlarge, instead of cpu and memory.",
                anchor(patterns.INSTANCE_TYPE),
            ),
            "imageId": _text(
                "Image of the machines; the cluster's when empty.", anchor(patterns.IMAGE_OR_NONE)
            ),
            "zones": {
                "type": "array",
                "description": "Zones to spread the machines over; all those of the cluster when empty.",
                "maxItems": node_pool.MOST_ZONES,
                "items": {"type": "string", "pattern": anchor(patterns.REGION_OR_ZONE)},
            },
            "disk": {
                "type": "object",
                "description": "System disk; the cluster's when missing.",
                "required": ["size", "type"],
                "properties": {
                    "size": _text("Size in GiB, e.g. 40G; 20G to 2048G.", anchor(patterns.DISK_SIZE)),
                    "type": {
                        "type": "string",
                        "enum": list(DISK_TYPES),
                        "description": "Disk category, e.g. cloud_essd.",
                    },
                },
            },
            "tags": {
                "type": "object",
                "description": "Tags of the machines in the cloud, in addition to those of wdrip.",
                "maxProperties": node_pool.MOST_TAGS,
                "additionalProperties": {**_EMPTY_TEXT, "maxLength": node_pool.TAG_VALUE_LENGTH},
            },
        },
    }


def _taints() -> _Schema:
    return {
        "type": "array",
        "description": "Taints that the pool's Nodes are registered with.",
        "maxItems": node_pool.MOST_TAINTS,
        "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": ["key", "effect"],
        "items": {
            "type": "object",
            "required": ["key", "effect"],
            "properties": {
                "key": {"type": "string", "pattern": anchor(patterns.LABEL_KEY)},
                "value": {**_EMPTY_TEXT, "pattern": anchor(patterns.LABEL_VALUE)},
                "effect": {"type": "string", "enum": list(node_pool.EFFECTS)},
            },
        },
    }


def _text(description: str, pattern: str | None = None, most: int | None = None) -> _Schema:
    """A text; it may be empty if the pattern allows it, or there is none."""
    limits = {"pattern": pattern, "maxLength": most}
    may_be_empty = pattern is None or re.fullmatch(pattern, "") is not None
    return {
        **(_EMPTY_TEXT if may_be_empty else {"type": "string"}),
        "description": description,
        **{name: limit for name, limit in limits.items() if limit is not None},
    }


def _whole(description: str, least: int, most: int) -> _Schema:
    return {
        "type": "integer",
        "format": "int32",
        "minimum": least,
        "maximum": most,
        "description": description,
    }


def _count(description: str) -> _Schema:
    return _whole(description, 0, node_pool.MOST_MACHINES)


def master_set() -> dict[str, Any]:
    """The MasterSet that every cluster starts with."""
    return _object("MasterSet", MASTER_SET_NAME, {"replicas": 1})


def default_node_pool() -> dict[str, Any]:
    """The pool that every cluster starts with: empty, to be scaled with kubectl."""
    return _object("NodePool", DEFAULT_NODE_POOL, {"infra": {"desiredCapacity": 0}})


def restored_manifest(kind: str, kept: StoredObject) -> dict[str, Any]:
    """A MasterSet or NodePool as it was kept."""
    made = _object(kind, kept.name, kept.spec)
    made["metadata"] |= {"labels": dict(kept.labels), "annotations": dict(kept.annotations)}
    return made


def _object(kind: str, name: str, spec: Mapping[str, Any]) -> dict[str, Any]:
    return {"apiVersion": API_VERSION, "kind": kind, "metadata": {"name": name}, "spec": dict(spec)}


def _definition(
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


def _status(**more: _Schema) -> _Schema:
    text = _EMPTY_TEXT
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
            "readyReplicas": {"type": "integer", "format": "int32", "description": "Working machines."},
            "phase": text,
            "message": {**text, "description": "What wdrip is waiting for, and why."},
            **more,
            "conditions": {
                "type": "array",
                "items": condition,
                "x-kubernetes-list-type": "map",
                "x-kubernetes-list-map-keys": ["type"],
            },
        },
    }
