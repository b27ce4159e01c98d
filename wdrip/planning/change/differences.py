"""Compares a cluster's configuration with a desired one, and rejects changes of immutable fields."""

import hashlib
import json
from collections.abc import Collection, Iterator, Mapping
from datetime import UTC
from types import MappingProxyType
from typing import Any, TypeVar

from pydantic import BaseModel

from wdrip.errors import InvalidInput
from wdrip.models.change.plan import Difference, Effect
from wdrip.models.cluster.settings import SETTING_FIELDS, Settings
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.usual_spellings import with_usual_spellings
from wdrip.models.package import PackageEntry
from wdrip.planning.change.migration import suggest_migration
from wdrip.planning.create.network import MAX_ZONES
from wdrip.planning.create.safe_defaults import SAFE_DEFAULTS, list_available

NOT_SET = "not set"

_MAX_SHOWN = 200
"""A longer value is shown as its digest."""

_Model = TypeVar("_Model", bound=BaseModel)

EFFECTS: Mapping[str, Effect] = MappingProxyType(
    {
        "namespace": Effect.NOTHING,
        "iaas.workerCount": Effect.NOTHING,
        "addons.manifests": Effect.NOTHING,
        **{ClusterConfig.model_fields[name].alias or name: Effect.SETTING for name in SETTING_FIELDS},
        "iaas.zones": Effect.STACK,
        "iaas.vpc": Effect.STACK,
        "iaas.tags": Effect.STACK,
        "apiEndpoint.allowedSources": Effect.STACK,
        "runtime.registries": Effect.IN_PLACE,
        "network.blockMetadata": Effect.IN_PLACE,
        "network.mode": Effect.PROXY,
        "addons.metricsServer": Effect.ADDONS,
        "addons.networkPolicy": Effect.ADDONS,
        "iaas.instance": Effect.MASTERS,
        "iaas.etcdDisk": Effect.MASTERS,
        "sans": Effect.MASTERS,
        "kubernetes.apiServer": Effect.MASTERS,
        "kubernetes.controllerManager": Effect.MASTERS,
        "kubernetes.scheduler": Effect.MASTERS,
        "kubernetes.oidc": Effect.MASTERS,
        "kubernetes.auditLog": Effect.MASTERS,
        "kubernetes.auditPolicy": Effect.MASTERS,
        "kubernetes.encryptSecrets": Effect.MASTERS,
        "iaas.image": Effect.MACHINES,
        "iaas.disk": Effect.MACHINES,
        "iaas.encryptDisks": Effect.MACHINES,
        "iaas.keyPairName": Effect.MACHINES,
        "iaas.securityGroupIds": Effect.MACHINES,
        "iaas.metadataTokens": Effect.MACHINES,
        "kubernetes.kubelet": Effect.MACHINES,
        "kubernetes.reserveResources": Effect.MACHINES,
        "nodeSetup.all": Effect.MACHINES,
        "nodeSetup.named": Effect.POOLS,
        "nodeSetup.timeoutSeconds": Effect.NOTHING,
    }
)
"""The effect of changing each field, by its path in the file. A path includes all fields below it."""

VERSIONS = ("kubernetes.version", "etcd.version", "runtime.name", "runtime.version")
"""The fields that select a package. `upgrade_versions.py` compares the packages instead."""

_ONE_VALUE = "only one value is supported"

FIXED: Mapping[str, str] = MappingProxyType(
    {
        "clusterid": "it names the cluster's resources",
        "cloudType": _ONE_VALUE,
        "kubernetes.name": _ONE_VALUE,
        "etcd.name": _ONE_VALUE,
        "kubernetes.auditPolicyFile": (
            "the worker cannot read your files; send the policy as kubernetes.auditPolicy"
        ),
        "iaas.region": "the network and the machines cannot leave their region",
        "iaas.zoneid": "the load balancer is in that zone",
        "iaas.vpccidr": "the machines have their addresses from that range",
        "iaas.deploymentSet": "the deployment set is created and deleted with the cluster",
        "iaas.resourceGroupId": "wdrip does not move existing resources to another group",
        "registry": "it is part of the image names in the add-ons and on every machine",
        "network.plugin": "pods on two networks could not reach each other",
        "network.podcidr": "every Node has its pod addresses from that range",
        "network.netMask": "every Node has a pod range of that size",
        "network.svccidr": "every Service has its address from that range",
        "network.domain": "running pods, certificates and tokens contain that domain",
        "apiEndpoint.public": "kubeconfigs and certificates contain the load balancer's addresses",
    }
)
"""The fields that cannot change, each with the reason."""


def complete_config(present: ClusterConfig, written: ClusterConfig) -> ClusterConfig:
    """Return the desired configuration: the user's file, completed with values that the cluster must keep."""
    # A zone's position decides its address range, so new zones come last wherever they were written.
    zone_order = [*present.iaas.all_zones, *written.iaas.zones]
    zones = sorted(written.iaas.all_zones[1:], key=zone_order.index)  # All but `iaas.zoneid`.
    desired = with_value(written, "iaas.zones", zones)
    # Other commands also set the fields of `Settings`, so a file that omits them must not reset them.
    omitted = Settings.model_fields.keys() - written.model_fields_set
    present_values = {name: getattr(present, name) for name in omitted}
    desired = desired.model_copy(update=present_values)  # type: ignore[computed-keys]
    desired = with_value(desired, "backup", present.backup.updated_with(written.backup))
    desired = keep_safe_defaults(present, desired)
    times = filter(None, (present.certificates_after, written.certificates_after))
    return with_value(desired, "certificatesAfter", max(times, default=None))


def keep_safe_defaults(present: ClusterConfig, desired: ClusterConfig) -> ClusterConfig:
    """Return `desired` with the cluster's value for each protection that it leaves unset."""
    if desired.kubernetes.audit_policy and present.kubernetes.audit_log is False:
        # A new policy turns the log on again.
        desired = with_value(desired, "kubernetes.auditLog", value=True)
    omitted = [default.key for default in SAFE_DEFAULTS if default.read(desired) is None]
    disks = present.iaas.disks_by_field
    for field, disk in desired.iaas.disks_by_field.items():
        if disk.encrypted is None and field in disks:
            omitted.append(f"{field}.encrypted")
    return with_fields(desired, present, *omitted)


def with_safe_defaults(
    config: ClusterConfig, package: PackageEntry | None, *, is_new: bool = False
) -> ClusterConfig:
    """Return the configuration with the protections that it lacks and can have."""
    for default in list_available(config, package, is_new=is_new):
        config = with_value(config, default.key, value=True)
    return config


def list_preserved_fields(written: ClusterConfig, desired: ClusterConfig) -> list[str]:
    """Return the fields that keep the cluster's value, where a create from the file would get another."""
    from_file, completed = _list_values(written), _list_values(desired)
    # These two have no fixed default that a user could expect to get back.
    fields = (field for field in completed if field not in ("certificatesAfter", "backup.continuous"))
    settings = (field for field in fields if EFFECTS.get(_find_path(field) or "") is Effect.SETTING)
    return [field for field in settings if completed[field] != from_file.get(field)]


def list_differences(present: ClusterConfig, desired: ClusterConfig) -> list[Difference]:
    """Return the changed fields, except versions. Raises InvalidInput if one of them is immutable."""
    if desired.clusterid != present.clusterid:
        problem = f"the file is for cluster {desired.clusterid}, not for {present.clusterid}"
        raise InvalidInput("clusterid", problem, f"start from `wdrip get {present.clusterid} -o config`")
    old, new = _list_values(present), _list_values(desired)
    differences = []
    for field in dict.fromkeys((*old, *new)):
        if old.get(field) == new.get(field) or field in VERSIONS:
            continue
        before, after = _format_value(old.get(field)), _format_value(new.get(field))
        if field in FIXED:
            raise _immutable_field_error(field, f"from {before} to {after}", FIXED[field], present)
        if (path := _find_path(field)) is None:
            problem = "is set in the cluster, and this version of wdrip does not know it"
            raise InvalidInput(field, problem, "use the version of wdrip that set it")
        effect = Effect.NOTHING if _only_confirms(present, field, new.get(field)) else EFFECTS[path]
        differences.append(Difference(field=field, present=before, desired=after, effect=effect))
    _require_same_network(present, desired)
    return differences


def _only_confirms(present: ClusterConfig, field: str, value: object) -> bool:
    """True if the value only writes down what the cluster has without it. It is stored all the same."""
    iaas = present.iaas
    unset = {default.key: False for default in SAFE_DEFAULTS if default.read(present) is None}
    if present.kubernetes.audit_policy and present.kubernetes.audit_log is None:
        unset["kubernetes.auditLog"] = True
    if iaas.disk.encrypted is None:
        unset["iaas.disk.encrypted"] = bool(iaas.system_disk().encrypted)
    if iaas.etcd_disk and iaas.etcd_disk.encrypted is None:
        unset["iaas.etcdDisk.encrypted"] = bool(iaas.data_disk(iaas.etcd_disk).encrypted)
    return field in unset and unset[field] is value


def with_differences(
    config: ClusterConfig, desired: ClusterConfig, differences: Collection[Difference], *effects: Effect
) -> ClusterConfig:
    """Return `config` with the desired values of the differences that have one of these effects."""
    paths = set()
    for difference in differences:
        if difference.effect in effects and (path := _find_path(difference.field)):
            # A field whose effect is not that of its section must not bring the section's other changes.
            paths.add(path if EFFECTS[path] is difference.effect else difference.field)
    return with_fields(config, desired, *paths)


def with_fields(config: ClusterConfig, source: ClusterConfig, *paths: str) -> ClusterConfig:
    """Return `config` with the values that `source` has at these paths."""
    for path in paths:
        value: Any = source
        for key in path.split("."):
            value = getattr(value, _attribute(value, key))
        config = with_value(config, path, value)
    return config


def with_value(model: _Model, path: str, value: object) -> _Model:
    """Return a copy with another value at a path such as `iaas.workerCount`. It is not validated."""
    key, _, rest = path.partition(".")
    name = _attribute(model, key)
    update = {name: with_value(getattr(model, name), rest, value) if rest else value}
    return model.model_copy(update=update)  # type: ignore[computed-keys]


def _attribute(model: BaseModel, key: str) -> str:
    """Return the Python name of the field that a file spells as `key`."""
    return next(name for name, field in type(model).model_fields.items() if (field.alias or name) == key)


def _find_path(field: str) -> str | None:
    """Return the key of EFFECTS that is the field or one of its parents; None if there is none."""
    return next((path for path in EFFECTS if f"{field}.".startswith(f"{path}.")), None)


def _list_values(config: ClusterConfig) -> dict[str, object]:
    """Return the configuration's normalized values by dotted path, for comparison."""
    config = with_usual_spellings(config)
    document = config.dump_for_users()
    kubernetes = config.kubernetes
    for field, disk in config.iaas.disks_by_field.items():
        document["iaas"][field.removeprefix("iaas.")]["size"] = f"{disk.gigabytes}G"
    # The plan shows these values even if they are the defaults.
    document["iaas"] |= {
        "deploymentSet": config.iaas.deployment_set,
        "metadataTokens": config.iaas.metadata_tokens,
    }
    document["backup"]["continuous"] = bool(config.backup.continuous)
    document.setdefault("nodeSetup", config.node_setup.model_dump())
    document["apiEndpoint"] = config.api_endpoint.model_dump()
    document["kubernetes"] |= {
        "auditPolicy": kubernetes.audit_policy and kubernetes.audit_policy.as_json(),
        "oidc": kubernetes.oidc and kubernetes.oidc.model_dump(by_alias=True, exclude_defaults=True),
    }
    document["runtime"]["registries"] = {
        entry.pop("host"): {key: value for key, value in entry.items() if value}
        for entry in document["runtime"].get("registries", ())
    }
    if moment := config.certificates_after:
        document["certificatesAfter"] = moment.astimezone(UTC).isoformat()
    return dict(_flatten("", document))


def _flatten(prefix: str, document: Mapping[str, object]) -> Iterator[tuple[str, object]]:
    """Yield (dotted path, value) for each leaf of a nested document."""
    for key, value in document.items():
        if isinstance(value, dict) and value:
            yield from _flatten(f"{prefix}{key}.", value)
        # To the kubelet an empty mapping, such as `evictionHard: {}`, is not the default.
        elif value != {} or prefix.startswith("kubernetes.kubelet."):
            yield prefix + key, value


def _format_value(value: object) -> str:
    if value is None:
        return NOT_SET
    text = (
        value if value and isinstance(value, str) else json.dumps(value, ensure_ascii=False, sort_keys=True)
    )
    if len(text) > _MAX_SHOWN:
        return f"{len(text)} characters (sha256 {hashlib.sha256(text.encode()).hexdigest()[:8]})"
    return text


def _require_same_network(present: ClusterConfig, desired: ClusterConfig) -> None:
    """Raise InvalidInput if the change removes a zone, adds too many, or replaces the VPC or a vSwitch."""
    old, new = present.iaas, desired.iaas
    if removed := [zone for zone in old.all_zones if zone not in new.all_zones]:
        problem = f"cannot remove {removed[0]}, because machines and volumes may be there"
        raise InvalidInput("iaas.zones", problem, "leave it in the list; a NodePool can name its own zones")
    if new.vpc is None and len(new.all_zones) > MAX_ZONES:
        problem = f"has {len(new.all_zones)} zones, and the VPC has room for {MAX_ZONES}"
        raise InvalidInput("iaas.zones", problem, "add fewer zones")
    if (old.vpc and old.vpc.id) != (new.vpc and new.vpc.id):
        raise _immutable_field_error("iaas.vpc", "to another VPC", "machines cannot leave their VPC", present)
    if old.vpc is None or new.vpc is None:
        return
    for zone, vswitch in old.vpc.vswitches.items():
        if new.vpc.vswitches[zone] != vswitch:
            field, reason = f"iaas.vpc.vswitches.{zone}", "machines have addresses in that vSwitch"
            raise _immutable_field_error(field, f"from {vswitch}", reason, present)


def _immutable_field_error(field: str, change: str, reason: str, present: ClusterConfig) -> InvalidInput:
    name = present.clusterid
    return InvalidInput(
        field,
        f"cannot change {change}, because {reason}",
        f"keep the value in `wdrip get {name} -o config`, or {suggest_migration(name)}",
    )
