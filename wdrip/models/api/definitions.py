"""The CRDs of MasterSet and NodePool, with which users request masters and workers.

Both are cluster-scoped: there is one control plane, and a pool's machines belong to no namespace. kubectl
accepts them with and without `-n kube-system`.
"""

import copy
from collections.abc import Callable, Sequence
from typing import Any

from wdrip.models.api import node_pool
from wdrip.models.api.resources import (
    GROUP,
    MASTER_SET_NAME,
    NODE_POOL_CRD,
    VERSION,
)
from wdrip.models.api.structural_schema import structural_schema
from wdrip.models.base import patterns
from wdrip.models.base.patterns import anchor

REVISION_ANNOTATION = f"{GROUP}/schema-revision"

REVISION = 6
"""Raise it with every change to a schema: wdrip upgrades the CRDs of a cluster that has a lower revision. A
reworded description needs no new revision, but then reaches only new clusters."""

_CEL_FIELD_PATH_SINCE = 28
"""The first minor version of Kubernetes whose CEL rules have `fieldPath`."""

_Schema = dict[str, Any]

_NULLABLE_STRING: _Schema = {"type": "string", "nullable": True}
"""A string that may be empty: see `structural_schema`."""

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
    spec = structural_schema(node_pool.NodePoolSpec)
    # Every API server enforces this; see `adapt_to_server`.
    spec["anyOf"] = [
        {"properties": {"infra": {"required": ["desiredCapacity"]}}},
        {"required": ["autoscaling"]},
    ]
    infra = spec["properties"]["infra"]["properties"]
    _limit_disk(infra["disk"], patterns.DISK_SIZE, patterns.DISK_GIGABYTES)
    _limit_disk(infra["dataDisks"]["items"], patterns.DATA_DISK_SIZE, patterns.DATA_DISK_GIGABYTES)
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


def _limit_disk(disk: _Schema, size_pattern: str, gigabytes: range) -> None:
    """Add what the model checks in code. The size's pattern applies to text, and its bounds to a number."""
    disk["properties"]["size"] = {
        "x-kubernetes-int-or-string": True,
        "description": f"Size in GiB, from {gigabytes[0]} to {gigabytes[-1]}. G and T mean Gi and Ti.",
        "minimum": gigabytes[0],
        "maximum": gigabytes[-1],
        "pattern": anchor(size_pattern),
    }
    key = disk["properties"]["kmsKeyId"]
    del key["nullable"]
    key["pattern"] = anchor(patterns.KMS_KEY)


def _string(description: str) -> _Schema:
    return {**_NULLABLE_STRING, "description": description}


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
