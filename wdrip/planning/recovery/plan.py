"""Plans a recovery: which backup it restores, what is lost, and which stages run.

The backup is chosen from its index entry. It is test-restored later, on the new machine and before any old
machine is changed. If that fails, the plan's fallbacks are tried.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from pydantic import ValidationError

from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.backup.index import BackupEntry, BackupIndex, Quality
from wdrip.models.backup.last_recovery import RestoredState
from wdrip.models.backup.timeline import PointInTime
from wdrip.models.base.times import describe_duration
from wdrip.models.base.version import minor
from wdrip.models.cluster.record import ClusterKey, ClusterRecord, Phase
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.network import Network
from wdrip.models.recovery.plan import (
    RecoverRequest,
    RecoveryPlan,
    SizesChoice,
    Stage,
    format_recover_command,
)
from wdrip.models.recovery.stages import list_stages
from wdrip.planning.backup.versions import Minors, can_read

MAX_LISTED_BACKUPS = 5
"""How many other backups a plan lists. Small, because the plan is part of every stage's input."""

_MAX_LOST_REVISIONS = 500_000_000
"""A larger difference is not a number of changes: a recovery in between has skipped a billion revisions."""

_UNVERIFIED = "it has not been verified yet"
_NOT_UNDERSTOOD = (
    "this version of wdrip does not understand its entry, or cannot verify it; `wdrip get -r backup` says why"
)

PODS_STOP = "the recovery also stops every pod newer than the backup, such as those on replaced worker nodes"
"""The warning for a recovery that rolls back an upgrade."""


@dataclass(frozen=True)
class RecoveryTarget:
    """The cluster whose infrastructure is used."""

    name: str
    kubernetes_version: str
    """The version in the package that its machines run, e.g. `v1.20.2`."""
    etcd_version: str
    """The etcd version in the same package."""
    masters: int
    """How many masters it has after the recovery."""
    was_changed: bool = False
    """True if its version may have changed. Its own backups may then be of the previous minor version."""
    upgrade: Collection[Minors] = ()
    """The versions before and after its last upgrade. Its own backups of both can be restored."""


@dataclass(frozen=True)
class RecoverySource:
    """The cluster whose objects and identity are restored."""

    name: str
    uid: str
    """Empty if its record is gone; then only the name identifies its backups."""
    key_id: str
    """Fingerprint of the key that decrypts its secrets; empty if unknown."""
    earlier: bool = False
    """True if another cluster now has its name."""
    usable_key_ids: frozenset[str] = frozenset()
    """Other acceptable fingerprints: an entry may name the key from before a rotation."""


def resolve_source(
    request: RecoverRequest, target: ClusterKey, index: BackupIndex, uid: str, key_id: str
) -> RecoverySource:
    """Return the cluster whose backup is restored: the one that `--from` names, or else the target.

    A name can be reused, so `--from` may select an earlier, deleted cluster of that name. The result then has
    `earlier` set. Raises InvalidInput if `--from` selects the target itself.

    uid: the uid of the cluster that now has the source's name; empty if unknown.
    """
    if not request.source:
        return RecoverySource(target.name, uid, key_id)
    has_target_name = request.source == target.name
    backup = _find_identifying_backup(request, target, index, uid)
    if has_target_name and (backup.cluster_uid == target.uid if backup else request.date is None):
        cause = (
            f"backup {backup.date} is its own" if backup else "no earlier cluster of that name has backups"
        )
        raise InvalidInput(
            "--from",
            f"is {target.name} itself, and {cause}",
            f"leave it out to recover {target.name} in place",
        )
    if backup is None:
        return RecoverySource(request.source, uid, key_id, earlier=has_target_name)
    is_name_reused = has_target_name or (bool(uid) and backup.cluster_uid != uid)
    return RecoverySource(request.source, backup.cluster_uid, key_id, earlier=is_name_reused)


def _find_identifying_backup(
    request: RecoverRequest, target: ClusterKey, index: BackupIndex, uid: str
) -> BackupEntry | None:
    """Return a backup of the cluster that `--from` means, among all that have had this name.

    That is the cluster that had the name at the requested time, or else the last one other than the target.
    """
    if request.date:
        return index.find_entry(request.date)
    others = [entry for entry in index.entries if entry.cluster_uid != target.uid]  # Newest first.
    if request.at:
        before = (entry for entry in others if entry.taken_at <= request.at)
        return next(before, others[-1] if others else None)
    if uid and uid != target.uid:
        # A cluster has the name now. It is meant even if only its predecessors have backups.
        others = [entry for entry in others if entry.cluster_uid == uid]
    return next(iter(others), None)


def plan_recovery(
    source: RecoverySource,
    target: RecoveryTarget,
    index: BackupIndex,
    sizes: Mapping[str, int],
    now: datetime,
    *,
    date: str | None = None,
    last_revision: int | None = None,
    sizes_choice: SizesChoice = SizesChoice.NOW,
    only_while_lost: bool = False,
) -> RecoveryPlan:
    """Choose the backup and plan the recovery.

    sizes: the size in bytes of each object in the source's backup folder, by key.
    date: the backup that the user chose; by default the newest good backup.
    last_revision: the highest etcd revision last observed in the target.
    only_while_lost: True if a lost quorum is the only reason for the recovery.
    Raises InvalidInput if the chosen backup is unusable, and PermanentError if all backups are. Both errors
    say why, and name a usable backup if there is one.
    """
    namesakes = _describe_namesakes(source, index) if source.earlier and not date else ()
    if source.earlier:
        # Never fall back to a backup of the cluster that has the name now.
        index = index.of_cluster(source.uid)
    rejections = {entry.date: describe_unusable(entry, source, target, sizes) for entry in index.entries}
    usable = [entry for entry in index.entries if not rejections[entry.date] and entry.good]
    chosen = _require_usable(date, source, index, rejections, usable) if date else next(iter(usable), None)
    if chosen is None:
        raise _no_backup_error(source, target, index, rejections)
    in_place = source.name == target.name and not source.earlier
    all_dates = sorted([*rejections, *index.not_understood], reverse=True)
    skipped_newer = [other for other in all_dates if other > chosen.date]
    if date:
        # The user has skipped the usable newer backups on purpose, so they need no explanation.
        usable_dates = {entry.date for entry in usable}
        skipped_newer = [other for other in skipped_newer if other not in usable_dates]
    return RecoveryPlan(
        target=target.name,
        source=source.name,
        earlier=source.earlier,
        backup=chosen,
        fallbacks=tuple(entry.date for entry in usable if entry.date < chosen.date)[:MAX_LISTED_BACKUPS],
        refused=(*_describe_unused(skipped_newer, rejections), *namesakes),
        loss=describe_loss(chosen, now, last_revision if in_place else None),
        wanted_masters=target.masters,
        only_while_lost=only_while_lost,
        steps=list_stages(in_place=in_place, sizes=sizes_choice, only_while_lost=only_while_lost),
    )


def describe_unusable(
    entry: BackupEntry, source: RecoverySource, target: RecoveryTarget, sizes: Mapping[str, int]
) -> str:
    """Return why the backup cannot be used; empty if it can."""
    mismatch = entry.describe_mismatch(sizes.get(entry.path))
    version_problem = _describe_unreadable_version(entry, source, target)
    problems = (
        (entry.name != source.name, f"it belongs to cluster {entry.name}"),
        (
            bool(source.uid) and entry.cluster_uid != source.uid,
            f"it belongs to an earlier cluster that was also named {entry.name}",
        ),
        (bool(mismatch), mismatch),
        (entry.quality is Quality.BAD, f"it is bad: {entry.rejection}"),
        (
            bool(source.key_id and entry.key_id)
            and entry.key_id not in {source.key_id, *source.usable_key_ids},
            "its secrets were encrypted with a key other than the configured one",
        ),
        (bool(version_problem), version_problem),
    )
    return next((message for applies, message in problems if applies), "")


def _describe_unreadable_version(entry: BackupEntry, source: RecoverySource, target: RecoveryTarget) -> str:
    """Return why the target's versions cannot read the backup; empty if they can."""
    runs = f"and {target.name}'s machines run {target.kubernetes_version}"
    # Another minor version is accepted only for the own backups of a target that may have been upgraded.
    is_own_backup = source.name == target.name and not source.earlier
    allows_other_minor = is_own_backup and target.was_changed
    # The recovery can install the package from before or after the last upgrade, whichever fits the backup.
    has_matching_package = allows_other_minor and Minors.of_backup(entry) in target.upgrade
    same_minor = minor(entry.kubernetes_version) == minor(target.kubernetes_version)
    upgradable = allows_other_minor and can_read(target.kubernetes_version, entry.kubernetes_version)
    if has_matching_package:
        return ""
    if not (same_minor or upgradable):
        return f"it is from Kubernetes {entry.kubernetes_version}, {runs}"
    if not can_read(target.etcd_version, entry.etcd_version):
        return f"it is from etcd {entry.etcd_version}, which etcd {target.etcd_version} does not read"
    return ""


def has_unreadable_deltas(
    base: BackupEntry, source: RecoverySource, target: RecoveryTarget, index: BackupIndex
) -> bool:
    """True if the deltas after the snapshot span an upgrade to versions that the target cannot read."""
    later = (entry for entry in index.entries if entry.history == base.history and entry.date > base.date)
    return any(_describe_unreadable_version(entry, source, target) for entry in later)


def require_usable_base(
    point: PointInTime,
    source: RecoverySource,
    target: RecoveryTarget,
    index: BackupIndex,
    sizes: Mapping[str, int],
) -> None:
    """Raise InvalidInput if the target cannot restore the snapshot on which the point is based."""
    base = index.find_entry(point.date)
    if base and (problem := describe_unusable(base, source, target, sizes)):
        raise InvalidInput(
            "--at",
            f"that time needs backup {base.date}, but {problem}",
            "choose another time; see `wdrip get -r backup`",
        )


def require_transfer_target(target: str, phase: str, *, free_bytes: int, snapshot_bytes: int) -> None:
    """Raise InvalidInput unless another cluster's backup can be restored onto the target.

    phase: the target's. It is still Recovering when the next backup is offered after a failed recovery, and
        if a recovery's workflow was lost. The cluster's workflow rejects a request while a recovery runs.
    free_bytes: on the disk of a new master, which holds the download, the test restore and the restored data
        at the same time.
    """
    if phase not in (Phase.RUNNING, Phase.RECOVERING):
        raise InvalidInput("--name", f"cluster {target} is {phase}", f"wait until it is {Phase.RUNNING}")
    needed = disk_needed(snapshot_bytes)
    if free_bytes < needed:
        raise InvalidInput(
            "--name",
            f"the masters of {target} have {free_bytes} bytes of free disk, but {needed} are needed",
            "create a cluster with larger disks",
        )


def recovered_network(target: ClusterRecord, source: ClusterRecord) -> Network:
    """Return the backup's network, except for two settings of the machines on which no object depends.

    A mode of kube-proxy to which the same cluster was switched stays, because the worker nodes run it, and
    may be unable to run the old one. So does the target's `blockMetadata`, which protects its own RAM roles.
    """
    network = source.config.network
    mode = target.switched_proxy_mode if target.uid == source.uid else ""
    blocks = target.config.network.block_metadata if network.is_ours else None
    return network.model_copy(update={"mode": mode or network.mode, "block_metadata": blocks})


def with_network_of(target: ClusterRecord, source: ClusterRecord) -> ClusterRecord:
    """Return the target with the source's pod and Service networks, which the restored objects use.

    Raises InvalidInput if those ranges overlap the target's VPC.
    """
    document = target.config.model_dump(mode="json", by_alias=True)
    document["network"] = recovered_network(target, source).model_dump(mode="json", by_alias=True)
    try:
        config = ClusterConfig.model_validate(document)
    except ValidationError as error:
        problem = error.errors()[0]["msg"]
        raise InvalidInput(
            "--from",
            f"the network of {source.name} conflicts with {target.name} ({problem})",
            f"create a cluster whose `iaas.vpccidr` overlaps neither {source.config.network.podcidr} nor "
            f"{source.config.network.svccidr}",
        ) from error
    return target.model_copy(update={"config": config})


def plan_pool_rebinding(
    pool: Mapping[str, Any], source: ClusterRecord, target: ClusterRecord
) -> dict[str, list[str] | None]:
    """Return a merge patch that adapts the `infra` of a restored NodePool's spec (`pool`) to the target.

    It removes zones that the target lacks, and an image from another region. For a removed field (None), the
    target's configuration applies.
    """
    infra = pool.get("infra") or {}
    changes: dict[str, list[str] | None] = {}
    zones = infra.get("zones") or []
    available = [zone for zone in zones if zone in target.config.iaas.all_zones]
    if zones and available != zones:
        changes["zones"] = available or None
    if "imageId" in infra and source.region != target.region:
        changes["imageId"] = None
    return changes


def disk_needed(snapshot_bytes: int) -> int:
    """Return the bytes needed to verify and restore a snapshot: three copies, and two etcd logs of 64 MB."""
    return 3 * snapshot_bytes + 2 * 64 * 1024 * 1024


def with_deltas(
    plan: RecoveryPlan, point: PointInTime | None, now: datetime, last_revision: int | None
) -> RecoveryPlan:
    """Return the plan extended to replay deltas up to `point`, with an updated description of the loss."""
    if point is None:
        return plan
    plan = plan.with_doubt(point.warning)
    # There is nothing to add if no delta is replayed, and the user asked for no particular time.
    if point.revision == plan.backup.revision and plan.at is None:
        return plan
    loss = describe_loss(point, now, last_revision if plan.in_place else None)
    return plan.with_point(point).model_copy(update={"loss": loss})


def as_repeated(plan: RecoveryPlan, *, is_backed_up: bool) -> RecoveryPlan:
    """Return the plan for restoring the state of the last recovery again, with the reason for it.

    is_backed_up: True if the offer has already tried to back up the target, whose etcd may be down.
    """
    reason = "no good backup has followed the last recovery, so the state that it restored is used again"
    steps = tuple(stage for stage in plan.steps if stage is not Stage.BACK_UP_TARGET or not is_backed_up)
    return plan.model_copy(update={"refused": (reason, *plan.refused), "steps": steps})


def find_seen_revision(observed: int | None, own: BackupIndex, restored: RestoredState | None) -> int:
    """Return the highest revision that a cluster's etcd is known to have had.

    Each recovery skips revisions, so the backup that is restored may be far below it.
    own: the cluster's backups. restored: its last recovery.
    """
    raised = restored.raised_revision if restored else 0
    return max(observed or 0, raised, *(entry.revision for entry in own.entries))


def changes_version(plan: RecoveryPlan) -> bool:
    """True if the recovery switches Kubernetes or etcd to the backup's version, as a rollback does."""
    restored = {difference.setting for difference in plan.differences if difference.from_backup}
    return bool(restored & {"kubernetes.version", "etcd.version"})


def describe_loss(backup: BackupEntry | PointInTime, now: datetime, last_revision: int | None) -> str:
    """Describe for the user which changes are lost if the backup or point in time is restored."""
    behind = ""
    count = last_revision - backup.revision if last_revision else 0
    if 0 < count < _MAX_LOST_REVISIONS:
        # The count is a lower bound, because etcd may have been observed minutes ago.
        revisions = "1 revision" if count == 1 else f"{count} revisions"
        behind = f" (at least {revisions} up to {last_revision}, the last one seen)"
    if isinstance(backup, PointInTime):
        time, age = f"{backup.time:%Y-%m-%d %H:%M:%S}", describe_duration(now - backup.time)
    else:
        time, age = f"{backup.taken_at:%Y-%m-%d %H:%M}", describe_duration(now - backup.taken_at)
    return f"every change after {time} UTC, {age} ago, that is after revision {backup.revision}{behind}"


def _require_usable(
    date: str,
    source: RecoverySource,
    index: BackupIndex,
    rejections: dict[str, str],
    usable: Sequence[BackupEntry],
) -> BackupEntry:
    """Return the backup with that date. It may be unverified, because a recovery verifies it first.

    rejections: why each backup cannot be used, by date; empty for one that can.
    Raises InvalidInput if the backup is missing or rejected.
    """
    entry = index.find_entry(date)
    if entry is None:
        problem = _NOT_UNDERSTOOD if date in index.not_understood else f"{source.name} has no such backup"
        raise InvalidInput("--backup", f"{date}: {problem}", _suggest_other_backup(date, usable))
    problem = rejections[date]
    if not problem:
        return entry
    is_of_earlier_cluster = source.uid and entry.cluster_uid != source.uid
    if is_of_earlier_cluster:
        raise InvalidInput("--backup", f"{date}: {problem}", f"to restore that backup, add -f {source.name}")
    raise InvalidInput("--backup", f"{date}: {problem}", _suggest_other_backup(date, usable))


def _suggest_other_backup(date: str, usable: Sequence[BackupEntry]) -> str:
    """Suggest the last usable backup before `date`, or else the newest. `usable` is sorted newest first."""
    if not usable:
        return "the cluster has no good backup; see `wdrip get -r backup`"
    suggested = next((entry for entry in usable if entry.date < date), usable[0])
    return (
        f"the next good backup is {suggested.date} ({suggested.quality} verified): --backup {suggested.date}"
    )


def _describe_namesakes(source: RecoverySource, index: BackupIndex) -> tuple[str, ...]:
    """Say how to select a still earlier cluster of the source's name; nothing if none has backups."""
    first = min((entry.date for entry in index.of_cluster(source.uid).entries), default="")
    older = next((entry.date for entry in index.entries if entry.date < first), None)
    if older is None:
        return ()
    return (f"backups up to {older} are of a still earlier {source.name}; `--at TIME` selects that cluster",)


def _describe_unused(dates: Sequence[str], rejections: Mapping[str, str]) -> tuple[str, ...]:
    lines = [
        f"backup {date} is not used: {_why_unused(date, rejections)}" for date in dates[:MAX_LISTED_BACKUPS]
    ]
    if more := len(dates) - len(lines):
        lines.append(f"other newer backups that are not used: {more}; see `wdrip get -r backup`")
    return tuple(lines)


def _why_unused(date: str, rejections: Mapping[str, str]) -> str:
    """Return why a backup is passed over. rejections: `describe_unusable` of each entry that was parsed."""
    if date not in rejections:
        return _NOT_UNDERSTOOD
    return rejections[date] or _UNVERIFIED


def _no_backup_error(
    source: RecoverySource, target: RecoveryTarget, index: BackupIndex, rejections: dict[str, str]
) -> PermanentError:
    """Return the error for having no usable backup. Raises InvalidInput if `--from` has no backups."""
    if not index.entries and not index.not_understood:
        if source.name != target.name:
            raise InvalidInput(
                "--from",
                f"{source.name} has no backups",
                "list a cluster's backups with `wdrip get backups NAME`",
            )
        return PermanentError(
            f"{source.name} has no backups: there is nothing to recover from. If a master's disk still "
            "exists, its etcd data under /var/lib/etcd may be copied from there"
        )
    dates = sorted([*rejections, *index.not_understood], reverse=True)[:MAX_LISTED_BACKUPS]
    reasons = "; ".join(f"{date}: {_why_unused(date, rejections)}" for date in dates)
    # No backup is usable, so one without a rejection lacks only its verification.
    unverified = next((entry.date for entry in index.entries if not rejections[entry.date]), None)
    remedy = "fix these problems, or recover from a copy of the bucket"
    if unverified:
        # A drill would need a healthy master of the source, which may be down or deleted.
        other = source.name if source.name != target.name or source.earlier else ""
        command = format_recover_command(target.name, other, date=unverified)
        remedy = f"`{command}` verifies that backup on a new master, and then restores it"
    return PermanentError(f"no backup of {source.name} can be used ({reasons}); {remedy}")
