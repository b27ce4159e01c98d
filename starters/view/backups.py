"""A cluster's backups, for people."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from starters.client.session import NOT_UNDERSTOOD, find_record
from starters.client.temporal import no_such_cluster
from starters.log import log
from starters.view.tables import table
from wdrip import names
from wdrip.errors import InvalidInput, WdripError
from wdrip.models.backup.index import BackupEntry, BackupIndex, Quality, Verification, VerificationKind
from wdrip.models.base.stored import NotUnderstoodError
from wdrip.models.cluster.record import ClusterRecord, Phase
from wdrip.models.config.backup_policy import BackupPolicy
from wdrip.planning.backup.buckets import describe_public_access, describe_versioning_costs
from wdrip.planning.backup.health import evaluate_backup_health
from wdrip.planning.backup.schedule import format_duration

if TYPE_CHECKING:
    from wdrip.clients.oss import Bucket

_WORDS = {
    Quality.BAD: "bad",
    Quality.UNVERIFIED: "no",
    Quality.SOUND: "structure",
    Quality.VERIFIED: "restored",
}


def policy_table(policy: BackupPolicy, output: str) -> str:
    """A policy as a person reads it, by the keys of the configuration file."""
    content = policy.model_dump(mode="json", by_alias=True, exclude_none=True)
    rows = [(key, str(value)) for key, value in content.items() if not isinstance(value, dict)]
    rows += [
        (f"{key}.{name}", str(each))
        for key, value in content.items()
        if isinstance(value, dict)
        for name, each in value.items()
    ]
    return table(("KEY", "VALUE"), rows, output)


def read_backups(bucket: "Bucket", cluster: str) -> BackupIndex:
    """The cluster's backups, newest first; also of a cluster that was deleted and left some.

    One whose object is missing or has another length gets a verdict here. Warns of each bad one, of each that
    is not understood, of a broken index, and when the last good one is too old; says how to restore those of
    an earlier cluster of the name, and how to take the first one.

    Raises InvalidInput when there is no such cluster.
    """
    from wdrip.clients.backup_store import BackupStore

    log(f"oss get object from [oss://{bucket.name}/{names.backup_index_key(cluster)}]")
    store = BackupStore(bucket, cluster)
    index, damage = store.inspect_index()
    if damage:
        log(f"warning: {damage}; `wdrip backup verify -n {cluster}` writes it again")
    record = None
    try:
        record = find_record(bucket, cluster)
    except NotUnderstoodError as error:
        # Its backups are what is asked for.
        log(f"warning: {error}")
    for date in index.not_understood:
        try:
            store.entry(date)
        except NotUnderstoodError as error:
            log(f"warning: {error}; backup {date} is left alone")
    if index.entries or index.not_understood:
        sizes = store.sizes()
        entries = (_seen(entry, sizes.get(entry.path)) for entry in index.entries)
        seen = index.with_entries(entries, index.not_understood)
        _warn(seen, record)
        return seen
    if record is None:
        raise no_such_cluster(cluster)
    log(f"cluster {cluster} has no backups yet; take one with `wdrip backup -n {cluster}`")
    return index


def backup_page(bucket: "Bucket", index: BackupIndex, cluster: str, date: str) -> Mapping[str, object]:
    """All that is known of one backup of the list, with the log of its latest drill; empty without one.

    Raises InvalidInput when the list has no backup of that date that this version can read.
    """
    entry = index.dated(date)
    if entry is None:
        require_backup(bucket, cluster, date)
        problem = f"backup {date} is not understood by this version"
        raise InvalidInput("--backup", problem, "use the version of wdrip that took it")
    drill = bucket.get(names.backup_drill_log_key(cluster, date)) or b""
    return {**entry.model_dump(mode="json", by_alias=True), "drillLog": drill.decode(errors="replace")}


def require_backup(bucket: "Bucket", cluster: str, date: str) -> None:
    """Raise InvalidInput when the cluster has no backup of that date, before anything is begun with it."""
    from wdrip.clients.backup_store import BackupStore

    index = BackupStore(bucket, cluster).index()
    if index.dated(date) is None and date not in index.not_understood:
        latest = ", ".join(each.date for each in index.entries[:3]) or "none"
        raise InvalidInput(
            "--backup",
            f"cluster `{cluster}` has no backup of `{date}`",
            f"choose one of `wdrip get -r backup {cluster}`; the latest: {latest}",
        )


def _seen(entry: BackupEntry, size: int | None) -> BackupEntry:
    mismatch = entry.mismatch(size)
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


def warn_of_settings(bucket: "Bucket") -> None:
    """Warn of a bucket with backups that is public or has versioning."""
    with suppress(WdripError):
        # Only its owner may ask; whoever may read backups can still list them.
        settings = bucket.settings()
        for problem in (
            describe_public_access(bucket.name, settings.acl),
            describe_versioning_costs(bucket.name, settings.versioning),
        ):
            if problem:
                log(f"warning: {problem}")


def _warn(index: BackupIndex, record: ClusterRecord | None) -> None:
    """Name each bad backup, and warn when a running cluster's backups do not meet its policy."""
    for entry in index.entries:
        if entry.rejection:
            log(f"warning: backup {entry.date} is bad: {entry.rejection}")
    if record is None or record.phase is not Phase.RUNNING:
        return
    name, now = record.name, datetime.now(UTC)
    earlier = [entry.date for entry in index.entries if entry.cluster_uid != record.uid]
    if earlier:
        log(f"backups up to {earlier[0]} belong to an earlier cluster named {name}; replace the present one "
            f"by it with command:  [ wdrip recover -n {name} -f {name} --backup DATE ]")  # fmt: skip
    health = evaluate_backup_health(index.of_cluster(record.uid), record.config.backup, now, record.created)
    if not health.ok:
        age = f", {format_duration(now - health.last_good)} old" if health.last_good else ""
        log(f"warning: {health.reason}: {health.message}{age}")


def verdict_line(entry: BackupEntry) -> str:
    """What a successful drill has shown, in words."""
    found = [f"revision {entry.revision}"]
    if entry.live_keys is not None:
        found.append(f"{entry.live_keys} keys")
    if entry.marker:
        found.append("the marker that was written before it was taken")
    return f"backup {entry.date} restores: it has {', '.join(found)}"


def backup_table(
    entries: Sequence[BackupEntry],
    cluster: str = "",
    not_understood: Sequence[str] = (),
    output: str = "table",
) -> str:
    """Columns of the guide, NAME PREFIX DATE PATH, then SIZE, REVISION and VERIFIED; newest first. A wide one
    says when and from whom, too.

    not_understood: dates of backups of `cluster` of which no more is known than that they are there.
    """
    rows = [
        (
            each.name,
            each.prefix,
            each.date,
            each.path,
            in_bytes(each.size),
            str(each.revision),
            _WORDS[each.quality],
            each.taken_at.strftime("%Y-%m-%dT%H:%M:%SZ"),
            each.member,
            each.kubernetes_version,
            "yes" if each.encrypted else "no",
        )
        for each in entries
    ]
    rows += [
        (
            cluster,
            names.BACKUP_PREFIX,
            date,
            names.backup_key(cluster, date),
            "-",
            "-",
            NOT_UNDERSTOOD,
            "-",
            "-",
            "-",
            "-",
        )
        for date in not_understood
    ]
    guide, more = ("NAME", "PREFIX", "DATE", "PATH"), ("SIZE", "REVISION", "VERIFIED")
    head = (*guide, *more, "TAKEN", "MEMBER", "KUBERNETES", "ENCRYPTED")
    rows.sort(key=lambda row: row[2], reverse=True)
    shown = len(head) if output == "wide" else 7
    return table(head[:shown], [row[:shown] for row in rows], output, below="PATH")


def in_bytes(size: int) -> str:
    """E.g. `812B` or `2.4MiB`: without a space, which would split the column."""
    amount, units = float(size), ["B", "KiB", "MiB", "GiB"]
    while amount >= 1024 and len(units) > 1:
        amount, units = amount / 1024, units[1:]
    return f"{amount:.1f}{units[0]}" if units[0] != "B" else f"{size}B"
