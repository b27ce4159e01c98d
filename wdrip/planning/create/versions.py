"""Chooses the software package that provides the versions in a configuration."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Literal

from wdrip.errors import InvalidInput
from wdrip.models.base.version import minor, parse_version
from wdrip.models.cluster.record import Versions
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.optional_addon import SEPARATE_ADDONS, OptionalAddon, enabled_addons
from wdrip.models.package import ARCHITECTURE, PackageEntry
from wdrip.planning.create.optional_addons import require_addons

Policy = Literal["exact", "nearest"]

_RUNTIME = "containerd"
"""The container runtime of every package."""

OLDEST_BUILT = "1.20.2"
"""The only 1.20 patch release that can be built without the official downloads."""

_EXAMPLE_RELEASE = (1, 20, 4)
"""The release in the manual's first example. It is the only one for which a create takes an older patch."""

KNOWN_RELEASES = (OLDEST_BUILT, "1.34.4", "1.35.12", "1.36.8", "1.37.3")
"""A published release of each minor version, for messages that need one."""

BUILT_MINORS = tuple(release.rpartition(".")[0] for release in KNOWN_RELEASES)
"""The minor versions for which `wdrip build` makes packages."""


@dataclass(frozen=True)
class PackageChoice:
    """The package that a cluster's machines will run, and where it differs from the request."""

    package: PackageEntry
    asked: Versions
    actual: Versions
    notes: list[str]
    """One for each version that differs from the request, and one if the package has no CoreDNS."""


def choose_package(config: ClusterConfig, packages: Sequence[PackageEntry], policy: Policy) -> PackageChoice:
    """Choose the package for `config`. Raises InvalidInput, listing the available ones, if none fits.

    `exact`: Kubernetes, etcd and the runtime must all have the requested versions. `nearest`: the requested
    Kubernetes release, or else the next newer patch of its minor version. etcd and containerd come with that
    package, but etcd must have the requested minor version.
    """
    fitting = [package for package in packages if package.architecture == ARCHITECTURE]
    candidates = _filter_nearest(config, fitting) if policy == "nearest" else _filter_exact(config, fitting)
    # Prefer the requested etcd, then the official build, then sort by name; never by the index's order.
    best = min(
        candidates,
        key=lambda package: (
            not _is_same_version(config.etcd.version, package.versions.etcd),
            package.origin != "official",
            package.name,
        ),
    )
    _require_same_etcd(config.etcd.version, best)
    asked, actual = Versions.of_config(config), Versions.of_package(best)
    return PackageChoice(best, asked, actual, _describe_differences(asked, actual, best))


def _filter_exact(config: ClusterConfig, packages: Sequence[PackageEntry]) -> list[PackageEntry]:
    wanted = config.kubernetes.version
    matching = [package for package in packages if _is_same_version(wanted, package.versions.kubernetes)]
    if not matching:
        release = ".".join(map(str, parse_version(wanted)))
        # No build has a vendor's suffix.
        build = release if _is_same_version(wanted, release) else None
        raise _no_package_error("kubernetes.version", f"no package has Kubernetes {wanted}", packages, build)
    wanted = config.etcd.version
    matching = [package for package in matching if _is_same_version(wanted, package.versions.etcd)]
    if not matching:
        raise _no_package_error(
            "etcd.version", f"no package of this Kubernetes version has etcd {wanted}", packages
        )
    if config.runtime.name != _RUNTIME:
        raise _no_package_error("runtime.name", f"no package has {config.runtime.name}", packages)
    wanted = config.runtime.version
    matching = [package for package in matching if _is_same_version(wanted, package.versions.containerd)]
    if not matching:
        raise _no_package_error(
            "runtime.version", f"no package of this Kubernetes version has {_RUNTIME} {wanted}", packages
        )
    return matching


def _filter_nearest(config: ClusterConfig, packages: Sequence[PackageEntry]) -> list[PackageEntry]:
    """Return the packages of the requested release, or else those of the nearest one that can replace it."""
    asked = parse_version(config.kubernetes.version)
    fitting = [package for package in packages if _can_replace(package.versions.kubernetes, asked)]
    if not fitting:
        problem = f"no package has Kubernetes {asked[0]}.{asked[1]}"
        if any(minor(package.versions.kubernetes) == asked[:2] for package in packages):
            problem += f".{asked[2]} or a newer patch release"
        raise _no_package_error("kubernetes.version", problem, packages, _nearest_build(asked))

    def distance(package: PackageEntry) -> tuple[bool, bool, int]:
        """Sort key: the exact version first, then newer patches before older ones, then the closest."""
        patch = parse_version(package.versions.kubernetes)[2]
        exact = _is_same_version(config.kubernetes.version, package.versions.kubernetes)
        return not exact, patch < asked[2], abs(patch - asked[2])

    closest = min(distance(package) for package in fitting)
    return [package for package in fitting if distance(package) == closest]


def _can_replace(version: str, asked: tuple[int, ...]) -> bool:
    """True if a create may run this version of Kubernetes. An older patch release lacks security fixes."""
    oldest = parse_version(OLDEST_BUILT) if asked == _EXAMPLE_RELEASE else asked
    return minor(version) == asked[:2] and parse_version(version) >= oldest


def _nearest_build(asked: tuple[int, ...]) -> str:
    """Return the release to build under the policy `nearest`. OLDEST_BUILT needs no official downloads."""
    return OLDEST_BUILT if _can_replace(OLDEST_BUILT, asked) else ".".join(map(str, asked))


def _require_same_etcd(asked: str, package: PackageEntry) -> None:
    """Raise InvalidInput unless the package has the requested etcd minor: its data cannot be downgraded."""
    versions = package.versions
    if minor(asked) != minor(versions.etcd):
        raise InvalidInput(
            "etcd.version",
            f"{asked} was requested, and Kubernetes {versions.kubernetes} comes with etcd {versions.etcd}",
            f"write v{versions.etcd}",
        )


def _describe_differences(asked: Versions, actual: Versions, package: PackageEntry) -> list[str]:
    pairs = (
        ("Kubernetes", asked.kubernetes, actual.kubernetes),
        ("etcd", asked.etcd, actual.etcd),
        ("container runtime", asked.runtime, actual.runtime),
    )
    notes = [
        f"{what}: {wanted} was requested, {got} runs (package {package.name})"
        for what, wanted, got in pairs
        if not _is_same_version(wanted, got)
    ]
    if package.versions.coredns is None:
        notes.append(f"DNS: there is no CoreDNS, so pods cannot resolve names (package {package.name})")
    return notes


def _no_package_error(
    field: str, problem: str, packages: Sequence[PackageEntry], build: str | None = None
) -> InvalidInput:
    """Return an error that lists the available packages.

    build: the version to suggest building; None if no build would have what was requested.
    """
    command = f"`wdrip build --kubernetes {build} --upload`"
    # If wdrip cannot build this version, list the minor versions that it can.
    if build is None or build.rpartition(".")[0] not in BUILT_MINORS:
        command = f"`wdrip build --kubernetes VERSION --upload`, which has {', '.join(BUILT_MINORS)}"
    if not packages:
        return InvalidInput(field, f"{problem}: the bucket has no packages", f"build one with {command}")
    ordered = sorted(packages, key=lambda package: (parse_version(package.versions.kubernetes), package.name))
    available = "; ".join(
        f"{versions.kubernetes} (etcd {versions.etcd}, {_RUNTIME} {versions.containerd})"
        for versions in (package.versions for package in ordered)
    )
    other = f"build another with {command}" if build else "set `versionPolicy: nearest` for the provider"
    return InvalidInput(field, f"{problem}; available: {available}", f"request one of these, or {other}")


def _is_same_version(one: str, other: str) -> bool:
    return one.removeprefix("v") == other.removeprefix("v")


def choose_build(config: ClusterConfig, packages: Sequence[PackageEntry], policy: Policy) -> str | None:
    """Return the Kubernetes version to build; None if one of the bucket's `packages` is the right one.

    Raises InvalidInput if no build can satisfy the configuration, so that no time is wasted on one.
    """
    configured = config.kubernetes.version.removeprefix("v")
    asked = parse_version(configured)
    release = ".".join(map(str, asked))
    in_bucket = [package.versions.kubernetes for package in packages if package.architecture == ARCHITECTURE]
    # Of the oldest minor version, only the patch release OLDEST_BUILT can be built without the official
    # downloads. For that minor, the policy `nearest` therefore builds nothing if another patch fits.
    other_patch_fits = policy == "nearest" and asked[:2] == minor(OLDEST_BUILT)
    if release in in_bucket or (other_patch_fits and any(_can_replace(one, asked) for one in in_bucket)):
        return None
    _require_buildable(config, release, policy)
    return _nearest_build(asked) if policy == "nearest" else release


def _require_buildable(config: ClusterConfig, release: str, policy: Policy) -> None:
    """Raise InvalidInput unless wdrip can build Kubernetes `release`, and the policy accepts that build."""
    configured = config.kubernetes.version.removeprefix("v")
    if release.rpartition(".")[0] not in BUILT_MINORS:
        problem = f"wdrip has no package of Kubernetes {configured}"
        raise InvalidInput("kubernetes.version", problem, f"choose a release of {', '.join(BUILT_MINORS)}")
    for field, requested, built in (
        ("kubernetes.version", configured, release),
        ("runtime.name", config.runtime.name, "containerd"),
    ):
        if policy == "exact" and requested != built:
            remedy = f"write {built}, or set `versionPolicy: nearest`"
            raise InvalidInput(field, f"no package can have {requested}", remedy)


def list_addon_builds(config: ClusterConfig, packages: Collection[str]) -> list[OptionalAddon]:
    """Return the enabled add-ons whose package is not among `packages`.

    Raises InvalidInput if the Kubernetes version is too old for one.
    """
    enabled = enabled_addons(config.addons)
    # Pass every package as present, so that only the Kubernetes version is checked.
    require_addons(config, config.kubernetes.version, [addon.package for addon in enabled])
    return [addon for addon in enabled if addon in SEPARATE_ADDONS and addon.package not in packages]
