"""Envelope encryption of the secrets that are stored in a bucket (the `.sealed` objects).

A random data key encrypts the content (AES-256-GCM), and the master key encrypts the data key. The master key
is a local file of the user or the worker, and the bucket holds it only wrapped (`key_wrapping`).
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
from wdrip.security.key_file import FIELD, KEY_BYTES, MasterKey, create_file, is_missing, read_keys

_VERSION = 1
# 96 bits, the size that AES-GCM is specified for; random, since every key encrypts only one object.
_NONCE_BYTES = 12

_in_memory = dict[Path, MasterKey]()
"""Restored keys, by the path of the key file that could not be written."""


def load_key(provider: Provider) -> MasterKey:
    """Load the provider's keys for decryption. To encrypt, use `load_active_key` instead.

    Raises InvalidInput if the file is missing, unreadable or damaged. A missing file is not generated here,
    since a new key would decrypt nothing.
    """
    path = provider.encryption_key_file
    return _in_memory[path] if path in _in_memory and is_missing(path) else read_keys(path)


def lacks_keys(provider: Provider) -> bool:
    """True if the provider's key file is missing, and this process does not hold its keys in memory."""
    return is_missing(provider.encryption_key_file) and provider.encryption_key_file not in _in_memory


def hold_in_memory(path: Path, keys: MasterKey) -> bool:
    """Use these keys while the file is missing, besides those that are held already. True the first time."""
    before = _in_memory.get(path)
    first, *others = dict.fromkeys(
        (keys.key, *keys.others, *((before.key, *before.others) if before else ()))
    )
    _in_memory[path] = MasterKey(first, tuple(others))
    return before is None


def read_key_id(encrypted: bytes) -> str:
    """Return the ID of the key that encrypted an object; empty if the object is damaged."""
    try:
        return str(json.loads(encrypted)["keyId"])
    except (ValueError, KeyError, TypeError):
        return ""


def encrypt_object(content: bytes, key: MasterKey, purpose: str) -> bytes:
    """Encrypt `content`. It can be decrypted only with the same `purpose`, which is its bucket key."""
    data_key = AESGCM.generate_key(KEY_BYTES * 8)
    associated = _associated_data(key.id, purpose)
    return json.dumps(
        {
            "version": _VERSION,
            "keyId": key.id,
            "dataKey": _encrypt(key.key, data_key, associated),
            "content": _encrypt(data_key, content, associated),
        }
    ).encode()


def decrypt_object(encrypted: bytes, key: MasterKey, purpose: str) -> bytes:
    """Decrypt an object.

    Raises InvalidInput if none of the keys encrypted it, and PermanentError if it is damaged or was encrypted
    for another purpose.
    """
    try:
        envelope = json.loads(encrypted)
        version, key_id = envelope["version"], envelope["keyId"]
        data_key, content = (
            base64.b64decode(envelope[part], validate=True) for part in ("dataKey", "content")
        )
    except (ValueError, KeyError, TypeError, Base64Error) as error:
        raise PermanentError(f"{purpose} is damaged: not an encrypted object") from error
    if version != _VERSION:
        raise PermanentError(
            f"{purpose} was encrypted by a newer version of wdrip (format {version}); use that version"
        )
    if key_id not in key.ids:
        raise InvalidInput(
            FIELD,
            f"{purpose} was encrypted with another key (id {key_id}, the file has {' or '.join(key.ids)})",
            "use this bucket's latest key file; `wdrip key show` compares the file with the bucket",
        )
    key = key.select(key_id)
    associated = _associated_data(key.id, purpose)
    try:
        plain_data_key = _decrypt(key.key, data_key, associated)
        return _decrypt(plain_data_key, content, associated)
    except (InvalidTag, ValueError) as error:
        raise PermanentError(f"{purpose} is damaged, or was encrypted for another location") from error


def _associated_data(key_id: str, purpose: str) -> bytes:
    return f"wdrip/{_VERSION}/{key_id}/{purpose}".encode()


def _encrypt(key: bytes, content: bytes, associated: bytes) -> str:
    nonce = os.urandom(_NONCE_BYTES)
    return base64.b64encode(nonce + AESGCM(key).encrypt(nonce, content, associated)).decode()


def _decrypt(key: bytes, encrypted: bytes, associated: bytes) -> bytes:
    return AESGCM(key).decrypt(encrypted[:_NONCE_BYTES], encrypted[_NONCE_BYTES:], associated)


def generate_key_file(path: Path) -> bool:
    """Write a key file with a new key, like `write_key_file`."""
    return write_key_file(path, MasterKey.generate())


def write_key_file(path: Path, keys: MasterKey) -> bool:
    """Write the key file (mode 0600) unless it exists; True if this call did. Of two concurrent callers
    one wins. Raises InvalidInput when it cannot be written."""
    if not is_missing(path):
        return False
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        return create_file(path, keys)
    except OSError as error:
        remedy = "run `wdrip key create` where the path is writable, or name another path"
        raise InvalidInput(FIELD, f"{path} cannot be written ({error.strerror})", remedy) from error
