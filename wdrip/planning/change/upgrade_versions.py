"""Chooses the packages of an upgrade, so that neither Kubernetes nor etcd skips a minor version."""

import re
from collections.abc import Iterator, Sequence

from wdrip.errors import InvalidInput
from wdrip.models.base import patterns
from wdrip.models.base.version import minor, parse_version
from wdrip.models.change.plan import MAX_VERSION_LENGTH, Difference, Effect
from wdrip.models.cluster.record import ClusterRecord, Versions
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.package import ARCHITECTURE, PackageEntry
from wdrip.planning.change.migration import suggest_migration
from wdrip.planning.create.versions import BUILT_MINORS, KNOWN_RELEASES, Policy

OLDEST_START = "1.33"
"""The oldest version that can be upgraded. Since then, a joining master's kubelet uses its own API server."""

_ETCD_BEFORE_NEXT_MINOR = {(3, 5): "3.5.26", (3, 6): "3.6.11"}
"""The oldest patch that can share a cluster with the next minor version. Source: etcd's upgrade guides."""

_OLDEST_BUILT_ETCD = (3, 6)
_MINOR = r"v?\d+\.\d+"
_FIELD = "kubernetes.version"


def require_version(written: str) -> None:
    """Raise InvalidInput unless `--kubernetes` is a version or a minor version."""
    if len(written) > MAX_VERSION_LENGTH or not re.fullmatch(
        f"{_MINOR}|{patterns.VERSION}", written, re.ASCII
    ):
        problem = f"{written[:MAX_VERSION_LENGTH]!r} is not a version"
        raise InvalidInput("--kubernetes", problem, "write a version such as 1.37.3")


def resolve_version(written: str, record: ClusterRecord, packages: Sequence[PackageEntry]) -> str:
    """Return the version that `--kubernetes` means. A minor version stands for its newest package."""
    require_version(written)
    known = [package.versions.kubernetes for package in _usable(packages)]
    known.append(_bare(record.kubernetes_version))
    matching = [version for version in known if minor(version) == minor(written)]
    return max(matching, key=parse_version) if matching and re.fullmatch(_MINOR, written) else _bare(written)


def plan_chain(
    record: ClusterRecord, desired: ClusterConfig, packages: Sequence[PackageEntry], policy: Policy
) -> list[PackageEntry]:
    """Return the packages that the masters are upgraded to, in order; empty if no version changes.

    etcd and the runtime follow the package, unless the user has changed their fields.
    Raises InvalidInput for a downgrade, and if a version is unknown or a package is missing.
    """
    running = record.actual or record.asked
    changed = _find_changed_versions(record.config, desired, running)
    if not changed:
        return []
    if "runtime" in changed and desired.runtime.name != "containerd":
        raise InvalidInput("runtime.name", f"no package has {desired.runtime.name}", "write containerd")
    _require_upgrade(record, running, changed)
    # From here on, `changed` has only etcd and the runtime.
    target_version = changed.pop("kubernetes", running.kubernetes).removeprefix("v")
    usable = _usable(packages)
    targets = _choose_targets(running, target_version, usable)
    changes_kubernetes = parse_version(target_version) != parse_version(running.kubernetes)
    _require_bundled_versions(targets[-1], changed, exact=policy == "exact" or not changes_kubernetes)
    if not changes_kubernetes and not changed:
        return []
    chain = list[PackageEntry]()
    for target in targets:
        chain += [*_bridge_etcd(record.name, running, target, usable), target]
        running = Versions.of_package(target)
    return chain


def list_version_differences(running: Versions, target: PackageEntry) -> list[Difference]:
    """Return the differences between the running versions and those of the target package."""
    return [
        Difference(field=f"{name}.version", present=present, desired=desired, effect=Effect.UPGRADE)
        for name, version in Versions.of_package(target)
        if (desired := _bare(version)) != (present := _bare(getattr(running, name)))
    ]


def _find_changed_versions(
    present: ClusterConfig, desired: ClusterConfig, running: Versions
) -> dict[str, str]:
    """Return the desired versions that are neither configured nor running, by component."""
    configured = Versions.of_config(present)
    return {
        name: value
        for name, value in Versions.of_config(desired)
        if _bare(value) not in (_bare(getattr(configured, name)), _bare(getattr(running, name)))
    }


def _bare(version: str) -> str:
    """Return `2.4.3` for `containerd v2.4.3`."""
    return version.removeprefix("containerd ").removeprefix("v")


def _usable(packages: Sequence[PackageEntry]) -> list[PackageEntry]:
    """Return the packages of the supported architecture, newest first."""
    return sorted(
        (package for package in packages if package.architecture == ARCHITECTURE),
        key=lambda package: (
            parse_version(package.versions.kubernetes),
            parse_version(package.versions.etcd),
            package.name,
        ),
        reverse=True,
    )


def _require_upgrade(record: ClusterRecord, running: Versions, changed: dict[str, str]) -> None:
    """Raise InvalidInput for a downgrade, a cluster that is too old, or a version that is too new."""
    for name, version in changed.items():
        new, old = _bare(version), _bare(getattr(running, name))
        if parse_version(new) < parse_version(old):
            remedy = f"write {old}{_suggest_rollback(record, name, old)}"
            raise InvalidInput(f"{name}.version", f"{new} is a downgrade from {old}", remedy)
    if minor(running.kubernetes) < minor(OLDEST_START):
        problem = f"upgrades start from {OLDEST_START}, and {record.name} runs {_bare(running.kubernetes)}"
        raise InvalidInput(_FIELD, problem, suggest_migration(record.name))
    wanted = changed.get("kubernetes", running.kubernetes)
    if minor(wanted) > minor(BUILT_MINORS[-1]):
        problem = f"this version of wdrip does not know Kubernetes {_bare(wanted)}"
        raise InvalidInput(_FIELD, problem, f"choose a release of {BUILT_MINORS[-1]} or earlier")


def _suggest_rollback(record: ClusterRecord, component: str, version: str) -> str:
    """Return the end of a remedy for a downgrade; empty unless a rollback would lower that version."""
    if record.way_back is None:
        return ""
    earlier = _bare(getattr(Versions.of_package(record.way_back.old.software), component))
    if parse_version(earlier) >= parse_version(version):
        return ""
    return f", or roll the last upgrade back to {earlier} with `wdrip upgrade {record.name} --back`"


def _choose_targets(running: Versions, wanted: str, packages: Sequence[PackageEntry]) -> list[PackageEntry]:
    """Return the newest package of each intermediate minor version, followed by the package of `wanted`."""
    major, running_minor = minor(running.kubernetes)
    target_minor = minor(wanted)[1]
    needed = [*(f"{major}.{number}" for number in range(running_minor + 1, target_minor)), wanted]
    by_version = {
        version: next((package for package in packages if _provides(package, version)), None)
        for version in needed
    }
    if missing := [version for version, package in by_version.items() if package is None]:
        raise _missing_packages_error(missing, wanted, f"{major}.{target_minor}", packages)
    return list(filter(None, by_version.values()))


def _missing_packages_error(
    missing: list[str], target: str, target_minor: str, packages: Sequence[PackageEntry]
) -> InvalidInput:
    """Return the error for the Kubernetes versions on the way to `target` that have no package."""
    problem = f"the bucket has no package of Kubernetes {' and '.join(missing)}"
    if missing != [target]:
        problem += f", and the upgrade to {target} cannot skip a minor version"
    elif other_patches := [package for package in packages if _provides(package, target_minor)]:
        problem += f", only of {', '.join(package.versions.kubernetes for package in other_patches)}"
    release_by_minor = dict(zip(BUILT_MINORS, KNOWN_RELEASES, strict=True))
    releases = (release_by_minor.get(version, version) for version in missing)
    return InvalidInput(_FIELD, problem, f"run {' and '.join(map(_build_command, releases))}")


def _provides(package: PackageEntry, version: str) -> bool:
    """True if the package has this Kubernetes version. A minor version matches any patch."""
    parts = version.count(".") + 1
    return parse_version(package.versions.kubernetes)[:parts] == parse_version(version)[:parts]


def _build_command(version: str) -> str:
    return f"`wdrip build --kubernetes {'.'.join(map(str, parse_version(version)))} --upload`"


def _require_bundled_versions(package: PackageEntry, changed: dict[str, str], *, exact: bool) -> None:
    """Raise InvalidInput if the package lacks the requested version of etcd or of the runtime.

    Unless `exact`, only etcd's minor version must match, as in a create.
    """
    for name, version in changed.items():
        requested, bundled = _bare(version), _bare(getattr(Versions.of_package(package), name))
        if requested == bundled:
            continue
        if exact or (name == "etcd" and minor(requested) != minor(bundled)):
            problem = (
                f"{requested} was requested, and the package of {package.versions.kubernetes} has {bundled}"
            )
            raise InvalidInput(f"{name}.version", problem, f"write {bundled}, or leave the field as it was")


def _bridge_etcd(
    cluster: str, running: Versions, target: PackageEntry, packages: Sequence[PackageEntry]
) -> Iterator[PackageEntry]:
    """Yield intermediate packages that upgrade etcd until a member with the etcd of `target` can join."""
    goal = target.versions.etcd
    if minor(goal) < minor(running.etcd):
        problem = f"package {target.name} has etcd {goal}, which cannot read data from {_bare(running.etcd)}"
        raise InvalidInput("etcd.version", problem, "upload a package with a newer etcd")
    while not _may_join(running.etcd, goal):
        candidates = [package for package in packages if _is_etcd_bridge(package, running, target)]
        if not candidates:
            raise _missing_etcd_error(cluster, running, goal)
        # Prefer the newest etcd, and then the oldest Kubernetes patch (`packages` is newest first).
        bridge = max(reversed(candidates), key=lambda package: parse_version(package.versions.etcd))
        yield bridge
        running = Versions.of_package(bridge)


def _is_etcd_bridge(package: PackageEntry, running: Versions, target: PackageEntry) -> bool:
    """True if the package keeps the running Kubernetes minor version, and moves etcd toward the target's."""
    kubernetes, etcd = parse_version(package.versions.kubernetes), parse_version(package.versions.etcd)
    return (
        minor(package.versions.kubernetes) == minor(running.kubernetes)
        and parse_version(running.kubernetes) <= kubernetes <= parse_version(target.versions.kubernetes)
        and parse_version(running.etcd) < etcd < parse_version(target.versions.etcd)
        and _may_join(running.etcd, package.versions.etcd)
    )


def _may_join(members: str, newcomer: str) -> bool:
    """True if etcd of version `newcomer` can join a cluster whose members have version `members`."""
    minors_ahead = minor(newcomer)[1] - minor(members)[1]
    min_patch = _ETCD_BEFORE_NEXT_MINOR.get(minor(members), members)
    return minors_ahead == 0 or (minors_ahead == 1 and parse_version(members) >= parse_version(min_patch))


def _missing_etcd_error(cluster: str, running: Versions, goal: str) -> InvalidInput:
    """Return the error that names the next etcd version on the way to `goal`, which no package has."""
    major, number = minor(running.etcd)
    next_minor = _ETCD_BEFORE_NEXT_MINOR.get((major, number + 1), f"{major}.{number + 1}.0")
    # If the running patch is too old for the next minor version, a newer patch must come first.
    next_etcd = next_minor if _may_join(running.etcd, next_minor) else _ETCD_BEFORE_NEXT_MINOR[major, number]
    kubernetes = _bare(running.kubernetes)
    can_be_built = minor(next_etcd) >= _OLDEST_BUILT_ETCD and minor(kubernetes) in map(minor, BUILT_MINORS)
    return InvalidInput(
        "etcd.version",
        f"etcd {_bare(running.etcd)} must be upgraded to {next_etcd} or a later patch before {goal}, and no "
        f"package of Kubernetes {kubernetes} has such an etcd",
        f"run {_build_command(kubernetes)}" if can_be_built else suggest_migration(cluster),
    )
