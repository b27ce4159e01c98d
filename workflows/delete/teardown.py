"""Undoing a cluster: by a failed create, step by step in reverse, or by a delete, whole."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from temporalio import workflow
from temporalio.exceptions import FailureError

with workflow.unsafe.imports_passed_through():
    from activities.backup.backups import Backups
    from activities.backup.schedules import BackupSchedules
    from activities.delete.bucket import BucketObjects
    from activities.delete.resources import CloudResources
    from wdrip.models.cluster.record import ClusterRecord
from workflows.common.failures import reason
from workflows.common.progress import ProgressTracker, StepInfo
from workflows.common.run_activity import run_activity
from workflows.create import steps as plans


@dataclass(frozen=True)
class Undo:
    """One thing that a create makes, and how it is removed; safe to run when it does not exist."""

    plan: StepInfo
    method: Callable[[Any, ClusterRecord], Any]


ENTRY = Undo(plans.DELETE_ENTRY, BucketObjects.remove_record)
SECRETS = Undo(plans.DELETE_SECRETS, BucketObjects.remove_secrets)
STACK = Undo(plans.DELETE_STACK, CloudResources.delete_stack)
MACHINES = Undo(plans.DELETE_MACHINES, CloudResources.delete_machines)
SCHEDULE = Undo(plans.DELETE_SCHEDULE, BackupSchedules.unschedule_backups)
BACKUPS = Undo(plans.DELETE_BACKUPS, Backups.remove_backups)
CONFIRM = Undo(plans.CONFIRM_GONE, CloudResources.confirm_gone)

EVERYTHING = (ENTRY, CONFIRM, SECRETS, STACK, MACHINES, SCHEDULE)
"""In the order in which a create makes it; backups stay unless requested otherwise. The check that nothing
remains comes just before the entry is removed, because a person finds what remains through the entry."""


async def tear_down(tracker: ProgressTracker, record: ClusterRecord, made: Sequence[Undo]) -> list[str]:
    """Remove what was created, last first, and continue past failures; returns what went wrong, in words.

    The index entry stays when anything before it failed, so that the delete can be repeated.
    """
    problems: list[str] = []
    tracker.add([undo.plan for undo in reversed(made)])
    for undo in reversed(made):
        if problems and undo is ENTRY:
            continue
        try:
            async with tracker.step(undo.plan):
                await run_activity(undo.method, record, summary=undo.plan.title, deadline=undo.plan.deadline)
        except FailureError as error:
            problems.append(f"{undo.plan.title}: {reason(error)}")
    return problems
