"""Shows the status of one cluster as a tree."""

import io
import sys
from datetime import UTC, datetime, timedelta
from typing import TextIO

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
    RotationStatus,
)
from starters.runtime.advice import add_context
from starters.runtime.terminal import escape_controls
from starters.view.backups import describe_recording
from starters.view.progress import step_mark
from starters.view.rotation import describe_dependents, describe_phase
from starters.view.status_table import describe_age
from wdrip.models.base.times import describe_duration
from wdrip.models.cluster.progress import ChangeProgress, describe_wait
from wdrip.models.reconcile.members import Health
from wdrip.models.sandbox.drill import FullDrillResult, FullDrills
from wdrip.models.sandbox.machine import Purpose, SandboxMachine

_MARKS = {
    ClusterHealth.HEALTHY: ("✓", "green"),
    ClusterHealth.PROGRESSING: ("…", "cyan"),
    ClusterHealth.UNHEALTHY: ("✗", "red"),
}
_UNLIMITED_WIDTH = 10_000
"""A width at which no line wraps."""
_MEMBERS = {Health.HEALTHY: ("✓", "green"), Health.UNHEALTHY: ("✗", "red"), Health.UNKNOWN: ("?", "yellow")}

_PURPOSES = {
    Purpose.OBJECTS: "reading a backup's objects",
    Purpose.DRILL: "a full drill",
    Purpose.REHEARSAL: "a rehearsal",
}
_SHARED_GROUP = (
    "is in the cluster's security group; grant the policy that `wdrip doctor --policy` prints, and check the "
    "quota of security groups"
)


def print_tree(status: ClusterStatus, output: str) -> None:
    """Print one cluster's status. `table` wraps on a narrow terminal; `wide` shows more."""
    terminal = sys.stdout.isatty()
    width = None if terminal and output == "table" else _UNLIMITED_WIDTH
    _print(tree(status, output), width, sys.stdout)


def format_tree(status: ClusterStatus) -> str:
    """Return the whole status as plain text, for a file."""
    text = io.StringIO()
    _print(tree(status, "wide"), _UNLIMITED_WIDTH, text)
    return text.getvalue()


def _print(root: Tree, width: int | None, stream: TextIO) -> None:
    Console(file=stream, width=width, highlight=False, markup=False, emoji=False).print(root, soft_wrap=False)


def _escape_labels(branch: Tree) -> Tree:
    """Escape control characters in all labels, which may contain text from users, machines and webhooks."""
    label = branch.label
    if isinstance(label, str):
        branch.label = escape_controls(add_context(label))
    elif isinstance(label, Text):
        label.plain = escape_controls(add_context(label.plain))
    for child in branch.children:
        _escape_labels(child)
    return branch


def tree(status: ClusterStatus, output: str = "table") -> Tree:
    """Build the tree: health and reasons, current wait, masters, pools, backups, versions and management."""
    wide = output == "wide"
    now = datetime.now(UTC)
    mark, style = _MARKS[status.health]
    headline = Text.assemble(
        (f"{mark} ", style), (status.name, "bold"), f"  {status.phase}, ", (status.health, style)
    )
    root = Tree(headline)
    if status.pause:
        headline.append(", paused", "yellow")
        pause = f"{status.pause.describe()}; end it with: wdrip resume {status.name}"
        root.add(Text(pause, "yellow"))
    _add_activity(root, status, style)
    for warning in status.warnings:
        root.add(Text(f"warning: {warning}", "yellow"))
    for reminder in status.reminders:
        root.add(Text(f"reminder: {reminder}", "yellow"))
    if status.lacks:
        command = f"wdrip apply {status.name} --safe-defaults"
        root.add(Text(f"lacks: {', '.join(status.lacks.values())}; to add that, run `{command}`", "yellow"))
    for limit in status.limits:
        root.add(f"note: {limit}")
    _add_masters(root, status, now, wide=wide)
    _add_pools(root, status, now)
    _add_backups(root, status, now)
    is_size_stale = status.database and status.members_remembered
    age = f" ({describe_age(status.members_seen, now)})" if is_size_stale else ""
    root.add(f"etcd's database: {status.database or 'not known'}{age}")
    root.add(f"certificates: {status.certificates or 'not known'}")
    _add_rotation(root, status.rotation, now, wide=wide)
    if status.maintenance:
        root.add(f"maintenance window: {status.maintenance}")
    if status.deleted_addons:
        root.add(f"deleted add-ons, not created again: {', '.join(status.deleted_addons)}")
    _add_versions(root.add("versions"), status)
    root.add(f"endpoint: {status.endpoint}")
    root.add(f"managed: {_describe_management(status)}")
    root.add(f"context: {status.context}, provider {status.provider}, region {status.region}")
    for note in status.notes if wide else ():
        if note not in status.limits:
            root.add(f"note: {note}")
    return _escape_labels(root)


def _add_activity(root: Tree, status: ClusterStatus, style: str) -> None:
    """Add the reasons for the health, then what runs or waits. No message is shown twice."""
    wait_message = describe_wait(status.waiting_for, of_step=bool(status.operation))
    shown_below = (status.operation, wait_message, status.change.description if status.change else "")
    for reason in status.reasons:
        if reason not in shown_below:
            root.add(Text(reason, style))
    _add_change(root, status.change)
    if status.operation:
        root.add(f"now: {status.operation}")
    if status.waiting_for:
        root.add(_describe_wait(status, wait_message))
    if status.offer:
        root.add(Text(f"offer: {status.offer}; approve with: wdrip approve -n {status.name}", "yellow"))


def _add_change(root: Tree, change: ChangeProgress | None) -> None:
    if change is None:
        return
    branch = root.add(Text(f"change: {change.description}", "" if change.is_active else "yellow"))
    for stage in change.stages:
        mark, style = step_mark(stage.status)
        branch.add(Text.assemble((f"{mark} ", style), stage.title))


def _add_rotation(root: Tree, rotation: RotationStatus | None, now: datetime, *, wide: bool) -> None:
    if rotation is None:
        return
    headline = describe_phase(rotation.phase, rotation.since, rotation.message)
    branch = root.add(Text(headline, "yellow" if rotation.message else ""))
    for line in describe_dependents(rotation.dependents, wide=wide):
        branch.add(line)
    if rotation.objects_read:
        branch.add(f"Secrets and pods were {describe_age(rotation.objects_read, now)}")


def _describe_wait(status: ClusterStatus, text: str) -> str:
    """Append to `text` the wait's start, its deadline, and what happens at the deadline."""
    if status.waiting_since:
        text += f", since {_format_time(status.waiting_since)}"
    text += f", until {_format_time(status.waiting_until)} at most" if status.waiting_until else ""
    return f"{text}; then {status.then}" if status.then else text


def _add_masters(root: Tree, status: ClusterStatus, now: datetime, *, wide: bool) -> None:
    desired = "" if status.desired_masters is None else f" of {status.desired_masters}"
    if any(master.outdated for master in status.masters):
        desired += f", {sum(not master.outdated for master in status.masters)} up to date"
    members_known = any(master.member for master in status.masters) or status.members_seen is not None
    members_note = ""
    if not members_known:
        members_note = "; etcd's members are not known"
    elif status.members_remembered:
        members_note = f"; etcd's members were {describe_age(status.members_seen, now)}"
    elif status.members_seen and (wide or now - status.members_seen > timedelta(minutes=15)):
        members_note = f"; members as of {describe_duration(now - status.members_seen)} ago"
    count = sum(master.machine != GONE for master in status.masters)
    branch = root.add(f"masters: {count}{desired}{members_note}")
    for master in status.masters:
        branch.add(_describe_master(master, known=members_known, current=not status.members_remembered))


def _describe_master(master: MasterStatus, *, known: bool, current: bool) -> Text:
    """Describe a master. `known`: etcd's member list is available. `current`: that list is not stale."""
    mark, style = _MEMBERS[master.health] if known else ("·", "dim")
    parts = [f"{master.private_ip}.{master.instance_id}", master.zone_id]
    if master.machine:
        mark, style = _MEMBERS[Health.UNHEALTHY]
        parts.append(f"its machine is {master.machine}")
    if known:
        role = "leader" if master.leader else "learner" if master.learner else "voter"
        member = f"{role} {master.member}" if current else f"was {role} {master.member}"
        parts.append(member if master.member else "no member known")
        parts.append(str(master.health) if current else "health unknown")
    parts.append(f"Kubernetes {master.version.lstrip('v')}")
    if master.outdated:
        parts.append("outdated")
    return Text.assemble((f"{mark} ", style), ", ".join(parts))


def _add_pools(root: Tree, status: ClusterStatus, now: datetime) -> None:
    pools = root.add(
        f"node pools{_describe_pools_age(status, now)}" if status.pools else "node pools: none known"
    )
    for pool in status.pools:
        pools.add(_describe_pool(pool))


def _describe_pools_age(status: ClusterStatus, now: datetime) -> str:
    """Return a suffix for the node pools' heading that says how old their data is; empty if current."""
    if status.stale:
        return f": {describe_age(status.observed_at, now)}"
    if status.api_server_down_since:
        return f": desired sizes were {describe_age(status.api_server_down_since, now)}"
    return ""


def _describe_pool(pool: PoolStatus) -> str:
    if not pool.name:
        return f"machines whose pool is not known: {pool.machines}"
    size = "unknown" if pool.machines is None else pool.machines
    text = f"{pool.name}: size {size}, {pool.desired} desired"
    if pool.outdated and pool.machines:
        text += f", {pool.machines - pool.outdated} up to date"
    return f"{text}, autoscaling {pool.autoscaling}" if pool.autoscaling else text


def _add_backups(root: Tree, status: ClusterStatus, now: datetime) -> None:
    backups = root.add("backups")
    backups.add(f"last good: {_describe_backup(status.last_backup, now)}")
    backups.add(f"last restored as a drill: {_describe_backup(status.last_verified_backup, now)}")
    if status.continuous_backup is not None:
        for line in describe_recording(status.continuous_backup):
            backups.add(line)
    add_sandboxes(backups, status, now)


def _describe_backup(backup: BackupStatus | None, now: datetime) -> str:
    return f"{backup.date}, {describe_duration(now - backup.taken_at)} old" if backup else "none"


def _add_versions(branch: Tree, status: ClusterStatus) -> None:
    for title, versions in (("requested", status.asked), ("actual", status.actual)):
        text = "not known"
        if versions is not None:
            kubernetes, etcd = versions.kubernetes.lstrip("v"), versions.etcd.lstrip("v")
            text = f"Kubernetes {kubernetes}, etcd {etcd}, {versions.runtime}"
        branch.add(f"{title}: {text}")


def _describe_management(status: ClusterStatus) -> str:
    """Say whether wdrip manages the cluster (`status.kept`), and with which Temporal workers."""
    if status.kept is None:
        return "not needed" if status.phase in ("Failed", "Deleted") else "not known"
    if not status.kept:
        return "no"
    return f"yes, by {status.kept_by}" if status.kept_by else "yes"


def _format_time(moment: datetime) -> str:
    """Format a local time, with its date unless it is today."""
    local = moment.astimezone()
    is_today = local.date() == datetime.now().astimezone().date()
    return local.strftime("%H:%M:%S %Z" if is_today else "%Y-%m-%d %H:%M:%S %Z")


def add_sandboxes(branch: Tree, status: ClusterStatus, now: datetime) -> None:
    """Add the latest full drill, and the running sandbox machines, to the tree of `wdrip status`."""
    branch.add(Text(escape_controls(f"last full drill: {_describe_full_drills(status.full_drill, now)}")))
    for machine in status.sandboxes:
        branch.add(Text(_describe_sandbox(machine, now), "yellow"))
        if machine.shares_security_group:
            branch.add(Text(f"warning: {machine.instance_id} {_SHARED_GROUP}", "yellow"))


def _describe_sandbox(machine: SandboxMachine, now: datetime) -> str:
    purpose = _PURPOSES.get(machine.purpose, machine.purpose)
    return (
        f"sandbox for {purpose}: {machine.instance_id or 'launching'} "
        f"({machine.instance_type}), billed for {describe_duration(now - machine.since)}, "
        f"released in {describe_duration(machine.release_at - now)} at the latest"
    )


def _describe_full_drills(drills: FullDrills | None, now: datetime) -> str:
    """Describe the latest full drill's result, and why a later attempt did not complete."""
    result = drills.result if drills else None
    text = (
        f"{describe_verdict(result)} ({describe_duration(now - result.finished_at)} ago)"
        if result
        else "none"
    )
    return (
        f"{text}; the latest attempt had no verdict: {drills.problem}" if drills and drills.problem else text
    )


def describe_verdict(result: FullDrillResult) -> str:
    if not result.ok:
        return f"failed with backup {result.date}: {result.reason}"
    read, seconds = result.read, result.restore_seconds or 0
    took = f"{seconds:.0f} s" if seconds < 600 else describe_duration(timedelta(seconds=seconds))
    text = (
        f"passed with backup {result.date}: restored in {took}, objects read: {read.objects}, "
        f"Secrets among them: {read.secrets}"
    )
    return (
        f"{text}; kinds that need their conversion webhook: {read.unconverted}" if read.unconverted else text
    )
