"""Decides which settings a recovered cluster takes from its backup: those that the restored data needs.

All others tune the target's machines or name its addresses, so the target's values apply.
"""

import hashlib
import json
from collections.abc import Collection, Iterator, Mapping
from fnmatch import fnmatchcase

from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.component_arguments import Component
from wdrip.models.config.node_setup import NodeSetup
from wdrip.models.config.optional_addon import NETWORK_POLICY, needs_policy_image
from wdrip.models.config.software import Kubernetes
from wdrip.models.package import POLICY_IMAGE
from wdrip.models.recovery.plan import ENCRYPT_SECRETS, Difference, RecoveredSettings
from wdrip.planning.recovery.plan import recovered_network

_ALL_COMPONENTS = ("feature-gates", "emulated-version", "min-compatibility-version")

_FROM_BACKUP: Mapping[str, tuple[str, ...]] = {
    "api_server": (
        *_ALL_COMPONENTS,
        # Tokens that were issued stay valid.
        "service-account-*",
        "api-audiences",
        # Stored objects stay served, and valid.
        "runtime-config*",
        "emulation-forward-compatible",
        "service-node-port-range",
        "kubernetes-service-node-port",
        "allow-privileged",
        "storage-media-type",
        # Workloads are admitted and authorized as before.
        "*-admission-plugins",
        "admission-control",
        "default-*-toleration-seconds",
        "authorization-mode",
        # Aggregated APIs stay reachable, and accept the API server's requests.
        "enable-aggregator-routing",
        "requestheader-*",
        "cloud-provider",
    ),
    "controller_manager": (
        *_ALL_COMPONENTS,
        # The same controllers act on the restored objects, and delete no more of them than before.
        "controllers",
        "enable-*",
        "terminated-pod-gc-threshold",
        "cloud-provider",
        "external-cloud-volume-plugin",
        "configure-cloud-routes",
    ),
    "scheduler": _ALL_COMPONENTS,
}
"""Patterns of the arguments taken from the backup, even where it relied on the default."""

_NOT_SET = "not set"


def merge_settings(
    target: ClusterRecord, source: ClusterRecord, *, encrypted: bool, packages: Collection[str]
) -> RecoveredSettings:
    """Return the settings of `target` after a backup of `source` is restored onto it.

    encrypted: whether the backup's cluster encrypted its Secrets at rest.
    packages: names of the add-on packages in the bucket, and `POLICY_IMAGE` if a package there has it.
    """
    backup, current = source.config.kubernetes, target.config.kubernetes
    # No data depends on OIDC or auditing being off, so the target's settings apply if the backup has none.
    has_oidc = backup.oidc is not None or any(
        name.startswith("oidc-") for name in backup.api_server.extra_args
    )
    has_audit = backup.audit_policy is not None
    # For each component, `from_backup` has the patterns of the `extraArgs` that get the backup's values.
    api_patterns = [pattern for pattern, used in (("oidc-*", has_oidc), ("audit-*", has_audit)) if used]
    from_backup = {**_FROM_BACKUP, "api_server": (*_FROM_BACKUP["api_server"], *api_patterns)}
    components = {
        field: _merge_arguments(getattr(backup, field), getattr(current, field), patterns)
        for field, patterns in from_backup.items()
    }
    kubernetes = current.model_copy(  # type: ignore[computed-keys]
        update={
            **components,
            "oidc": backup.oidc if has_oidc else current.oidc,
            "audit_policy": backup.audit_policy if has_audit else current.audit_policy,
            # A policy turns the log on, and cannot be stored with `auditLog: false`.
            "audit_log": (current.audit_log or None) if has_audit else current.audit_log,
            # Every node that joins reads the restored ConfigMap kubelet-config.
            "kubelet": backup.kubelet,
            "encrypt_secrets": encrypted or current.encrypt_secrets,
        }
    )
    # Add-on images come only from packages. A package that is gone must not fail the recovery.
    available = {*packages, *target.addon_packages}
    if target.software and target.software.has_policy_image:
        available.add(POLICY_IMAGE)
    addons = source.config.addons
    policy_source = (
        POLICY_IMAGE if needs_policy_image(addons, source.addon_packages) else NETWORK_POLICY.package
    )
    if addons.network_policy and policy_source not in available:
        # The status then names the policies that are not enforced.
        addons = addons.model_copy(update={"network_policy": None})
    addon_packages = [package for package in source.addon_packages if package in available]
    if source.uid == target.uid and target.config.addons.network_policy and not addons.network_policy:
        # The worker nodes stay, with their firewall rules. Without the add-on, nothing would update those.
        addons = addons.model_copy(update={"network_policy": True})
        addon_packages += {NETWORK_POLICY.package} & set(target.addon_packages) - set(addon_packages)
    return RecoveredSettings(
        kubernetes=kubernetes,
        addons=addons,
        node_setup=_merge_setups(target, source),
        addon_packages=tuple(addon_packages),
    )


def list_differences(
    target: ClusterRecord, source: ClusterRecord, settings: RecoveredSettings, *, encrypted: bool
) -> tuple[Difference, ...]:
    """List the settings in which the backup and the target differ, and whose value applies."""
    at_backup = dict(_list_settings(source)) | {ENCRYPT_SECRETS: _format_value(encrypted)}
    current = dict(_list_settings(target))
    network = recovered_network(target, source)
    after_recovery = dict(_list_settings(settings.applied_to(target).with_network(network)))
    if source.uid != target.uid:
        # The target keeps its own backup policy, which may retain less than the source's did.
        at_backup.update(_list_policy(source))
        current.update(_list_policy(target))
        after_recovery.update(_list_policy(target))
    return tuple(
        Difference(
            setting=name,
            at_backup=at_backup.get(name, _NOT_SET),
            now=current.get(name, _NOT_SET),
            from_backup=after_recovery.get(name) == at_backup.get(name),
        )
        for name in sorted({*at_backup, *current})
        if at_backup.get(name) != current.get(name)
    )


def _list_policy(record: ClusterRecord) -> Iterator[tuple[str, str]]:
    """Yield each key of the backup policy that has a value, as its name in config.yaml and that value."""
    for key, value in record.config.backup.model_dump(mode="json", exclude_none=True).items():
        if isinstance(value, dict):
            yield from ((f"backup.{key}.{name}", _format_value(inner)) for name, inner in value.items())
        else:
            yield f"backup.{key}", _format_value(value)


def _merge_setups(target: ClusterRecord, source: ClusterRecord) -> NodeSetup | None:
    """Return the target's `nodeSetup` plus the source's entries that it lacks, which restored pools need.

    Returns None if that changes nothing, or if both are the same cluster.
    """
    backup, current = source.config.node_setup, target.config.node_setup
    merged = current.model_copy(
        update={"all": current.all or backup.all, "named": backup.named | current.named}
    )
    if source.uid == target.uid or merged == current:
        return None
    return merged.model_copy(update={"timeout_seconds": max(backup.timeout_seconds, current.timeout_seconds)})


def _merge_arguments(backup: Component, target: Component, patterns: Collection[str]) -> Component:
    """Return the target's component, with the arguments that match `patterns` taken from the backup."""

    def from_backup(name: str) -> bool:
        return any(fnmatchcase(name, pattern) for pattern in patterns)

    arguments = {name: value for name, value in target.extra_args.items() if not from_backup(name)}
    arguments |= {name: value for name, value in backup.extra_args.items() if from_backup(name)}
    return target.model_copy(update={"extra_args": arguments})


def _list_settings(record: ClusterRecord) -> Iterator[tuple[str, str]]:
    """Yield each compared setting as its name in config.yaml and its value."""
    config = record.config
    kubernetes = config.kubernetes
    sections = {
        "network": config.network.model_dump(mode="json", exclude_none=True),
        "addons": config.addons.model_dump(mode="json", exclude={"manifests"}, exclude_none=True),
        "kubernetes.kubelet": kubernetes.kubelet,
        "kubernetes": {
            "encryptSecrets": bool(kubernetes.encrypt_secrets),
            "reserveResources": bool(kubernetes.reserve_resources),
            "auditLog": kubernetes.effective_audit_policy is not None,
        },
    }
    for field in _FROM_BACKUP:
        alias = Kubernetes.model_fields[field].alias or field
        sections[f"kubernetes.{alias}.extraArgs"] = getattr(kubernetes, field).extra_args
    if kubernetes.oidc is not None:
        oidc = {name: value for name, value in kubernetes.oidc.model_dump(mode="json").items() if value}
        ca = {"ca": f"a certificate ({_digest(kubernetes.oidc.ca)})"} if kubernetes.oidc.ca else {}
        sections["kubernetes.oidc"] = oidc | ca
    if kubernetes.audit_policy is not None:
        policy = kubernetes.audit_policy
        sections["kubernetes"]["auditPolicy"] = f"a policy ({_digest(policy.as_json())})"
    sections |= {field: {"revision": setup.revision} for field, setup in config.node_setup.by_field.items()}
    for section, values in sections.items():
        yield from ((f"{section}.{name}", _format_value(value)) for name, value in values.items())


def _format_value(value: object) -> str:
    return value if isinstance(value, str) else json.dumps(value, sort_keys=True, default=str)


def _digest(text: str) -> str:
    return f"sha256 {hashlib.sha256(text.encode()).hexdigest()[:8]}"
