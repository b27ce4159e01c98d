"""Points in time of a continuous backup, and the manifests that record the hashes of its deltas."""

import re
from dataclasses import dataclass
from datetime import UTC, datetime

from pydantic import AwareDatetime, BaseModel, ConfigDict, Field

from wdrip import names
from wdrip.models.backup.deltas import from_milliseconds, to_milliseconds
from wdrip.models.backup.index import Date
from wdrip.models.base.stored import Stored
from wdrip.models.base.text import Text

_MANIFEST_KEY = re.compile(
    r".*/([0-9a-f]{16})/(\d{19})-(\d{19})-(\d{13})-(\d{13})-(\d+)(-untimed)?\.json", re.ASCII
)


class PointInTime(BaseModel):
    """A state of etcd: a snapshot, with the recorded changes up to a revision."""

    model_config = ConfigDict(frozen=True)

    date: Date
    """The base snapshot, which also has the versions and keys of that time."""
    history: str
    revision: int = Field(ge=1)
    """The last revision to apply. It equals the snapshot's if there is nothing to apply."""
    time: AwareDatetime
    """When etcd had this state."""
    warning: Text = ""
    """Why this state is older than the requested one, or may be wrong; normally empty."""


class RecoverableRange(BaseModel):
    """A period in which `--at` accepts every time."""

    history: str
    start: AwareDatetime
    end: AwareDatetime


class Recording(BaseModel):
    """The state of a cluster's continuous backup."""

    ranges: tuple[RecoverableRange, ...] = ()
    """Oldest first. There are several after a gap or a recovery."""
    newest_delta: AwareDatetime | None = None
    """The time up to which the current history's changes are in the bucket."""
    lag_seconds: int | None = None
    reason: str = ""
    """A reason of the condition `BackedUp`; empty if nothing is wrong."""
    message: str = ""


@dataclass(frozen=True, slots=True)
class Span:
    """Consecutive revisions whose changes are in the bucket: in one delta, or in those of one manifest."""

    key: str
    history: str
    first_revision: int
    """Revisions that an earlier delta has too are left out."""
    last_revision: int
    start: datetime
    end: datetime
    size: int
    """Bytes of the deltas."""
    timed: bool = True
    """False if the master's clock was wrong. `start` and `end` are then the times of the upload."""
    sha256: str = ""
    """The recorded hash of a delta; empty until it is recorded."""

    @classmethod
    def parse_manifest_key(cls, key: str) -> "Span | None":
        """Return what a manifest's key says about its deltas, or None for any other key."""
        found = _MANIFEST_KEY.fullmatch(key)
        if found is None:
            return None
        history, *numbers, untimed_suffix = found.groups()
        first, last, start, end, size = map(int, numbers)
        times = from_milliseconds(start), from_milliseconds(end)
        return cls(key, history, first, last, *times, size, timed=not untimed_suffix)

    @property
    def is_manifest(self) -> bool:
        return self.key.endswith(".json")

    def overlaps(self, first: int, last: int) -> bool:
        """True if the span includes any revision from `first` to `last`, inclusive."""
        return max(first, self.first_revision) <= min(last, self.last_revision)


class DeltaManifest(Stored):
    """Consecutive deltas that the worker has verified, with their hashes. It is never rewritten."""

    deltas: tuple[Span, ...] = Field(min_length=1)

    def key_in(self, folder: str) -> str:
        """Return the manifest's bucket key. It has the revisions and times, so that a listing shows them."""
        first, last = self.deltas[0], self.deltas[-1]
        return (
            f"{folder}{first.history}/{first.first_revision:019d}-{last.last_revision:019d}-"
            f"{to_milliseconds(first.start):013d}-{to_milliseconds(last.end):013d}-"
            f"{sum(delta.size for delta in self.deltas)}{'' if first.timed else '-untimed'}.json"
        )


def format_exact_time(time: datetime) -> str:
    """Format a time in UTC with milliseconds, as deltas record it."""
    return time.astimezone(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def timeline_prefix(cluster: str) -> str:
    """Prefix of the manifests of all clusters of this name. The masters cannot write here."""
    return f"{names.BUCKET_PREFIX}/timeline/{cluster}/"


def timeline_folder(cluster: str, uid: str) -> str:
    return f"{timeline_prefix(cluster)}{uid}/"
