"""The parts of a package, in the same form from each source."""

import hashlib
import subprocess
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from wdrip.errors import PermanentError
from wdrip.models.base.version import minor
from wdrip.models.package import PackagedLicence, PackageVersions
from wdrip.names import NEUTRAL_REPOSITORY
from wdrip.package.archive import Member, Members
from wdrip.package.container_image import (
    ContainerImage,
    write_image,
    write_renamed,
)
from wdrip.package.debian import DebianArchive, install_tools
from wdrip.package.store import Report, cached

ARCHITECTURE = "amd64"
"""The one architecture that packages are made for."""

KUBERNETES_PROGRAMS = ("kubeadm", "kubectl", "kubelet")
RUNTIME_PROGRAMS = ("containerd", "containerd-shim-runc-v2", "ctr")
PLUGINS = ("bridge", "host-local", "loopback", "portmap")
"""CNI plugins that the pod network and containerd's own defaults use."""

CONTROL_PLANE = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
REQUIRED_IMAGES = (*CONTROL_PLANE, "kube-proxy", "pause")

Source = Literal["official", "modules", "distribution"]
"""Where the parts come from: the projects' own downloads, built from published Go modules, or the
distribution's programs with Kubernetes built from its source."""

_PAUSE_SOURCE = Path(__file__).with_name("pause.c")

ImageWriter = Callable[[Path, str], None]
"""Writes one image as a docker-archive to a path, under a complete name."""


@dataclass(frozen=True)
class Components:
    """What a package is put together from; paths are files in the cache."""

    origin: Source
    versions: PackageVersions
    programs: Mapping[str, Path]
    plugins: Mapping[str, Path]
    images: Mapping[str, ImageWriter]
    """Writers by the image's short name, e.g. `kube-proxy`."""
    licences: Sequence[PackagedLicence]
    licence_texts: Mapping[str, Path]
    """Files by their path in the package."""


def etcd_programs(version: str) -> tuple[str, ...]:
    """etcd's programs in this version of it: `etcdutl` came with 3.5."""
    return ("etcd", "etcdctl", "etcdutl") if minor(version) >= (3, 5) else ("etcd", "etcdctl")


def recipe(*parts: object) -> str:
    """12 hex digits that change with any part; a Path stands for its content."""
    digest = hashlib.sha256()
    for part in parts:
        content = part.read_bytes() if isinstance(part, Path) else str(part).encode()
        digest.update(hashlib.sha256(content).digest())
    return digest.hexdigest()[:12]


def image_names(kubeadm: Path, version: str) -> list[str]:
    """Complete names of the images that this kubeadm wants, in the neutral repository.

    Raises PermanentError when it cannot say.
    """
    command = [
        *(str(kubeadm), "config", "images", "list"),
        *("--kubernetes-version", f"v{version}", "--image-repository", NEUTRAL_REPOSITORY),
    ]
    try:
        done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    except OSError as problem:
        raise PermanentError(
            f"kubeadm does not run here ({problem}); build on linux/{ARCHITECTURE}"
        ) from problem
    if done.returncode != 0:
        raise PermanentError(f"kubeadm does not name its images: {done.stderr.strip()[-500:]}")
    return done.stdout.split()


def debian_files(
    cache: Path, name: str, packages: tuple[str, ...], archive: DebianArchive, report: Report
) -> Path:
    """The root of the files of Debian packages, fetched unless the cache has them. Raises PermanentError."""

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


def pause_program(cache: Path, report: Report) -> Path:
    """The static program of the pause image; compiled now unless the cache has it. Raises PermanentError."""

    def compile_pause(target: Path) -> None:
        install_tools(("gcc", "libc6-dev"), report)
        command = ["gcc", "-Os", "-static", "-s", "-o", str(target / "pause"), str(_PAUSE_SOURCE)]
        done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
        if done.returncode != 0:
            raise PermanentError(f"compiling {_PAUSE_SOURCE.name} failed:\n{done.stderr.strip()[-500:]}")

    return cached(cache / "pause" / recipe(_PAUSE_SOURCE), compile_pause, report) / "pause"


def program_image(program: Path, path: str) -> ImageWriter:
    """An image of nothing but a static program, at `path` inside."""
    return layer_image({path.lstrip("/"): Member(program, mode=0o755)}, path)


def layer_image(layer: Members, entrypoint: str) -> ImageWriter:
    """An image of one layer."""
    return lambda target, name: write_image(target, ContainerImage(name, layer, (entrypoint,)), ARCHITECTURE)


def renamed_image(source: Path) -> ImageWriter:
    """A published docker-archive under our name."""
    return lambda target, name: write_renamed(target, source, name)
