"""Reads a cluster's backups from the bucket, and warns of what is wrong with them."""

from collections.abc import Mapping
from contextlib import suppress
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from starters.client.session import find_record, load_config, no_such_cluster, open_bucket
from starters.runtime.logging import log, log_verbose
from wdrip import names
from wdrip.errors import InvalidInput, WdripError
from wdrip.models.backup.index import BackupEntry, BackupIndex, Verification, VerificationKind
from wdrip.models.backup.timeline import Recording
from wdrip.models.base.stored import NotUnderstoodError
from wdrip.models.base.times import describe_duration
from wdrip.models.cluster.record import ClusterRecord, Phase
from wdrip.planning.backup.health import evaluate_backup_health
from wdrip.store.public_access import find_public_access

if TYPE_CHECKING:
    from wdrip.clients.oss import Bucket


def read_backups(bucket: "Bucket", cluster: str) -> BackupIndex:
    """Return the cluster's backups, newest first, even if the cluster was deleted.

    A backup whose object is missing or has the wrong size is marked bad. Logs warnings for bad or unreadable
    backups, a damaged index and overdue backups. Raises InvalidInput if there is no such cluster.
    """
    from wdrip.store.backups import BackupStore

    log_verbose(f"oss get object from [oss://{bucket.name}/{names.backup_index_key(cluster)}]")
    store = BackupStore(bucket, cluster)
    index, damage = store.inspect_index()
    record = None
    try:
        record = find_record(bucket, cluster)
    except NotUnderstoodError as error:
        # The backups can be listed without the cluster's entry.
        log(f"warning: {error}")
    if damage and record and record.phase is Phase.RUNNING:
        log(f"warning: {damage}; `wdrip backup verify -n {cluster}` rebuilds it")
    elif damage:
        # A drill needs a running cluster.
        log(f"warning: {damage}; wdrip reads the backups' own entries instead")
    # Read each of these entries only to get the reason why it is not understood.
    for date in index.not_understood:
        try:
            store.entry(date)
        except NotUnderstoodError as error:
            log(f"warning: {error}; backup {date} is left unchanged")
    if index.entries or index.not_understood:
        sizes = store.sizes()
        entries = (_check_size(entry, sizes.get(entry.path)) for entry in index.entries)
        checked = index.with_entries(entries, index.not_understood)
        _warn_of_problems(checked, record)
        return checked
    if record is None:
        raise no_such_cluster(cluster)
    log(f"cluster {cluster} has no backups yet; take one with `wdrip backup -n {cluster}`")
    return index


def read_recording(
    bucket: "Bucket", index: BackupIndex, record: ClusterRecord | None = None
) -> Recording | None:
    """Return the state of the continuous backup of the cluster that took the newest backup, if it has one.

    record: the index entry of the current cluster with that name. It is read from the bucket if omitted.
    """
    if not index.entries or not index.of_cluster(index.entries[0].cluster_uid).is_continuous:
        return None
    from wdrip.planning.backup.continuous import assess_recording
    from wdrip.store.timeline import TimelineStore

    name, uid = index.entries[0].name, index.entries[0].cluster_uid
    # The record only supplies the policy. The recoverable ranges are known without it.
    with suppress(NotUnderstoodError):
        record = record or find_record(bucket, name)
    policy = record.config.backup if record and record.uid == uid and record.phase is Phase.RUNNING else None
    return assess_recording(TimelineStore(bucket, name, uid, index).load(), policy, datetime.now(UTC))


def report_recording(bucket: "Bucket", index: BackupIndex) -> Recording | None:
    """Return the state of the continuous backup, and log its problem. If it is unreadable, only warn."""
    try:
        recording = read_recording(bucket, index)
    except WdripError as error:
        log(f"warning: the deltas cannot be listed: {error}")
        return None
    if recording and recording.reason:
        log(f"warning: {recording.reason}: {recording.message}")
    return recording


def with_recoverable_times(error: InvalidInput, cluster: str) -> InvalidInput:
    """Return this error about --at with the newest recoverable time ranges added, if they can be read."""
    from wdrip.store.backups import BackupStore
    from wdrip.store.timeline import TimelineStore

    with suppress(WdripError):
        bucket = open_bucket(load_config().provider())
        index = BackupStore(bucket, cluster).index()
        uid = index.entries[0].cluster_uid if index.entries else ""
        if ranges := TimelineStore(bucket, cluster, uid, index).load().ranges:
            times = " and ".join(map(str, ranges[-3:]))
            return InvalidInput(error.field, error.problem, f"{error.remedy}; you can recover {times}")
    return error


def read_backup_details(
    bucket: "Bucket", index: BackupIndex, cluster: str, date: str
) -> Mapping[str, object]:
    """Return all details of one backup, with the log of its latest drill (empty without one).

    Raises InvalidInput if there is no backup of that date that this version can read.
    """
    entry = index.find_entry(date)
    if entry is None:
        require_backup(bucket, cluster, date)  # Raises if the backup does not exist at all.
        problem = f"backup {date} is not understood by this version"
        raise InvalidInput("--backup", problem, "use the version of wdrip that took it")
    drill = bucket.get(names.backup_drill_log_key(cluster, date)) or b""
    return {**entry.model_dump(mode="json", by_alias=True), "drillLog": drill.decode(errors="replace")}


def require_backup(bucket: "Bucket", cluster: str, date: str) -> None:
    from wdrip.store.backups import BackupStore

    index = BackupStore(bucket, cluster).index()
    if index.find_entry(date) is None and date not in index.not_understood:
        latest = ", ".join(entry.date for entry in index.entries[:3]) or "none"
        raise InvalidInput(
            "--backup",
            f"cluster `{cluster}` has no backup of `{date}`",
            f"choose one of `wdrip get -r backup {cluster}`; the latest: {latest}",
        )


def _check_size(entry: BackupEntry, size: int | None) -> BackupEntry:
    """Return the entry, marked bad if its object is missing or has the wrong size and has no copy."""
    mismatch = entry.describe_mismatch(size)
    if not mismatch:
        return entry
    if entry.is_copied:
        log(f"warning: backup {entry.date}: {mismatch}; its second copy is used")
        return entry
    return entry.with_verdict(
        Verification(
            verified_at=datetime.now(UTC), kind=VerificationKind.STRUCTURE, ok=False, reason=mismatch
        )
    )


def warn_of_bucket_settings(bucket: "Bucket") -> None:
    """Warn if a backup bucket is public or has versioning enabled."""
    with suppress(WdripError):
        # Only the bucket's owner can read its settings; other users can still list backups.
        settings = bucket.settings()
        if problem := find_public_access(bucket, bucket.provider.region):
            log(f"warning: {problem}")
        if settings.versioning:
            log(
                f"warning: bucket {bucket.name} has versioning, so deleted and overwritten objects are still "
                "billed; add a lifecycle rule for the prefix `wdrip/` that deletes previous versions, e.g. "
                "after 7 days"
            )


def _warn_of_problems(index: BackupIndex, record: ClusterRecord | None) -> None:
    """Name each bad backup, and warn when a running cluster's backups do not meet its policy."""
    for entry in index.entries:
        if entry.rejection:
            log(f"warning: backup {entry.date} is bad: {entry.rejection}")
    if record is None or record.phase is not Phase.RUNNING:
        return
    name, now = record.name, datetime.now(UTC)
    earlier = [entry.date for entry in index.entries if entry.cluster_uid != record.uid]
    if earlier:
        log(
            f"backups up to {earlier[0]} belong to an earlier cluster named {name}; to replace the current "
            f"cluster with its newest state, use command:  [ wdrip recover -n {name} -f {name} ]"
        )
    health = evaluate_backup_health(index.of_cluster(record.uid), record.config.backup, now, record.created)
    if not health.ok:
        age = f", {describe_duration(now - health.last_good)} old" if health.last_good else ""
        log(f"warning: {health.reason}: {health.message}{age}")
