"""A cluster's events in the bucket, as files of JSON lines.

A file is named after its content and never changes, so a late or repeated write cannot lose an event. Small
files are merged. An event may then be in two files, and readers drop the duplicate.
"""

import hashlib
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from pydantic import ValidationError

from wdrip import names
from wdrip.errors import TemporaryError
from wdrip.models.events.event import Event

if TYPE_CHECKING:
    from wdrip.clients.oss import Bucket, ObjectInfo

MAX_HISTORY_BYTES = 64 * 2**20
"""The limit for each cluster: about 200,000 events. Beyond it, the oldest files but the first are deleted."""

_SMALL_BYTES = 512 * 2**10
_MAX_SMALL_FILES = 16
_TIME = "%Y%m%d-%H%M%S"
_READ_ATTEMPTS = 3


@dataclass(frozen=True)
class History:
    """The events that were read from the bucket."""

    events: list[Event]
    """In no particular order."""
    unreadable: int
    """The number of lines that are damaged, or that this version does not understand."""


def append_events(bucket: "Bucket", cluster: str, uid: str, events: Sequence[Event]) -> None:
    """Add events to the history, merge small files and enforce the size limit. This is idempotent."""
    folder = names.history_folder(cluster, uid)
    newest = f"{max(event.at for event in events).astimezone(UTC):{_TIME}}"
    _write(bucket, folder, newest, (event.model_dump_json().encode() for event in events))
    files = _list(bucket, folder)
    small = [file for file in files if file.size < _SMALL_BYTES]
    if len(small) > _MAX_SMALL_FILES:
        _merge(bucket, folder, small)
    excess = sum(file.size for file in files) - MAX_HISTORY_BYTES
    large = [file for file in files if file not in small]
    # Keep the first file, which records the cluster's creation.
    for file in large[1:]:
        if excess > 0:
            bucket.delete(file.key)
            excess -= file.size


def read_history(bucket: "Bucket", cluster: str, uid: str, since: datetime | None = None) -> History:
    """Return the events that happened at or after `since`. Raises WdripError."""
    folder = names.history_folder(cluster, uid)
    start = f"{since.astimezone(UTC):{_TIME}}" if since else ""
    for _ in range(_READ_ATTEMPTS):
        contents = [
            bucket.get(file.key) for file in _list(bucket, folder) if _newest_event_time(file) >= start
        ]
        # A missing file was merged into a new one after the listing, so list again.
        if None not in contents:
            return _parse({line for content in contents for line in (content or b"").splitlines()}, since)
    raise TemporaryError(f"the history of {cluster} changes faster than it can be read; try again")


def find_latest_uid(bucket: "Bucket", cluster: str) -> str:
    """Return the uid of the last cluster of this name that has a history; empty if there is none."""
    latest = max(_list(bucket, names.history_prefix(cluster)), key=_newest_event_time, default=None)
    return latest.key.split("/")[-2] if latest else ""


def remove_history(bucket: "Bucket", cluster: str) -> None:
    """Delete the history of every cluster that has had this name."""
    for file in _list(bucket, names.history_prefix(cluster)):
        bucket.delete(file.key)


def _merge(bucket: "Bucket", folder: str, files: "Sequence[ObjectInfo]") -> None:
    """Merge the files into one. Lines are not parsed, so the events of other versions are preserved."""
    lines = dict.fromkeys(line for file in files for line in (bucket.get(file.key) or b"").splitlines())
    merged = _write(bucket, folder, max(map(_newest_event_time, files)), lines)
    for file in files:
        if file.key != merged:
            bucket.delete(file.key)


def _write(bucket: "Bucket", folder: str, newest: str, lines: Iterable[bytes]) -> str:
    """Write the lines to a file named after the newest event's time and their hash. Return its key."""
    content = b"".join(line + b"\n" for line in lines)
    key = f"{folder}{newest}_{hashlib.sha256(content).hexdigest()[:16]}.jsonl"
    bucket.put(key, content)
    return key


def _list(bucket: "Bucket", prefix: str) -> "list[ObjectInfo]":
    return [file for file in bucket.list(prefix) if file.key.endswith(".jsonl")]


def _newest_event_time(file: "ObjectInfo") -> str:
    """Return the time of the file's newest event, as text that sorts like the time."""
    return file.key.rpartition("/")[2].partition("_")[0]


def _parse(lines: set[bytes], since: datetime | None) -> History:
    """Parse the events at or after `since`, drop duplicates, and count the unreadable lines."""
    events: list[Event] = []
    for line in lines:
        with suppress(ValidationError):
            events.append(Event.model_validate_json(line))
    by_id = {event.id: event for event in events if since is None or event.at >= since}
    return History(list(by_id.values()), len(lines) - len(events))
