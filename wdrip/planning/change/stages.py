"""Puts the stages of a change in order."""

from collections.abc import Collection, Iterator, Sequence
from itertools import takewhile

from wdrip.models.base.version import minor
from wdrip.models.change.plan import Difference, Effect
from wdrip.models.change_state.change import (
    FINISH_CONTROL_PLANE,
    PUBLISH_CREDENTIALS,
    REWRITE_SECRETS,
    UPDATE_ADDONS,
    ChangePhase,
    ChangeStage,
    StageKind,
)
from wdrip.models.change_state.template import Template, Transition
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.optional_addon import OPTIONAL_ADDONS, SEPARATE_ADDONS, enabled_addons
from wdrip.models.package import PackageEntry
from wdrip.planning.change.differences import VERSIONS, with_differences, with_fields, with_value
from wdrip.planning.change.encryption_and_issuer import plan_phases
from wdrip.planning.change.proxy_mode import list_proxy_stages

_BACK_UP = ChangeStage(kind=StageKind.BACK_UP, title="Take a backup")
_ROLL_POOLS = ChangeStage(kind=StageKind.ROLL_POOLS, title="Replace the outdated worker nodes")


def list_stages(
    record: ClusterRecord,
    desired: ClusterConfig,
    differences: Collection[Difference],
    chain: Sequence[PackageEntry] = (),
    *,
    rehearse: bool = True,
    has_outdated_masters: bool = False,
    upgrades_workers: bool = False,
) -> list[ChangeStage]:
    """Return the stages that lead to `desired`, and those that are pending from a stopped change.

    record: already includes the differences that need no stage. For an upgrade, it must name its package.
    chain: the packages to upgrade the masters to, in order; empty if their version stays.
    upgrades_workers: upgrade the worker nodes to the masters' package, even if `chain` is empty.
    """
    effects = {difference.effect for difference in differences}
    pending = _find_pending_kinds(record)
    # `config` accumulates the differences, so that each stage's template includes those of earlier stages.
    config = record.config
    stages: list[ChangeStage] = []
    for effect, kind, title in (
        (Effect.STACK, StageKind.UPDATE_STACK, "Update the stack"),
        (Effect.IN_PLACE, StageKind.CONFIGURE_MACHINES, "Write the settings on every machine"),
    ):
        if effect in effects:
            config = with_differences(config, desired, differences, effect)
            stages.append(ChangeStage(kind=kind, title=title, template=Template(config=config)))
    config = with_differences(config, desired, differences, Effect.PROXY)
    stages += list_proxy_stages(record, config, upgrades=bool(chain))
    config = with_differences(config, desired, differences, Effect.MASTERS, Effect.MACHINES, Effect.POOLS)
    # Called for an upgrade too, because it rejects settings that cannot change together with a version.
    phases = plan_phases(record, config, upgrades=bool(chain))
    if chain:
        config = with_fields(config, desired, *VERSIONS)
        upgrade = list(_list_upgrade(record, config, chain, rehearse))
        stages = _append_upgrade(stages, _add_pending_stages(upgrade, pending))
    else:
        stages += _reconfigure_masters(config, effects, phases, has_outdated_masters=has_outdated_masters)
        worker_package = record.software if upgrades_workers else None
        replaces_workers = bool(effects & {Effect.MACHINES, Effect.POOLS})
        stages += _list_after_masters(worker_package, pending, replaces_workers=replaces_workers)
    if Effect.ADDONS in effects:
        stages += _switch_addons(record, with_differences(config, desired, differences, Effect.ADDONS))
    if PUBLISH_CREDENTIALS.kind in pending:
        stages.append(PUBLISH_CREDENTIALS)
    # This stage comes last: a Secret that an admission policy protects would block all later stages.
    encrypts = config.kubernetes.encrypt_secrets
    if encrypts and (REWRITE_SECRETS.kind in pending or not record.config.kubernetes.encrypt_secrets):
        stages.append(REWRITE_SECRETS)
    return stages


def list_pending_stages(record: ClusterRecord) -> list[ChangeStage]:
    """Return the pool rollout, the publishing of CAs and the rewrite of Secrets, if they are unfinished.

    They do not depend on a version. A stage with a template, such as a pool upgrade, does not count.
    """
    remaining = record.change.remaining if record.change else []
    remaining_kinds = {stage.kind for stage in remaining if stage.template is None}
    encrypts = record.config.kubernetes.encrypt_secrets
    candidates = [_ROLL_POOLS, REWRITE_SECRETS] if encrypts else [_ROLL_POOLS]
    if record.rotation and not record.rotation.unfinished:
        # A recovery has restored objects with former CAs. An unfinished rotation has its own command.
        candidates.insert(1, PUBLISH_CREDENTIALS)
    return [stage for stage in candidates if stage.kind in remaining_kinds]


def has_pending_worker_upgrade(record: ClusterRecord) -> bool:
    """True if the worker nodes run an older package because an upgrade stopped, not because of a rollback."""
    # `record.worker_software` is set only while the worker nodes' package differs from the masters'.
    if not record.change or not record.worker_software:
        return False
    # An unfinished upgrade still has a stage that would give the worker nodes another package.
    return any(
        stage.template.worker_software != record.worker_software
        for stage in record.change.remaining
        if stage.kind is StageKind.ROLL_POOLS and stage.template
    )


def has_pending_rollout(record: ClusterRecord) -> bool:
    """True if the last change left work on machines or add-ons, which only its stages still record."""
    pending = _find_pending_kinds(record) - {PUBLISH_CREDENTIALS.kind, REWRITE_SECRETS.kind}
    return bool(pending) or has_pending_worker_upgrade(record)


def _find_pending_kinds(record: ClusterRecord) -> set[StageKind]:
    """Return the kinds of stages that the last change left unfinished, and that the next one must run.

    Only stages without a template count. They change no setting, so comparing configurations misses them.
    """
    unfinished = list_pending_stages(record)
    if record.change and record.change.phase is ChangePhase.STOPPED:
        # These two stages complete a replacement of the masters, so they count only if they were next.
        completing_kinds = FINISH_CONTROL_PLANE.kind, UPDATE_ADDONS.kind
        unfinished += takewhile(lambda stage: stage.kind in completing_kinds, record.change.remaining)
    return {stage.kind for stage in unfinished if stage.template is None}


def _add_pending_stages(upgrade: list[ChangeStage], pending: set[StageKind]) -> list[ChangeStage]:
    """Return the stages of an upgrade, with those that an earlier change left pending around them."""
    before = [FINISH_CONTROL_PLANE] if StageKind.FINISH_CONTROL_PLANE in pending else []
    # Carry the pools' rollout over, so that it stays pending if this upgrade stops before it reaches them.
    after = [_ROLL_POOLS] if _ROLL_POOLS.kind in pending else []
    return [*before, *upgrade, *after]


def _append_upgrade(stages: list[ChangeStage], upgrade: list[ChangeStage]) -> list[ChangeStage]:
    """Join the lists, with the first rehearsal at the front, so that nothing changes before it has passed."""
    # The first version's rehearsal is at index 0, or 1 after a pending FinishControlPlane. Rehearsals of
    # later versions stay in place, because they need the data that the earlier upgrades produce.
    rehearsal = next((stage for stage in upgrade[:2] if stage.kind is StageKind.REHEARSE), None)
    if rehearsal is None:
        return [*stages, *upgrade]
    return [rehearsal, *stages, *(stage for stage in upgrade if stage is not rehearsal)]


def _list_upgrade(
    record: ClusterRecord, config: ClusterConfig, chain: Sequence[PackageEntry], rehearse: bool
) -> Iterator[ChangeStage]:
    """Yield the stages that upgrade the cluster to each package of `chain` in turn."""
    if (master_package := record.software) is None:
        raise ValueError("the record names no package")
    worker_package = record.worker_software or master_package
    for number, package in enumerate(chain, start=1):
        is_last = number == len(chain)
        old, new = master_package.versions, package.versions
        # `config` names the final version, so an intermediate upgrade needs a copy with its own.
        step_config = config if is_last else with_value(config, "kubernetes.version", new.kubernetes)
        changes_minor = minor(old.kubernetes) != minor(new.kubernetes)
        rehearses = rehearse and (changes_minor or minor(old.etcd) != minor(new.etcd))
        yield from _upgrade_masters(step_config, worker_package, package, rehearses)
        if changes_minor or is_last:
            yield from (FINISH_CONTROL_PLANE, UPDATE_ADDONS, _upgrade_pools(package))
            worker_package = package
        else:
            # This step only upgrades etcd, so the worker nodes are not replaced yet.
            yield UPDATE_ADDONS
        master_package = package


def _upgrade_masters(
    config: ClusterConfig, workers: PackageEntry, new: PackageEntry, rehearse: bool
) -> Iterator[ChangeStage]:
    """Yield the stages that upgrade the masters to `new`, while the worker nodes stay on `workers`."""
    version = f"Kubernetes {new.versions.kubernetes}"
    software = f"{version} and etcd {new.versions.etcd}"
    if rehearse:
        yield ChangeStage(kind=StageKind.REHEARSE, title=f"Rehearse {software} in a sandbox", package=new)
    yield _BACK_UP
    title = f"Give the worker nodes the add-on images of {version}"
    yield ChangeStage(kind=StageKind.LOAD_IMAGES, title=title, package=new)
    template = Template(config=config, software=new, worker_software=workers)
    yield ChangeStage(
        kind=StageKind.WRITE_CONFIG, title=f"Configure kubeadm for {version}", template=template
    )
    yield ChangeStage(kind=StageKind.ROLL_MASTERS, title=f"Replace the masters with ones that run {software}")


def _upgrade_pools(new: PackageEntry) -> ChangeStage:
    title = f"Replace the worker nodes with ones that run Kubernetes {new.versions.kubernetes}"
    return ChangeStage(kind=StageKind.ROLL_POOLS, title=title, template=Template(worker_software=new))


def _reconfigure_masters(
    config: ClusterConfig,
    effects: set[Effect],
    phases: Sequence[tuple[str, ClusterConfig, Transition | None]],
    *,
    has_outdated_masters: bool,
) -> list[ChangeStage]:
    """Return the stages that write `config` and, if necessary, replace the masters. Their version stays.

    phases: the rollouts that enable encryption or change the token issuer; empty if one rollout is enough.
    """
    if effects & {Effect.MASTERS, Effect.MACHINES} or has_outdated_masters:
        if not phases:
            return [_BACK_UP, *_roll_masters(purpose="", config=config, transition=None)]
        stages = [_BACK_UP]
        for purpose, phase_config, transition in phases:
            stages += _roll_masters(purpose, phase_config, transition)
        return stages
    if Effect.POOLS in effects:
        title, template = "Switch to the new set-ups", Template(config=config)
        return [ChangeStage(kind=StageKind.WRITE_CONFIG, title=title, template=template)]
    return []


def _roll_masters(purpose: str, config: ClusterConfig, transition: Transition | None) -> list[ChangeStage]:
    template = Template(config=config, transition=transition)
    title = f"Replace the masters with ones that {purpose}" if purpose else "Replace the outdated masters"
    return [
        ChangeStage(
            kind=StageKind.WRITE_CONFIG, title="Configure kubeadm and the kubelets", template=template
        ),
        ChangeStage(kind=StageKind.ROLL_MASTERS, title=title),
    ]


def _list_after_masters(
    package: PackageEntry | None, pending: set[StageKind], *, replaces_workers: bool
) -> list[ChangeStage]:
    """Return the stages that follow the masters' rollout. package: the worker nodes' new package, if any."""
    if package:
        return [FINISH_CONTROL_PLANE, UPDATE_ADDONS, _upgrade_pools(package)]
    stages = [stage for stage in (FINISH_CONTROL_PLANE, UPDATE_ADDONS) if stage.kind in pending]
    if replaces_workers or _ROLL_POOLS.kind in pending:
        stages.append(_ROLL_POOLS)
    return stages


def _switch_addons(record: ClusterRecord, config: ClusterConfig) -> list[ChangeStage]:
    """Return the stages that install and remove add-ons. An add-on that stays enabled keeps its version."""
    before, after = enabled_addons(record.config.addons), enabled_addons(config.addons)
    added = [addon for addon in after if addon not in before]
    # The image of network-policy has no package of its own. `UpdateAddons` brings it to machines without it.
    separate = [addon for addon in added if addon in SEPARATE_ADDONS]
    # An add-on's package is named `<add-on>-v<version>`.
    disabled_prefixes = tuple(f"{addon.name}-v" for addon in OPTIONAL_ADDONS if addon not in after)
    still_enabled = [name for name in record.addon_packages if not name.startswith(disabled_prefixes)]
    packages = list(dict.fromkeys(still_enabled + [addon.package for addon in separate]))
    actions = [f"install {addon.name}" for addon in added]
    actions += [f"remove {addon.name}" for addon in before if addon not in after]
    template = Template(config=config, addon_packages=packages)
    update = ChangeStage(
        kind=StageKind.UPDATE_ADDONS, title=" and ".join(actions).capitalize(), template=template
    )
    if not separate:
        return [update]
    title = f"Give every machine the image of {' and '.join(addon.name for addon in separate)}"
    load = ChangeStage(kind=StageKind.LOAD_IMAGES, title=title, template=Template(addon_packages=packages))
    return [load, update]
