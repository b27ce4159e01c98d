"""The source `distribution`: Kubernetes 1.20.2 and etcd 3.4 from Debian's source, the rest from modules.

Kubernetes 1.20 uses that minor version, which was never published as a module. Debian's own binaries need
glibc 2.34, and CentOS 7 has 2.17.
"""

import tempfile
from dataclasses import replace
from pathlib import Path

from wdrip.models.package import PackageVersions
from wdrip.package import from_modules, kubernetes_source
from wdrip.package.components import Components, recipe
from wdrip.package.debian import DebianArchive, install_tools, installed_version, run_command
from wdrip.package.elf import require_static
from wdrip.package.golang import Go
from wdrip.package.licences import Found, debian_licences
from wdrip.package.store import Report, cached
from wdrip.package.versions import companions

SOURCE = "golang-etcd-server-dev"
"""The Debian package with etcd's source; it depends on the source of what etcd imports."""

_GO = "/usr/lib/go-1.19/bin/go"
_PROGRAMS = {"etcd": "go.etcd.io/etcd", "etcdctl": "go.etcd.io/etcd/etcdctl"}


def estimate_minutes() -> int:
    """Estimate the minutes of a first build. The other components take half as long as Kubernetes."""
    return round(kubernetes_source.estimate_minutes() * 1.5)


def collect(cache: Path, report: Report) -> Components:
    """Build what the cache does not have. Raises PermanentError."""
    version = kubernetes_source.VERSION
    binaries = build_etcd(cache, report)
    kubernetes = _build_kubernetes(cache, DebianArchive(cache / "apt", report), report)
    binaries |= {name: kubernetes / name for name in kubernetes_source.PROGRAMS}
    table = replace(companions(version), etcd=installed_version(SOURCE))
    licences = [
        Found("k8s.io/kubernetes", version, declared="Apache-2.0"),
        *debian_licences(Path("/"), [(SOURCE, table.etcd)]),
    ]
    others = [
        project for project in from_modules.projects(version, table) if not project.programs.keys() & binaries
    ]
    versions = PackageVersions(kubernetes=version, **vars(table))
    prebuilt = from_modules.Prebuilt(binaries, licences)
    return from_modules.components(
        cache, Go(cache, report), report, "distribution", versions, others, prebuilt
    )


def _build_kubernetes(cache: Path, archive: DebianArchive, report: Report) -> Path:
    """Build Kubernetes from source unless it is cached, and return the directory of its binaries."""
    digest = recipe(Path(kubernetes_source.__file__))
    directory = cache / "kubernetes" / f"{kubernetes_source.VERSION}-source-{digest}"
    work = directory.with_name(f"{directory.name}.work")
    return cached(
        directory,
        lambda target: kubernetes_source.build_kubernetes(target, work, archive, report),
        report,
    )


def build_etcd(cache: Path, report: Report) -> dict[str, Path]:
    """Return etcd's static binaries by name; build them unless they are cached. Raises PermanentError."""
    install_tools(("golang-1.19-go", SOURCE), report)
    version = installed_version(SOURCE)

    def build(target: Path) -> None:
        report(f"etcd {version}: compiling the distribution's source, about a minute")
        with tempfile.TemporaryDirectory(prefix="wdrip-go-") as compiled:
            settings = ("GOPATH=/usr/share/gocode", "GO111MODULE=off", "CGO_ENABLED=0", f"GOCACHE={compiled}")
            command = (_GO, "build", "-trimpath", "-ldflags=-s -w", "-o", f"{target}/", *_PROGRAMS.values())
            run_command(("env", "--ignore-environment", *settings, *command), f"building etcd {version}")
        for name in _PROGRAMS:
            require_static(target / name)

    directory = cached(cache / "built" / f"etcd-{version}-{recipe(Path(__file__))}", build, report)
    return {name: directory / name for name in _PROGRAMS}
