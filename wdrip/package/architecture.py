"""Checks that every binary of a package is for linux/amd64."""

import re
import tarfile
import zlib
from collections.abc import Iterator
from io import BufferedReader
from pathlib import Path
from typing import cast

from wdrip.errors import PermanentError
from wdrip.models.base.text import abbreviate_list
from wdrip.package.addons import BuiltAddon
from wdrip.package.build import BuiltPackage
from wdrip.package.store import Report, cached

_BINARY_MAGIC = (b"\x7fELF", b"\xcf\xfa\xed\xfe", b"\xca\xfe\xba\xbe")
"""The first bytes of ELF, Mach-O and universal Mach-O files."""
_AMD64_HEADER = re.compile(rb"\x7fELF\x02\x01.{12}\x3e\x00", re.DOTALL)
"""64 bit, little endian, and the machine EM_X86_64."""


def require_amd64(built: BuiltPackage | BuiltAddon, report: Report) -> None:
    """Raise PermanentError if the package or one of its images has a binary for another platform.

    A success is cached beside the package, because the check reads the whole archive.
    """

    def check(_folder: Path) -> None:
        try:
            with tarfile.open(built.archive) as archive:
                foreign = list(_find_foreign_binaries(archive, depth=2))
        except (tarfile.TarError, EOFError, zlib.error) as error:
            raise PermanentError(f"cannot read {built.archive}: {error}", remedy="build it again") from error
        if foreign:
            raise PermanentError(
                f"{built.archive} has binaries that are not for linux/amd64: {abbreviate_list(foreign)}",
                remedy="check the mirror if you use one, and build the package with an empty cache",
            )

    directory = f"{built.manifest.name}-{built.sha256[:12]}-checked"
    cached(built.archive.parent.with_name(directory), check, report)


def _find_foreign_binaries(archive: tarfile.TarFile, depth: int) -> Iterator[str]:
    """Name the binaries for other platforms, also in `depth` levels of archives: images, and their layers."""
    for member in archive:
        if not member.isfile():
            continue
        content = cast("BufferedReader", archive.extractfile(member))
        header = content.peek(tarfile.BLOCKSIZE)
        if header.startswith(_BINARY_MAGIC):
            if not _AMD64_HEADER.match(header):
                yield member.name
        elif depth and _is_archive(member, header):
            # As a stream: to seek backwards, gzip would read the package again from its start.
            with tarfile.open(fileobj=content, mode="r|*") as inner:
                for name in _find_foreign_binaries(inner, depth - 1):
                    yield f"{name} in {member.name}" if member.name.startswith("images/") else name


def _is_archive(member: tarfile.TarInfo, header: bytes) -> bool:
    """True for an image or a layer. A layer may have any name, and may be compressed."""
    compressed = header.startswith(b"\x1f\x8b") and not member.name.startswith("licences/")
    return compressed or header.startswith(b"ustar", 257)
