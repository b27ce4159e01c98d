"""The source `distribution`: Kubernetes 1.20.2 and etcd 3.4 from Debian's source, the rest from modules."""

from dataclasses import replace
from pathlib import Path

from wdrip.models.package import PackageVersions
from wdrip.package import etcd_source, from_modules, kubernetes_source
from wdrip.package.components import Components, recipe
from wdrip.package.debian import DebianArchive, installed_version
from wdrip.package.golang import Go
from wdrip.package.licences import Found, debian_licences
from wdrip.package.store import Report, cached
from wdrip.package.versions import companions


def estimate_minutes() -> int:
    """Estimate the minutes of a first build. The other components take half as long as Kubernetes."""
    return round(kubernetes_source.estimate_minutes() * 1.5)


def collect(cache: Path, report: Report) -> Components:
    """Build what the cache does not have. Raises PermanentError."""
    version = kubernetes_source.VERSION
    binaries = etcd_source.build_etcd(cache, report)
    kubernetes = _build_kubernetes(cache, DebianArchive(cache / "apt", report), report)
    binaries |= {name: kubernetes / name for name in kubernetes_source.PROGRAMS}
    table = replace(companions(version), etcd=installed_version(etcd_source.SOURCE))
    licences = [
        Found("k8s.io/kubernetes", version, declared="Apache-2.0"),
        *debian_licences(Path("/"), [(etcd_source.SOURCE, table.etcd)]),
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
