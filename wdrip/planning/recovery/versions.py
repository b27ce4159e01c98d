"""Decides which package a recovered cluster runs, if its version or configuration was ever changed."""

from collections.abc import Collection, Sequence

from wdrip.models.backup.index import BackupEntry
from wdrip.models.base.version import minor
from wdrip.models.change_state.change import (
    FINISH_CONTROL_PLANE,
    REWRITE_SECRETS,
    SETTLE_PROXY_MODE,
    UPDATE_ADDONS,
    ChangeStage,
    StageKind,
)
from wdrip.models.change_state.template import Template, Transition
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.observation.cluster import MachineState
from wdrip.models.recovery.plan import Difference, RecoveredSettings
from wdrip.planning.backup.versions import Minors, are_workers_old, template_of
from wdrip.planning.recovery.plan import RecoveryTarget
from wdrip.planning.recovery.settings import merge_settings

_WRITE_CONFIG = ChangeStage(kind=StageKind.WRITE_CONFIG, title="Configure kubeadm and the kubelets")


def without_rollout(record: ClusterRecord) -> ClusterRecord:
    """Return the record as it was before an unfinished rollout, whose new machines may have caused the
    outage. If the rollout is itself a rollback, return the record unchanged."""
    previous = record.change.previous if record.change else None
    if previous and _is_rolling_back(record, previous):
        return record
    return record.with_template(previous)


def _is_rolling_back(record: ClusterRecord, previous: Template) -> bool:
    """True if the rollout moves the masters or the worker nodes away from the last upgrade's package.

    previous: the machine template from before the rollout.
    """
    last_upgrade = record.way_back
    if last_upgrade is None:
        return False
    upgraded_package = last_upgrade.new.software
    worker_package = record.worker_software or record.software
    masters_roll_back = previous.software == upgraded_package and record.software != upgraded_package
    workers_roll_back = previous.worker_software == upgraded_package and worker_package != upgraded_package
    return masters_roll_back or workers_roll_back


def describe_target(record: ClusterRecord, masters: int) -> RecoveryTarget:
    """Return the versions with which the cluster can be recovered."""
    base, rollback = without_rollout(record), record.way_back
    versions = base.actual or base.asked
    upgrade = (
        [Minors.of_package(release.software) for release in (rollback.old, rollback.new)] if rollback else []
    )
    was_changed = record.change is not None
    return RecoveryTarget(record.name, versions.kubernetes, versions.etcd, masters, was_changed, upgrade)


def choose_in_place(
    record: ClusterRecord, backup: BackupEntry, machines: Sequence[MachineState]
) -> ClusterRecord:
    """Return the record with the package and configuration that restore one of the cluster's own backups.

    A backup from before the last upgrade is restored with the old package only if all worker nodes have that
    package: no kubelet may be newer than the API server. Otherwise the new package starts on the old data.
    """
    base, last_upgrade = without_rollout(record), record.way_back
    if last_upgrade is None or base.software is None:
        return base
    backup_minors = Minors.of_backup(backup)
    old_minors = Minors.of_package(last_upgrade.old.software)
    new_minors = Minors.of_package(last_upgrade.new.software)
    if old_minors == new_minors or backup_minors not in (old_minors, new_minors):
        # The backup's minor versions do not single out one of the two packages.
        return base

    rolls_back = backup_minors == old_minors and are_workers_old(record, last_upgrade, machines)
    release = last_upgrade.old if rolls_back else last_upgrade.new
    if release.software == base.software:
        return base
    # Only the masters switch to the release. The worker nodes keep their package.
    worker_package = base.worker_software or base.software
    template = template_of(base, last_upgrade, release)
    return base.with_template(template.model_copy(update={"worker_software": worker_package}))


def choose_for_transfer(record: ClusterRecord) -> ClusterRecord:
    """Return the record for restoring another cluster's backup. All nodes get the masters' package."""
    base = without_rollout(record)
    return base.with_template(Template(worker_software=base.software))


def plan_settings(
    record: ClusterRecord,
    chosen: ClusterRecord,
    at_backup: ClusterRecord,
    *,
    has_key: bool,
    packages: Collection[str],
) -> RecoveredSettings:
    """Return the recovered cluster's settings, and the stages that its data still needs.

    record: the cluster's current record.
    chosen: that record with the package that the recovery installs.
    at_backup: the record as it was when the backup was taken.
    has_key: the backup has a key for encrypting Secrets at rest.
    packages: the names of the add-on packages in the bucket.
    """
    source = _choose_settings_source(chosen, at_backup)
    was_encrypted = was_encrypting(at_backup, has_key=has_key)
    settings = merge_settings(chosen, source, encrypted=was_encrypted, packages=packages)
    encrypts = bool(settings.kubernetes.encrypt_secrets)
    # An unfinished change may have encrypted some Secrets, so the API server must be able to read them.
    template = _plan_template(record, chosen, source, reads_encrypted=has_key and not encrypts)
    settings = settings.model_copy(update={"template": template})

    restored_template = _template_with_restored_kubelet(settings.applied_to(record), at_backup)
    stages = _list_pending_stages(chosen, at_backup)
    if encrypts and (not was_encrypted or _has_pending_stage(at_backup, REWRITE_SECRETS.kind)):
        stages = (*stages, REWRITE_SECRETS)
    # Rewrite the restored ConfigMaps first if their kubelet settings differ, or an upgrade must be finished.
    if restored_template is not None or FINISH_CONTROL_PLANE in stages:
        stages = (_WRITE_CONFIG, *stages)
    if settings.addons.network_policy and not at_backup.config.addons.network_policy:
        # The stage installs the add-ons that the change's origin lacks.
        origin = settings.applied_to(record).with_template(restored_template)
        addons = origin.config.addons.model_copy(update={"network_policy": None})
        config = origin.config.model_copy(update={"addons": addons})
        restored_template = origin.template.model_copy(update={"config": config})
        stages = stages if UPDATE_ADDONS in stages else (*stages, UPDATE_ADDONS)
    return settings.model_copy(update={"follow_up": stages, "written": restored_template})


def was_encrypting(at_backup: ClusterRecord, *, has_key: bool) -> bool:
    """True if the cluster was encrypting its Secrets at rest when the backup was taken.

    has_key: the backup includes a key for encrypting Secrets.
    """
    if not has_key:
        return False
    was_reconfigured = at_backup.change is not None or at_backup.transition is not None
    if not was_reconfigured:
        # A new cluster gets a key only if it is created with encryption turned on.
        return True
    # Turning encryption on later stores the key first, and may stop before any API server encrypts with it.
    # So the key proves nothing here, and the configuration decides.
    return bool(at_backup.config.kubernetes.encrypt_secrets)


def list_version_differences(
    record: ClusterRecord, chosen: ClusterRecord, backup: BackupEntry
) -> tuple[Difference, ...]:
    """List the versions in which the backup and the cluster differ, and which of the two the recovery uses.

    chosen: the cluster's record with the package that the recovery installs.
    """
    current, recovered = record.actual or record.asked, chosen.actual or chosen.asked
    versions_by_setting = {
        "kubernetes.version": (backup.kubernetes_version, current.kubernetes, recovered.kubernetes),
        "etcd.version": (backup.etcd_version, current.etcd, recovered.etcd),
    }
    differences = []
    for setting, versions in versions_by_setting.items():
        at_backup, now, after_recovery = (version.removeprefix("v") for version in versions)
        if at_backup != now:
            differences.append(
                Difference(setting=setting, at_backup=at_backup, now=now, from_backup=after_recovery != now)
            )
    return tuple(differences)


def _choose_settings_source(chosen: ClusterRecord, at_backup: ClusterRecord) -> ClusterRecord:
    """Return the record to take the component arguments from: the backup's, unless it has another minor
    version. A single removed feature gate would stop the API server."""
    if minor(chosen.kubernetes_version) == minor(at_backup.kubernetes_version):
        return at_backup
    config = at_backup.config.model_copy(update={"kubernetes": chosen.config.kubernetes})
    return at_backup.model_copy(update={"config": config, "transition": chosen.transition})


def _plan_template(
    record: ClusterRecord, chosen: ClusterRecord, source: ClusterRecord, *, reads_encrypted: bool
) -> Template | None:
    """Return the template for the recovered cluster's machines; None if the record already has it.

    chosen: the record with the package that the recovery installs. The result is based on its template.
    source: the backup's record. The additional token issuers that it accepts stay accepted.
    reads_encrypted: the API server must read encrypted Secrets, although it does not encrypt new ones.
    """
    issuers = source.transition.accepted_issuers if source.transition else []
    transition = Transition(reads_encrypted=reads_encrypted, accepted_issuers=issuers)
    template = chosen.template.model_copy(update={"transition": transition})
    # A running change may alter the record before the recovery begins, so then always return the template.
    is_changing = record.change is not None and record.change.is_active
    return template if is_changing or template != record.template else None


def _template_with_restored_kubelet(recovered: ClusterRecord, at_backup: ClusterRecord) -> Template | None:
    """Return the recovered cluster's template, but with the kubelet settings of the restored ConfigMap.

    The ConfigMap may hold any of several settings, so assume the newest that differ from the recovered
    cluster's. Return None if none differ.
    """
    for possible_config in _list_possibly_applied_configs(at_backup):
        kubelet = possible_config.kubernetes.kubelet
        if kubelet != recovered.config.kubernetes.kubelet:
            kubernetes = recovered.config.kubernetes.model_copy(update={"kubelet": kubelet})
            config = recovered.config.model_copy(update={"kubernetes": kubernetes})
            return recovered.template.model_copy(update={"config": config})
    return None


def _list_possibly_applied_configs(record: ClusterRecord) -> list[ClusterConfig]:
    """Return the configurations from which the ConfigMap kubelet-config may have been written.

    A change writes the ConfigMap before it replaces any master. So every stage that has begun counts, the
    latest first, and then the configuration from before the rollout and the record's own.
    """
    templates: list[Template | None] = []
    if change := record.change:
        begun_stages = change.stages[: change.index + 1]
        templates.extend(stage.template for stage in reversed(begun_stages))
        templates.append(change.previous)
    templates.append(record.template)
    return [template.config for template in templates if template and template.config]


def _list_pending_stages(chosen: ClusterRecord, at_backup: ClusterRecord) -> tuple[ChangeStage, ...]:
    """Return the stages that must run on the restored data, because the backup was taken before them.

    chosen: the cluster's record with the package that the recovery installs.
    """
    stages: list[ChangeStage] = []
    predates_upgrade = minor(at_backup.kubernetes_version) < minor(chosen.kubernetes_version)
    if predates_upgrade or _is_mid_upgrade(at_backup):
        stages += [FINISH_CONTROL_PLANE, UPDATE_ADDONS]
    if _may_mix_proxy_modes(chosen, at_backup):
        stages.append(SETTLE_PROXY_MODE)
    return tuple(stages)


def _may_mix_proxy_modes(record: ClusterRecord, at_backup: ClusterRecord) -> bool:
    """True if a recovery may leave several modes, or their rules: the backup predates the end of a switch."""
    switched_since = record.uid == at_backup.uid and record.proxy_switch != at_backup.proxy_switch
    return switched_since or record.has_unsettled_proxy or at_backup.has_unsettled_proxy


def _is_mid_upgrade(record: ClusterRecord) -> bool:
    """True if the masters have the last upgrade's package, but the worker nodes and add-ons are behind."""
    last_upgrade = record.way_back
    masters_upgraded = last_upgrade is not None and record.software == last_upgrade.new.software
    workers_behind = record.worker_software is not None
    return masters_upgraded and workers_behind and _has_pending_stage(record, StageKind.UPDATE_ADDONS)


def _has_pending_stage(record: ClusterRecord, kind: StageKind) -> bool:
    return record.change is not None and any(stage.kind is kind for stage in record.change.remaining)
