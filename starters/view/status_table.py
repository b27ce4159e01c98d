"""The status of several clusters as a table, for people."""

from datetime import UTC, datetime

from starters.client.cluster_status import Overview
from starters.client.last_seen import GONE
from starters.client.status_models import ClusterStatus
from starters.view.ages import remembered
from starters.view.tables import table
from wdrip.planning.backup.schedule import format_duration


def status_table(found: Overview, output: str) -> str:
    """One line for each cluster."""
    now = datetime.now(UTC)
    head = ("NAME", "CONTEXT", "PHASE", "HEALTH", "MASTERS", "WORKERS", "BACKUP", "WHY")
    rows = []
    for each in found.statuses:
        desired = "" if each.desired_masters is None else f"/{each.desired_masters}"
        masters = sum(master.machine != GONE for master in each.masters)
        workers = sum(pool.machines or 0 for pool in each.pools)
        asked = sum(pool.desired or 0 for pool in each.pools)
        age = format_duration(now - each.last_backup.taken_at) if each.last_backup else "none"
        why = [*each.reasons, *each.warnings]
        rows.append(
            (
                each.name,
                each.context,
                str(each.phase),
                str(each.health),
                f"{masters}{desired}{'?' if each.stale or each.members_remembered else ''}",
                f"{workers}/{asked}{'?' if each.stale else ''}",
                age,
                "; ".join([*(why if output == "wide" else why[:1]), *_age(each, now)]),
            )
        )
    rows += [
        (name, context, "not-understood", "-", "-", "-", "-", why)
        for (name, context), why in found.not_understood.items()
    ]
    return table(head, rows, output, below="WHY")


def _age(status: ClusterStatus, now: datetime) -> list[str]:
    """What a question mark in the row stands for."""
    if status.stale:
        return [f"?: {remembered(status.observed_at, now)}"]
    if status.members_remembered:
        return [f"?: etcd's members are {remembered(status.members_seen, now)}"]
    return []
