"""References to clusters, and checks that a request refers to the intended one.

A name is not enough: every bucket can have a cluster of that name, and a cluster that is deleted and created
again is a different one.
"""

from dataclasses import dataclass

from pydantic import BaseModel, ConfigDict

from wdrip.errors import InvalidInput

NAMESPACE_HINT = (
    "same-named clusters in two contexts need separate Temporal namespaces (`temporal.namespace`)"
)


class ClusterContext(BaseModel):
    """Where a cluster is managed. An empty field means unknown."""

    model_config = ConfigDict(extra="forbid")

    provider: str = ""
    """Provider key in the worker's configuration, e.g. `alibaba.dev`."""
    region: str = ""
    """The region of the bucket and the cluster, e.g. `cn-hangzhou`."""
    bucket: str = ""
    """The bucket whose index lists the cluster. Unlike a provider key, it is unique across all accounts."""

    def describe(self) -> str:
        """Return the known fields, e.g. `provider alibaba.dev, region cn-hangzhou`."""
        fields = {name: getattr(self, name, "") for name in ("provider", "region", "bucket", "uid")}
        return ", ".join(f"{name} {value}" for name, value in fields.items() if value)


class ClusterRef(ClusterContext):
    """One cluster. Requests and query results include it, so that both sides can check which is meant."""

    uid: str = ""
    """Identifies the cluster, even if others have the same name."""


class ClusterAnswer(ClusterRef):
    """An answer about a cluster. Unlike a request, it may have unknown fields, from a newer worker."""

    model_config = ConfigDict(extra="ignore")


@dataclass(frozen=True)
class ListedCluster:
    """The search attributes and the memo of a cluster's workflow. Unset values are empty."""

    name: str
    uid: str = ""
    managed: bool = True
    """False if the workflow was terminated, and no other has adopted the cluster."""
    region: str = ""
    phase: str = ""
    operation: str = ""
    """The running operation, the kind of the running step, or the reason of the wait."""
    backups: str = ""
    """The reason of the condition BackedUp."""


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
    """True if the contexts differ in a field that is set in both."""
    return bool(_find_different_field(one, other))


def is_other_cluster(intended: ClusterRef, actual: ClusterRef) -> bool:
    """True if the references name different clusters. Compare uids, or contexts if a uid is missing."""
    if intended.uid and actual.uid:
        return intended.uid != actual.uid
    return is_other_context(intended, actual)


def _find_different_field(one: ClusterContext, other: ClusterContext) -> str:
    """Return the first field that is set in both and differs; empty if there is none."""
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
