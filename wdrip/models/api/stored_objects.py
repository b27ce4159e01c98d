"""The last observed MasterSet and NodePools of a cluster, stored in the bucket.

This copy has the latest desired state when the API server is down, when an older backup has been restored,
and when a CRD has been deleted together with its objects.
"""

import hashlib
import json
from collections.abc import Collection, Iterable, Mapping
from types import MappingProxyType
from typing import Any

from pydantic import AwareDatetime, ConfigDict, Field

from wdrip import names
from wdrip.models.base.stored import Stored

MAX_BYTES = 128 * 1024
"""For all NodePools together: every pass reads the copy, and every backup contains it."""

MAX_ANNOTATION_LENGTH = 1024
"""Annotations with longer values are not stored."""

_LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
"""kubectl's own copy of the spec; the next `kubectl apply` writes it again."""


def explicit_capacity(spec: Mapping[str, Any]) -> int | None:
    """Return `desiredCapacity` from a NodePool's JSON spec; None if it is not set, or not a number."""
    return _read_number(spec.get("infra"), "desiredCapacity")


def desired_capacity(spec: Mapping[str, Any]) -> int:
    """Return `desiredCapacity` from a NodePool's JSON spec, or else `autoscaling.min`."""
    number = explicit_capacity(spec)
    return (_read_number(spec.get("autoscaling"), "min") or 0) if number is None else number


def parse_replicas(spec: object) -> int:
    """Return `replicas` from a MasterSet's JSON spec; 0 if it is not a positive number."""
    return max(_read_number(spec, "replicas") or 0, 0)


def _read_number(section: object, key: str) -> int | None:
    value = section.get(key) if isinstance(section, Mapping) else None
    return value if type(value) is int else None


class _Frozen(Stored):
    model_config = ConfigDict(frozen=True)


class StoredObject(_Frozen):
    """A MasterSet or NodePool as the user wrote it, without the fields that the API server adds."""

    name: str
    labels: dict[str, str] = Field(default_factory=dict)
    annotations: dict[str, str] = Field(default_factory=dict)
    """Without long ones, and without kubectl's own copy of the spec."""
    spec: dict[str, Any]
    """As the API server returned it, even where this version does not understand it."""

    @classmethod
    def of(cls, manifest: dict[str, Any]) -> "StoredObject":
        """Build the stored copy of one object from the API server's JSON."""
        metadata = manifest["metadata"]
        return cls(
            name=metadata["name"],
            labels=metadata.get("labels") or {},
            annotations={
                key: value
                for key, value in (metadata.get("annotations") or {}).items()
                if key not in (_LAST_APPLIED, names.ANNOTATION_EVICTED)
                and len(value) <= MAX_ANNOTATION_LENGTH
            },
            spec=manifest.get("spec") or {},
        )

    @property
    def desired(self) -> int:
        """The pool's `desiredCapacity`, or else `autoscaling.min`. Autoscaling may add more machines."""
        return desired_capacity(self.spec)

    @property
    def bytes(self) -> int:
        """The size as JSON."""
        return len(self.model_dump_json().encode())


class StoredObjects(_Frozen):
    """The MasterSet and all NodePools, as observed in one pass."""

    cluster_uid: str
    """Distinguishes clusters of the same name."""
    seen: AwareDatetime
    """When they were last observed with this content."""
    master_set: StoredObject
    node_pools: tuple[StoredObject, ...] = ()
    """Sorted by name. Pools that a user has deleted are omitted, unless `deletionProtection` is set."""
    left_out: dict[str, int] = Field(default_factory=dict)
    """`desiredCapacity`, by name, of NodePools whose specs are too large to store."""
    definitions: dict[str, str] = Field(default_factory=dict)
    """The UID of each CRD at the time of the observation, by name; empty if unknown. An empty UID means that
    some of the CRD's objects must still be recreated."""
    deleted: tuple[str, ...] = ()
    """Names of NodePools that a user has deleted and whose machines are being removed."""

    @classmethod
    def of(
        cls,
        cluster_uid: str,
        seen: AwareDatetime,
        master_set: dict[str, Any],
        node_pools: Iterable[dict[str, Any]],
        crd_uids: Mapping[str, str] = MappingProxyType({}),
        ended: Collection[str] = (),
    ) -> "StoredObjects":
        """Build the copy from the API server's JSON, omitting the largest pools if the total is too large.

        ended: names of NodePools that are terminating because their CRD was deleted, not because a user
        deleted them.
        """
        manifests = list(node_pools)
        deleted = [
            name
            for pool in manifests
            if "deletionTimestamp" in pool["metadata"]
            and not (pool.get("spec") or {}).get("deletionProtection")
            and (name := pool["metadata"]["name"]) not in ended
        ]
        pools = [StoredObject.of(pool) for pool in manifests if pool["metadata"]["name"] not in deleted]
        stored = _fit_into_limit(pools)
        stored_names = {pool.name for pool in stored}
        return cls(
            cluster_uid=cluster_uid,
            seen=seen,
            master_set=StoredObject.of(master_set),
            node_pools=tuple(sorted(stored, key=lambda pool: pool.name)),
            left_out={pool.name: pool.desired for pool in pools if pool.name not in stored_names},
            definitions=dict(crd_uids),
            deleted=tuple(sorted(deleted)),
        )

    def updated_with(self, new: "StoredObjects", ended: Collection[str] = ()) -> "StoredObjects":
        """Return the copy to store after observing `new`. Call it only while all CRDs are established.

        Normally `new` replaces this copy. But if the CRDs have new UIDs and a pool is missing, the pool was
        lost with its CRD and not deleted by a user. This copy is then kept, so that the pool can be restored.

        ended: names of NodePools that are terminating because their CRD was deleted. If a user had already
        deleted such a pool, it stays in `deleted`.
        """
        accounted_for = {*new.deleted, *new.left_out, *(pool.name for pool in new.node_pools)}
        missing = {pool.name for pool in self.node_pools} - accounted_for
        crds_changed = self.definitions and self.definitions != new.definitions
        if crds_changed and missing:
            return self
        deleted_earlier = set(self.deleted).intersection(ended)
        deleted = tuple(sorted({*new.deleted, *deleted_earlier}))
        # A recovery needs a number of masters, so a refused MasterSet does not replace the accepted one.
        master_set = new.master_set if parse_replicas(new.master_set.spec) else self.master_set
        return new.model_copy(update={"deleted": deleted, "master_set": master_set})

    def with_terminating(self, terminating: Iterable[StoredObject]) -> "StoredObjects":
        """Return this copy updated with the NodePools that are terminating because their CRD was deleted.

        A pool that does not fit into MAX_BYTES is not stored.
        """
        stored = {pool.name: pool for pool in self.node_pools}
        for candidate in terminating:
            others = sum(other.bytes for name, other in stored.items() if name != candidate.name)
            if others + candidate.bytes <= MAX_BYTES:
                stored[candidate.name] = candidate
        return self.model_copy(update={"node_pools": tuple(stored[name] for name in sorted(stored))})

    @property
    def replicas(self) -> int:
        """The requested number of masters; 1 if no valid number was ever observed."""
        return parse_replicas(self.master_set.spec) or 1

    @property
    def desired(self) -> dict[str, int]:
        """The requested number of machines of each NodePool, by name."""
        return {**{pool.name: pool.desired for pool in self.node_pools}, **self.left_out}

    @property
    def digest(self) -> str:
        """A hash of the content, without the time of the observation."""
        content = self.model_dump(mode="json", exclude={"seen"})
        return hashlib.sha256(json.dumps(content, sort_keys=True).encode()).hexdigest()

    def pool(self, name: str) -> StoredObject | None:
        """Return the NodePool with this name; None if there was none, or it was too large to store."""
        return next((pool for pool in self.node_pools if pool.name == name), None)


def _fit_into_limit(pools: Iterable[StoredObject]) -> list[StoredObject]:
    """Return as many pools as fit into MAX_BYTES, smallest first."""
    fitting, room = list[StoredObject](), MAX_BYTES
    for pool in sorted(pools, key=lambda pool: (pool.bytes, pool.name)):
        room -= pool.bytes
        if room < 0:
            break
        fitting.append(pool)
    return fitting
