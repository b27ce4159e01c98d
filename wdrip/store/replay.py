"""Reduces recorded changes to the last one of each key, and writes them as transactions for etcd."""

import hashlib
import sqlite3
import zlib
from base64 import b64encode
from collections.abc import Iterable, Iterator
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

from wdrip.errors import PermanentError
from wdrip.models.backup.deltas import DeltaEvent
from wdrip.nodes.replay import UNREPLAYED_PREFIXES, ReplayFile
from wdrip.security.snapshot_cipher import encrypt

MAX_OPERATIONS = 128
"""etcd's limit for one transaction."""

MAX_TRANSACTION_BYTES = 1024 * 1024
"""Below etcd's limit of 1.5 MiB for a request. A larger value gets a transaction of its own."""


class Change(NamedTuple):
    """The last change of a key."""

    key: bytes
    revision: int
    create_revision: int
    value: bytes | None
    """None for a deletion."""


def merge_events(events: Iterable[DeltaEvent]) -> Iterator[Change]:
    """Yield the last change of each key, in the events' order. All events are read before the first result.

    A key with a lease counts as deleted: the snapshot may lack the lease, and nothing would renew it. Raises
    PermanentError if the temporary folder is full.
    """
    changes = (
        Change(event.key, event.revision, event.create_revision, None if event.lease else event.value)
        for event in events
        if not event.key.startswith(UNREPLAYED_PREFIXES)
    )
    try:
        # A database without a name has a cache of 2 MB, and a file that SQLite unlinks when it creates it.
        with closing(sqlite3.connect("")) as database:
            database.execute("PRAGMA journal_mode = OFF")
            database.execute("CREATE TABLE changes (key BLOB UNIQUE, revision, created, value BLOB)")
            # REPLACE deletes the key's earlier row and appends the new one, so rowids follow the events.
            database.executemany("REPLACE INTO changes VALUES (?, ?, ?, ?)", changes)
            yield from map(Change._make, database.execute("SELECT * FROM changes ORDER BY rowid"))
    except sqlite3.OperationalError as error:
        raise PermanentError(f"the changes cannot be merged in the temporary folder: {error}") from error


def write_replay_file(changes: Iterable[Change], path: Path, password: str) -> ReplayFile:
    """Write the file that `replay.sh` applies, and return its description without a URL."""
    count = size = 0

    def compress() -> Iterator[bytes]:
        nonlocal count, size
        stream = zlib.compressobj(1, wbits=31)  # The fastest level, in gzip format.
        for operations in _group_operations(changes):
            line = b'{"success":[%s]}\n' % b",".join(operations)
            count, size = count + 1, size + len(line)
            yield stream.compress(line)
        yield stream.flush()

    digest = hashlib.sha256()
    with path.open("wb") as file:
        for chunk in encrypt(compress(), password):
            digest.update(chunk)
            file.write(chunk)
    return ReplayFile(count, size, digest.hexdigest())


def _group_operations(changes: Iterable[Change]) -> Iterator[list[bytes]]:
    """Yield the operations of each transaction."""
    group, size = list[bytes](), 0
    for operation in map(_render_operation, changes):
        if len(group) == MAX_OPERATIONS or (group and size + len(operation) > MAX_TRANSACTION_BYTES):
            yield group
            group, size = [], 0
        group.append(operation)
        size += len(operation)
    if group:
        yield group


def _render_operation(change: Change) -> bytes:
    if change.value is None:
        return b'{"request_delete_range":{"key":"%s"}}' % b64encode(change.key)
    return b'{"request_put":{"key":"%s","value":"%s"}}' % (b64encode(change.key), b64encode(change.value))
