"""Sandboxes and full drills, as text."""

from datetime import datetime, timedelta

from rich.text import Text
from rich.tree import Tree

from starters.client.status_models import ClusterStatus
from wdrip.models.base.escaping import escape_controls
from wdrip.models.sandbox.drill import FullDrillResult, FullDrills
from wdrip.models.sandbox.machine import Purpose, SandboxMachine
from wdrip.planning.backup.schedule import format_duration

_PURPOSES = {
    Purpose.OBJECTS: "reading a backup's objects",
    Purpose.DRILL: "a full drill",
    Purpose.REHEARSAL: "a rehearsal",
}
_SHARED_GROUP = (
    "is in the cluster's security group; grant the policy that `wdrip doctor --policy` prints, and check the "
    "quota of security groups"
)


def add_sandboxes(branch: Tree, status: ClusterStatus, now: datetime) -> None:
    """Add the latest full drill, and the machines that are billed, to the tree of `wdrip status`."""
    branch.add(Text(escape_controls(f"last full drill: {_describe_full_drills(status.full_drill, now)}")))
    for machine in status.sandboxes:
        branch.add(Text(_describe_sandbox(machine, now), "yellow"))
        if machine.shares_security_group:
            branch.add(Text(f"warning: {machine.instance_id} {_SHARED_GROUP}", "yellow"))


def _describe_sandbox(machine: SandboxMachine, now: datetime) -> str:
    purpose = _PURPOSES.get(machine.purpose, machine.purpose)
    return (
        f"sandbox for {purpose}: {machine.instance_id or 'launching'} "
        f"({machine.instance_type}), billed for {format_duration(now - machine.since)}, "
        f"released in {format_duration(machine.release_at - now)} at the latest"
    )


def _describe_full_drills(drills: FullDrills | None, now: datetime) -> str:
    """Describe the latest verdict, and why a later drill had none."""
    result = drills.result if drills else None
    text = (
        f"{describe_verdict(result)} ({format_duration(now - result.finished_at)} ago)" if result else "none"
    )
    return (
        f"{text}; the latest attempt had no verdict: {drills.problem}" if drills and drills.problem else text
    )


def describe_verdict(result: FullDrillResult) -> str:
    if not result.ok:
        return f"failed with backup {result.date}: {result.reason}"
    read, seconds = result.read, result.restore_seconds or 0
    took = f"{seconds:.0f} s" if seconds < 600 else format_duration(timedelta(seconds=seconds))
    text = (
        f"passed with backup {result.date}: restored in {took}, objects read: {read.objects}, "
        f"Secrets among them: {read.secrets}"
    )
    return (
        f"{text}; kinds that need their conversion webhook: {read.unconverted}" if read.unconverted else text
    )
