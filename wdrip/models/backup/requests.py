"""Inputs and results of the backup workflows, and the claim that reserves a backup's date in the bucket."""

from pydantic import AwareDatetime, BaseModel, ConfigDict

from wdrip.models.backup.index import BackupEntry, BackupPurpose, ObjectFacts, SnapshotFacts
from wdrip.models.base.stored import Stored
from wdrip.models.base.text import Text
from wdrip.models.cluster.record import ClusterKey
from wdrip.models.cluster.reference import ClusterRef

MEMO_FIRST_BACKUP = "firstBackup"
"""Memo of the `Backup` workflow that wdrip starts right after a create."""


class OwnedRef(ClusterRef):
    """A reference to a managed cluster, with its owner's epoch."""

    epoch: int = 0
    """The epoch that the sender knows; 0 if unknown, as in schedules written by 0.3.0."""


class BackupRequest(OwnedRef):
    """Input of the `Backup` workflow. The cluster's record is read when it runs: schedules are long-lived."""

    # A schedule written by a newer version must still work after a rollback.
    model_config = ConfigDict(extra="ignore")

    cluster: str
    provider: str
    """Provider key in the worker's own configuration."""
    reason: Text
    """Why the backup is taken, e.g. `on schedule`."""
    purpose: BackupPurpose = BackupPurpose.REQUESTED
    """The default is for callers outside of wdrip. `ScheduledBackup` ignores it, and takes a routine one."""
    requested_by: Text = ""
    """Who requested the backup, for the cluster's history."""
    full_drills: bool = False
    """True if the schedule must check for due full drills. Clusters without them skip that activity."""

    @property
    def key(self) -> ClusterKey:
        """The key with which activities read the cluster's record."""
        return ClusterKey(name=self.cluster, uid=self.uid, provider=self.provider, epoch=self.epoch)


class VerifyRequest(BackupRequest):
    """Input of the `VerifyBackup` workflow."""

    # Unknown fields are retained for the workflow to reject: a misspelled `date` would mean the newest
    # backup.
    model_config = ConfigDict(extra="allow")

    date: str = ""
    """The date of the backup to verify; empty for the newest."""


class CopyRequest(BackupRequest):
    """Input of the `CopyBackup` workflow."""

    date: str
    """The date of the backup to copy."""


class VerifyResult(BaseModel):
    """The result of the `VerifyBackup` workflow."""

    model_config = ConfigDict(frozen=True)

    entry: BackupEntry
    """The backup's entry, with the new verification."""
    mended: str = ""
    """If the index had to be rebuilt, what was wrong with it."""


class RetentionResult(BaseModel):
    """The dates of the backups that retention removed or skipped."""

    model_config = ConfigDict(frozen=True)

    removed: tuple[str, ...] = ()
    """Backups that the policy no longer needs."""
    lost: tuple[str, ...] = ()
    """Backups whose snapshots were missing from the bucket."""
    not_understood: tuple[str, ...] = ()
    """Backups that were preserved because this version cannot read their entries."""


class UploadedSnapshot(Stored):
    """A snapshot whose parts have all been uploaded."""

    model_config = ConfigDict(frozen=True)

    member: str
    """Name of the etcd member that it was taken from."""
    taken_at: AwareDatetime
    """The snapshot is not older than this."""
    facts: SnapshotFacts
    ciphertext: ObjectFacts | None = None
    """The encrypted file, if the snapshot was encrypted."""
    etags: dict[int, str]
    """The ETag of each part, by part number."""
    spec: str = ""
    """The `names.TAG_SPEC` of the member's machine."""
    lineage: str = ""
    """etcd's newest checkpoints at the snapshot; empty without continuous backup."""
    trust_serial: int = 0
    """The cluster's `Trust.serial` at `taken_at`."""

    @property
    def stored(self) -> ObjectFacts:
        """The hash and size of the uploaded object."""
        return self.ciphertext or self.facts


class BackupClaim(Stored):
    """`claim.json` next to a snapshot: the attempt that owns the date, and its progress."""

    model_config = ConfigDict(frozen=True)

    attempt_id: str
    instance_id: str = ""
    """The machine that has the snapshot; empty until one is chosen."""
    taken_at: AwareDatetime | None = None
    """When the snapshot was first requested from that machine. The snapshot is not older than this."""
    upload_id: str = ""
    """The multipart upload of that machine's snapshot."""
    trust_serial: int = 0
    """The cluster's `Trust.serial` at `taken_at`."""
    sent: UploadedSnapshot | None = None
    """Set when all parts are uploaded. The machine is then no longer needed."""
