"""The history of operations on a cluster: what happened, when and why."""

from pydantic import AwareDatetime, BaseModel, ConfigDict, Field

from wdrip.models.base.text import Text
from wdrip.models.cluster.reference import ClusterAnswer
from wdrip.models.reconcile.attempt import Outcome

MAX_OPERATIONS = 100
"""The number of operations that the workflow keeps across continue-as-new: about 100 KB."""

CLUSTER_AND_BACKUPS = "the cluster and its backups"
"""The subject of a failed delete that was requested with --delete-backups."""


class Operation(BaseModel):
    """One thing that wdrip did, or that a user requested."""

    model_config = ConfigDict(frozen=True)

    what: Text
    """The kind of step, e.g. `JoinEtcd`, or of request, e.g. `scale`."""
    subject: Text
    """What it was done to: an instance, a zone, a pool, or `the cluster`."""
    why: Text
    started: AwareDatetime
    finished: AwareDatetime
    outcome: Outcome
    detail: Text = ""
    """Why it failed, or what it could not do; otherwise empty."""
    by: Text = ""
    """Who requested or approved it; empty if wdrip decided on it."""


class Operations(ClusterAnswer):
    """Result of the `operations` query, oldest first."""

    operations: list[Operation] = Field(default_factory=list)


class OperationReport(BaseModel):
    """Input of the `record_operation` signal."""

    model_config = ConfigDict(extra="ignore", frozen=True)

    uid: str
    """The cluster's uid. A workflow that manages another cluster of the same name ignores the report."""
    operation: Operation
