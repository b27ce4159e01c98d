"""What the record and the cluster remember of the user's manifests."""

from pydantic import Field

from wdrip.models.base.stored import Stored
from wdrip.models.base.text import Text

NOT_APPLIED = "addons.manifests is not fully applied"


def advise_on_rejection(cluster: str) -> str:
    return f"correct the files, and run `wdrip apply {cluster} --config FILE`"


class ManifestsState(Stored):
    """The record's part."""

    failure: Text = ""
    """The objects that the last create or change could not apply, and why."""
    untracked: list[str] = Field(default_factory=list)
    """The names of the files that wdrip 0.6.0 or earlier applied. It kept no inventory of their objects."""

    def describe_failure(self, cluster: str) -> str:
        """Return the failure with its remedy; empty if there is none."""
        return self.failure and f"{NOT_APPLIED}: {self.failure}; {advise_on_rejection(cluster)}"


class Inventory(Stored):
    """The cluster's part. It is stored in a Secret, so a recovery restores it together with the objects."""

    digests: dict[str, str] = Field(default_factory=dict)
    """The digest of each listed object as it was last applied; empty if it has not been accepted."""
    inherited: list[str] = Field(default_factory=list)
    """The objects of untracked files that have not been accepted since."""
    upload: str = ""
    """Bucket key of the manifests that were applied last."""
    failures: list[str] = Field(default_factory=list)
    """What was not applied of that upload."""
