"""Builds the packages of optional add-ons. Each holds one image, built from published Go modules."""

import tempfile
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from types import MappingProxyType

from wdrip.errors import PermanentError
from wdrip.models.config.optional_addon import METRICS_SERVER, OptionalAddon
from wdrip.models.package import ARCHITECTURE, AddonEntry, AddonManifest, PackagedLicence
from wdrip.names import PACKAGES_PREFIX
from wdrip.package.archive import Member, write_package_archive
from wdrip.package.build import MANIFEST, describe_members
from wdrip.package.components import (
    ImageWriter,
    binary_image,
    recipe,
)
from wdrip.package.from_modules import build_project
from wdrip.package.golang import Go, Project
from wdrip.package.host import explain_unsuitable_host
from wdrip.package.licences import read_licences
from wdrip.package.store import Report, cached, recorded_sha256


@dataclass(frozen=True)
class BuiltAddon:
    archive: Path
    manifest: AddonManifest
    size: int
    sha256: str

    @property
    def entry(self) -> AddonEntry:
        """This package's entry in the bucket's index."""
        return AddonEntry(
            name=self.manifest.name,
            key=f"{PACKAGES_PREFIX}{self.manifest.name}-{self.sha256[:12]}.tar.gz",
            size=self.size,
            sha256=self.sha256,
            architecture=self.manifest.architecture,
            version=self.manifest.version,
            image=self.manifest.image,
        )


@dataclass(frozen=True)
class _Parts:
    image: ImageWriter
    licences: Sequence[PackagedLicence]
    licence_texts: Mapping[str, Path]
    """Files by their path in the package."""


def _metrics_server(cache: Path, version: str, go: Go, report: Report) -> _Parts:
    binary = "metrics-server"
    project = _project(binary, f"sigs.k8s.io/{binary}", version, "k8s.io/client-go/pkg/version.gitVersion")
    built = build_project(cache, project, go, report)
    return _Parts(binary_image(built / binary, f"/{binary}"), *read_licences(built))


def _project(binary: str, module: str, version: str, variable: str) -> Project:
    """Describe a module with one binary. `variable` is the Go variable that holds its version."""
    return Project(
        name=binary,
        module=module,
        version=version,
        programs={binary: f"{module}/cmd/{binary}"},
        version_arguments={binary: ("--version",)},
        variables={variable: f"v{version}"},
    )


_RECIPES: Mapping[OptionalAddon, Callable[[Path, str, Go, Report], _Parts]] = MappingProxyType(
    {METRICS_SERVER: _metrics_server}
)

_BUILDER_FILES = tuple(
    Path(__file__).with_name(f"{module}.py")
    for module in ("addons", "archive", "build", "container_image", "golang")
)
"""These files are part of the cache key, since they determine the result."""


def build_addon(
    cache: Path, addon: OptionalAddon, report: Report, toolchain: Callable[[Path, Report], Go] = Go
) -> BuiltAddon:
    """Build the add-on's package unless `cache` has it. Raises PermanentError if it cannot be built."""
    directory = cached(
        cache / "packages" / f"{addon.package}-{recipe(*_BUILDER_FILES)}",
        lambda target: _assemble(target, cache, addon, toolchain(cache, report), report),
        report,
    )
    manifest = AddonManifest.model_validate_json((directory / MANIFEST).read_bytes())
    path = directory / f"{addon.package}.tar.gz"
    return BuiltAddon(path, manifest, path.stat().st_size, recorded_sha256(path))


def _assemble(target: Path, cache: Path, addon: OptionalAddon, go: Go, report: Report) -> None:
    if obstacle := explain_unsuitable_host(needs_debian=False):
        remedy = "upload the add-on once from such a host"
        raise PermanentError(f"cannot build {addon.name}: {obstacle}", remedy=remedy)
    parts = _RECIPES[addon](cache, addon.version, go, report)
    with tempfile.TemporaryDirectory(dir=target) as scratch:
        image = Path(scratch) / f"{addon.name}.tar"
        parts.image(image, addon.image)
        members = {path: Member(file) for path, file in parts.licence_texts.items()}
        members[f"images/{image.name}"] = Member(image)
        manifest = AddonManifest(
            name=addon.package,
            architecture=ARCHITECTURE,
            version=addon.version,
            image=addon.image,
            files=describe_members(members),
            licences=list(parts.licences),
        )
        text = manifest.model_dump_json(indent=1).encode()
        (target / MANIFEST).write_bytes(text)
        path = target / f"{addon.package}.tar.gz"
        write_package_archive(path, {**members, MANIFEST: Member(text)})
    report(f"{addon.package}: {path.stat().st_size / 1e6:.0f} MB")
