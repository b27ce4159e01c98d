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
"""A backup's date in the bucket: UTC, to the minute, as in the guide."""

Date = Annotated[str, Field(pattern=anchor(names.BACKUP_DATE))]
Sha256 = Annotated[str, Field(pattern=r"^[0-9a-f]{64}$")]


class _Model(Stored):
    model_config = ConfigDict(frozen=True)


class VerificationKind(StoredEnum):
    """How thoroughly a backup was checked."""

    STRUCTURE = "structure"
    """Size, hash and the database's own structure."""
    DRILL = "drill"
    """Restored into an etcd of its own and read back."""


class Quality(StrEnum):
    """The conclusion of all verdicts on a backup."""

    BAD = "bad"
    UNVERIFIED = "unverified"
    SOUND = "structure"
    """Its structure is right; it has not been restored yet."""
    VERIFIED = "drill"
    """It was restored."""


class Verification(_Model):
    """The result of one check of a backup."""

    verified_at: AwareDatetime
    kind: VerificationKind
    ok: bool
    reason: Text = ""
    """Why not; empty when ok."""


class ObjectFacts(_Model):
    """What identifies a content."""

    sha256: Sha256
    size: int = Field(gt=0)
    """Bytes."""


class SnapshotFacts(ObjectFacts):
    """What a machine reports about a snapshot that it has taken."""

    revision: int = Field(ge=1)
    total_keys: int = Field(ge=0)
    """Entries in all of the database's buckets, as `etcdctl snapshot status` counts."""
    live_keys: int | None = Field(default=None, ge=0)
    """Keys at that revision; None when the member could not be asked (no quorum, or compacted since)."""
    marker: str = ""
    """The value that was written under MARKER_KEY just before; empty when nothing could be written."""
    etcd_version: str
    """Without a leading `v`, e.g. `3.4.23`."""


class SecondCopy(_Model):
    """A backup's copy in a second bucket, under the same keys."""

    bucket: str
    region: str
    due_since: AwareDatetime
    """Since when no backup was copied."""
    copied_at: AwareDatetime | None = None
    """None until all of it is there."""


class BackupEntry(SnapshotFacts):
    """One backup in the index. There is an object for it: the entry is written after the upload."""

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
    """By the clock at that time."""
    member: str
    """Name of the etcd member that it was taken from."""
    ciphertext: ObjectFacts | None = None
    """The object in the bucket, when the snapshot was encrypted before it left the machine."""
    key_id: str = ""
    """Fingerprint of the key that the cluster's secrets were sealed with; empty when unknown."""
    uploaded_at: AwareDatetime
    verdicts: tuple[Verification, ...] = ()
    """The latest of each kind, in chronological order. A drill also checks the structure, so a later one
    replaces both."""
    second_copy: SecondCopy | None = Field(None, exclude_if=lambda copy: copy is None)
    """None when the policy wanted none."""
    shared_resources: SharedResources | None = Field(None, exclude_if=lambda found: found is None)
    """None: unknown, because an earlier version took the backup or the API server did not answer."""

    @model_validator(mode="after")
    def _lies_where_it_belongs(self) -> Self:
        if self.path != names.backup_key(self.name, self.date) or self.prefix != names.BACKUP_PREFIX:
            raise ValueError(f"backup {self.date} of {self.name} is not at {self.prefix} {self.path}")
        return self

    @property
    def quality(self) -> Quality:
        """BAD while the newest verdict of either kind is: a structure check cannot outweigh a failed
        drill."""
        newest = {verdict.kind: verdict.ok for verdict in self.verdicts}
        if not all(newest.values()):
            return Quality.BAD
        if VerificationKind.DRILL in newest:
            return Quality.VERIFIED
        return Quality.SOUND if VerificationKind.STRUCTURE in newest else Quality.UNVERIFIED

    @property
    def good(self) -> bool:
        """Whether it was checked and no verdict is bad."""
        return self.quality in (Quality.SOUND, Quality.VERIFIED)

    def with_verdict(self, verdict: Verification) -> "BackupEntry":
        """This backup with one more verdict, which replaces those that it supersedes."""
        void = (
            {verdict.kind, VerificationKind.STRUCTURE}
            if verdict.kind is VerificationKind.DRILL
            else {verdict.kind}
        )
        others = tuple(each for each in self.verdicts if each.kind not in void)
        return self.model_copy(update={"verdicts": (*others, verdict)})

    @property
    def encrypted(self) -> bool:
        """Whether the snapshot was encrypted before it left the machine."""
        return self.ciphertext is not None

    @property
    def is_copied(self) -> bool:
        """Whether a second bucket has it, too."""
        return self.second_copy is not None and self.second_copy.copied_at is not None

    @property
    def stored(self) -> ObjectFacts:
        """The object in the bucket: the snapshot itself, or its ciphertext."""
        return self.ciphertext or self

    def mismatch(self, size: int | None) -> str:
        """Why an object of `size` bytes (None: no object) cannot be this backup; empty when it can."""
        if size is None:
            return "its object is missing from the bucket"
        return "" if size == self.stored.size else f"it has {size} bytes, not {self.stored.size}"

    @property
    def rejection(self) -> str:
        """The reason of the newest bad verdict; empty when there is none."""
        return next((each.reason for each in reversed(self.verdicts) if not each.ok), "")


class FailedDrills(_Model):
    """`wdrip/backup/<name>/drills.json`: the drills since the last one that succeeded."""

    cluster_uid: str
    count: int = Field(ge=1)
    """Bad backups, and drills that the machine could not finish."""
    last: AwareDatetime
    """When the latest of them began."""


class BackupIndex(_Model):
    """`wdrip/backup/<name>/index.json`: a cluster's backups, newest first."""

    entries: tuple[BackupEntry, ...] = ()
    not_understood: tuple[Date, ...] = Field((), exclude_if=lambda dates: not dates)
    """Dates, newest first, of backups whose own entry the version that wrote this index could not read.
    Versions that do not know this field read an index without it."""

    @model_validator(mode="after")
    def _newest_first(self) -> Self:
        dates = [entry.date for entry in self.entries]
        if dates != sorted(set(dates), reverse=True):
            raise ValueError("entries are not newest first, or two have one date")
        return self

    @classmethod
    def of(cls, entries: Iterable[BackupEntry]) -> "BackupIndex":
        """An index of entries in any order, e.g. of those beside the snapshots."""
        return cls(entries=tuple(sorted(entries, key=lambda entry: entry.date, reverse=True)))

    def dated(self, date: str) -> BackupEntry | None:
        """The entry of that date."""
        return next((entry for entry in self.entries if entry.date == date), None)

    def of_cluster(self, uid: str) -> "BackupIndex":
        """This index without the backups of earlier clusters of the name."""
        return self.without({entry.date for entry in self.entries if entry.cluster_uid != uid})

    def with_entries(self, entries: Iterable[BackupEntry], not_understood: Collection[str]) -> "BackupIndex":
        """This index with these entries, in any order, and no others."""
        return self.model_copy(
            update={
                "entries": self.of(entries).entries,
                "not_understood": tuple(sorted(not_understood, reverse=True)),
            }
        )

    def with_entry(self, entry: BackupEntry) -> "BackupIndex":
        """This index with `entry`, replacing an older one of the same date."""
        others = (other for other in self.entries if other.date != entry.date)
        return self.with_entries([entry, *others], set(self.not_understood) - {entry.date})

    def without(self, dates: Collection[str]) -> "BackupIndex":
        """This index without the entries of those dates."""
        left = (entry for entry in self.entries if entry.date not in dates)
        return self.with_entries(left, self.not_understood)

    def with_verdict(self, date: str, verdict: Verification) -> "BackupIndex":
        """This index with one more verdict on a backup; unchanged when the backup is gone."""
        entry = self.dated(date)
        return self if entry is None else self.with_entry(entry.with_verdict(verdict))


Verdict, VerdictKind = Verification, VerificationKind  # Their names in 0.3.0.
