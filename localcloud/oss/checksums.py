"""MD5 and CRC-64 of a stream.

CRC-64 is computed by crcmod's C extension; without it the checksum header is left out, as pure Python is
hundreds of times slower than a disk.
"""

import hashlib
from collections.abc import Iterable

try:
    import crcmod
    from crcmod import _crcfunext  # noqa: F401
except ImportError:
    crcmod = None

# CRC-64/XZ (ECMA-182), reflected, as the OSS reference names it.
_POLYNOMIAL = 0x142F0E1EBA9EA3693
_ONES = 0xFFFFFFFFFFFFFFFF
# Building its table takes longer than storing a small object.
_CRC64 = crcmod.Crc(_POLYNOMIAL, initCrc=0, rev=True, xorOut=_ONES) if crcmod else None


def joined_crc64(pieces: Iterable[tuple[str, int]]) -> str:
    """Combine the CRC-64s (decimal) and sizes of pieces into one CRC-64; empty if one is unknown."""
    # Importing the SDK would take a third of the cloud's start.
    from oss2.crc64_combine import mkCombineFun

    combine, whole = mkCombineFun(_POLYNOMIAL, 0, True, _ONES), 0
    for crc64, size in pieces:
        if not crc64:
            return ""
        whole = combine(whole, int(crc64), size)
    return str(whole)


class Checksums:
    def __init__(self) -> None:
        self._md5 = hashlib.md5(usedforsecurity=False)
        self._crc = _CRC64.new() if _CRC64 else None
        self.size = 0

    def update(self, chunk: bytes) -> None:
        self._md5.update(chunk)
        if self._crc is not None:
            self._crc.update(chunk)
        self.size += len(chunk)

    @property
    def md5(self) -> bytes:
        return self._md5.digest()

    @property
    def crc64(self) -> str:
        """The CRC-64 in decimal, empty without the C extension."""
        return "" if self._crc is None else str(self._crc.crcValue)
