"""Removes a cluster's resources in the reverse order of their creation, for a delete or a failed create."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from temporalio import workflow
from temporalio.exceptions import FailureError

with workflow.unsafe.imports_passed_through():
    from activities.backup.backups import Backups
    from activities.backup.schedules import BackupSchedules
    from activities.delete.teardown import BucketObjects, CloudResources
    from wdrip.models.cluster.record import ClusterRecord
from workflows.common.failures import describe_failure
from workflows.common.progress import ProgressTracker, StepInfo


@dataclass(frozen=True)
class Removal:
    """Removes one thing that a create makes. It is safe to run if that thing does not exist."""

    activity: Callable[[Any, ClusterRecord], Any]
    step: StepInfo


def _step(name: str, title: str, waiting_for: str = "the bucket to answer", minutes: int = 5) -> StepInfo:
    on_timeout = (
        "the remaining resources are reported and the index entry is kept, so that the delete can be repeated"
    )
    return StepInfo(name, title, waiting_for, timedelta(minutes=minutes), on_timeout)


LAST_BACKUP = StepInfo(
    "last-backup",
    "Take a last backup",
    "a snapshot of etcd in the bucket",
    timedelta(minutes=5),
    "the cluster is deleted, and its earlier backups stay",
)
MARK_DELETING = _step("mark-deleting", "Mark the cluster as being deleted")

ENTRY = Removal(BucketObjects.remove_record, _step("delete-entry", "Remove the index entry"))
SECRETS = Removal(BucketObjects.remove_secrets, _step("delete-secrets", "Delete the cluster's secrets"))
STACK = Removal(
    CloudResources.delete_stack,
    _step("delete-stack", "Delete network and load balancer", "the ROS stack to be gone", 30),
)
MACHINES = Removal(
    CloudResources.delete_machines,
    _step("delete-machines", "Delete the machines", "every machine of the cluster to be gone", 20),
)
SCHEDULE = Removal(
    BackupSchedules.unschedule_backups,
    _step("delete-schedule", "End the scheduled backups", "Temporal to delete the schedule"),
)
BACKUPS = Removal(
    Backups.remove_backups,
    _step("delete-backups", "Delete the backups", "the bucket to delete every object", 20),
)
CONFIRM = Removal(
    CloudResources.confirm_gone,
    _step("confirm", "Check that nothing billed remains", "the cloud's lists of machines and stacks"),
)

EVERYTHING = (ENTRY, CONFIRM, SECRETS, STACK, MACHINES, SCHEDULE)
"""All removals except that of the backups, in the order of creation. The check for leftovers runs just before
the index entry is removed, because users find leftovers through that entry."""


async def tear_down(
    tracker: ProgressTracker, record: ClusterRecord, removals: Sequence[Removal]
) -> list[str]:
    """Run the removals in reverse order, continue after failures, and return their messages.

    After any failure the index entry is retained, so that the delete can be repeated.
    """
    problems: list[str] = []
    tracker.add_steps([removal.step for removal in reversed(removals)])
    for removal in reversed(removals):
        if problems and removal is ENTRY:
            continue
        try:
            await tracker.run(removal.step, removal.activity, record)
        except FailureError as error:
            problems.append(f"{removal.step.title}: {describe_failure(error)}")
    return problems
