"""The names of MasterSet and NodePool, and the manifests of the objects that wdrip creates."""

from collections.abc import Mapping
from typing import Any

from wdrip.models.api.stored_objects import StoredObject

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
