"""Decides which package a recovered cluster runs, if its version or configuration was ever changed."""

from collections.abc import Collection, Sequence

from wdrip.models.backup.index import BackupEntry
from wdrip.models.base.version import minor
from wdrip.models.change.change import (
    FINISH_CONTROL_PLANE,
    REWRITE_SECRETS,
    UPDATE_ADDONS,
    ChangeStage,
    StageKind,
)
from wdrip.models.change.template import Template, Transition
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import MachineState
from wdrip.models.recovery.plan import Difference, RecoveredSettings
from wdrip.planning.backup.versions import Minors, are_workers_old, template_of
from wdrip.planning.recovery.plan import RecoveryTarget
from wdrip.planning.recovery.settings import merge_settings

_WRITE_CONFIG = ChangeStage(kind=StageKind.WRITE_CONFIG, title="Configure kubeadm and the kubelets")
_FINISH = (FINISH_CONTROL_PLANE, UPDATE_ADDONS)


def without_rollout(record: ClusterRecord) -> ClusterRecord:
    """Return the record as it was before an unfinished rollout, whose new machines may have caused the
    outage. If the rollout is itself a rollback, return the record unchanged."""
    rollback, change = record.way_back, record.change
    previous = change.previous if change else None
    if previous and rollback:
        worker_package = record.worker_software or record.software
        package_changes = (previous.software, record.software), (previous.worker_software, worker_package)
        upgraded = rollback.new.software
        # In a rollback, the masters or the worker nodes move away from the last upgrade's package.
        is_rolling_back = any(before == upgraded and after != upgraded for before, after in package_changes)
        if is_rolling_back:
            return record
    return record.with_template(previous)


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

    The masters roll back to the old package only if all worker nodes have it: no kubelet may be newer than
    the API server. Otherwise the new package starts on the old data, as in an upgrade.
    """
    base, rollback = without_rollout(record), record.way_back
    if rollback is None or base.software is None:
        return base
    backup_minors = Minors.of_backup(backup)
    old, new = Minors.of_package(rollback.old.software), Minors.of_package(rollback.new.software)
    if old == new or backup_minors not in (old, new):
        return base
    release = (
        rollback.old if backup_minors == old and are_workers_old(record, rollback, machines) else rollback.new
    )
    if release.software == base.software:
        return base
    worker_package = base.worker_software or base.software
    return base.with_template(
        template_of(base, rollback, release).model_copy(update={"worker_software": worker_package})
    )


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

    record, chosen, at_backup: the current record, the one with the recovery's package, and the backup's.
    has_key: the backup has a key for encrypting Secrets at rest.
    packages: the names of the add-on packages in the bucket.
    """
    source = _choose_settings_source(chosen, at_backup)
    settings = merge_settings(
        chosen, source, encrypted=was_encrypting(at_backup, has_key=has_key), packages=packages
    )
    encrypts = settings.kubernetes.encrypt_secrets
    # An unfinished change may have encrypted some Secrets, so the API server must be able to read them.
    template = _plan_template(record, chosen, source, reads_encrypted=has_key and not encrypts)
    settings = settings.model_copy(update={"template": template})
    written = _find_written_template(settings.applied_to(record), at_backup)
    stages = _list_pending_stages(chosen, at_backup, encrypted=encrypts)
    if written is not None or FINISH_CONTROL_PLANE in stages:
        stages = (_WRITE_CONFIG, *stages)
    return settings.model_copy(update={"follow_up": stages, "written": written})


def was_encrypting(at_backup: ClusterRecord, *, has_key: bool) -> bool:
    """True if the backup's cluster encrypted its Secrets. has_key: the backup has a key for that.

    After a change, the key alone is no proof: a change adds it first, and may stop before it is used.
    """
    was_changed = at_backup.change is not None or at_backup.transition is not None
    return has_key and (at_backup.config.kubernetes.encrypt_secrets or not was_changed)


def list_version_differences(
    record: ClusterRecord, chosen: ClusterRecord, backup: BackupEntry
) -> tuple[Difference, ...]:
    """List the versions in which the backup and the cluster differ, and which of the two applies."""
    now, after = record.actual or record.asked, chosen.actual or chosen.asked
    rows = (
        ("kubernetes.version", backup.kubernetes_version, now.kubernetes, after.kubernetes),
        ("etcd.version", backup.etcd_version, now.etcd, after.etcd),
    )
    stripped = ((name, *(version.removeprefix("v") for version in versions)) for name, *versions in rows)
    return tuple(
        Difference(setting=name, at_backup=at_backup, now=present, from_backup=recovered != present)
        for name, at_backup, present, recovered in stripped
        if at_backup != present
    )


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

    It is `chosen`'s template, and also accepts the token issuers of `source`, the backup's record.
    """
    issuers = source.transition.accepted_issuers if source.transition else []
    transition = Transition(reads_encrypted=reads_encrypted, accepted_issuers=issuers)
    template = chosen.template.model_copy(update={"transition": transition})
    # A running change may alter the record before the recovery begins, so then always return the template.
    is_changing = record.change is not None and record.change.is_active
    return template if is_changing or template != record.template else None


def _find_written_template(recovered: ClusterRecord, at_backup: ClusterRecord) -> Template | None:
    """Return the recovered template, but with the kubelet settings that the backup's ConfigMap may have.

    A change writes the ConfigMap kubelet-config before it replaces any master, so the settings of any stage
    that had begun may be in it. The newest that differ from `recovered` are used; None if none differ.
    """
    change = at_backup.change
    begun = [stage.template for stage in change.stages[: change.index + 1]] if change else []
    templates = [*reversed(begun), change.previous if change else None, at_backup.template]
    configs = (template.config for template in templates if template and template.config)
    for kubelet in (written.kubernetes.kubelet for written in configs):
        if kubelet != recovered.config.kubernetes.kubelet:
            kubernetes = recovered.config.kubernetes.model_copy(update={"kubelet": kubelet})
            config = recovered.config.model_copy(update={"kubernetes": kubernetes})
            return recovered.template.model_copy(update={"config": config})
    return None


def _list_pending_stages(
    chosen: ClusterRecord, at_backup: ClusterRecord, *, encrypted: bool
) -> tuple[ChangeStage, ...]:
    """Return the cluster-wide stages of a change that had not run yet when the backup was taken."""
    pending = at_backup.change.remaining if at_backup.change else []
    last_upgrade = at_backup.way_back
    predates_upgrade = minor(at_backup.kubernetes_version) < minor(chosen.kubernetes_version)
    # The masters had been upgraded, but the worker nodes and the add-ons had not.
    is_mid_upgrade = (
        last_upgrade is not None
        and at_backup.software == last_upgrade.new.software
        and at_backup.worker_software is not None
        and any(stage.kind is StageKind.UPDATE_ADDONS for stage in pending)
    )
    predates_encryption = chosen.change is not None and not at_backup.config.kubernetes.encrypt_secrets
    has_plain_secrets = predates_encryption or any(stage.kind is REWRITE_SECRETS.kind for stage in pending)
    stages = _FINISH if predates_upgrade or is_mid_upgrade else ()
    return (*stages, REWRITE_SECRETS) if encrypted and has_plain_secrets else stages
