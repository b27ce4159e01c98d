"""Whether a cluster's backups are as its policy requires."""

from enum import StrEnum

from pydantic import AwareDatetime, BaseModel, ConfigDict, Field

from wdrip.models.base.text import Text


class BackupDue(StrEnum):
    """Why the loop must start a backup itself."""

    FIRST = "First"
    """The cluster has none, and none was attempted."""
    OVERDUE = "Overdue"
    """The schedule is active but did not start the last one."""


class BackupHealth(BaseModel):
    """The result of one check of a cluster's backups. The text stays the same as long as nothing changes."""

    model_config = ConfigDict(extra="forbid", frozen=True)

    ok: bool
    reason: str
    """One CamelCase word, as in a Kubernetes condition, e.g. `BackupRecent` or `BackupTooOld`."""
    message: Text
    last_good: AwareDatetime | None = None
    """When the newest good backup was taken; None: there is none, or it is unknown."""
    scheduled: bool = True
    """Whether there is a schedule, paused or not."""
    left_paused: bool = Field(False, exclude_if=lambda left: not left)
    """Whether a recovery paused the schedule."""
    schedule_current: bool = True
    """Whether the schedule identifies its cluster by uid; older ones have only the name."""
    due: BackupDue | None = Field(None, exclude_if=lambda due: due is None)
    """Set if a backup must not wait for the schedule."""
