"""Whether a request or an answer is about the cluster that is meant."""

from wdrip.errors import InvalidInput
from wdrip.models.cluster.reference import ClusterRef, Place

_FIELDS = ("uid", "provider", "region", "bucket")
_REQUIRED = ("uid", "provider")
NAMESPACE_EACH = "clusters of one name in two contexts need a Temporal namespace each (`temporal.namespace`)"


def how_to_read_uid(name: str) -> str:
    """Where a person and another system find what a request must carry."""
    return (
        f"`wdrip get -n {name} -o json` shows uid and provider in that cluster's context; "
        f"other systems ask the workflow {name} with the query `record`"
    )


def rejection(name: str, asked: ClusterRef, kept: ClusterRef) -> InvalidInput | None:
    """Why a request is not for the cluster `name` that is kept here; None when it is.

    The request must say uid and provider. Region and bucket are compared where both sides say them.
    """
    return incomplete(name, asked) or mismatch(name, asked, kept)


def incomplete(name: str, asked: ClusterRef) -> InvalidInput | None:
    """Why a request does not say which cluster of that name it means; None when it does."""
    for field in _REQUIRED:
        if not getattr(asked, field):
            problem = f"is missing, and the name {name} alone does not say which cluster is meant"
            return InvalidInput(field, problem, f"send it with the request: {how_to_read_uid(name)}")
    return None


def mismatch(name: str, asked: ClusterRef, kept: ClusterRef) -> InvalidInput | None:
    """In what a request is not for the cluster that is kept; what one side does not say is not compared."""
    field = _first_difference(asked, kept)
    if not field:
        return None
    return InvalidInput(
        field,
        f"{getattr(asked, field)} is not that of the cluster {name} that is kept here, which has "
        f"{kept.in_words()}",
        f"{how_to_read_uid(name)}; {NAMESPACE_EACH}",
    )


def misplaced(asked: Place, kept: Place) -> bool:
    """Whether two places are known to be different ones."""
    return bool(_first_difference(asked, kept))


def is_another(meant: ClusterRef, answered: ClusterRef) -> bool:
    """Whether an answer is known to be about another cluster than the one that is meant.

    The uid decides; only while it is not known, the place does.
    """
    if meant.uid and answered.uid:
        return meant.uid != answered.uid
    return misplaced(meant, answered)


def _first_difference(one: Place, other: Place) -> str:
    for field in _FIELDS:
        here, there = getattr(one, field, ""), getattr(other, field, "")
        if here and there and here != there:
            return field
    return ""
