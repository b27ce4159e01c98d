"""Decides whether a restored claim gets its old volume. A volume is never taken from another claim."""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Self

from wdrip.planning.objects.kinds import Json, Key, is_terminating

_RETAIN = "Retain"
_POLICY = "persistentVolumeReclaimPolicy"

_NOT_STORAGE = frozenset(
    {
        "accessModes",
        "capacity",
        "claimRef",
        "mountOptions",
        "storageClassName",
        "volumeAttributesClassName",
        "volumeMode",
        _POLICY,
    }
)
"""The fields of a volume's spec that do not say where its data is."""


@dataclass(frozen=True)
class Volume:
    """What a restore needs to know of a PersistentVolume."""

    name: str
    storage: str
    """Identifies the underlying storage. It is equal for two volumes with the same data."""
    is_local: bool
    policy: str
    phase: str
    claim: Key | None
    was_bound: bool
    """False if `claim` only reserves the volume."""
    terminating: bool

    @classmethod
    def of(cls, item: Json) -> Self:
        spec = item["spec"]
        claim, csi = spec.get("claimRef") or {}, spec.get("csi")
        storage = {field: value for field, value in spec.items() if field not in _NOT_STORAGE}
        return cls(
            name=item["metadata"]["name"],
            storage=json.dumps([csi["driver"], csi["volumeHandle"]] if csi else storage, sort_keys=True),
            is_local="local" in spec or "hostPath" in spec,
            policy=spec.get(_POLICY, _RETAIN),
            phase=(item.get("status") or {}).get("phase", ""),
            claim=(claim.get("namespace", ""), claim.get("name", "")) if claim else None,
            was_bound=bool(claim.get("uid")),
            terminating=is_terminating(item),
        )


def describe_lost_storage(old: Volume, live: Mapping[str, Volume], *, other_cluster: bool) -> str:
    """Return why a deleted PersistentVolume cannot be recreated; empty if it can."""
    if other_cluster and old.is_local:
        return f"volume {old.name} is on a machine of the other cluster"
    is_storage_deleted = old.terminating or (old.policy != _RETAIN and old.was_bound)
    if is_storage_deleted and not other_cluster:
        return f"volume {old.name} is gone (its reclaim policy was {old.policy})"
    twin = next((other for other in live.values() if other.storage == old.storage), None)
    return f"volume {old.name} is gone, and {twin.name} has its storage now" if twin else ""


def describe_unavailable(live: Volume, storage: str, old_claim: Key, new_claim: Key) -> str:
    """Return why an existing volume cannot be bound to the new claim; empty if it can.

    storage, old_claim: the volume's `Volume.storage` and its claim at the backup.
    """
    is_released = live.phase in ("Released", "Failed")
    if live.storage != storage:
        return f"volume {live.name} is gone, and a different volume now has its name"
    is_free = live.claim in (None, new_claim) or (live.claim == old_claim and is_released)
    if not is_free:
        return f"volume {live.name} belongs to claim {'/'.join(live.claim or ())}"
    will_be_reclaimed = live.was_bound and live.policy != _RETAIN and live.phase != "Failed"
    if live.terminating or will_be_reclaimed:
        return f"volume {live.name} is being deleted (its reclaim policy is {live.policy})"
    return ""


def reserve(volume: Json, claim: Key) -> Json:
    """Return a merge patch that reserves a volume for a new claim, unless the volume has changed."""
    reference = _refer_to(claim) | {"uid": None, "resourceVersion": None}
    return {
        "metadata": {"resourceVersion": volume["metadata"]["resourceVersion"]},
        "spec": {"claimRef": reference},
    }


def prepare_volume(volume: Json, claim: Key | None) -> Json:
    """Return a cleaned volume, reserved for the claim and with reclaim policy Retain. The policy is forced
    because the storage may belong to another cluster."""
    reservation = {"claimRef": _refer_to(claim)} if claim else {}
    return volume | {"spec": volume["spec"] | {_POLICY: _RETAIN} | reservation}


def _refer_to(claim: Key) -> Json:
    return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": claim[0], "name": claim[1]}
