"""Assembles a software package for `wdrip build`."""

import os
import re
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

from wdrip.errors import InvalidInput
from wdrip.models.package import ARCHITECTURE, POLICY_IMAGE, PackageEntry, PackageFile, PackageManifest
from wdrip.names import PACKAGES_PREFIX
from wdrip.package import official
from wdrip.package.archive import Member, Members, write_package_archive
from wdrip.package.components import Components, Source, recipe
from wdrip.package.elf import minimum_glibc
from wdrip.package.image_names import image_names
from wdrip.package.sources import SOURCES, Sources
from wdrip.package.store import Report, cached, recorded_sha256, sha256_of
from wdrip.package.versions import companions

MANIFEST = "manifest.json"

_HERE = Path(__file__).parent

_NOT_IN_CACHE_KEY = {
    *("__init__.py", "addons.py", "architecture.py", "extract.py", "flags.py", "host.py", "publish.py"),
    *("sources.py", "transfer.py"),
}

_VERSION = re.compile(r"v?(\d+\.\d+\.\d+)")


@dataclass(frozen=True)
class BuiltPackage:
    """A package in the cache: the archive and what it holds."""

    archive: Path
    manifest: PackageManifest
    size: int
    sha256: str

    @property
    def entry(self) -> PackageEntry:
        """This package's entry in the bucket's index.

        The key contains the archive's digest, so another build never replaces what a machine is downloading.
        """
        return PackageEntry(
            name=self.manifest.name,
            key=f"{PACKAGES_PREFIX}{self.manifest.name}-{self.sha256[:12]}.tar.gz",
            size=self.size,
            sha256=self.sha256,
            architecture=self.manifest.architecture,
            origin=self.manifest.origin,
            versions=self.manifest.versions,
            has_policy_image=POLICY_IMAGE in self.manifest.images,
        )


def package_name(version: str) -> str:
    """Name of the package of a Kubernetes version (without `v`), e.g. `kubernetes-v1.20.2-linux-amd64`."""
    return f"kubernetes-v{version}-linux-{ARCHITECTURE}"


def build_package(
    cache: Path, version: str, report: Report, source: Source | None = None, sources: Sources | None = None
) -> BuiltPackage:
    """Build the package of a Kubernetes version (`1.20.2` or `v1.20.2`) unless `cache` has it.

    Without `source`, a cached package is used, or else the first available of `SOURCES`. `report` receives
    progress messages. Raises InvalidInput for a version that is malformed, unsupported or unavailable,
    PermanentError if the package cannot be built on this host, and TemporaryError if the network failed.
    """
    matched = _VERSION.fullmatch(version)
    if matched is None:
        raise InvalidInput("--kubernetes", f"{version!r} is not a Kubernetes version", "write it like 1.20.2")
    number = matched[1]
    companions(number)
    sources = sources or open_sources(cache, report)
    chosen = _find_cached_source(cache, number, source)
    if chosen is None:
        chosen = sources.choose(number, source)
    else:
        report(f"Kubernetes {number}: in the cache, from {chosen}")
    directory = cached(
        _cache_directory(cache, number, chosen),
        lambda target: _assemble(target, sources.collect(number, chosen), report),
        report,
    )
    manifest = PackageManifest.model_validate_json((directory / MANIFEST).read_bytes())
    archive = directory / f"{manifest.name}.tar.gz"
    return BuiltPackage(archive, manifest, archive.stat().st_size, recorded_sha256(archive))


def open_sources(cache: Path, report: Report) -> Sources:
    """Return the package sources. Official downloads use the mirror that the environment sets."""
    mirror = os.environ.get(official.MIRROR, "")
    return Sources(cache, report, official.OfficialSite(cache, report, mirror=mirror))


def _cache_directory(cache: Path, version: str, source: Source) -> Path:
    # The builder's source files are part of the cache key, since they determine the result.
    builder = sorted(path for path in _HERE.iterdir() if path.suffix in {".py", ".sh", ".bin"})
    builder = [path for path in builder if path.name not in _NOT_IN_CACHE_KEY]
    return cache / "packages" / f"{package_name(version)}-{source}-{recipe(*builder)}"


def _find_cached_source(cache: Path, version: str, requested: Source | None) -> Source | None:
    candidates = SOURCES if requested is None else (requested,)
    return next((source for source in candidates if _cache_directory(cache, version, source).is_dir()), None)


def _assemble(target: Path, parts: Components, report: Report) -> None:
    """Write the archive and `manifest.json` into `target`."""
    report("packing; one or two minutes")
    started = time.monotonic()
    name = package_name(parts.versions.kubernetes)
    members = {f"bin/{binary}": Member(path, mode=0o755) for binary, path in parts.binaries.items()}
    members |= {f"cni/{plugin}": Member(path, mode=0o755) for plugin, path in parts.plugins.items()}
    executables = [*parts.binaries.values(), *parts.plugins.values()]
    with tempfile.TemporaryDirectory(dir=target) as scratch:
        images = _write_images(Path(scratch), parts)
        members |= {f"images/{path.name}": Member(path) for path in images.values()}
        members |= {path: Member(file) for path, file in parts.licence_texts.items()}
        manifest = PackageManifest(
            name=name,
            architecture=ARCHITECTURE,
            origin=parts.origin,
            versions=parts.versions,
            minimum_glibc=minimum_glibc(executables),
            images=sorted(images),
            files=describe_members(members),
            licences=list(parts.licences),
        )
        text = manifest.model_dump_json(indent=1).encode()
        members[MANIFEST] = Member(text)
        (target / MANIFEST).write_bytes(text)
        archive = target / f"{name}.tar.gz"
        write_package_archive(archive, members)
    size = archive.stat().st_size
    report(f"{name}: {size / 1e6:.0f} MB, packed in {time.monotonic() - started:.0f} s")


def _write_images(directory: Path, parts: Components) -> dict[str, Path]:
    """Write the docker-archives into `directory`, and return their paths by full image name."""
    written: dict[str, Path] = {}
    names = image_names(parts.binaries["kubeadm"], parts.versions.kubernetes)
    for short, write in parts.images.items():
        written[names[short]] = directory / f"{short}.tar"
        write(written[names[short]], names[short])
    return written


def describe_members(members: Members) -> list[PackageFile]:
    """Return the manifest entries of the members. Each member must be a file on disk."""
    return [_describe_member(path, member) for path, member in sorted(members.items())]


def _describe_member(path: str, member: Member) -> PackageFile:
    if not isinstance(member.source, Path):
        raise TypeError(f"{path} is not a file on disk")
    return PackageFile(path=path, size=member.source.stat().st_size, sha256=sha256_of(member.source))
