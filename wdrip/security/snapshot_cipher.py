"""Reads and writes the format of the machines' `openssl enc -aes-256-cbc -md sha256`."""

import base64
import gzip
import hashlib
import io
import os
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.padding import PKCS7

from wdrip.errors import PermanentError

_MAGIC = b"Salted__"
_CHUNK = 1 << 20
_PLAIN_STARTS = (bytes(4), b"\x1f\x8b\x08\0")
"""The first bytes of an etcd snapshot, and of gzip. `find_key` in snapshot.sh has the same."""


def find_password(source: Path, passwords: Iterable[str]) -> str:
    """Return the password that decrypts the start of this snapshot or gzip file; empty if none does."""
    with source.open("rb") as encrypted:
        start = encrypted.read(48)
    for password in passwords:
        with suppress(PermanentError):
            if next(decrypt_bytes(start, password)).startswith(_PLAIN_STARTS):
                return password
    return ""


def decrypt(source: Path, target: Path, password: str) -> None:
    """Decrypt `source` into `target`. Raises as `read_decrypted` does."""
    with target.open("wb") as plain:
        plain.writelines(read_decrypted(source, password))


def read_decrypted(source: Path, password: str) -> Iterator[bytes]:
    """Yield the decrypted content of `source`, in chunks.

    Raises PermanentError if `source` has another format, and for most wrong passwords. Only a hash of the
    content proves that the password was right.
    """
    with source.open("rb") as encrypted:
        yield from _decrypt_stream(encrypted, password, str(source))


def decrypt_bytes(content: bytes, password: str) -> Iterator[bytes]:
    """Yield the decrypted `content`, in chunks. Raises as `read_decrypted` does."""
    return _decrypt_stream(io.BytesIO(content), password, "the object")


def encrypt(chunks: Iterable[bytes], password: str) -> Iterator[bytes]:
    """Yield the encrypted content, in chunks."""
    salt = os.urandom(8)
    cipher, padding = _derive_cipher(password, salt).encryptor(), PKCS7(128).padder()
    yield _MAGIC + salt
    for chunk in chunks:
        yield cipher.update(padding.update(chunk))
    yield cipher.update(padding.finalize()) + cipher.finalize()


def encrypt_for_command(text: str, password: str) -> str:
    """Compress, encrypt and base64-encode text for a command, because Cloud Assistant stores commands."""
    return base64.b64encode(b"".join(encrypt([gzip.compress(text.encode())], password))).decode()


def _derive_cipher(password: str, salt: bytes) -> Cipher[modes.CBC]:
    """Derive the key and the IV as openssl does (EVP_BytesToKey)."""
    salted = password.encode() + salt
    key = hashlib.sha256(salted).digest()
    return Cipher(algorithms.AES256(key), modes.CBC(hashlib.sha256(key + salted).digest()[:16]))


def _decrypt_stream(encrypted: io.BufferedIOBase, password: str, source: str) -> Iterator[bytes]:
    header = encrypted.read(16)
    if not header.startswith(_MAGIC):
        raise PermanentError(f"{source} is not an encrypted snapshot")
    cipher = _derive_cipher(password, header[len(_MAGIC) :]).decryptor()
    padding = PKCS7(128).unpadder()
    while chunk := encrypted.read(_CHUNK):
        yield padding.update(cipher.update(chunk))
    try:
        yield padding.update(cipher.finalize()) + padding.finalize()
    except ValueError:
        raise PermanentError(f"{source} cannot be decrypted: it was encrypted with another key") from None
