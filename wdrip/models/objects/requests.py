"""Inputs of the workflows that find, compare and restore the objects of a backup."""

from datetime import UTC, datetime

from pydantic import ConfigDict, Field, field_validator

from wdrip.models.backup.index import BackupPurpose
from wdrip.models.backup.requests import BackupRequest, OwnedRef
from wdrip.models.base.text import Text
from wdrip.models.cluster.record import ClusterKey
from wdrip.models.cluster.reference import ClusterRef

FIND_WORKFLOW, DIFF_WORKFLOW, RESTORE_WORKFLOW = "FindObjects", "DiffBackup", "RestoreObjects"

MAX_WAIT_SECONDS = 6 * 3600
"""A restore must finish before its lists in the bucket expire, which takes a day."""

KIND_FIELD = "KIND[/NAME]"
"""The name of `FindRequest.resources` in error messages."""

QUERY_STATE, UPDATE_APPROVE, UPDATE_WITHDRAW = "state", "approve", "withdraw"


class DiffRequest(OwnedRef):
    """Input of the `DiffBackup` workflow."""

    # Unknown fields are retained for the workflow to reject: a misspelled one would select more.
    model_config = ConfigDict(extra="allow")

    cluster: str
    date: str = ""
    """The date of the backup; empty for the newest good one that has the selected objects."""
    namespace: str = ""
    """Empty selects all namespaces and the cluster-scoped objects."""
    at: datetime | None = None
    """A point in time, instead of `date`. A time without a zone is in UTC."""

    @field_validator("at")
    @classmethod
    def _assume_utc(cls, at: datetime | None) -> datetime | None:
        return at.replace(tzinfo=UTC) if at and not at.tzinfo else at

    @property
    def key(self) -> ClusterKey:
        """The key with which activities read the cluster's record."""
        return ClusterKey(name=self.cluster, uid=self.uid, provider=self.provider, epoch=self.epoch)

    def as_backup_request(self, reason: str = "") -> BackupRequest:
        ref = self.model_dump(include={"cluster", *OwnedRef.model_fields})
        return BackupRequest(reason=reason, purpose=BackupPurpose.OPERATION, **ref)


class FindRequest(DiffRequest):
    """Input of the `FindObjects` workflow. The sandbox is on the network of `cluster`."""

    source: str = ""
    """The cluster whose backups are read; empty for `cluster`."""
    resources: tuple[str, ...] = ()
    """`KIND` or `KIND/NAME`, as for kubectl; empty for every kind."""
    selector: str = ""
    """A label selector, as for kubectl."""

    @classmethod
    def of(cls, request: DiffRequest) -> "FindRequest":
        """Return the part of any request that selects a backup and its objects."""
        return FindRequest(**request.model_dump(include=set(FindRequest.model_fields)))

    @property
    def source_name(self) -> str:
        return self.source or self.cluster

    @property
    def named_objects(self) -> list[str]:
        """The arguments of the form `KIND/NAME`."""
        return [argument for argument in self.resources if "/" in argument]


class RestoreRequest(FindRequest):
    """Input of the `RestoreObjects` workflow."""

    all_namespaces: bool = False
    """Needed to restore a whole backup, with no namespace, kind or selector."""
    to_namespace: str = ""
    """Restore the objects of `namespace` into this one."""
    overwrite: bool = False
    """Also replace the objects that exist and differ, after a backup of the cluster."""
    dry_run: bool = False
    """Only return the plan, without changing anything."""
    consented: bool = False
    """Approved in advance (`--yes`). Otherwise the workflow waits for the update `approve`."""
    allow_shared_resources: bool = False
    """Restore load balancers and cloud volumes of a `source` that still runs."""
    requested_by: Text = ""
    wait_seconds: float = 0
    """How long to wait for the selected workloads to become Ready. With 0, they are only checked."""
    cascade: bool = False
    """Also restore what the deletion of the selected objects took with it: `cascade` of the plan."""

    @property
    def may_undo_deletion(self) -> bool:
        """True if the restore may use the point in time just before a namespace or object was deleted."""
        is_named = self.namespace or self.named_objects
        undoes_changes = self.overwrite and not self.cascade
        return bool(is_named) and not (self.date or self.at or undoes_changes or self.source)

    @property
    def identifies_deletion(self) -> bool:
        """True if `cascade` looks for the last deletion even if the selected objects exist again.

        That needs a selection by name alone: a whole namespace, or only `KIND/NAME` arguments.
        """
        is_whole_namespace = self.namespace and not (self.resources or self.selector.strip())
        is_named = self.resources and len(self.named_objects) == len(self.resources)
        return bool(is_whole_namespace or is_named) and not (self.date or self.at or self.is_copy)

    @property
    def may_cascade(self) -> bool:
        """True if the deletion of the selected objects may have taken others with it."""
        return bool(self.namespace or self.resources or self.selector.strip()) and not self.is_copy

    @property
    def is_copy(self) -> bool:
        """True if the objects are restored into another cluster or namespace than their own."""
        return bool(self.source) or self.target_namespace != self.namespace

    @property
    def target_namespace(self) -> str:
        return self.to_namespace or self.namespace


class RestoreDecision(ClusterRef):
    """Input of the updates `approve` and `withdraw` of the `RestoreObjects` workflow."""

    plan: str = Field(max_length=300)
    """`RestorePlan.id` of the plan that was shown; no other plan is approved or withdrawn."""
    decided_by: Text = ""
