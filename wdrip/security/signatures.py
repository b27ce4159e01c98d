"""Signs JSON documents with the encryption key, and leaves them readable.

The signature is the document's last field. It has an HMAC-SHA256 for each key of the key file, so that it
stays valid during a rotation. It covers the object's key in the bucket, but not the bucket's name: a document
is valid in a copy of the bucket, and under no other key.
"""

import hmac
import json
import re
from contextlib import suppress

from wdrip.security.key_file import MasterKey

_FIELD = "signature"
_START = b',\n  "%s": "' % _FIELD.encode()
_REST = re.compile(rb'([0-9a-f: ]+)"(\s*\})')


def sign_document(content: bytes, keys: MasterKey, location: str) -> bytes:
    """Return the JSON object with its signature. location: the object's key in the bucket."""
    fields = content.removesuffix(b"}").rstrip()
    if not content.endswith(b"}") or fields == b"{":
        # It is not a document, so nothing could be read from it.
        return content
    signature = b" ".join(_compute_signatures(content, keys, location))
    return fields + _START + signature + b'"' + content[len(fields) :]


def open_document(signed: bytes, keys: MasterKey, location: str) -> bytes | None:
    """Return the document without its signature; None unless one of the keys signed it for this location."""
    content, signatures = _split(signed)
    expected = _compute_signatures(content, keys, location)
    is_valid = any(hmac.compare_digest(given, own) for given in signatures for own in expected)
    return content if is_valid else None


def remove_signature(content: bytes) -> bytes:
    """Return the document without its signature, valid or not."""
    content, signatures = _split(content)
    if not signatures and f'"{_FIELD}"'.encode() in content:
        # wdrip 0.6.0 keeps the field when it rewrites a document, but formats it differently.
        with suppress(ValueError, RecursionError):
            if isinstance(document := json.loads(content), dict) and document.pop(_FIELD, None):
                return json.dumps(document, indent=2).encode()
    return content


def list_signers(signed: bytes) -> list[str]:
    """Return the fingerprints of the keys that the document's signature names, without verifying it."""
    return [signature.partition(b":")[0].decode() for signature in _split(signed)[1]]


def _split(signed: bytes) -> tuple[bytes, list[bytes]]:
    """Return exactly what `sign_document` was given, and the signatures that it added."""
    fields, start, rest = signed.rpartition(_START)
    found = _REST.fullmatch(rest) if start else None
    return (fields + found[2], found[1].split()) if found else (signed, [])


def _compute_signatures(content: bytes, keys: MasterKey, location: str) -> list[bytes]:
    """Return `FINGERPRINT:HMAC` for each key."""
    message, signatures = b"%s\n%s" % (location.encode(), content), []
    for fingerprint, key in zip(keys.ids, (keys.key, *keys.others), strict=True):
        # The key also encrypts, so a derived one signs.
        signing_key = hmac.digest(key, b"wdrip-document-1", "sha256")
        signatures.append(f"{fingerprint}:{hmac.digest(signing_key, message, 'sha256').hex()}".encode())
    return signatures
