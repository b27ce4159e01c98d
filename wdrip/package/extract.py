"""Extracts parts of a package: a binary for the user, the control plane's binaries, smaller archives."""

import json
import shutil
import tarfile
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import IO, cast

from wdrip.errors import InvalidInput, PermanentError
from wdrip.package.build import BuiltPackage
from wdrip.package.components import CONTROL_PLANE, recipe
from wdrip.package.store import Report, cached

_ONLY_FOR_MASTERS = (
    *("bin/etcd", "bin/etcdctl", "bin/etcdutl"),
    *(f"images/{component}.tar" for component in CONTROL_PLANE),
)
_ADDON_IMAGES = ("images/coredns.tar", "images/kube-proxy.tar", "images/network-policy.tar")


def extract_binary(built: BuiltPackage, binary: str, target: Path) -> None:
    """Write a binary of the package to `target` as an executable. A running older one is not disturbed.

    Raises InvalidInput if the package has no such binary, and PermanentError if `target` cannot be written.
    """
    available = [path.path for path in built.manifest.files if path.path.startswith("bin/")]
    wanted = f"bin/{binary}"
    if wanted not in available:
        names = ", ".join(path.removeprefix("bin/") for path in available)
        raise InvalidInput("--extract", f"the package has no binary {binary}", f"choose one of {names}")
    # Do not replace the user's symbolic link, or a device or pipe.
    target = target.resolve()
    if target.exists() and not target.is_file():
        raise InvalidInput("--extract", f"{target} is not a file", "name a new file, or one to replace")
    try:
        with (
            tarfile.open(built.archive, "r:gz") as archive,
            tempfile.TemporaryDirectory(dir=target.parent) as folder,
        ):
            # Members are sorted, with binaries first, so stop reading at the match.
            member = next(member for member in archive if member.name == wanted)
            part = Path(folder) / binary
            _write(archive, member, part)
            part.rename(target)
    except OSError as error:
        raise PermanentError(f"cannot write {target}: {error}") from error


def extract_worker_archive(built: BuiltPackage, report: Report) -> Path:
    """Return the package without etcd and the control plane, as a plain tar. It is cached beside the package.

    It is not compressed: gzip would take half of a machine's time for the installation, and no faster
    decompressor is on every image.
    """
    return _extract_part(
        built, "worker", lambda path: path not in _ONLY_FOR_MASTERS, _ONLY_FOR_MASTERS, report
    )


def extract_images_archive(built: BuiltPackage, report: Report) -> Path:
    """Like `extract_worker_archive`, with what a machine of another version needs during an upgrade."""
    return _extract_part(built, "images", lambda path: path in _ADDON_IMAGES, _ADDON_IMAGES, report)


def _extract_part(
    built: BuiltPackage, part: str, keeps: Callable[[str], bool], cache_key: tuple[str, ...], report: Report
) -> Path:
    name = f"{built.manifest.name}-{part}.tar"

    def write(folder: Path) -> None:
        report(f"extracting {name}; this takes a few seconds")
        with tarfile.open(built.archive, "r:gz") as source, tarfile.open(folder / name, "w") as target:
            for member in source:
                if keeps(member.name):
                    target.addfile(member, source.extractfile(member) if member.isfile() else None)

    directory = f"{built.manifest.name}-{recipe(built.sha256, *cache_key)}-{part}"
    return cached(built.archive.parent.with_name(directory), write, report) / name


def extract_control_plane(package: Path, folder: Path) -> None:
    """Extract the control plane binaries from their images. Raises PermanentError if one is missing."""
    missing = {f"images/{binary}.tar": binary for binary in CONTROL_PLANE}
    with tarfile.open(package, "r:gz") as archive:
        for member in archive:
            if binary := missing.pop(member.name, None):
                image = folder / "image.tar"
                _write(archive, member, image)
                _write_from_image(image, binary, folder / binary)
                image.unlink()
    if missing:
        raise PermanentError(f"{package.name} lacks images of the control plane")


def _write_from_image(image: Path, binary: str, target: Path) -> None:
    """Write a binary to `target` from the topmost layer of a docker-archive that has it."""
    with tarfile.open(image) as archive:
        manifest = json.load(_content(archive, "manifest.json"))
        for layer in reversed(manifest[0]["Layers"]):
            with tarfile.open(fileobj=_content(archive, layer)) as files:
                for member in files:
                    if member.isfile() and member.name.rpartition("/")[2] == binary:
                        _write(files, member, target)
                        return
    raise PermanentError(f"the image of {binary} does not contain its binary")


def _write(archive: tarfile.TarFile, member: tarfile.TarInfo, target: Path) -> None:
    with _content(archive, member) as content, target.open("wb") as output:
        shutil.copyfileobj(content, output)
    target.chmod(0o755)


def _content(archive: tarfile.TarFile, member: str | tarfile.TarInfo) -> IO[bytes]:
    return cast("IO[bytes]", archive.extractfile(member))
