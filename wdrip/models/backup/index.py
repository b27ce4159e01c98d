"""Backups of a cluster: their entries, verification results and index."""

from collections.abc import Collection, Iterable
from enum import StrEnum
from typing import Annotated, Self

from pydantic import AwareDatetime, ConfigDict, Field, model_validator

from wdrip import names
from wdrip.models.backup.shared_resources import SharedResources
from wdrip.models.base.patterns import anchor
from wdrip.models.base.stored import Stored, StoredEnum
from wdrip.models.base.text import Text

DATE_FORMAT = "%Y%m%d-%H%M"
"""The date that identifies a backup in the bucket: UTC, to the minute."""

Date = Annotated[str, Field(pattern=anchor(names.BACKUP_DATE))]
Sha256 = Annotated[str, Field(pattern=r"^[0-9a-f]{64}$")]


class _Model(Stored):
    model_config = ConfigDict(frozen=True)


class VerificationKind(StoredEnum):
    """How thoroughly a backup was checked."""

    STRUCTURE = "structure"
    """Size, hash and the database's own structure."""
    DRILL = "drill"
    """Restored into a temporary etcd and read back."""


class Quality(StrEnum):
    """The overall result of a backup's verifications."""

    BAD = "bad"
    UNVERIFIED = "unverified"
    SOUND = "structure"
    """The structure check passed; the backup has not been restored yet."""
    VERIFIED = "drill"
    """A drill restored the backup."""


class BackupPurpose(StoredEnum):
    """Why a backup was taken, which decides how long it is retained."""

    ROUTINE = "routine"
    """wdrip took it on its own, for example on schedule. Only the policy retains it."""
    REQUESTED = "requested"
    """A user asked for it."""
    OPERATION = "operation"
    """It was taken for a risky operation, such as an upgrade, a rotation or a recovery."""
    UNKNOWN = "unknown"
    """wdrip 0.6.0 or earlier took it. A user may have asked for it, so it is retained as long."""


class Verification(_Model):
    """The result of one check of a backup."""

    verified_at: AwareDatetime
    kind: VerificationKind
    ok: bool
    reason: Text = ""
    """Why the check failed; empty if it passed."""


class ProofOutcome(StoredEnum):
    """Whether the previous snapshot and its deltas add up to a snapshot."""

    MATCH = "match"
    MISMATCH = "mismatch"
    DAMAGED = "damaged"
    GAP = "gap"
    UNKNOWN = "unknown"
    """The comparison could not be finished."""


class DeltaProof(_Model):
    """What a drill found when it replayed the deltas that lead to a snapshot."""

    base: Date
    """The snapshot onto which they were replayed."""
    outcome: ProofOutcome
    reason: Text = ""
    """Empty for a match."""
    keys: int = 0
    """How many keys matched."""

    @property
    def failed(self) -> bool:
        """True if deltas exist, but are wrong."""
        return self.outcome in (ProofOutcome.MISMATCH, ProofOutcome.DAMAGED)

    def describe(self) -> str:
        subject = f"the deltas since backup {self.base}"
        if self.outcome is ProofOutcome.MATCH:
            return f"{subject} reproduce all {self.keys} recorded keys and their values"
        return f"{subject} {'are bad' if self.failed else 'were not compared'}: {self.reason}"


class ObjectFacts(_Model):
    """The hash and size of a file."""

    sha256: Sha256
    size: int = Field(gt=0)
    """Bytes."""


class SnapshotFacts(ObjectFacts):
    """What a machine reports about a snapshot that it has taken."""

    revision: int = Field(ge=1)
    total_keys: int = Field(ge=0)
    """Entries in all buckets of the database, as `etcdctl snapshot status` counts them."""
    live_keys: int | None = Field(default=None, ge=0)
    """Keys at that revision; None if they could not be counted (no quorum, or already compacted)."""
    marker: str = ""
    """The value written to MARKER_KEY just before the snapshot; empty if etcd accepted no write then, or
    no checkpoint after it."""
    etcd_version: str
    """Without a leading `v`, e.g. `3.4.23`."""
    history: str = ""
    """The `Delta.history` of the deltas that continue this snapshot; empty without continuous backup."""


class SecondCopy(_Model):
    """A backup's copy in a second bucket, under the same keys."""

    bucket: str
    region: str
    due_since: AwareDatetime
    """The time since which no backup has been copied."""
    copied_at: AwareDatetime | None = None
    """None until the copy is complete."""


class BackupEntry(SnapshotFacts):
    """One backup in the index. The entry is written after the upload, so its snapshot exists."""

    name: str
    """The cluster's name."""
    cluster_uid: str
    """Distinguishes clusters of the same name."""
    prefix: str = names.BACKUP_PREFIX
    date: Date
    """`yyyymmdd-HHMM`, unique in the index. Later backups have later dates even if the clock was set back."""
    path: str
    """Bucket key of the snapshot."""
    kubernetes_version: str
    """e.g. `v1.20.2`."""
    taken_at: AwareDatetime
    """When the snapshot was taken. The clock may have been wrong."""
    member: str
    """Name of the etcd member that it was taken from."""
    ciphertext: ObjectFacts | None = None
    """The object in the bucket, when the snapshot was encrypted before it left the machine."""
    key_id: str = ""
    """Fingerprint of the key that encrypts the cluster's secrets; empty if unknown."""
    uploaded_at: AwareDatetime
    purpose: BackupPurpose = BackupPurpose.UNKNOWN
    verdicts: tuple[Verification, ...] = ()
    """The latest verification of each kind, oldest first. A drill also replaces the structure check."""
    second_copy: SecondCopy | None = None
    """None if the policy asked for no copy."""
    shared_resources: SharedResources | None = None
    """None: unknown, because an earlier version took the backup or the API server did not answer."""
    delta_proof: DeltaProof | None = None
    """None unless a drill has checked the deltas before it. It does not affect the snapshot's quality."""
    settings_digest: str = ""
    """Changes with the versions, settings and keys that open the backup. Empty without continuous backup."""
    during_split: bool = False
    """True if etcd was split, so that both sides may have written deltas of its history."""
    base_only: bool = False
    """True if the backup is retained only as a base for point-in-time recovery."""
    trust_serial: int = 0
    """The cluster's `Trust.serial` before the snapshot began; 0 if it had never been rotated."""

    @model_validator(mode="after")
    def _validate_path(self) -> Self:
        if self.path != names.backup_key(self.name, self.date) or self.prefix != names.BACKUP_PREFIX:
            raise ValueError(f"backup {self.date} of {self.name} is not at {self.prefix} {self.path}")
        return self

    @property
    def quality(self) -> Quality:
        """The overall result: BAD if the latest structure check or the latest drill failed."""
        newest = {result.kind: result.ok for result in self.verdicts}
        if not all(newest.values()):
            return Quality.BAD
        if VerificationKind.DRILL in newest:
            return Quality.VERIFIED
        return Quality.SOUND if VerificationKind.STRUCTURE in newest else Quality.UNVERIFIED

    @property
    def good(self) -> bool:
        """True if the backup was verified and no verification failed."""
        return self.quality in (Quality.SOUND, Quality.VERIFIED)

    def with_verdict(self, verdict: Verification) -> "BackupEntry":
        """Return this entry with `verdict` replacing its kind. A drill also replaces the structure check."""
        is_drill = verdict.kind is VerificationKind.DRILL
        superseded = {verdict.kind, VerificationKind.STRUCTURE} if is_drill else {verdict.kind}
        others = tuple(result for result in self.verdicts if result.kind not in superseded)
        return self.model_copy(update={"verdicts": (*others, verdict)})

    @property
    def encrypted(self) -> bool:
        """Whether the snapshot was encrypted before it left the machine."""
        return self.ciphertext is not None

    @property
    def is_copied(self) -> bool:
        """True if the second bucket has a complete copy."""
        return self.second_copy is not None and self.second_copy.copied_at is not None

    @property
    def stored(self) -> ObjectFacts:
        """The object in the bucket: the snapshot itself, or its ciphertext."""
        return self.ciphertext or self

    def describe_mismatch(self, size: int | None) -> str:
        """Say how a bucket object of `size` bytes (None: missing) differs from this backup; else empty."""
        if size is None:
            return "its object is missing from the bucket"
        return "" if size == self.stored.size else f"it has {size} bytes, not {self.stored.size}"

    @property
    def delta_doubt(self) -> str:
        """Why the deltas may be wrong even if they are intact: an etcd split or a mismatch. Else empty."""
        if self.during_split:
            return f"etcd was split at backup {self.date}, so the deltas of both sides may be mixed"
        proof = self.delta_proof
        return proof.describe() if proof and proof.outcome is ProofOutcome.MISMATCH else ""

    @property
    def rejection(self) -> str:
        """Why the latest failed verification failed; empty if none did."""
        return next((result.reason for result in reversed(self.verdicts) if not result.ok), "")


class FailedDrills(_Model):
    """`wdrip/backup/<name>/drills.json`: the drills since the last one that succeeded."""

    cluster_uid: str
    count: int = Field(ge=1)
    """Counts both bad backups and drills that the machine could not finish."""
    last: AwareDatetime
    """When the latest of them began."""


class BackupIndex(_Model):
    """`wdrip/backup/<name>/index.json`: a cluster's backups, newest first."""

    entries: tuple[BackupEntry, ...] = ()
    not_understood: tuple[Date, ...] = ()
    """Dates, newest first, of the backups whose entries the writer of this index could not read."""

    @model_validator(mode="after")
    def _validate_order(self) -> Self:
        dates = [entry.date for entry in self.entries]
        if dates != sorted(set(dates), reverse=True):
            raise ValueError("entries are not newest first, or two share a date")
        return self

    @classmethod
    def of(cls, entries: Iterable[BackupEntry]) -> "BackupIndex":
        """Build an index from entries in any order."""
        return cls(entries=tuple(sorted(entries, key=lambda entry: entry.date, reverse=True)))

    @property
    def is_continuous(self) -> bool:
        """True if one of the backups was taken with continuous backup, so that deltas may follow it."""
        return any(entry.settings_digest for entry in self.entries)

    def find_entry(self, date: str) -> BackupEntry | None:
        return next((entry for entry in self.entries if entry.date == date), None)

    def of_cluster(self, uid: str) -> "BackupIndex":
        """Return this index without the backups of other clusters with the same name."""
        return self.without({entry.date for entry in self.entries if entry.cluster_uid != uid})

    def with_entries(self, entries: Iterable[BackupEntry], not_understood: Collection[str]) -> "BackupIndex":
        """Return this index with exactly these entries, given in any order."""
        dates = tuple(sorted(not_understood, reverse=True))
        return self.model_copy(update={"entries": self.of(entries).entries, "not_understood": dates})

    def with_entry(self, entry: BackupEntry) -> "BackupIndex":
        """Return this index with `entry` added, or replacing the entry with its date."""
        others = (other for other in self.entries if other.date != entry.date)
        return self.with_entries([entry, *others], set(self.not_understood) - {entry.date})

    def without(self, dates: Collection[str]) -> "BackupIndex":
        remaining = (entry for entry in self.entries if entry.date not in dates)
        return self.with_entries(remaining, self.not_understood)

    def with_verdict(self, date: str, verdict: Verification) -> "BackupIndex":
        """Return this index with a new verification of a backup; unchanged if that backup is gone."""
        entry = self.find_entry(date)
        return self if entry is None else self.with_entry(entry.with_verdict(verdict))
