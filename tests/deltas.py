"""Writes deltas from Python, in the format of the masters' recorder."""

import base64
import gzip
import hashlib
import json
import os
from collections.abc import Sequence
from datetime import datetime

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.padding import PKCS7

from wdrip.models.backup.deltas import Delta, DeltaEvent, delta_key, to_milliseconds
from wdrip.store.deltas import sign_delta

HISTORY = "00c0ffee00c0ffee"


def put(revision: int, at: datetime, key: str, value: bytes = b"value", *, created: int = 0) -> DeltaEvent:
    """Return an event that creates the key, or changes the key that revision `created` created."""
    return DeltaEvent(revision, at, key.encode(), value, created or revision)


def delete(revision: int, at: datetime, key: str) -> DeltaEvent:
    return DeltaEvent(revision, at, key.encode(), None)


def encode_delta(key: str, events: Sequence[DeltaEvent], password: str, lineage: str = "") -> bytes:
    """Return the content of the object with this bucket key."""
    salt = os.urandom(8)
    secret = hashlib.sha256(password.encode() + salt).digest()
    vector = hashlib.sha256(secret + password.encode() + salt).digest()[:16]
    cipher, padding = Cipher(algorithms.AES256(secret), modes.CBC(vector)).encryptor(), PKCS7(128).padder()
    compressed = gzip.compress(b"".join(map(_encode_event, events)), 1)
    if lineage:
        compressed = b"\x1f\x8b\x08\x10\0\0\0\0\0\x03%s\0%s" % (lineage.encode(), compressed[10:])
    padded = padding.update(compressed) + padding.finalize()
    ciphertext = b"Salted__" + salt + cipher.update(padded) + cipher.finalize()
    return ciphertext + sign_delta(key, ciphertext, password)


def write_delta(
    bucket,
    cluster: str,
    uid: str,
    password: str,
    events: Sequence[DeltaEvent] = (),
    *,
    history: str = HISTORY,
    revisions: tuple[int, int] | None = None,
    times: tuple[datetime, datetime] | None = None,
    lineage: str = "",
) -> Delta:
    """Put a delta into the bucket. By default, it reaches from its first event to its last."""
    first, last = revisions or (events[0].revision, events[-1].revision)
    started_at, ended_at = times or (events[0].received_at, events[-1].received_at)
    key = delta_key(cluster, uid, history, first, last, started_at, ended_at)
    content = encode_delta(key, events, password, lineage)
    bucket.put(key, content)
    delta = Delta.parse(key, len(content), ended_at)
    assert delta is not None
    return delta


def _encode_event(event: DeltaEvent) -> bytes:
    fields = {
        "key": base64.b64encode(event.key).decode(),
        "create_revision": 0 if event.value is None else event.create_revision or event.revision,
        "mod_revision": event.revision,
        "value": base64.b64encode(event.value or b"").decode(),
        "lease": event.lease,
    }
    text = json.dumps({name: value for name, value in fields.items() if value})
    return f"{to_milliseconds(event.received_at)} {text}\n".encode()
