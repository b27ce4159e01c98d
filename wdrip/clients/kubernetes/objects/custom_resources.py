"""Converts wdrip's custom resources and their CRDs."""

from wdrip.clients.kubernetes.objects.fields import Json, deleted_at, parse_time
from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.observation.cluster import CrdState, MasterSetState, NodePoolState


def master_set_state(master_set: Json) -> MasterSetState:
    return MasterSetState(
        replicas=master_set["spec"]["replicas"],
        generation=master_set["metadata"].get("generation", 0),
    )


def node_pool_state(pool: Json) -> NodePoolState:
    """Convert a NodePool. Raises InvalidInput if its spec has something that this version does not know."""
    spec = NodePoolSpec.read(pool["spec"])
    return NodePoolState(
        name=pool["metadata"]["name"],
        generation=pool["metadata"].get("generation", 0),
        desired=spec.requested,
        deleting="deletionTimestamp" in pool["metadata"] and not spec.deletion_protection,
        deleted=deleted_at(pool),
        spec=spec,
    )


def crd_state(name: str, crd: Json | None) -> CrdState:
    """Convert the CustomResourceDefinition with this name. `crd` is None if it does not exist."""
    metadata = (crd or {}).get("metadata", {})
    return CrdState(
        name=name,
        uid=metadata.get("uid", ""),
        terminating="deletionTimestamp" in metadata,
        created=parse_time(metadata.get("creationTimestamp")),
    )
