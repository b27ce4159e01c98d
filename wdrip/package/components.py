"""The parts of a package, in the same form from each source."""

import hashlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from wdrip.models.base.version import minor
from wdrip.models.package import ARCHITECTURE, PackagedLicence, PackageVersions
from wdrip.package.archive import Member, Members
from wdrip.package.container_image import ContainerImage, write_image, write_renamed
from wdrip.package.debian import DebianArchive
from wdrip.package.store import Report, cached

KUBERNETES_BINARIES = ("kubeadm", "kubectl", "kubelet")
RUNTIME_BINARIES = ("containerd", "containerd-shim-runc-v2", "ctr")
PLUGINS = ("bridge", "host-local", "loopback", "portmap")
"""CNI plugins that the pod network and containerd's own defaults use."""

CONTROL_PLANE = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")

Source = Literal["official", "modules", "distribution"]
"""Where the components come from: the projects' official downloads, a build from published Go modules, or a
build from Debian's source packages."""

PAUSE = Path(__file__).with_name("pause.bin")
"""The binary of the pause image, assembled from pause.s."""

ImageWriter = Callable[[Path, str], None]
"""Writes one image as a docker-archive to a path, under a complete name."""


@dataclass(frozen=True)
class Components:
    """The inputs of a package. Paths are files in the cache."""

    origin: Source
    versions: PackageVersions
    binaries: Mapping[str, Path]
    plugins: Mapping[str, Path]
    images: Mapping[str, ImageWriter]
    """Writers by the image's short name, e.g. `kube-proxy`."""
    licences: Sequence[PackagedLicence]
    licence_texts: Mapping[str, Path]
    """Files by their path in the package."""


def etcd_binaries(version: str) -> tuple[str, ...]:
    """Return the binaries of this etcd version. `etcdutl` was added in 3.5."""
    return ("etcd", "etcdctl", "etcdutl") if minor(version) >= (3, 5) else ("etcd", "etcdctl")


def recipe(*parts: object) -> str:
    """Return a cache key of 12 hex digits that changes with any part. A Path stands for its content."""
    digest = hashlib.sha256()
    for part in parts:
        content = part.read_bytes() if isinstance(part, Path) else str(part).encode()
        digest.update(hashlib.sha256(content).digest())
    return digest.hexdigest()[:12]


def debian_files(
    cache: Path, name: str, packages: tuple[str, ...], archive: DebianArchive, report: Report
) -> Path:
    """Download and unpack Debian packages unless cached, and return their root. Raises PermanentError."""

    def extract(target: Path) -> None:
        report(f"fetching from Debian: {', '.join(packages)}")
        versions = archive.extract(packages, target / "root")
        lines = [f"{package} {version}" for package, version in sorted(versions.items())]
        (target / "versions").write_text("\n".join(lines) + "\n")

    return cached(cache / "debian" / f"{name}-{recipe(*packages)}", extract, report) / "root"


def debian_versions(root: Path) -> dict[str, str]:
    """Upstream versions of the packages below a root of `debian_files`, by package."""
    lines = (root.parent / "versions").read_text().splitlines()
    return dict(line.split(" ", 1) for line in lines)


def binary_image(binary: Path, path: str) -> ImageWriter:
    """Return the writer of an image that contains only a static binary, at `path`."""
    return layer_image({path.lstrip("/"): Member(binary, mode=0o755)}, path)


def layer_image(layer: Members, entrypoint: str) -> ImageWriter:
    return lambda target, name: write_image(target, ContainerImage(name, layer, (entrypoint,)), ARCHITECTURE)


def renamed_image(source: Path) -> ImageWriter:
    """Return a writer that copies a published docker-archive under another name."""
    return lambda target, name: write_renamed(target, source, name)
