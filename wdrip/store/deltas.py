"""Lists and reads the deltas that `recorder.sh` uploads.

An object is `openssl enc` of gzipped lines, followed by 64 hex digits: the HMAC of the object's key and that
ciphertext. So a delta is valid only under the key that names its cluster, history, revisions and times. Each
line has the receive time in milliseconds, and etcd's KeyValue as JSON. A deletion has no create revision.
The comment in the gzip header is the delta's lineage; see wdrip/planning/backup/lineage.py.
"""

import base64
import hashlib
import hmac
import re
import sys
import zlib
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path

from pydantic_core import from_json

from wdrip.clients.oss import Bucket
from wdrip.errors import PermanentError
from wdrip.models.backup.deltas import Delta, DeltaEvent, deltas_folder, from_milliseconds
from wdrip.planning.backup.timeline import describe_fork
from wdrip.security.snapshot_cipher import decrypt_bytes, read_decrypted

_SIGNATURE_BYTES = 64
_NOT_AUTHENTIC = "it is truncated, changed, renamed or from another cluster"
_CHUNK_BYTES = 1 << 20
_PARSING_ERRORS = (PermanentError, ValueError, KeyError, TypeError, OverflowError, zlib.error)
_GZIP_COMMENT = re.compile(rb"\x1f\x8b\x08\x10.{6}([ -~]*)\0", re.DOTALL)


class DamagedDeltaError(PermanentError):
    """A delta is missing, or is not what a master of its cluster wrote under that key."""

    def __init__(self, delta: Delta, problem: str) -> None:
        revisions = f"{delta.first_revision} to {delta.last_revision}"
        super().__init__(f"the delta of revisions {revisions} is damaged: {problem}")
        self.delta = delta


class ForkedDeltaError(DamagedDeltaError):
    """A delta is intact, but the snapshot or delta before it has data that its etcd never had."""

    def __init__(self, delta: Delta) -> None:
        super().__init__(delta, "")
        self.args = (describe_fork(delta.first_revision, delta.last_revision),)


def list_deltas(bucket: Bucket, cluster: str, uid: str, history: str = "") -> list[Delta]:
    """List the deltas of one history, or of all, sorted by history and first revision."""
    folder = deltas_folder(cluster, uid)
    listed = bucket.list(f"{folder}{history}/" if history else folder)
    parsed = (Delta.parse(found.key, found.size, found.modified) for found in listed)
    # Ignore objects that are not directly in a history's folder.
    return [delta for delta in parsed if delta and delta.key.removeprefix(folder).count("/") == 1]


def open_delta(delta: Delta, content: bytes, passwords: Iterable[str]) -> tuple[Iterator[DeltaEvent], str]:
    """Return the events and the lineage of a delta that has one of these keys. Raises like `decode_delta`."""
    for password in passwords:
        with suppress(DamagedDeltaError):
            return decode_delta(delta, content, password), decode_lineage(content, password)
    raise DamagedDeltaError(delta, _NOT_AUTHENTIC)


def decode_delta(delta: Delta, content: bytes, password: str) -> Iterator[DeltaEvent]:
    """Authenticate a delta now, and return an iterator over its events in the order of their revisions.

    password: the `backup_key` that its master had. Both the call and the iterator raise DamagedDeltaError.
    """
    ciphertext, signature = content[:-_SIGNATURE_BYTES], content[-_SIGNATURE_BYTES:]
    if not hmac.compare_digest(signature, sign_delta(delta.key, ciphertext, password)):
        raise DamagedDeltaError(delta, _NOT_AUTHENTIC)
    return _read_events(delta, ciphertext, password)


def decode_lineage(content: bytes, password: str) -> str:
    """Return the lineage of a delta that `decode_delta` has authenticated; empty for one of 0.5.0."""
    try:
        start = b"".join(islice(decrypt_bytes(content[:-_SIGNATURE_BYTES], password), 2))
    except (PermanentError, ValueError):
        # Reading its events reports the damage.
        return ""
    found = _GZIP_COMMENT.match(start)
    return found[1].decode() if found else ""


def sign_delta(key: str, ciphertext: bytes, password: str) -> bytes:
    """Return the signature with which the object of this bucket key ends."""
    secret = hashlib.sha256(f"wdrip-delta-1 {password}".encode()).digest()
    signature = hmac.new(secret, f"{key}\n".encode(), "sha256")
    signature.update(ciphertext)
    return signature.hexdigest().encode()


def read_event_file(path: Path, password: str) -> Iterator[DeltaEvent]:
    """Yield the events of an encrypted file with a delta's lines, in any order. Raises PermanentError."""
    try:
        for line in _decompress_lines(read_decrypted(path, password)):
            yield _parse_event(line, 1, sys.maxsize)
    except _PARSING_ERRORS:
        # The cause is dropped, because it may quote a value.
        raise PermanentError("the master's changes are not a list of events") from None


def _read_events(delta: Delta, ciphertext: bytes, password: str) -> Iterator[DeltaEvent]:
    revision = delta.first_revision
    try:
        for line in _decompress_lines(decrypt_bytes(ciphertext, password)):
            event = _parse_event(line, revision, delta.last_revision)
            revision = event.revision
            yield event
    except _PARSING_ERRORS:
        # The cause is dropped, because it may quote a value.
        raise DamagedDeltaError(
            delta, "its content is not a list of events with the expected revisions"
        ) from None


def _decompress_lines(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the lines of a gzip stream, with about one line in memory. Raises ValueError if it ends early."""
    stream, rest = zlib.decompressobj(wbits=31), b""
    for chunk in chunks:
        pending = chunk
        while pending and not stream.eof:
            *lines, rest = (rest + stream.decompress(pending, _CHUNK_BYTES)).split(b"\n")
            yield from lines
            pending = stream.unconsumed_tail
    if rest or not stream.eof:
        raise ValueError("the end is missing")


def _parse_event(line: bytes, min_revision: int, max_revision: int) -> DeltaEvent:
    """Parse a line of the form `MILLISECONDS JSON`. An event without a `create_revision` is a deletion."""
    time, _, text = line.partition(b" ")
    fields = dict(from_json(text))
    if not min_revision <= fields["mod_revision"] <= max_revision:
        raise ValueError("a revision is out of order")
    create_revision = int(fields.get("create_revision", 0))
    return DeltaEvent(
        revision=int(fields["mod_revision"]),
        received_at=from_milliseconds(int(time)),
        key=base64.b64decode(fields["key"]),
        value=base64.b64decode(fields.get("value", "")) if create_revision else None,
        create_revision=create_revision,
        lease=int(fields.get("lease", 0)),
    )
