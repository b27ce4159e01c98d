"""Reproducible tar archives: the same files give the same bytes."""

import gzip
import io
import tarfile
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import IO, cast

MODIFIED = 1577836800
"""Modification time of every member: 2020-01-01 UTC. Not 0, which tar warns of as implausibly old."""

COMPRESSION_LEVEL = 6
"""gzip level of packages. Measured on 620 MB (two cores): level 1 takes 12 s and gives 207 MB, 3: 15 s and
196 MB, 6: 26 s and 182 MB. Unpacking takes 5 s with each of them, so the smallest is best for machines."""


@dataclass(frozen=True)
class Member:
    """One member of an archive: a file on disk, literal bytes, or a symbolic link."""

    source: Path | bytes | None = None
    link: str | None = None
    mode: int = 0o644


Members = Mapping[str, Member]
"""Members by their path inside the archive (relative, `/` between parts)."""


def _header(path: str, member: Member) -> tarfile.TarInfo:
    header = tarfile.TarInfo(path)
    header.mtime = MODIFIED
    header.mode = member.mode
    if member.link is not None:
        header.type = tarfile.SYMTYPE
        header.linkname = member.link
        header.mode = 0o777
    return header


def write_tar(target: IO[bytes], members: Members) -> None:
    """Write members sorted by path, owned by root, with one fixed time; parent directories come first."""
    with tarfile.open(fileobj=target, mode="w", format=tarfile.PAX_FORMAT) as archive:
        written: set[str] = set()
        for path in sorted(members, key=_sort_key):
            _add_parents(archive, path, written)
            member = members[path]
            header = _header(path, member)
            if isinstance(member.source, Path):
                header.size = member.source.stat().st_size
                with member.source.open("rb") as content:
                    archive.addfile(header, content)
            else:
                content_bytes = member.source or b""
                header.size = len(content_bytes)
                archive.addfile(header, io.BytesIO(content_bytes))


def _sort_key(path: str) -> str:
    """Put the pause image first: a machine needs its name to start containerd, which can then import the
    other images while they are being unpacked."""
    return "images/" if path == "images/pause.tar" else path


def _add_parents(archive: tarfile.TarFile, path: str, written: set[str]) -> None:
    parts = path.split("/")[:-1]
    for depth in range(1, len(parts) + 1):
        directory = "/".join(parts[:depth])
        if directory in written:
            continue
        written.add(directory)
        header = tarfile.TarInfo(directory)
        header.type = tarfile.DIRTYPE
        header.mode = 0o755
        header.mtime = MODIFIED
        archive.addfile(header)


def write_package_archive(target: Path, members: Members, level: int = COMPRESSION_LEVEL) -> None:
    """Write `members` as one .tar.gz without time or name in the gzip header."""
    with (
        target.open("wb") as raw,
        gzip.GzipFile(filename="", mode="wb", fileobj=raw, compresslevel=level, mtime=0) as packed,
    ):
        # GzipFile has every method that tarfile calls, but typing's IO is no protocol.
        write_tar(cast(IO[bytes], packed), members)


def tree_members(root: Path, prefix: str = "") -> dict[str, Member]:
    """Return the files and links below `root`, with their permission bits, as members below `prefix`."""
    found: dict[str, Member] = {}
    for path in sorted(root.rglob("*")):
        name = prefix + path.relative_to(root).as_posix()
        if path.is_symlink():
            found[name] = Member(link=str(path.readlink()))
        elif path.is_file():
            found[name] = Member(path, mode=path.stat().st_mode & 0o777)
    return found
