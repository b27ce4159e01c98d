"""Shows the status of several clusters as a table, without the slow import of `rich` that a tree needs."""

from datetime import UTC, datetime

from starters.client.cluster_status import Overview
from starters.client.last_seen import GONE
from starters.client.status_models import ClusterStatus
from starters.runtime.advice import add_context
from starters.view.tables import table
from wdrip.models.base.times import describe_duration


def describe_age(seen: datetime | None, now: datetime) -> str:
    return (
        f"last observed {describe_duration(now - seen)} ago" if seen else "last observed at an unknown time"
    )


def add_own_context(message: str, status: ClusterStatus, current: str) -> str:
    """Make the commands in a message about a cluster act on its context, if that is not the `current` one."""
    return add_context(message, "" if status.context == current else status.context)


def status_table(overview: Overview, output: str, current: str = "") -> str:
    """Return a table with a row for each cluster. A `?` marks a count that may be stale."""
    now = datetime.now(UTC)
    head = ("NAME", "CONTEXT", "PHASE", "HEALTH", "MASTERS", "WORKERS", "BACKUP", "WHY")
    rows = []
    for status in overview.statuses:
        desired = "" if status.desired_masters is None else f"/{status.desired_masters}"
        masters = sum(master.machine != GONE for master in status.masters)
        workers = sum(pool.machines or 0 for pool in status.pools)
        desired_workers = sum(pool.desired or 0 for pool in status.pools)
        age = describe_duration(now - status.last_backup.taken_at) if status.last_backup else "none"
        texts = (*status.reasons, *status.warnings, status.rotation.message if status.rotation else "")
        why = [add_own_context(text, status, current) for text in texts if text]
        pause = [status.pause.describe()] if status.pause else []
        rows.append(
            (
                status.name,
                status.context,
                str(status.phase),
                str(status.health),
                f"{masters}{desired}{'?' if status.stale or status.members_remembered else ''}",
                f"{workers}/{desired_workers}{'?' if status.stale else ''}",
                age,
                "; ".join(
                    [*pause, *(why if output == "wide" else why[:1]), *_describe_staleness(status, now)]
                ),
            )
        )
    rows += [
        (name, context, "not-understood", "-", "-", "-", "-", why)
        for (name, context), why in overview.not_understood.items()
    ]
    return table(head, rows, output, below="WHY")


def _describe_staleness(status: ClusterStatus, now: datetime) -> list[str]:
    """Explain the question mark in a row."""
    if status.stale:
        return [f"?: {describe_age(status.observed_at, now)}"]
    if status.members_remembered:
        return [f"?: etcd's members were {describe_age(status.members_seen, now)}"]
    return []
