"""What a recovery restores, what that loses, and in which order its stages run.

A backup is chosen by what is known of it. Whether it restores is verified afterwards, on the new machine and
before any old machine is touched; if it does not, the plan's fallbacks are tried next.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from pydantic import ValidationError

from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.backup.index import BackupEntry, BackupIndex, Quality
from wdrip.models.base.version import minor
from wdrip.models.cluster.record import ClusterKey, ClusterRecord
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.recovery.plan import RecoverRequest, RecoveryPlan, SizesChoice
from wdrip.models.recovery.stages import list_stages
from wdrip.planning.backup.schedule import format_duration

MAX_LISTED_BACKUPS = 5
"""How many other backups a plan names, the newest: each stage of the recovery gets the plan."""


@dataclass(frozen=True)
class RecoveryTarget:
    """The cluster whose infrastructure is used."""

    name: str
    kubernetes_version: str
    """Of the package that its machines run, e.g. `v1.20.2`."""
    etcd_version: str
    """Of the same package."""
    masters: int
    """How many masters it has after the recovery."""


@dataclass(frozen=True)
class RecoverySource:
    """The cluster whose objects and identity come back."""

    name: str
    uid: str
    """Empty when its record is gone; then only the name in the backups identifies it."""
    key_id: str
    """Fingerprint of the key that can open its sealed secrets; empty when it is not known."""
    earlier: bool = False
    """Another cluster has its name now."""
    usable_key_ids: frozenset[str] = frozenset()
    """Other fingerprints that do not rule a backup out: its entry names the key from before a rotation."""


def resolve_source(
    request: RecoverRequest, target: ClusterKey, index: BackupIndex, uid: str, key_id: str
) -> RecoverySource:
    """The cluster that a request means. uid: of the one that has the source's name now; empty when unknown.

    A backup named together with `-f` is explicit: it may belong to an earlier cluster of the name, which no
    other request restores. Raises InvalidInput when `-f` names the target as it is now.
    """
    if not request.source:
        return RecoverySource(target.name, uid, key_id)
    named = index.dated(request.date) if request.date else None
    itself = request.source == target.name
    if itself and (request.date is None or (named is not None and named.cluster_uid == target.uid)):
        raise InvalidInput(
            "--from",
            f"is {target.name} itself",
            f"leave it out to recover {target.name} in place, or add --backup with a backup of an earlier "
            f"{target.name}",
        )
    if named is None:
        return RecoverySource(request.source, uid, key_id, earlier=itself)
    earlier = itself or (bool(uid) and named.cluster_uid != uid)
    return RecoverySource(request.source, named.cluster_uid, key_id, earlier)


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
    """The plan of a recovery, to be shown and then carried out.

    sizes: bytes of the objects below the source's backup folder, by key. date: the backup that a person
    names; otherwise the newest good one. last_revision: the highest one ever seen of the source.
    only_while_lost: whether a lost quorum is the only reason.

    Raises InvalidInput when the named backup cannot be used, PermanentError when none can; both say why, and
    which one can.
    """
    if source.earlier:
        # Those of the cluster that has the name now are no alternative.
        index = index.of_cluster(source.uid)
    rejections = {each.date: describe_unusable(each, source, target, sizes) for each in index.entries}
    usable = [each for each in index.entries if not rejections[each.date] and each.good]
    chosen = _named(date, source, index, rejections, usable) if date else next(iter(usable), None)
    if chosen is None:
        raise _nothing(source, target, index, rejections)
    in_place = source.name == target.name and not source.earlier
    # A person who names an older backup knows that the newer ones are good.
    known = {each.date for each in usable} if date else ()
    unused = [
        other
        for other in sorted([*rejections, *index.not_understood], reverse=True)
        if other > chosen.date and other not in known
    ]
    return RecoveryPlan(
        target=target.name,
        source=source.name,
        earlier=source.earlier,
        backup=chosen,
        fallbacks=tuple(each.date for each in usable if each.date < chosen.date)[:MAX_LISTED_BACKUPS],
        refused=(
            *(
                f"backup {other} is not used: {rejections.get(other, _NOT_UNDERSTOOD) or _UNSEEN}"
                for other in unused[:MAX_LISTED_BACKUPS]
            ),
            *_more(len(unused) - MAX_LISTED_BACKUPS),
        ),
        loss=describe_loss(chosen, now, last_revision),
        wanted_masters=target.masters,
        only_while_lost=only_while_lost,
        steps=list_stages(in_place=in_place, sizes=sizes_choice, only_while_lost=only_while_lost),
    )


def describe_unusable(
    entry: BackupEntry, source: RecoverySource, target: RecoveryTarget, sizes: Mapping[str, int]
) -> str:
    """Why a backup cannot be used; empty when it can."""
    mismatch = entry.mismatch(sizes.get(entry.path))
    runs = f"and {target.name}'s machines run {target.kubernetes_version}"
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
            "its secrets were sealed with a key other than the configured one",
        ),
        (
            minor(entry.kubernetes_version) != minor(target.kubernetes_version),
            f"it is from Kubernetes {entry.kubernetes_version}, {runs}",
        ),
        (
            not _reads(target.etcd_version, entry.etcd_version),
            f"it is from etcd {entry.etcd_version}, which etcd {target.etcd_version} does not read",
        ),
    )
    return next((words for found, words in problems if found), "")


def require_transfer_target(target: str, phase: str, *, free_bytes: int, snapshot_bytes: int) -> None:
    """Raise InvalidInput when the target of `recover -n target -f source` cannot take over another cluster.

    phase: of the target; empty when there is no such cluster. free_bytes: on the disk of a new master of the
    target, which holds the download, the proof's copy and the restored data at once.
    """
    if phase != "Running":
        state = f"is {phase}" if phase else "does not exist"
        raise InvalidInput("--name", f"cluster {target} {state}", "create it first: wdrip create --config")
    needed = disk_needed(snapshot_bytes)
    if free_bytes < needed:
        raise InvalidInput(
            "--name",
            f"the masters of {target} have {free_bytes} bytes of free disk, but {needed} are needed",
            "create a cluster with larger disks",
        )


def with_network_of(target: ClusterRecord, source: ClusterRecord) -> ClusterRecord:
    """The target with the source's pod and Service networks, whose addresses the restored objects contain.

    Raises InvalidInput when those ranges overlap the target's own.
    """
    document = target.config.model_dump(mode="json", by_alias=True)
    document["network"] = source.config.network.model_dump(mode="json", by_alias=True)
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
    """What must change in a restored NodePool's `infra` on the target: null removes a field.

    pool: its spec, as JSON. Zones that the target does not have are removed, and so is an image of another
    region. The target's own configuration decides fields that are removed.
    """
    infra, changes = pool.get("infra") or {}, dict[str, list[str] | None]()
    zones = infra.get("zones") or []
    kept = [zone for zone in zones if zone in target.config.iaas.all_zones]
    if zones and kept != zones:
        changes["zones"] = kept or None
    if "imageId" in infra and source.region != target.region:
        changes["imageId"] = None
    return changes


def disk_needed(snapshot_bytes: int) -> int:
    """Bytes that verifying and restoring a snapshot needs: three copies, and logs (64 MB each, two etcds)."""
    return 3 * snapshot_bytes + 2 * 64 * 1024 * 1024


def describe_loss(kept: BackupEntry, now: datetime, last_revision: int | None) -> str:
    """What is lost when `kept` is restored, worded so that a person can decide."""
    behind = ""
    if last_revision is not None and last_revision > kept.revision:
        count = last_revision - kept.revision
        behind = f" ({count} revisions up to {last_revision}, the last one seen)"
    age = format_duration(now - kept.taken_at)
    return (
        f"every change after {kept.taken_at:%Y-%m-%d %H:%M} UTC, {age} ago, that is after revision "
        f"{kept.revision}{behind}"
    )


def _named(
    date: str,
    source: RecoverySource,
    index: BackupIndex,
    rejections: dict[str, str],
    usable: Sequence[BackupEntry],
) -> BackupEntry:
    """The backup of that date; an unverified one may be named: it is verified before anything else."""
    entry = index.dated(date)
    missing = _NOT_UNDERSTOOD if date in index.not_understood else f"{source.name} has no such backup"
    problem = rejections[date] if entry is not None else missing
    if entry is not None and not problem:
        return entry
    if entry is not None and source.uid and entry.cluster_uid != source.uid:
        raise InvalidInput("--backup", f"{date}: {problem}", f"to restore that one, add -f {source.name}")
    older = next((each for each in usable if each.date < date), None)
    offered = older or next(iter(usable), None)
    remedy = (
        f"the next good one is {offered.date} ({offered.quality} verified): --backup {offered.date}"
        if offered
        else "no backup of it is good; see `wdrip get -r backup`"
    )
    raise InvalidInput("--backup", f"{date}: {problem}", remedy)


_UNSEEN = "it has not been verified yet"
_NOT_UNDERSTOOD = "this version of wdrip does not understand its entry; use the version that took it"


def _more(count: int) -> tuple[str, ...]:
    return (f"{count} more newer backups are not used: see `wdrip get -r backup`",) if count > 0 else ()


def _nothing(
    source: RecoverySource, target: RecoveryTarget, index: BackupIndex, rejections: dict[str, str]
) -> PermanentError:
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
    reasons = "; ".join(f"{each}: {rejections.get(each, _NOT_UNDERSTOOD) or _UNSEEN}" for each in dates)
    unseen = next((each.date for each in index.entries if not rejections[each.date]), None)
    remedy = (
        f"verify it with `wdrip backup verify -n {source.name}`, or name it: --backup {unseen}"
        if unseen
        else "fix these problems, or recover from a copy of the bucket"
    )
    return PermanentError(f"no backup of {source.name} can be used ({reasons}); {remedy}")


def _reads(etcd: str, written_by: str) -> bool:
    """etcd reads data of its own and its previous minor version, nothing older and nothing newer."""
    (major, own), (other_major, other) = minor(etcd), minor(written_by)
    return major == other_major and own - other in (0, 1)
