"""Evaluates a rehearsal. Some things always fail in an isolated sandbox, so the new version is compared with
the old one on the same data."""

import re
from collections import defaultdict
from dataclasses import dataclass, field
from datetime import datetime

from wdrip.errors import InvalidInput
from wdrip.models.base.text import abbreviate_list
from wdrip.models.base.version import minor
from wdrip.models.change.rehearsal import ApiInventory, RehearsalReport
from wdrip.models.cluster.record import Versions
from wdrip.models.package import PackageVersions
from wdrip.planning.change.migration import suggest_migration

_OLDEST = (1, 33)

_ESSENTIAL = ("etcd", "kubeadm", "kube-apiserver")
"""The components that are needed to read objects. If one does not start, the rehearsal fails."""

_UNKNOWN_SETTING = re.compile(r"unknown flag|feature gate|unknown directive", re.IGNORECASE)
"""Errors that the sandbox cannot have caused."""

_PREFIXES = {
    "nodes": "minions",
    "replicationcontrollers": "controllers",
    "services": "services/specs",
    "endpoints": "services/endpoints",
    "ingresses.networking.k8s.io": "ingress",
    "apiservices.apiregistration.k8s.io": "apiregistration.k8s.io/apiservices",
    "customresourcedefinitions.apiextensions.k8s.io": "apiextensions.k8s.io/customresourcedefinitions",
}
"""The etcd prefixes that differ from the resource's plural. Source: Kubernetes' storage factories."""

_INTERNAL_PREFIXES = ("masterleases", "peerserverleases", "ranges")
"""The API server's own keys, which no API serves."""


@dataclass
class _Findings:
    failures: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    not_rehearsed: list[str] = field(default_factory=list)


def require_next_version(current: Versions, wanted: PackageVersions, cluster: str = "OLD") -> None:
    """Raise InvalidInput unless Kubernetes and etcd each stay at their minor version, or go to the next."""
    if minor(current.kubernetes) < _OLDEST:
        problem = f"Kubernetes {current.kubernetes} is too old for a rehearsal"
        raise InvalidInput("name", problem, suggest_migration(cluster))
    for name, old, new in (
        ("Kubernetes", current.kubernetes, wanted.kubernetes),
        ("etcd", current.etcd, wanted.etcd),
    ):
        if minor(new)[1] - minor(old)[1] not in (0, 1):
            problem = f"{name} {new} cannot start on the data of {old}"
            raise InvalidInput("package", problem, "rehearse the next minor version, or a patch of this one")


def judge_rehearsal(old: ApiInventory, new: ApiInventory, date: str, now: datetime) -> RehearsalReport:
    """Return the report that compares both versions' API inventories of the backup of `date`."""
    findings = _Findings()
    _compare_components(old, new, findings)
    if new.served:
        _compare_keys(old, new, findings)
        _compare_lists(old, new, findings)
        _compare_api_versions(old, new, findings)
        _report_unreachable(new, findings)
    readable_prefixes = {_find_prefix(name, new) for name in new.served if name not in new.unreadable}
    return RehearsalReport(
        date=date,
        old_version=old.version,
        new_version=new.version,
        finished_at=now,
        started=tuple(_describe_component(name) for name, error in new.components.items() if not error),
        objects=sum(count for prefix, count in new.keys.items() if prefix in readable_prefixes),
        failures=tuple(findings.failures),
        warnings=tuple(findings.warnings),
        not_rehearsed=tuple(findings.not_rehearsed),
    )


def _compare_components(old: ApiInventory, new: ApiInventory, findings: _Findings) -> None:
    """Add a finding for each component that does not start with the new version."""
    for name, error in new.components.items():
        # An error in the settings that all kubelets share is reported once.
        if not error or (name.startswith("kubelet/") and error == new.components.get("kubelet")):
            continue
        subject = _describe_component(name)
        may_be_sandbox_error = name not in _ESSENTIAL and not _UNKNOWN_SETTING.search(error)
        old_error = old.components.get(name)
        if old_error and may_be_sandbox_error:
            findings.not_rehearsed.append(f"{subject}, which fails in a sandbox with both versions: {error}")
        else:
            findings.failures.append(f"{subject} does not start: {error}")


def _describe_component(name: str) -> str:
    return name.replace("kubelet/", "the kubelet of NodePool ")


def _find_prefix(resource: str, inventory: ApiInventory) -> str:
    """Return the prefix of the resource's keys in etcd."""
    plural, _, group = resource.partition(".")
    is_custom = resource in inventory.conversions
    return f"{group}/{plural}" if is_custom else _PREFIXES.get(resource, plural)


def _compare_keys(old: ApiInventory, new: ApiInventory, findings: _Findings) -> None:
    """Report objects that are in etcd, but that the new version does not serve."""
    served_prefixes = {
        *_INTERNAL_PREFIXES,
        *(_find_prefix(name, new) for name in (*new.served, *new.unreadable)),
    }
    old_resources = {_find_prefix(name, old): name for name in old.served}
    for prefix, count in sorted(new.keys.items()):
        if prefix in served_prefixes:
            continue
        if prefix in old_resources:
            findings.failures.append(
                f"{old_resources[prefix]} is no longer served, but has objects ({count}); delete them first, "
                "because after the upgrade they can be deleted only in etcd"
            )
        else:
            findings.warnings.append(f"etcd has keys below /registry/{prefix} ({count}) that no API serves")


def _compare_lists(old: ApiInventory, new: ApiInventory, findings: _Findings) -> None:
    """Add a finding for each resource that the new API server cannot list."""
    for name, error in sorted(new.unreadable.items()):
        # `_report_unreachable` reports these as not rehearsed.
        if new.conversions.get(name) == "Webhook" and "conversion webhook" in error:
            continue
        if name in old.unreadable:
            findings.warnings.append(f"{name} cannot be listed with either version: {error}")
        else:
            findings.failures.append(f"{name} can no longer be listed: {error}")


def _compare_api_versions(old: ApiInventory, new: ApiInventory, findings: _Findings) -> None:
    """Add a warning for each API version that no longer serves some of its resources."""
    if not old.served:
        findings.not_rehearsed.append(
            f"the check for removed APIs: the API server of {old.version} did not start"
        )
    removed = defaultdict(list)
    for name, versions in sorted(old.served.items()):
        for version in versions - new.served.get(name, set()):
            removed[version].append(name.partition(".")[0])
    findings.warnings += [
        f"{version} no longer serves {abbreviate_list(plurals)}; update the clients and manifests that use it"
        for version, plurals in sorted(removed.items())
    ]


def _report_unreachable(new: ApiInventory, findings: _Findings) -> None:
    """Report webhooks and aggregated APIs as not rehearsed, because their pods do not run in a sandbox."""
    converted = [name for name, strategy in new.conversions.items() if strategy == "Webhook"]
    subjects = {
        "objects that need their conversion webhook": [name for name in converted if name in new.unreadable],
        "conversion by webhook": [name for name in converted if name not in new.unreadable],
        "admission webhooks": new.admission,
        "aggregated APIs": new.aggregated,
    }
    findings.not_rehearsed += [
        f"{subject}: {abbreviate_list(sorted(set(names)))}" for subject, names in subjects.items() if names
    ]
