"""Reduces recorded changes to the last one of each key, and writes them as transactions for etcd."""

import hashlib
import os
import sqlite3
import zlib
from base64 import b64encode
from collections.abc import Iterable, Iterator
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from wdrip.errors import PermanentError
from wdrip.models.backup.deltas import DeltaEvent
from wdrip.nodes.replay import UNREPLAYED_PREFIXES, ReplayFile
from wdrip.security.snapshot_cipher import encrypt

MAX_OPERATIONS = 128
"""etcd's limit for one transaction."""

MAX_TRANSACTION_BYTES = 1024 * 1024
"""Below etcd's limit of 1.5 MiB for a request. A larger value gets a transaction of its own."""

_NONCE_BYTES = 12


class KeyChange(NamedTuple):
    """The last change of a key."""

    key: bytes
    revision: int
    create_revision: int
    value: bytes | None
    """None for a deletion."""


class KeyGap(NamedTuple):
    """A range in which no key exists any more."""

    start: bytes
    end: bytes
    """Exclusive."""


def merge_events(events: Iterable[DeltaEvent]) -> Iterator[KeyChange]:
    """Yield the last change of each key, in the events' order. All events are read before the first result.

    A key with a lease counts as deleted: the snapshot may lack the lease, and nothing would renew it. Raises
    PermanentError if the temporary folder is full.
    """
    # A value may be a Secret, so it reaches the disk only encrypted, with a key that stays in memory.
    cipher = AESGCM(AESGCM.generate_key(256))
    rows = (
        (
            event.key,
            event.revision,
            event.create_revision,
            None if event.lease else _encrypt_value(cipher, event.value),
        )
        for event in events
        if not event.key.startswith(UNREPLAYED_PREFIXES)
    )
    try:
        # A database without a name has a cache of 2 MB, and a file that SQLite unlinks when it creates it.
        with closing(sqlite3.connect("")) as database:
            database.execute("PRAGMA journal_mode = OFF")
            database.execute("CREATE TABLE changes (key BLOB UNIQUE, revision, created, value BLOB)")
            # REPLACE deletes the key's earlier row and appends the new one, so rowids follow the events.
            database.executemany("REPLACE INTO changes VALUES (?, ?, ?, ?)", rows)
            for key, revision, created, value in database.execute("SELECT * FROM changes ORDER BY rowid"):
                yield KeyChange(key, revision, created, _decrypt_value(cipher, value))
    except sqlite3.OperationalError as error:
        raise PermanentError(f"the changes cannot be merged in the temporary folder: {error}") from error


def _encrypt_value(cipher: AESGCM, value: bytes | None) -> bytes | None:
    nonce = os.urandom(_NONCE_BYTES)
    return None if value is None else nonce + cipher.encrypt(nonce, value, None)


def _decrypt_value(cipher: AESGCM, stored: bytes | None) -> bytes | None:
    return None if stored is None else cipher.decrypt(stored[:_NONCE_BYTES], stored[_NONCE_BYTES:], None)


def write_replay_file(changes: Iterable[KeyChange | KeyGap], path: Path, password: str) -> ReplayFile:
    """Write the file that `replay.sh` applies, and return its description without a URL."""
    count = size = 0

    def compress() -> Iterator[bytes]:
        """Yield gzipped JSON lines, one per etcd transaction. With no condition, `success` always runs."""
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


def _group_operations(changes: Iterable[KeyChange | KeyGap]) -> Iterator[list[bytes]]:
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


def _render_operation(change: KeyChange | KeyGap) -> bytes:
    if isinstance(change, KeyGap):
        return b'{"request_delete_range":{"key":"%s","range_end":"%s"}}' % tuple(map(b64encode, change))
    if change.value is None:
        return b'{"request_delete_range":{"key":"%s"}}' % b64encode(change.key)
    return b'{"request_put":{"key":"%s","value":"%s"}}' % (b64encode(change.key), b64encode(change.value))
