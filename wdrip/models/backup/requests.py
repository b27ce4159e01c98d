"""Inputs and results of the backup workflows, and the claim of a backup's date in the bucket."""

from pydantic import AwareDatetime, BaseModel, ConfigDict, Field

from wdrip.models.backup.index import BackupEntry, ObjectFacts, SnapshotFacts
from wdrip.models.base.stored import Stored
from wdrip.models.base.text import Text
from wdrip.models.cluster.record import ClusterKey
from wdrip.models.cluster.reference import ClusterRef

MEMO_FIRST_BACKUP = "firstBackup"
"""Memo of the `Backup` workflow that wdrip starts right after a create."""


class OwnedRef(ClusterRef):
    """A cluster that is kept, and by whom."""

    epoch: int = Field(0, exclude_if=lambda epoch: not epoch)
    """Of its owner, as far as the sender knows; 0: unknown, as in schedules of 0.3.0."""


class BackupRequest(OwnedRef):
    """Input of the `Backup` workflow. The cluster's record is read when it runs: schedules are long-lived."""

    # One that a newer version wrote backs up with this one, too.
    model_config = ConfigDict(extra="ignore")

    cluster: str
    provider: str
    """Provider key in the worker's own configuration."""
    reason: Text
    """Why now, e.g. `on schedule`."""

    @property
    def key(self) -> ClusterKey:
        """By which activities read the cluster's record."""
        return ClusterKey(name=self.cluster, uid=self.uid, provider=self.provider, epoch=self.epoch)


class VerifyRequest(BackupRequest):
    """Input of the `VerifyBackup` workflow."""

    # Kept, so that the workflow can reject them: a misspelt `date` would mean the newest backup.
    model_config = ConfigDict(extra="allow")

    date: str = ""
    """Which backup; empty: the newest."""


class CopyRequest(BackupRequest):
    """Input of the `CopyBackup` workflow."""

    date: str
    """Which backup."""


class VerifyResult(BaseModel):
    """A backup after it was restored as a drill."""

    model_config = ConfigDict(extra="forbid", frozen=True)

    entry: BackupEntry
    """With the new verdict."""
    mended: str = ""
    """What was wrong with the index, which was rebuilt; empty when nothing was."""


class RetentionResult(BaseModel):
    """What retention removed from the index: dates of backups."""

    model_config = ConfigDict(extra="forbid", frozen=True)

    removed: tuple[str, ...] = ()
    """No longer needed."""
    lost: tuple[str, ...] = ()
    """Their snapshots were gone from the bucket."""
    not_understood: tuple[str, ...] = ()
    """This version cannot read their entries; they were left alone."""


class UploadedSnapshot(Stored):
    """A snapshot whose parts have all arrived in the bucket."""

    model_config = ConfigDict(frozen=True)

    member: str
    """Name of the etcd member that it was taken from."""
    taken_at: AwareDatetime
    """The snapshot is not older than this."""
    facts: SnapshotFacts
    ciphertext: ObjectFacts | None = None
    """What was sent, if the snapshot was encrypted first."""
    etags: dict[int, str]
    """Of each part, by number."""

    @property
    def stored(self) -> ObjectFacts:
        """The object that the parts form."""
        return self.ciphertext or self.facts


class BackupClaim(Stored):
    """`claim.json` beside a snapshot: which attempt owns the date, and how far it got."""

    model_config = ConfigDict(frozen=True)

    attempt_id: str
    instance_id: str = ""
    """The machine that has the snapshot; empty until one is chosen."""
    taken_at: AwareDatetime | None = None
    """When that machine was first asked for the snapshot, which is not older."""
    upload_id: str = ""
    """The upload that was begun for that machine's snapshot."""
    sent: UploadedSnapshot | None = None
    """Once set, the machine is no longer needed."""


Verified, Retained, Sent = VerifyResult, RetentionResult, UploadedSnapshot  # Their names in 0.3.0.
