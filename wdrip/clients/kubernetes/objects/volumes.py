"""Converts PersistentVolumes and their claims."""

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Literal

from wdrip.clients.kubernetes.objects.fields import Json, get_list, get_map, parse_time
from wdrip.clients.kubernetes.objects.pods import node_terms
from wdrip.models.observation.workload import (
    ATTACHABLE_VOLUMES_PREFIX,
    ZONE,
    PodState,
    Requirement,
    Selector,
    VolumeState,
)

_ZONE_LABELS = (ZONE, "failure-domain.beta.kubernetes.io/zone")
_SELECTED_NODE = "volume.kubernetes.io/selected-node"
_NETWORK_TYPES = frozenset({"nfs", "iscsi", "rbd", "cephfs", "glusterfs", "fc"})
_NETWORK_DRIVERS = frozenset(f"{kind}plugin.csi.alibabacloud.com" for kind in ("disk", "nas", "oss"))


def volume_states(volumes: Iterable[Json], claims: Iterable[Json]) -> tuple[VolumeState, ...]:
    """Convert the volumes that have data: bound ones, and released ones whose reclaim policy is `Retain`.

    Generic ephemeral volumes are left out, because they end with their pod like an `emptyDir`.
    """
    metadata = {
        f"{pvc['metadata']['namespace']}/{pvc['metadata']['name']}": pvc["metadata"] for pvc in claims
    }
    states = []
    for volume in filter(_has_data, volumes):
        reference = volume["spec"]["claimRef"]
        name = f"{reference.get('namespace')}/{reference.get('name')}"
        claim = metadata.get(name, {})
        if _is_ephemeral(claim):
            continue
        state = VolumeState(
            name=volume["metadata"]["name"],
            claim=name,
            storage=_find_storage(volume["spec"]),
            terms=_volume_terms(volume),
            selected_node=get_map(claim, "annotations").get(_SELECTED_NODE, ""),
            created=parse_time(volume["metadata"].get("creationTimestamp")),
        )
        states.append(state)
    return tuple(states)


def with_volumes(
    pods: Sequence[PodState], claims: Iterable[Json], volumes: Iterable[Json], classes: Iterable[Json]
) -> tuple[PodState, ...]:
    """Add to each pod the node affinity of its PersistentVolumes and the volume attachments that it needs.

    `classes` are the StorageClasses, which name the driver of a volume that does not exist yet.
    """
    existing = {volume["metadata"]["name"]: volume for volume in volumes}
    provisioners = {item["metadata"]["name"]: item.get("provisioner", "") for item in classes}
    # These three are keyed by a claim's namespace and name.
    terms: dict[tuple[str, str], tuple[Selector, ...]] = {}
    drivers: dict[tuple[str, str], str] = {}
    ephemeral = set[tuple[str, str]]()
    for claim in claims:
        key = (claim["metadata"]["namespace"], claim["metadata"]["name"])
        spec = claim["spec"]
        volume = existing.get(spec.get("volumeName"))
        terms[key] = _volume_terms(volume) if volume else ()
        if _is_ephemeral(claim["metadata"]):
            ephemeral.add(key)
        drivers[key] = (
            get_map(volume, "spec", "csi").get("driver", "")
            if volume
            else provisioners.get(spec.get("storageClassName"), "")
        )

    def add_volumes(pod: PodState) -> PodState:
        """Add the node affinity of the pod's volumes, and request one attachment per volume of a driver."""
        if not pod.claims:
            return pod
        claim_keys = [(pod.namespace, claim) for claim in pod.claims]
        attached = Counter(
            f"{ATTACHABLE_VOLUMES_PREFIX}{drivers[key]}" for key in claim_keys if drivers.get(key)
        )
        # Ephemeral volumes do not tie a scheduled pod to a Node, because its replacement gets new ones.
        persistent = [key for key in claim_keys if not (pod.node and key in ephemeral)]
        update = {
            "volumes": tuple(filter(None, (terms.get(key) for key in persistent))),
            "requests": {**pod.requests, **attached},
        }
        return pod.model_copy(update=update)

    return tuple(map(add_volumes, pods))


def _is_ephemeral(claim_metadata: Json) -> bool:
    owners = get_list(claim_metadata, "ownerReferences")
    return any(owner.get("kind") == "Pod" and owner.get("controller") for owner in owners)


def _has_data(volume: Json) -> bool:
    """Whether the volume is claimed, or keeps a former claim's data under the Retain policy."""
    spec, phase = volume["spec"], get_map(volume, "status").get("phase")
    if phase in ("Released", "Failed") and spec.get("persistentVolumeReclaimPolicy") != "Retain":
        return False
    return bool(spec.get("claimRef")) and phase != "Available"


def _find_storage(spec: Json) -> Literal["node", "network", "unknown"]:
    """Return where a PersistentVolume's data is stored, judging by its type or CSI driver."""
    if "local" in spec or "hostPath" in spec:
        return "node"
    on_network = get_map(spec, "csi").get("driver") in _NETWORK_DRIVERS or not _NETWORK_TYPES.isdisjoint(spec)
    return "network" if on_network else "unknown"


def _volume_terms(volume: Json) -> tuple[Selector, ...]:
    """Return the node selector terms of a PersistentVolume. Older volumes have their zones in a label."""
    terms = node_terms(get_map(volume, "spec", "nodeAffinity", "required"))
    labels = volume["metadata"].get("labels") or {}
    zones = next((labels[key] for key in _ZONE_LABELS if key in labels), "")
    if terms or not zones:
        return terms
    return (Selector(requirements=(Requirement(key=ZONE, operator="In", values=tuple(zones.split("__"))),)),)
