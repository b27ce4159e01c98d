"""Whether a cluster's backups meet its policy."""

from enum import StrEnum

from pydantic import AwareDatetime, BaseModel, ConfigDict

from wdrip.models.api.conditions import Reason
from wdrip.models.base.event_kind import EventKind
from wdrip.models.base.text import Text
from wdrip.models.reconcile.problem import Problem


class BackupDue(StrEnum):
    """Why the reconcile loop must start a backup itself."""

    FIRST = "First"
    """The cluster has no backup, and none was attempted."""
    OVERDUE = "Overdue"
    """The schedule is active but missed its last run."""


class BackupHealth(BaseModel):
    """The result of checking a cluster's backups. The message changes only when the result does."""

    model_config = ConfigDict(frozen=True)

    ok: bool
    reason: str
    """One CamelCase word, as in a Kubernetes condition, e.g. `BackupRecent` or `BackupTooOld`."""
    message: Text
    last_good: AwareDatetime | None = None
    """When the newest good backup was taken; None if there is none or it is unknown."""
    scheduled: bool = True
    """Whether there is a schedule, paused or not."""
    left_paused: bool = False
    """Whether a recovery paused the schedule."""
    schedule_current: bool = True
    """False if the schedule must be rewritten: the policy changed, or an earlier version wrote it."""
    due: BackupDue | None = None
    """Set if a backup must not wait for the schedule."""

    @property
    def problems(self) -> tuple[Problem, ...]:
        """Its part of the cluster's verdict."""
        if self.ok:
            return ()
        is_urgent = self.reason in (Reason.BACKUP_BAD, Reason.BACKUPS_PUBLIC)
        kind = EventKind.BACKUPS_FAILING
        return (Problem(kind=kind, reason=self.reason, message=self.message, urgent=is_urgent),)
