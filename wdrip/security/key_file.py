"""The key file: one 256-bit key in base64 on each line.

A rotation adds a line and removes none. The new key moves to the top once everything is encrypted with it.
"""

import base64
import errno
import fcntl
import hashlib
import os
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from wdrip.errors import InvalidInput
from wdrip.models.base.files.source import detect_text

FIELD = "encryptionKeyFile"
KEY_BYTES = 32
MAX_FILE_BYTES = 64 * 1024

LOSS = (
    "without it the secrets in the bucket cannot be decrypted, so there is no kubeconfig, no new "
    "machine and no recovery of the clusters there"
)

_MIN_KEY_FRAGMENT = 16
"""Shorter text after a key is a user's note, and not a damaged key."""
_KEY_CHARACTERS = 43
"""Length of 32 bytes in base64, without the final `=`."""
_BASE64 = "A-Za-z0-9+/"
_COMMENT = re.compile(r"#[^\r\n]*")


@dataclass(frozen=True, repr=False)
class MasterKey:
    """The key that wraps data keys. Its id, a hash, identifies it without revealing anything."""

    key: bytes
    others: tuple[bytes, ...] = ()
    """The other keys of the file. They are used only to decrypt."""

    @classmethod
    def generate(cls) -> Self:
        return cls(os.urandom(KEY_BYTES))

    @property
    def id(self) -> str:
        """The fingerprint: the first 16 hex digits of the key's sha256."""
        return _fingerprint(self.key)

    @property
    def ids(self) -> list[str]:
        """Fingerprints of all keys, in the order of the file."""
        return [_fingerprint(key) for key in (self.key, *self.others)]

    def select(self, fingerprint: str) -> Self:
        """Return the same keys, with this one used to encrypt. The fingerprint must be in `ids`."""
        keys = dict(zip(self.ids, (self.key, *self.others), strict=True))
        return type(self)(keys.pop(fingerprint), tuple(keys.values()))

    def with_key(self, other: Self) -> Self:
        return type(self)(self.key, (*self.others, other.key))

    def text(self) -> str:
        """Format the keys as the content of a key file."""
        return "".join(f"{base64.b64encode(key).decode()}\n" for key in (self.key, *self.others))


def read_keys(path: Path, field: str = FIELD) -> MasterKey:
    """Read the keys in a file. Raises InvalidInput about `field` if it is missing, unreadable or damaged."""
    try:
        with path.open("rb") as file:
            return parse_keys(file.read(MAX_FILE_BYTES + 1), str(path), field)
    except FileNotFoundError:
        raise missing_file_error(path, field=field) from None
    except OSError as error:
        remedy = "name a key file that this user can read"
        raise InvalidInput(field, f"{path} cannot be read ({error.strerror})", remedy) from error


def parse_keys(content: bytes, source: str, field: str = FIELD) -> MasterKey:
    """Parse the content of a key file. Raises InvalidInput, which never quotes the content.

    Editors, mail and password managers change encodings and whitespace and add quotes, so only the base64
    characters count: each key ends at its `=`.
    """

    def damage_error(problem: str) -> InvalidInput:
        return InvalidInput(field, f"{source} {problem}", "restore it from a complete copy of the key file")

    if len(content) > MAX_FILE_BYTES:
        raise damage_error("is too large for a key file")
    *pieces, rest = _COMMENT.sub("", _decode(content).replace("\0", "")).split("=")
    keys: list[bytes] = []
    for number, piece in enumerate(pieces, start=1):
        encoded = re.sub(f"[^{_BASE64}]", "", piece)
        if keys and len(encoded) < _MIN_KEY_FRAGMENT:
            continue  # Short text after a key is a user's note, not a damaged key.
        if len(encoded) != _KEY_CHARACTERS:
            raise damage_error(f"is damaged: key {number} is not {KEY_BYTES} bytes in base64")
        keys.append(base64.b64decode(f"{encoded}="))
    # What follows the last `=` is either a user's note or the start of a key that was cut off.
    is_note = bool(keys) and len(rest.strip()) < _MIN_KEY_FRAGMENT
    if re.fullmatch(f"[{_BASE64}]+", rest.strip()) and not is_note:
        raise damage_error(f"is truncated: key {len(keys) + 1} is incomplete")
    if not keys:
        raise damage_error(f"has no key of {KEY_BYTES} bytes in base64" if content.strip() else "is empty")
    first, *others = dict.fromkeys(keys)
    return MasterKey(first, tuple(others))


def is_missing(path: Path) -> bool:
    """True if the file certainly does not exist. False if that is unknown, e.g. without permission."""
    try:
        path.stat()
    except OSError as error:
        return isinstance(error, FileNotFoundError)
    return False


def missing_file_error(path: Path, detail: str = "", field: str = FIELD) -> InvalidInput:
    """Return the error for a missing key file. For the configured file (`FIELD`), the remedy is to restore
    it, followed by `detail`. Any other `field` names a saved copy of that file."""
    remedy = (
        "restore it from a copy, such as the worker's key file, or use the worker's access key, with which "
        f"wdrip restores it from the bucket: {LOSS}{detail}"
    )
    return InvalidInput(field, f"{path} is missing", remedy if field == FIELD else "name the saved copy")


def create_file(path: Path, keys: MasterKey) -> bool:
    """Write a new key file with mode 0600, atomically; False if the path exists. Raises OSError."""
    temporary = path.with_name(f"{path.name}.{keys.id}.{os.getpid()}.new")
    try:
        _write(temporary, keys.text())
        _publish(temporary, path)
    except FileExistsError:
        return False
    finally:
        temporary.unlink(missing_ok=True)
    _sync_directory(path.parent)
    return True


def replace_file(path: Path, keys: MasterKey) -> None:
    """Replace the keys of a file atomically. Its owner, mode and comments are preserved, and a symbolic link
    stays one. The caller holds `lock_key_file`. Raises InvalidInput if the file cannot be written."""
    path = path.resolve()
    temporary = path.with_name(f"{path.name}.new")
    try:
        before = path.stat()
        comments: Sequence[str] = _COMMENT.findall(_decode(path.read_bytes()))
        _write(temporary, keys.text() + "".join(f"{comment}\n" for comment in comments))
        # A rotation by root must not lock out a worker that runs as the file's owner.
        with suppress(PermissionError):
            os.chown(temporary, before.st_uid, before.st_gid)
        temporary.chmod(before.st_mode & 0o777)
        temporary.replace(path)
        _sync_directory(path.parent)
    except OSError as error:
        with suppress(OSError):
            temporary.unlink()
        remedy = "run the command where the file and its folder are writable, e.g. outside the container"
        raise InvalidInput(FIELD, f"{path} cannot be written ({error.strerror})", remedy) from error


@contextmanager
def lock_key_file(path: Path) -> Iterator[None]:
    """Exclude other writers of an existing key file. The kernel releases the lock of a killed process.

    Raises InvalidInput if another process holds it.
    """
    # Lock the folder, because the file itself is replaced.
    descriptor = os.open(path.resolve().parent, os.O_RDONLY)
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            problem = f"another `wdrip key rotate` is changing {path}"
            raise InvalidInput(FIELD, problem, "let that command finish") from None
        yield
    finally:
        os.close(descriptor)


def _fingerprint(key: bytes) -> str:
    return hashlib.sha256(key).hexdigest()[:16]


def _decode(content: bytes) -> str:
    """Only a comment can be other than ASCII, so Latin-1 stands for every other encoding."""
    return str(detect_text(content, ["utf_8", "utf_16", "latin_1"]))


def _write(path: Path, text: str) -> None:
    path.unlink(missing_ok=True)
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    with os.fdopen(descriptor, "w", encoding="utf-8") as stream:
        stream.write(text)
        stream.flush()
        os.fsync(stream.fileno())


def _publish(temporary: Path, path: Path) -> None:
    """Move the file to `path` without replacing an existing file. Raises FileExistsError."""
    try:
        # A link fails if the name exists; a rename would replace another writer's key.
        os.link(temporary, path)
    except OSError as error:
        if error.errno not in (errno.EPERM, errno.EOPNOTSUPP, errno.ENOTSUP):
            raise
        # FAT and exFAT, as on a USB stick, have no links. An empty file claims the name.
        path.touch(mode=0o600, exist_ok=False)
        temporary.replace(path)


def _sync_directory(folder: Path) -> None:
    """Flush a directory to disk, so that a new key file survives a power failure."""
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
