"""Checks that a request or a response refers to the intended cluster, not to another of the same name."""

from wdrip.errors import InvalidInput
from wdrip.models.cluster.reference import ClusterContext, ClusterRef

NAMESPACE_HINT = "clusters of one name in two contexts need a Temporal namespace each (`temporal.namespace`)"


def find_missing_field(name: str, requested: ClusterRef) -> InvalidInput | None:
    """Return the error for a request that lacks the cluster's uid or provider."""
    for field in ("uid", "provider"):
        if not getattr(requested, field):
            problem = f"is missing, and the name {name} alone does not say which cluster is meant"
            return InvalidInput(field, problem, f"send it with the request: {_explain_uid_lookup(name)}")
    return None


def find_mismatch(name: str, requested: ClusterRef, managed: ClusterRef) -> InvalidInput | None:
    """Return the error for a request that is for another cluster. Empty fields are not compared."""
    field = _find_different_field(requested, managed)
    if not field:
        return None
    return InvalidInput(
        field,
        f"{getattr(requested, field)} does not match the cluster {name} that is managed here, which has "
        f"{managed.describe()}",
        f"{_explain_uid_lookup(name)}; {NAMESPACE_HINT}",
    )


def is_other_context(one: ClusterContext, other: ClusterContext) -> bool:
    """True if a field that both have differs."""
    return bool(_find_different_field(one, other))


def is_other_cluster(intended: ClusterRef, actual: ClusterRef) -> bool:
    """True if the two are known to be different clusters: by uid or, if one lacks it, by context."""
    if intended.uid and actual.uid:
        return intended.uid != actual.uid
    return is_other_context(intended, actual)


def _find_different_field(one: ClusterContext, other: ClusterContext) -> str:
    for field in ("uid", "provider", "region", "bucket"):
        here, there = getattr(one, field, ""), getattr(other, field, "")
        if here and there and here != there:
            return field
    return ""


def _explain_uid_lookup(name: str) -> str:
    return (
        f"`wdrip get -n {name} -o json` shows uid and provider in that cluster's context; "
        f"other systems ask the workflow {name} with the query `record`"
    )
