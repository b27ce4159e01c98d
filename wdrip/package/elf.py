"""Finds out which C library a binary needs."""

import mmap
import re
import struct
from collections.abc import Iterable
from pathlib import Path

from wdrip.errors import PermanentError

_SYMBOL_VERSION = re.compile(rb"GLIBC_(\d+)\.(\d+)\b")

_ELF64 = b"\x7fELF\x02\x01"
"""Magic number, 64 bit, little endian."""
_PROGRAM_HEADERS = struct.Struct("<32xQ14xHH")
"""Fields of the ELF header: offset, entry size and number of the program headers."""
_INTERPRETER = 3


def minimum_glibc(binaries: Iterable[Path]) -> str | None:
    """Return the oldest glibc, e.g. `2.34`, with every symbol version that the binaries use; None if they use
    none.

    Symbol versions are plain strings in a dynamically linked ELF file. A static binary contains them too, but
    needs nothing from the machine.
    """
    found: set[tuple[int, int]] = set()
    for binary in binaries:
        if binary.stat().st_size == 0 or is_static(binary):
            continue
        with binary.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content:
            found |= {(int(match[1]), int(match[2])) for match in _SYMBOL_VERSION.finditer(content)}
    if not found:
        return None
    major, minor = max(found)
    return f"{major}.{minor}"


def is_static(binary: Path) -> bool:
    """True for a 64-bit ELF binary that starts without the dynamic loader."""
    with binary.open("rb") as file:
        header = file.read(_PROGRAM_HEADERS.size)
        if not header.startswith(_ELF64) or len(header) < _PROGRAM_HEADERS.size:
            return False
        offset, size, count = _PROGRAM_HEADERS.unpack(header)
        file.seek(offset)
        table = file.read(size * count)
    kinds = [int.from_bytes(table[start : start + 4], "little") for start in range(0, len(table), size)]
    return _INTERPRETER not in kinds


def require_static(binary: Path) -> None:
    """Raises PermanentError if the file needs a dynamic loader or is not an executable."""
    if not is_static(binary):
        raise PermanentError(f"{binary.name} is dynamically linked; every machine would need its libraries")
