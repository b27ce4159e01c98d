"""Converts wdrip's custom resources and their CRDs."""

from pydantic import ValidationError

from wdrip import names
from wdrip.clients.kubernetes.objects.fields import Json, deleted_at, get_map, parse_time
from wdrip.errors import InvalidInput, SeveralInvalid
from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.api.stored_objects import parse_replicas
from wdrip.models.change_state.findings import Finding
from wdrip.models.observation.cluster import CrdState, MasterSetState, NodePoolState
from wdrip.models.observation.pools import EvictedWorkloads


def master_set_state(master_set: Json) -> MasterSetState:
    """Convert the MasterSet. If `spec.replicas` is invalid, `problem` says so, and `replicas` is 0."""
    replicas, generation = parse_replicas(master_set.get("spec")), master_set["metadata"].get("generation", 0)
    problem = "" if replicas else "spec.replicas: is not a positive whole number; set the number of masters"
    return MasterSetState(replicas=replicas, generation=generation, problem=problem)


def node_pool_state(pool: Json) -> NodePoolState:
    """Convert a NodePool. Fields of its spec that cannot be parsed are left out, and named in `problems`."""
    raw, problems = get_map(pool, "spec"), list[Finding]()
    try:
        spec = NodePoolSpec.read(raw)
    except InvalidInput as error:
        spec = NodePoolSpec.read_valid_fields(raw)
        errors = error.each if isinstance(error, SeveralInvalid) else (error,)
        problems = [Finding(each.problem, each.remedy, field=f"spec.{each.field}") for each in errors]
    return NodePoolState(
        name=pool["metadata"]["name"],
        generation=pool["metadata"].get("generation", 0),
        desired=spec.requested,
        deleting="deletionTimestamp" in pool["metadata"] and not spec.deletion_protection,
        deleted=deleted_at(pool),
        spec=spec,
        evicted=_parse_evicted(pool),
        problems=tuple(problems),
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
