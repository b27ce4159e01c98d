"""Features that not every version of wdrip has: no cluster moves to a version that lacks one which it uses.

A worker advertises `SUPPORTED` on its version in Temporal; 0.3 and earlier advertise nothing. Add an entry to
`FEATURES` for anything that users can turn on and that the previous version would mishandle.
A contract test fails for each new key until tests/contract/additions.py records that decision.
"""

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, replace

from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.cluster.record import ClusterRecord, Phase
from wdrip.models.config.disk import is_stored_spelling
from wdrip.models.keys import KeyIndex, KeyState
from wdrip.planning.backup.versions import template_of


@dataclass(frozen=True)
class StoredCluster:
    """A cluster's stored documents, which show the features that it uses."""

    record: ClusterRecord
    objects: StoredObjects | None = None
    """None before the first pass."""
    keys: KeyIndex | None = None
    """The bucket's key index; None if it has none."""
    has_paused_nodes: bool | None = False
    has_held_machines: bool | None = False
    """This field and the previous one are from the last reconcile pass; None if its memory is unreadable."""
    has_rotated_backups: bool | None = False
    """They may be from an earlier cluster of its name. None if the backup index is unreadable."""
    has_abandoned_history: bool | None = False
    """True while it has backups from before and after etcd went back. None if the index is unreadable."""


@dataclass(frozen=True)
class Feature:
    """A feature, and how to tell that a cluster uses it."""

    description: str
    is_used: Callable[[StoredCluster], bool | None]
    """Returns None if that cannot be determined."""


def _encrypts_secrets(cluster: StoredCluster) -> bool | None:
    if cluster.record.config.kubernetes.encrypt_secrets:
        return True
    # A recovery may enable it, and the record shows that only at the end.
    return None if cluster.record.phase is Phase.RECOVERING else False


def _has_rotated_key(cluster: StoredCluster) -> bool:
    """True once a key rotation has begun. Earlier versions read only one key, and reject older backups."""
    keys = cluster.keys
    return keys is not None and bool(keys.rotating_to or keys.fingerprints(KeyState.RETIRED))


def _has_network_settings(cluster: StoredCluster) -> bool:
    """True if the cluster has settings that earlier versions would omit from the stack and new machines."""
    config = cluster.record.config
    has_machine_settings = config.iaas.deployment_set or config.iaas.metadata_tokens != "optional"
    return bool(
        config.iaas.vpc
        or has_machine_settings
        or config.api_endpoint.is_restricted
        or config.runtime.registries
    )


def _is_changing(cluster: StoredCluster) -> bool:
    """True during a change or a rollback window."""
    # Earlier versions would ignore the change, launch the wrong software, and not keep the rollback's backup.
    record = cluster.record
    return bool(record.stage_kind or record.worker_software or record.transition or record.way_back)


def _changes_proxy_mode(cluster: StoredCluster) -> bool:
    """True once a switch of kube-proxy's mode has begun, and while a running change will begin one."""
    change = cluster.record.change
    is_planned = change is not None and change.is_active and any(s.kind.changes_proxy for s in change.stages)
    return is_planned or cluster.record.proxy_switch is not None


def _rotates_credentials(cluster: StoredCluster) -> bool | None:
    """True from the request of the first rotation on. Even a stopped one leaves backups with other keys."""
    record = cluster.record
    if record.rotation or (record.change and record.change.is_active and record.change.is_rotation):
        return True
    if record.phase is Phase.RECOVERING and not cluster.has_rotated_backups:
        # A recovery may take a rotated cluster's backup, and the record shows that only at the end.
        return None
    return cluster.has_rotated_backups


def _has_added_zones(cluster: StoredCluster) -> bool:
    """True if zones were added after the create. Earlier versions would change the vSwitches' CIDRs."""
    first = cluster.record.first_zones
    return bool(first) and first != list(cluster.record.config.iaas.all_zones)


def _any_pool(has: Callable[[Mapping[str, object]], bool]) -> Callable[[StoredCluster], bool | None]:
    """Return a test of whether any NodePool's spec satisfies `has`. The test returns None if unknown."""

    def is_used(cluster: StoredCluster) -> bool | None:
        if cluster.objects is None:
            return False
        if any(has(pool.spec) for pool in cluster.objects.node_pools):
            return True
        # A pool whose spec was too large to store may use the feature.
        return None if cluster.objects.left_out else False

    return is_used


def _has_setup(cluster: StoredCluster) -> bool | None:
    return bool(cluster.record.config.node_setup.by_field) or _any_pool(lambda spec: "setup" in spec)(cluster)


def _has_no_size(spec: Mapping[str, object]) -> bool:
    infra = spec.get("infra")
    return not isinstance(infra, dict) or infra.get("desiredCapacity") is None


def _has_spot(spec: Mapping[str, object]) -> bool:
    infra = spec.get("infra")
    return isinstance(infra, dict) and "spot" in infra


def _has_workload_settings(spec: Mapping[str, object]) -> bool:
    drain = spec.get("drain")
    fields = {"deleteLocalVolumes", "workloadTimeoutSeconds", "ignoreBudgets"}
    return isinstance(drain, dict) and not fields.isdisjoint(drain)


def _has_disk_or_account_settings(cluster: StoredCluster) -> bool:
    iaas = cluster.record.config.iaas
    disks = iaas.etcd_disk or iaas.disk.performance_level or iaas.disk.encrypted
    return bool(disks or iaas.key_pair_name or iaas.security_group_ids or iaas.resource_group_id or iaas.tags)


def _has_disk_settings(spec: Mapping[str, object]) -> bool:
    """True if the pool's spec has data disks, or system disk settings other than size and type."""
    infra = spec.get("infra")
    return isinstance(infra, dict) and (
        "dataDisks" in infra or bool(set(infra.get("disk") or ()) - {"size", "type"})
    )


def _has_new_size_spelling(spec: Mapping[str, object]) -> bool:
    """True if the pool has a disk size that 0.5.0 cannot parse. It would neither scale nor heal the pool."""
    infra = spec.get("infra")
    disks = [infra.get("disk"), *(infra.get("dataDisks") or ())] if isinstance(infra, dict) else []
    return any(isinstance(disk, dict) and not is_stored_spelling(disk.get("size")) for disk in disks)


CREDENTIAL_ROTATION = "credential-rotation"

FEATURES: Mapping[str, Feature] = {
    "encrypt-secrets": Feature("kubernetes.encryptSecrets", _encrypts_secrets),
    "key-rotation": Feature("a rotated encryption key", _has_rotated_key),
    "pool-deletion-protection": Feature(
        # Also when it is false: earlier versions neither scale nor heal a pool with an unknown field.
        "a NodePool with the field deletionProtection",
        _any_pool(lambda spec: "deletionProtection" in spec),
    ),
    "pool-strategy": Feature(
        "a NodePool with the field strategy", _any_pool(lambda spec: "strategy" in spec)
    ),
    "pool-spot": Feature("a NodePool with the field infra.spot", _any_pool(_has_spot)),
    "pool-workload-settings": Feature(
        "a NodePool with drain.deleteLocalVolumes, drain.workloadTimeoutSeconds or drain.ignoreBudgets",
        _any_pool(_has_workload_settings),
    ),
    "network-settings": Feature(
        "iaas.vpc, iaas.deploymentSet, iaas.metadataTokens, apiEndpoint or runtime.registries",
        _has_network_settings,
    ),
    "disk-and-account-settings": Feature(
        "iaas.etcdDisk, iaas.disk.performanceLevel, iaas.disk.encrypted, iaas.keyPairName, "
        "iaas.securityGroupIds, iaas.resourceGroupId or iaas.tags",
        _has_disk_or_account_settings,
    ),
    "pool-disks": Feature(
        "a NodePool with dataDisks, or with a disk's performance level or encryption",
        _any_pool(_has_disk_settings),
    ),
    "pool-disk-size-units": Feature(
        "a NodePool with a disk size in another form than 100G", _any_pool(_has_new_size_spelling)
    ),
    "node-setup": Feature("nodeSetup, or a NodePool with the field setup", _has_setup),
    "wildcard-san": Feature(
        "a name with `*` in sans", lambda cluster: any("*" in name for name in cluster.record.config.sans)
    ),
    "pool-without-desired-capacity": Feature("a NodePool without desiredCapacity", _any_pool(_has_no_size)),
    "change": Feature("an unfinished change, or an upgrade that is not finalized", _is_changing),
    "added-zones": Feature("zones that were added later", _has_added_zones),
    "proxy-mode-change": Feature(
        # Earlier versions do not know its stages, and their recovery would leave the rules of two modes.
        "a change of network.mode",
        _changes_proxy_mode,
    ),
    CREDENTIAL_ROTATION: Feature(
        # Earlier versions trust only one CA, and their recovery would restore retired keys.
        "a rotation of CAs and keys, or backups taken after one",
        _rotates_credentials,
    ),
    "abandoned-history": Feature(
        # Earlier versions would continue the abandoned history, and replay its deltas on their new snapshots.
        "backups from before and after etcd went back to older data",
        lambda cluster: cluster.has_abandoned_history,
    ),
    "pause": Feature("a pause", lambda cluster: cluster.record.pause is not None),
    "paused-nodes": Feature(
        "a Node with the annotation wdrip/paused", lambda cluster: cluster.has_paused_nodes
    ),
    "held-machines": Feature(
        "a machine that is held for its local volumes", lambda cluster: cluster.has_held_machines
    ),
    "maintenance-windows": Feature(
        "maintenanceWindows", lambda cluster: bool(cluster.record.config.maintenance_windows)
    ),
    "reserve-resources": Feature(
        # Earlier versions would consider every machine outdated, and launch new ones without a reservation.
        "kubernetes.reserveResources",
        lambda cluster: cluster.record.config.kubernetes.reserve_resources,
    ),
}
"""The keys are the names that workers advertise, so they must never change."""

SUPPORTED = frozenset(FEATURES)


def _uses(cluster: StoredCluster, feature: Feature) -> bool | None:
    """True if the cluster uses the feature now, or will if its change continues or is rolled back."""
    record, change, upgrade = cluster.record, cluster.record.change, cluster.record.way_back
    templates = [change.previous] if change else []
    if change and change.is_active:
        templates += [stage.template for stage in change.remaining]
    if upgrade:
        templates += [template_of(record, upgrade, release) for release in (upgrade.old, upgrade.new)]
    later = (replace(cluster, record=record.with_template(template)) for template in templates if template)
    return any(map(feature.is_used, later)) or feature.is_used(cluster)


def find_blocker(
    cluster: StoredCluster | str, *, present: Collection[str], target: Collection[str], force: bool = False
) -> str:
    """Return what blocks a cluster's move to a version, e.g. `uses kubernetes.encryptSecrets`, if anything.

    `cluster` is an error message if the bucket could not be read. `present` and `target` are the features of
    the two versions. `force` allows the move if the cluster's use of a missing feature is unknown.
    """
    used, unknown = [], []
    for name in sorted({*SUPPORTED, *present} - set(target)):
        feature = FEATURES.get(name)
        is_used = None if feature is None or isinstance(cluster, str) else _uses(cluster, feature)
        description = feature.description if feature else f"{name} (unknown to this command)"
        if is_used:
            used.append(description)
        elif is_used is None and name in present:
            # If the use is unknown, it blocks the move only if the cluster's present version has the feature.
            unknown.append(description)
    if used:
        return f"uses {' and '.join(used)}"
    if not unknown or force:
        return ""
    why = f": {cluster}" if isinstance(cluster, str) else ""
    return (
        f"may use {' or '.join(unknown)}{why} (--force moves it anyway); "
        "if it uses such a feature, that version cannot manage it correctly"
    )
