"""A cluster's status as a tree, for people."""

import sys
from datetime import UTC, datetime

from rich.console import Console
from rich.text import Text
from rich.tree import Tree

from starters.client.last_seen import GONE
from starters.client.status_models import (
    BackupStatus,
    ClusterHealth,
    ClusterStatus,
    MasterStatus,
    PoolStatus,
)
from starters.terminal import printable
from starters.view.ages import remembered
from wdrip.models.cluster.progress import describe_wait
from wdrip.models.reconcile.members import Health
from wdrip.planning.backup.schedule import format_duration

_MARKS = {
    ClusterHealth.HEALTHY: ("✓", "green"),
    ClusterHealth.PROGRESSING: ("…", "cyan"),
    ClusterHealth.UNHEALTHY: ("✗", "red"),
}
_UNFOLDED = 10_000
"""Columns of what no terminal shows: nothing is folded there."""
_MEMBERS = {Health.HEALTHY: ("✓", "green"), Health.UNHEALTHY: ("✗", "red"), Health.UNKNOWN: ("?", "yellow")}


def print_tree(status: ClusterStatus, output: str) -> None:
    """Print one cluster's status. output: `table` folds on a narrow terminal, `wide` says more."""
    terminal = sys.stdout.isatty()
    width = None if terminal and output == "table" else _UNFOLDED
    Console(width=width, highlight=False, markup=False, emoji=False).print(
        tree(status, output), soft_wrap=False
    )


def tree(status: ClusterStatus, output: str = "table") -> Tree:
    """The tree: health and why, what is waited for, masters, pools, backups, versions, who keeps it."""
    wide = output == "wide"
    now = datetime.now(UTC)
    mark, style = _MARKS[status.health]
    root = Tree(
        Text.assemble(
            (f"{mark} ", style), (status.name, "bold"), f"  {status.phase}, ", (status.health, style)
        )
    )
    waits = describe_wait(status.waiting_for, of_step=bool(status.operation))
    below = (status.operation, waits)
    for reason in status.reasons:
        if reason not in below:
            root.add(Text(printable(reason), style))
    if status.operation:
        root.add(f"now: {status.operation}")
    if status.waiting_for:
        root.add(printable(_waits(status, waits)))
    if status.offer:
        root.add(Text(f"offer: {status.offer}; consent with: wdrip approve -n {status.name}", "yellow"))
    for warning in status.warnings:
        root.add(Text(printable(f"warning: {warning}"), "yellow"))
    for reminder in status.reminders:
        root.add(Text(printable(f"reminder: {reminder}"), "yellow"))
    _add_masters(root, status, now, wide=wide)
    pools = root.add(f"node pools{_pools_age(status, now)}" if status.pools else "node pools: none is known")
    for pool in status.pools:
        pools.add(_pool(pool))
    backups = root.add("backups")
    backups.add(f"last good: {_backup(status.last_backup, now)}")
    backups.add(f"last restored as a drill: {_backup(status.last_verified_backup, now)}")
    age = (
        f" ({remembered(status.members_seen, now)})" if status.database and status.members_remembered else ""
    )
    root.add(f"etcd's database: {status.database or 'not known'}{age}")
    root.add(f"certificates: {status.certificates or 'not known'}")
    if status.deleted_addons:
        root.add(f"deleted add-ons, not created again: {', '.join(status.deleted_addons)}")
    _add_versions(root.add("versions"), status)
    root.add(f"endpoint: {status.endpoint}")
    root.add(f"kept: {_kept(status)}")
    root.add(f"place: context {status.context}, provider {status.provider}, region {status.region}")
    for note in status.notes if wide else ():
        root.add(printable(f"note: {note}"))
    return root


def _waits(status: ClusterStatus, words: str) -> str:
    if status.waiting_since:
        words += f", since {clock(status.waiting_since)}"
    words += f", until {clock(status.waiting_until)} at most" if status.waiting_until else ""
    return f"{words}; then {status.then}" if status.then else words


def _add_masters(root: Tree, status: ClusterStatus, now: datetime, *, wide: bool) -> None:
    asked = "" if status.desired_masters is None else f" of {status.desired_masters}"
    known, seen = any(each.member for each in status.masters) or status.members_seen is not None, ""
    if not known:
        seen = "; etcd's members are not known"
    elif status.members_remembered:
        seen = f"; etcd's members are {remembered(status.members_seen, now)}"
    elif status.members_seen and (wide or (now - status.members_seen).total_seconds() > 900):
        seen = f"; members as of {format_duration(now - status.members_seen)} ago"
    branch = root.add(f"masters: {sum(each.machine != GONE for each in status.masters)}{asked}{seen}")
    for master in status.masters:
        branch.add(_master(master, known=known, current=not status.members_remembered))


def _master(master: MasterStatus, *, known: bool, current: bool) -> Text:
    mark, style = _MEMBERS[master.health] if known else ("·", "dim")
    words = [f"{master.private_ip}.{master.instance_id}", master.zone_id]
    if master.machine:
        mark, style = _MEMBERS[Health.UNHEALTHY]
        words.append(f"its machine is {master.machine}")
    if known:
        role = "leader" if master.leader else "learner" if master.learner else "voter"
        member = f"{role} {master.member}" if current else f"was {role} {master.member}"
        words.append(member if master.member else "no member known")
        words.append(str(master.health) if current else "health unknown")
    words.append(f"Kubernetes {master.version.lstrip('v')}")
    return Text.assemble((f"{mark} ", style), ", ".join(words))


def _pools_age(status: ClusterStatus, now: datetime) -> str:
    if status.stale:
        return f": {remembered(status.observed_at, now)}"
    if status.api_server_down_since:
        return f": desired sizes are {remembered(status.api_server_down_since, now)}"
    return ""


def _pool(pool: PoolStatus) -> str:
    if not pool.name:
        return f"{pool.machines} machines whose pool is not known"
    there = "an unknown number" if pool.machines is None else str(pool.machines)
    words = f"{pool.name}: {there} of {pool.desired} machines"
    return f"{words}, autoscaling {pool.autoscaling}" if pool.autoscaling else words


def _backup(found: BackupStatus | None, now: datetime) -> str:
    return f"{found.date}, {format_duration(now - found.taken_at)} old" if found else "none"


def _add_versions(branch: Tree, status: ClusterStatus) -> None:
    for title, versions in (("asked", status.asked), ("actual", status.actual)):
        words = "not known"
        if versions is not None:
            kubernetes, etcd = versions.kubernetes.lstrip("v"), versions.etcd.lstrip("v")
            words = f"Kubernetes {kubernetes}, etcd {etcd}, {versions.runtime}"
        branch.add(f"{title}: {words}")


def _kept(status: ClusterStatus) -> str:
    if status.kept is None:
        return "not needed" if status.phase in ("Failed", "Deleted") else "not known"
    return (f"yes, by {status.kept_by}" if status.kept_by else "yes") if status.kept else "no"


def clock(moment: datetime) -> str:
    """A time of a person's own clock, with its date when that is another day."""
    local = moment.astimezone()
    return local.strftime(
        "%H:%M:%S %Z" if local.date() == datetime.now().astimezone().date() else "%Y-%m-%d %H:%M:%S %Z"
    )
