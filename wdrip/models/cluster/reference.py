"""References to clusters.

A name is not enough: every bucket can have a cluster of that name, and a cluster that is deleted and created
again is a different one.
"""

from dataclasses import dataclass

from pydantic import BaseModel, ConfigDict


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

    in_words = describe  # type: ignore[pydantic-field]  # released name


Place = ClusterContext  # released name


class ClusterRef(ClusterContext):
    """One cluster. Requests and query results include it, so that both sides can check which is meant."""

    uid: str = ""
    """Identifies the cluster, even if others have the same name."""


@dataclass(frozen=True)
class ListedCluster:
    """The search attributes and the memo of a cluster's workflow. A text is empty if it is not set."""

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
