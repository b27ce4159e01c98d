"""Which software package provides the versions that a configuration asks for."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

from wdrip.errors import InvalidInput
from wdrip.models.base.version import minor, parse_version
from wdrip.models.cluster.record import Versions
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.package import ARCHITECTURE, PackageEntry

Policy = Literal["exact", "nearest"]

_RUNTIME = "containerd"
"""The container runtime of every package."""

_OLDEST_BUILT = "1.20.2"
"""The only patch of 1.20 that can be had without the official downloads."""

BUILT_MINORS = ("1.20", "1.34", "1.35", "1.36", "1.37")
"""The minor versions of which `wdrip build` makes packages."""


@dataclass(frozen=True)
class PackageChoice:
    """The package that a cluster's machines will run, and where it differs from the request."""

    package: PackageEntry
    asked: Versions
    actual: Versions
    notes: list[str]
    """A sentence for each version that differs from the request, and one when the package has no DNS."""


def choose_package(config: ClusterConfig, packages: Sequence[PackageEntry], policy: Policy) -> PackageChoice:
    """The package for `config`.

    `exact`: Kubernetes, etcd and the runtime must all have the requested versions. `nearest`: Kubernetes of
    the same minor version with the nearest available patch level (the higher when two are equally near); etcd
    and containerd are those of that package, and etcd's minor version must be the requested one.

    Raises InvalidInput, listing the available packages, when none fits.
    """
    fitting = [package for package in packages if package.architecture == ARCHITECTURE]
    candidates = _nearest(config, fitting) if policy == "nearest" else _exact(config, fitting)
    # Among equals: the nearer etcd, then the official build, then by name; never by the index's order.
    best = min(
        candidates,
        key=lambda each: (
            not _same(config.etcd.version, each.versions.etcd),
            each.origin != "official",
            each.name,
        ),
    )
    _require_same_etcd(config.etcd.version, best)
    asked, actual = requested_versions(config), _versions_of(best)
    return PackageChoice(best, asked, actual, _notes(asked, actual, best))


def requested_versions(config: ClusterConfig) -> Versions:
    """The versions as the configuration writes them."""
    return Versions(
        kubernetes=config.kubernetes.version,
        etcd=config.etcd.version,
        runtime=f"{config.runtime.name} {config.runtime.version}",
    )


def _versions_of(package: PackageEntry) -> Versions:
    versions = package.versions
    return Versions(
        kubernetes=f"v{versions.kubernetes}",
        etcd=f"v{versions.etcd}",
        runtime=f"{_RUNTIME} {versions.containerd}",
    )


def _exact(config: ClusterConfig, packages: Sequence[PackageEntry]) -> list[PackageEntry]:
    wanted = config.kubernetes.version
    found = [each for each in packages if _same(wanted, each.versions.kubernetes)]
    if not found:
        raise _refused("kubernetes.version", f"no package has Kubernetes {wanted}", packages)
    wanted = config.etcd.version
    found = [each for each in found if _same(wanted, each.versions.etcd)]
    if not found:
        raise _refused("etcd.version", f"no package of this Kubernetes has etcd {wanted}", packages)
    if config.runtime.name != _RUNTIME:
        raise _refused("runtime.name", f"no package has {config.runtime.name}", packages)
    wanted = config.runtime.version
    found = [each for each in found if _same(wanted, each.versions.containerd)]
    if not found:
        raise _refused("runtime.version", f"no package of this Kubernetes has {_RUNTIME} {wanted}", packages)
    return found


def _nearest(config: ClusterConfig, packages: Sequence[PackageEntry]) -> list[PackageEntry]:
    asked = parse_version(config.kubernetes.version)
    same_minor = [each for each in packages if parse_version(each.versions.kubernetes)[:2] == asked[:2]]
    if not same_minor:
        wanted = ".".join(map(str, asked[:2]))
        build = _OLDEST_BUILT if minor(_OLDEST_BUILT) == asked[:2] else ".".join(map(str, asked))
        raise _refused("kubernetes.version", f"no package has Kubernetes {wanted}", packages, build)

    def distance(package: PackageEntry) -> tuple[bool, int, int]:
        patch = parse_version(package.versions.kubernetes)[2]
        exact = _same(config.kubernetes.version, package.versions.kubernetes)
        return not exact, abs(patch - asked[2]), -patch

    least = min(distance(each) for each in same_minor)
    return [each for each in same_minor if distance(each) == least]


def _require_same_etcd(asked: str, package: PackageEntry) -> None:
    """etcd's data does not go back to an older minor version: another one than asked for needs consent."""
    runs = package.versions
    if minor(asked) != minor(runs.etcd):
        raise InvalidInput(
            "etcd.version",
            f"{asked} was asked for, and Kubernetes {runs.kubernetes} comes with etcd {runs.etcd}",
            f"write v{runs.etcd}",
        )


def _notes(asked: Versions, actual: Versions, package: PackageEntry) -> list[str]:
    pairs = (
        ("Kubernetes", asked.kubernetes, actual.kubernetes),
        ("etcd", asked.etcd, actual.etcd),
        ("container runtime", asked.runtime, actual.runtime),
    )
    notes = [
        f"{what}: {wanted} was asked for, {got} runs (package {package.name})"
        for what, wanted, got in pairs
        if not _same(wanted, got)
    ]
    if package.versions.coredns is None:
        notes.append(f"DNS: there is no CoreDNS, so pods cannot resolve names (package {package.name})")
    return notes


def _refused(
    field: str, problem: str, packages: Sequence[PackageEntry], build: str = "VERSION"
) -> InvalidInput:
    """build: the version whose package would serve the request."""
    command = f"`wdrip build --kubernetes {build} --upload`"
    if build.rpartition(".")[0] not in ("", *BUILT_MINORS):
        command = f"`wdrip build --kubernetes VERSION --upload`, which has {', '.join(BUILT_MINORS)}"
    if not packages:
        return InvalidInput(field, f"{problem}: the bucket has no packages", f"build one with {command}")
    there = "; ".join(
        f"{each.versions.kubernetes} (etcd {each.versions.etcd}, {_RUNTIME} {each.versions.containerd})"
        for each in sorted(packages, key=lambda each: (parse_version(each.versions.kubernetes), each.name))
    )
    remedy = f"ask for one of these, or build another with {command}"
    return InvalidInput(field, f"{problem}; available: {there}", remedy)


def _same(one: str, other: str) -> bool:
    return one.removeprefix("v") == other.removeprefix("v")
