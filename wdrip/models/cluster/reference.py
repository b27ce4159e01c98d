"""References to clusters. A name is not enough: every bucket can have a cluster of that name, and one that
is deleted and created again is another cluster."""

from pydantic import BaseModel, ConfigDict


class Place(BaseModel):
    """Where a cluster is kept. An empty field means unknown."""

    model_config = ConfigDict(extra="forbid")

    provider: str = ""
    """Provider key in the worker's own configuration, e.g. `alibaba.dev`."""
    region: str = ""
    """Of the bucket and the cluster, e.g. `cn-hangzhou`."""
    bucket: str = ""
    """The bucket whose index has the cluster. Its name is unique over all accounts, unlike a provider key."""

    def in_words(self) -> str:
        """What is known, e.g. `provider alibaba.dev, region cn-hangzhou`."""
        known = {each: getattr(self, each, "") for each in ("provider", "region", "bucket", "uid")}
        return ", ".join(f"{name} {value}" for name, value in known.items() if value)


class ClusterRef(Place):
    """One cluster. Part of requests and of the answers to queries, so that the caller can compare."""

    uid: str = ""
    """Identifies the cluster, even if others have the same name."""
