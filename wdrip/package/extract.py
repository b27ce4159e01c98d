"""Extracts parts of a package: a binary for the user, the control plane's flags, smaller archives."""

import json
import re
import shutil
import subprocess
import tarfile
import tempfile
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import IO, cast

from wdrip.errors import InvalidInput, PermanentError
from wdrip.package.build import BuiltPackage
from wdrip.package.components import CONTROL_PLANE, recipe
from wdrip.package.store import Report, cached

_HELP_SECONDS = 60
_ARGUMENT = re.compile(r"(?m)^\s+(?:-\w, )?--([a-z][a-z0-9-]*)")
_ARGUMENTS = "arguments.json"

_ONLY_FOR_MASTERS = (
    *("bin/etcd", "bin/etcdctl", "bin/etcdutl"),
    *(f"images/{component}.tar" for component in CONTROL_PLANE),
)
_ADDON_IMAGES = ("images/coredns.tar", "images/kube-proxy.tar")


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


def with_arguments(built: BuiltPackage, report: Report) -> BuiltPackage:
    """Return the package with `arguments` in its manifest: the flags of each control plane component.

    Deprecated flags are not included, because `--help` hides them. The result is cached beside the package.
    Raises PermanentError if a component is missing or does not run on this host.
    """

    def read_arguments(folder: Path) -> None:
        report("reading the flags of the control plane components; this takes a few seconds")
        (folder / _ARGUMENTS).write_text(json.dumps(_arguments(built.archive, folder)))

    directory = built.archive.parent.with_name(f"{built.manifest.name}-{built.sha256[:12]}-arguments")
    found = json.loads((cached(directory, read_arguments, report) / _ARGUMENTS).read_text())
    return replace(built, manifest=built.manifest.model_copy(update={"arguments": found}))


def _arguments(package: Path, scratch: Path) -> dict[str, list[str]]:
    """Return the sorted flag names, without hyphens, by component."""
    with tempfile.TemporaryDirectory(dir=scratch) as folder:
        extract_control_plane(package, Path(folder))
        return {binary: _read_flags(Path(folder) / binary) for binary in CONTROL_PLANE}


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


def _read_flags(binary: Path) -> list[str]:
    """Return the flags that the binary's `--help` lists."""
    try:
        result = subprocess.run(
            [str(binary), "--help"], capture_output=True, text=True, timeout=_HELP_SECONDS, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise PermanentError(f"{binary.name} cannot list its flags: {error}") from error
    found = sorted(set(_ARGUMENT.findall(result.stdout)))
    if not found:
        raise PermanentError(f"{binary.name} cannot list its flags: {result.stderr.strip()[-500:]}")
    return found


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
