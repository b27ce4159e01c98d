"""Sealed objects: secrets that may be stored in a bucket.

An envelope: a random data key encrypts the content (AES-256-GCM), the master key encrypts the data key. The
master key is a local file of the person or the worker and never enters the bucket.
"""

import base64
import json
import os
from binascii import Error as Base64Error
from pathlib import Path

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.config.provider import Provider
from wdrip.security.key_file import FIELD, KEY_BYTES, create_file, is_missing, missing_file_error, read_keys
from wdrip.security.key_file import MasterKey as MasterKey  # noqa: PLC0414 - part of this module's interface

_VERSION = 1
# 96 bits, the size that AES-GCM is specified for; random, since every key seals only one object.
_NONCE_BYTES = 12


def load_key(provider: Provider) -> MasterKey:
    """The keys of the provider's file, to open objects with; `wdrip.clients.keys.master_key.load_active_key` selects
    the one that seals. Raises InvalidInput when the file is missing, cannot be read or is damaged: a missing
    one is not generated here, since a new key opens nothing."""
    return read_keys(provider.encryption_key_file)


def _unused(path: Path) -> MasterKey:
    """The keys in a file. Raises InvalidInput as `load_key`."""
    return read_keys(path)


def missing_key(path: Path) -> str:
    """What is lost without the key file, and the remedy."""
    return str(missing_file_error(path))


def read_key_id(sealed: bytes) -> str:
    """Id of the key that an object was sealed with; empty when the object is damaged."""
    try:
        return str(json.loads(sealed)["keyId"])
    except (ValueError, KeyError, TypeError):
        return ""


def encrypt_object(content: bytes, key: MasterKey, purpose: str) -> bytes:
    """The sealed form of `content`. `purpose` (its bucket key) is bound to it: it opens only with the
    same."""
    data_key = AESGCM.generate_key(KEY_BYTES * 8)
    bound = _bound(key.id, purpose)
    return json.dumps(
        {
            "version": _VERSION,
            "keyId": key.id,
            "dataKey": _encrypt(key.key, data_key, bound),
            "content": _encrypt(data_key, content, bound),
        }
    ).encode()


def decrypt_object(sealed: bytes, key: MasterKey, purpose: str) -> bytes:
    """The content of a sealed object.

    Raises InvalidInput when it was sealed with none of the keys, PermanentError when it was sealed for
    another purpose or is damaged.
    """
    try:
        envelope = json.loads(sealed)
        version, key_id = envelope["version"], envelope["keyId"]
        data_key, content = (
            base64.b64decode(envelope[part], validate=True) for part in ("dataKey", "content")
        )
    except (ValueError, KeyError, TypeError, Base64Error) as error:
        raise PermanentError(f"{purpose} is damaged: not a sealed object") from error
    if version != _VERSION:
        raise PermanentError(
            f"{purpose} was sealed by a newer version of wdrip (format {version}); use that version"
        )
    if key_id not in key.ids:
        raise InvalidInput(
            FIELD,
            f"{purpose} was sealed with another key (id {key_id}, this one is {' or '.join(key.ids)})",
            "use this bucket's latest key file; `wdrip key show` compares the file with the bucket",
        )
    key = key.select(key_id)
    bound = _bound(key.id, purpose)
    try:
        return _decrypt(_decrypt(key.key, data_key, bound), content, bound)
    except InvalidTag as error:
        raise PermanentError(f"{purpose} is damaged, or is not the object that was sealed there") from error


def _bound(key_id: str, purpose: str) -> bytes:
    return f"wdrip/{_VERSION}/{key_id}/{purpose}".encode()


def _encrypt(key: bytes, content: bytes, bound: bytes) -> str:
    nonce = os.urandom(_NONCE_BYTES)
    return base64.b64encode(nonce + AESGCM(key).encrypt(nonce, content, bound)).decode()


def _decrypt(key: bytes, sealed: bytes, bound: bytes) -> bytes:
    return AESGCM(key).decrypt(sealed[:_NONCE_BYTES], sealed[_NONCE_BYTES:], bound)


def generate_key_file(path: Path) -> bool:
    """Generate the key file (mode 0600) unless it exists; True if this call did. Of two concurrent callers
    one wins. Raises InvalidInput when it cannot be written."""
    if not is_missing(path):
        return False
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        return create_file(path, MasterKey.generate())
    except OSError as error:
        remedy = "run `wdrip key create` where it can be written, or name another path"
        raise InvalidInput(FIELD, f"{path} cannot be written ({error.strerror})", remedy) from error
