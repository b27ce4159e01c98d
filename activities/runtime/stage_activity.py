"""Turns the stages of a recovery into activities that receive a cluster's key and read its record."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import TypeVar

from temporalio import activity

from activities.store.records import read_record
from activities.support.clients import ActivityGroup, Clients
from activities.tasks import NodeTask, RecoverTask
from wdrip.models.backup.index import BackupEntry
from wdrip.models.cluster.record import ClusterRecord, MachineRecord
from wdrip.models.recovery.last_changes import LastChanges
from wdrip.models.recovery.plan import RecoveryPlan


@dataclass(frozen=True)
class StageCall:
    """The input of a stage or of its rollback. Most fields are those of `RecoverTask`."""

    record: ClusterRecord
    """The target's record with the recovered settings, and with the recovered network once that is known."""
    plan: RecoveryPlan
    attempt_id: str
    machine: MachineRecord | None
    last_changes: LastChanges | None = None
    memory_version: int = 0

    @property
    def backup(self) -> BackupEntry:
        """The backup that is restored."""
        return self.plan.backup

    @property
    def node(self) -> NodeTask:
        """The new first master. Raises ValueError before there is one."""
        if self.machine is None:
            raise ValueError("no master has been built yet")
        return NodeTask(record=self.record, machine=self.machine)


def read_stage(clients: Clients, task: RecoverTask) -> StageCall:
    """Add the cluster's record to the task. Raises as `read_record` does."""
    record = task.plan.apply_settings(read_record(clients, task.cluster)).with_network(task.network)
    return StageCall(record, task.plan, task.attempt_id, task.machine, task.last_changes, task.memory_version)


Owner = TypeVar("Owner", bound=ActivityGroup)
Result = TypeVar("Result")


def stage_activity(method: Callable[[Owner, StageCall], Result]) -> Callable[[Owner, RecoverTask], Result]:
    """Register a method as an activity whose input is a `RecoverTask`."""

    def run(self: Owner, task: RecoverTask) -> Result:
        return method(self, read_stage(self._clients, task))

    # Temporal converts payloads by these annotations; an annotated `self` would count as an argument.
    run.__annotations__ = {"task": RecoverTask, "return": method.__annotations__["return"]}
    return activity.defn(name=method.__name__, no_thread_cancel_exception=True)(run)
