"""Converts wdrip's custom resources and their CRDs."""

from pydantic import ValidationError

from wdrip import names
from wdrip.clients.kubernetes.objects.fields import Json, deleted_at, get_map, parse_time
from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.observation.cluster import CrdState, MasterSetState, NodePoolState
from wdrip.models.observation.workload import EvictedWorkloads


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
        evicted=_parse_evicted(pool),
    )


def _parse_evicted(pool: Json) -> EvictedWorkloads | None:
    """Parse the pool's annotation of evicted workloads; None if it is missing or damaged."""
    text = get_map(pool, "metadata", "annotations").get(names.ANNOTATION_EVICTED)
    try:
        return EvictedWorkloads.model_validate_json(text) if text else None
    except ValidationError:
        return None


def crd_state(name: str, crd: Json | None) -> CrdState:
    """Convert the CustomResourceDefinition with this name. `crd` is None if it does not exist."""
    metadata = (crd or {}).get("metadata", {})
    return CrdState(
        name=name,
        uid=metadata.get("uid", ""),
        terminating="deletionTimestamp" in metadata,
        created=parse_time(metadata.get("creationTimestamp")),
    )
