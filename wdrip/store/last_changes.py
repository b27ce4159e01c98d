"""Turns the file that `export-changes.sh` uploads into the changes of a replay."""

import hashlib
from collections.abc import Iterable, Iterator
from pathlib import Path

from wdrip.errors import PermanentError
from wdrip.models.backup.deltas import DeltaEvent
from wdrip.nodes.last_changes import ExportedChanges
from wdrip.nodes.replay import list_key_ranges
from wdrip.security.snapshot_cipher import find_password
from wdrip.store.deltas import read_event_file
from wdrip.store.replay import KeyChange, KeyGap, merge_events


def read_exported_changes(
    path: Path, exported: ExportedChanges, since: int, passwords: Iterable[str]
) -> Iterator[KeyChange | KeyGap]:
    """Return the changes that turn the state at revision `since` into the exported one.

    Both the call and the iterator raise PermanentError if the file is not the one that the master wrote.
    """
    with path.open("rb") as file:
        if hashlib.file_digest(file, "sha256").hexdigest() != exported.sha256:
            raise PermanentError("the uploaded changes are not those that the master has exported")
    password = find_password(path, passwords)
    if not password:
        raise PermanentError("the master has encrypted its changes with a key that the recovery lacks")
    events = read_event_file(path, password)
    return _expand_listing(events, since) if exported.is_listing else merge_events(events)


def _expand_listing(keys: Iterator[DeltaEvent], since: int) -> Iterator[KeyChange | KeyGap]:
    """Yield the keys that have changed, and the gaps between all keys. Whatever is in a gap was deleted."""
    listed = next(keys, None)
    for first, end in list_key_ranges():
        start = first
        while listed is not None and listed.key < end:
            if start < listed.key:
                yield KeyGap(start, listed.key)
            if listed.revision > since:
                # As in `merge_events`, a key with a lease counts as deleted.
                value = None if listed.lease else listed.value
                yield KeyChange(listed.key, listed.revision, listed.create_revision, value)
            start, listed = listed.key + b"\0", next(keys, None)
        if start < end:
            yield KeyGap(start, end)
