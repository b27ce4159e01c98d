"""The MasterSet and NodePools of a cluster as they were last seen, kept outside the cluster.

On the worst day the API server does not answer, and a restored backup or a definition that was created again
does not have what people asked for last. This copy does.
"""

import hashlib
import json
from collections.abc import Collection, Iterable, Mapping
from types import MappingProxyType
from typing import Any

from pydantic import AwareDatetime, ConfigDict, Field

from wdrip.models.base.stored import Stored

MOST_BYTES = 128 * 1024
"""Of all NodePools together: every pass reads the copy, and every backup contains it."""

MOST_ANNOTATION = 1024
"""Characters of an annotation's value; longer ones are not kept."""

_LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
"""kubectl's own copy of the spec; the next `kubectl apply` writes it again."""


def explicit_capacity(spec: Mapping[str, Any]) -> int | None:
    """`desiredCapacity` of a NodePool's spec as JSON; None if it is missing."""
    number = (spec.get("infra") or {}).get("desiredCapacity")
    return None if number is None else int(number)


def desired_capacity(spec: Mapping[str, Any]) -> int:
    """The least that a NodePool's spec as JSON asks for: `desiredCapacity`, or else `autoscaling.min`."""
    number = explicit_capacity(spec)
    return int((spec.get("autoscaling") or {}).get("min") or 0) if number is None else number


class _Kept(Stored):
    model_config = ConfigDict(frozen=True)


class StoredObject(_Kept):
    """A MasterSet or NodePool as a person wrote it, without what the API server adds."""

    name: str
    labels: dict[str, str] = Field(default_factory=dict)
    annotations: dict[str, str] = Field(default_factory=dict)
    """Without long ones, and without kubectl's own copy of the spec."""
    spec: dict[str, Any]
    """As the API server returned it, even where this version does not understand it."""

    @classmethod
    def of(cls, found: dict[str, Any]) -> "StoredObject":
        """From the API server's JSON."""
        metadata = found["metadata"]
        return cls(
            name=metadata["name"],
            labels=metadata.get("labels") or {},
            annotations={
                key: value
                for key, value in (metadata.get("annotations") or {}).items()
                if key != _LAST_APPLIED and len(value) <= MOST_ANNOTATION
            },
            spec=found["spec"],
        )

    @property
    def desired(self) -> int:
        """A NodePool's `desiredCapacity`, or else its `autoscaling.min`. An autoscaled one may have more."""
        return desired_capacity(self.spec)

    @property
    def bytes(self) -> int:
        """Its size as JSON."""
        return len(self.model_dump_json().encode())


class StoredObjects(_Kept):
    """All of them as observed in one pass."""

    cluster_uid: str
    """Distinguishes clusters of the same name."""
    seen: AwareDatetime
    """When they were last seen like this."""
    master_set: StoredObject
    node_pools: tuple[StoredObject, ...] = ()
    """By name; without those that a user has deleted, unless `deletionProtection` holds that back."""
    left_out: dict[str, int] = Field(default_factory=dict)
    """`desiredCapacity`, by name, of NodePools whose specs are too large to be kept."""
    definitions: dict[str, str] = Field(default_factory=dict)
    """By name, the uid of each definition under which they were seen; empty: unknown. An empty uid: some
    of its objects still have to be created again."""
    deleted: tuple[str, ...] = ()
    """Names of NodePools that a person has deleted and whose machines are being removed."""

    @classmethod
    def of(
        cls,
        cluster_uid: str,
        seen: AwareDatetime,
        master_set: dict[str, Any],
        node_pools: Iterable[dict[str, Any]],
        definitions: Mapping[str, str] = MappingProxyType({}),
        ended: Collection[str] = (),
    ) -> "StoredObjects":
        """From the API server's JSON. The largest pools are left out when all together are too large.

        ended: names of the NodePools that are being deleted because an earlier definition ended. No person
        deleted them.
        """
        found = list(node_pools)
        deleted = [
            name
            for each in found
            if "deletionTimestamp" in each["metadata"]
            and not each["spec"].get("deletionProtection")
            and (name := each["metadata"]["name"]) not in ended
        ]
        pools = [StoredObject.of(each) for each in found if each["metadata"]["name"] not in deleted]
        kept, room = list[StoredObject](), MOST_BYTES
        for each in sorted(pools, key=lambda pool: (pool.bytes, pool.name)):
            room -= each.bytes
            if room < 0:
                break
            kept.append(each)
        names = {each.name for each in kept}
        return cls(
            cluster_uid=cluster_uid,
            seen=seen,
            master_set=StoredObject.of(master_set),
            node_pools=tuple(sorted(kept, key=lambda pool: pool.name)),
            left_out={each.name: each.desired for each in pools if each.name not in names},
            definitions=dict(definitions),
            deleted=tuple(sorted(deleted)),
        )

    def followed_by(self, new: "StoredObjects", ended: Collection[str] = ()) -> "StoredObjects":
        """The copy after an observation of `new`, with all definitions in place.

        A pool that is gone was deleted by a person, unless the definition under which it was seen is gone as
        well: then it ended with its whole kind, and stays in the copy.

        ended: names of the NodePools that are still being deleted because an earlier definition ended. Those
        that a person was deleting before stay deleted.
        """
        there = {*new.deleted, *new.left_out, *(each.name for each in new.node_pools)}
        lost = {each.name for each in self.node_pools} - there
        if self.definitions and self.definitions != new.definitions and lost:
            return self
        before = set(self.deleted).intersection(ended)
        return new.model_copy(update={"deleted": tuple(sorted({*new.deleted, *before}))})

    def completed(self, ending: Iterable[StoredObject]) -> "StoredObjects":
        """The copy after an observation of these NodePools ending with their definition.

        Their specs are the newest. One for which there is no room is not kept.
        """
        kept = {each.name: each for each in self.node_pools}
        for each in ending:
            others = sum(other.bytes for name, other in kept.items() if name != each.name)
            if others + each.bytes <= MOST_BYTES:
                kept[each.name] = each
        return self.model_copy(update={"node_pools": tuple(kept[name] for name in sorted(kept))})

    @property
    def replicas(self) -> int:
        """The requested number of masters."""
        return int(self.master_set.spec["replicas"])

    @property
    def desired(self) -> dict[str, int]:
        """The requested number of machines of each NodePool, by name."""
        return {**{each.name: each.desired for each in self.node_pools}, **self.left_out}

    @property
    def digest(self) -> str:
        """Equal for two copies with the same content, whenever they were seen."""
        said = self.model_dump(mode="json", exclude={"seen"})
        return hashlib.sha256(json.dumps(said, sort_keys=True).encode()).hexdigest()

    def pool(self, name: str) -> StoredObject | None:
        """The NodePool of that name; None when there was none, or it was left out."""
        return next((each for each in self.node_pools if each.name == name), None)
