"""Tables and messages about a cluster's backups."""

from collections.abc import Sequence
from datetime import timedelta

from starters.client.session import NOT_UNDERSTOOD
from starters.view.tables import table
from wdrip import names
from wdrip.models.backup.index import BackupEntry, Quality
from wdrip.models.backup.timeline import Recording
from wdrip.models.base.times import describe_duration
from wdrip.models.config.backup_policy import BackupPolicy
from wdrip.planning.backup.timeline import format_time

_VERIFIED_CELLS = {
    Quality.BAD: "bad",
    Quality.UNVERIFIED: "no",
    Quality.SOUND: "structure",
    Quality.VERIFIED: "restored",
}


def policy_table(policy: BackupPolicy, output: str) -> str:
    """Return the policy as a table, with the keys of the configuration file."""
    content = policy.model_dump(mode="json", by_alias=True, exclude_none=True)
    rows = [(key, str(value)) for key, value in content.items() if not isinstance(value, dict)]
    rows += [
        (f"{key}.{name}", str(nested))
        for key, value in content.items()
        if isinstance(value, dict)
        for name, nested in value.items()
    ]
    return table(("KEY", "VALUE"), rows, output)


def describe_drill(entry: BackupEntry) -> str:
    """Describe what a successful drill found."""
    facts = [f"revision {entry.revision}"]
    if entry.live_keys is not None:
        facts.append(f"{entry.live_keys} keys")
    if entry.marker:
        facts.append("the marker key that wdrip wrote just before the backup")
    return f"backup {entry.date} restores: it has {', '.join(facts)}"


def describe_recording(recording: Recording, limit: int = 5) -> list[str]:
    """Return lines with the newest recoverable ranges, and the age of the newest delta."""
    ranges, lag = recording.ranges, recording.lag_seconds
    lines = [f"older recoverable ranges: {len(ranges) - limit}, see `-o yaml`"] if len(ranges) > limit else []
    for period in ranges[-limit:]:
        note = "" if period.history == ranges[-1].history else " (an earlier history)"
        lines.append(f"recoverable: {format_time(period.start)} to {format_time(period.end)}{note}")
    age = "none" if lag is None else f"{describe_duration(timedelta(seconds=lag))} old"
    return [*lines, f"newest delta: {age}"]


def backup_table(
    entries: Sequence[BackupEntry],
    cluster: str = "",
    not_understood: Sequence[str] = (),
    output: str = "table",
) -> str:
    """Return the table of backups, newest first. `wide` adds the time, member, versions and more.

    `not_understood` are the dates of backups of `cluster` that this version cannot read.
    """
    rows = [
        (
            entry.name,
            entry.prefix,
            entry.date,
            entry.path,
            format_bytes(entry.size),
            str(entry.revision),
            _VERIFIED_CELLS[entry.quality],
            entry.taken_at.strftime("%Y-%m-%dT%H:%M:%SZ"),
            entry.member,
            entry.kubernetes_version,
            "yes" if entry.encrypted else "no",
            entry.etcd_version,
            str(entry.purpose),
        )
        for entry in entries
    ]
    for date in not_understood:
        known = (cluster, names.BACKUP_PREFIX, date, names.backup_key(cluster, date))
        rows.append((*known, "-", "-", NOT_UNDERSTOOD, "-", "-", "-", "-", "-", "-"))
    head = ("NAME", "PREFIX", "DATE", "PATH", "SIZE", "REVISION", "VERIFIED")
    wide_head = (*head, "TAKEN", "MEMBER", "KUBERNETES", "ENCRYPTED", "ETCD", "PURPOSE")
    rows.sort(key=lambda row: row[2], reverse=True)
    columns = wide_head if output == "wide" else head
    return table(columns, [row[: len(columns)] for row in rows], output, below="PATH")


def format_bytes(size: int) -> str:
    """Return e.g. `812B` or `2.4MiB`, without a space, which would split the column."""
    amount, units = float(size), ["B", "KiB", "MiB", "GiB"]
    while amount >= 1024 and len(units) > 1:
        amount, units = amount / 1024, units[1:]
    return f"{amount:.1f}{units[0]}" if units[0] != "B" else f"{size}B"
