"""Normalizes a cluster configuration, so that a diff ignores differences in spelling."""

import re
from pathlib import PurePosixPath
from typing import Any

from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.maintenance import MaintenanceWindow


def with_usual_spellings(config: ClusterConfig) -> ClusterConfig:
    """Return an equivalent configuration with normalized values, and with unordered lists sorted."""
    document = config.model_dump(by_alias=True)
    kubernetes, runtime = document["kubernetes"], document["runtime"]
    for section, prefix in ((kubernetes, ""), (document["etcd"], "v"), (runtime, "")):
        section["version"] = prefix + section["version"].removeprefix("v")
    # Listing `zoneid` or a duplicate in `zones` makes no difference.
    document["iaas"]["zones"] = list(config.iaas.all_zones[1:])
    _sort(document, "sans")
    _sort(document["iaas"], "securityGroupIds")
    _sort(document["apiEndpoint"], "allowedSources")
    runtime["registries"].sort(key=lambda registry: registry["host"])
    for section in (*runtime["registries"], kubernetes["oidc"]):
        if section and section["ca"]:
            section["ca"] = section["ca"].strip() + "\n"
    if policy := kubernetes["auditPolicy"]:
        _sort_audit_policy(policy)
    document["addons"]["manifests"] = [str(PurePosixPath(name)) for name in config.addons.manifests]
    if config.backup.cron:
        document["backup"]["cron"] = _format_cron(config.backup.cron)
    windows = sorted(set(map(_format_window, config.maintenance_windows)))
    document["maintenanceWindows"] = [
        {"schedule": schedule, "duration": duration, "timeZone": zone} for schedule, duration, zone in windows
    ]
    return ClusterConfig.model_validate(document)


def _sort(section: dict[str, Any], *keys: str) -> None:
    section.update({key: sorted(set(section[key])) for key in keys if section.get(key)})


def _sort_audit_policy(policy: dict[str, Any]) -> None:
    _sort(policy, "omitStages")
    for rule in policy["rules"]:
        _sort(rule, "users", "userGroups", "verbs", "namespaces", "nonResourceURLs", "omitStages")
        for group in rule["resources"]:
            _sort(group, "resources", "resourceNames")


def _format_cron(expression: str) -> str:
    """Remove extra spaces and leading zeros."""
    return re.sub(r"\b0(?=[0-9])", "", " ".join(expression.split()))


def _format_window(window: MaintenanceWindow) -> tuple[str, str, str]:
    """Return the window's normalized schedule, duration and time zone."""
    hours, minutes = divmod(window.length.seconds // 60, 60)
    parts = ((window.length.days, "d"), (hours, "h"), (minutes, "m"))
    duration = "".join(f"{count}{unit}" for count, unit in parts if count)
    return _format_cron(window.schedule), duration, window.time_zone
