"""How the stages of a recovery become activities: they get a cluster's key and read its record themselves."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol, TypeVar

from temporalio import activity

from activities.store.records import read_record
from activities.support.clients import Clients
from activities.tasks import NodeTask, RecoverTask
from wdrip.models.backup.index import BackupEntry
from wdrip.models.cluster.record import ClusterRecord, MachineRecord
from wdrip.models.recovery.plan import RecoveryPlan


@dataclass(frozen=True)
class StageCall:
    """One stage to be carried out or undone. Most fields are those of `RecoverTask`."""

    record: ClusterRecord
    """Of the cluster whose infrastructure is used, with the recovered cluster's settings; once the identity
    is staged, also with its network."""
    plan: RecoveryPlan
    attempt_id: str
    machine: MachineRecord | None

    @property
    def backup(self) -> BackupEntry:
        """What is restored."""
        return self.plan.backup

    @property
    def node(self) -> NodeTask:
        """The new first master. Raises ValueError before there is one."""
        if self.machine is None:
            raise ValueError("no master has been built yet")
        return NodeTask(record=self.record, machine=self.machine)


def read_stage(clients: Clients, task: RecoverTask) -> StageCall:
    """The task with the cluster's record. Raises as `read_record` does."""
    record = task.plan.recovered(read_record(clients, task.cluster)).with_network(task.network)
    return StageCall(record, task.plan, task.attempt_id, task.machine)


class _Owner(Protocol):
    @property
    def _clients(self) -> Clients: ...


Owner = TypeVar("Owner", bound=_Owner)
Result = TypeVar("Result")


def stage_activity(
    method: Callable[[Owner, StageCall], Result],
) -> Callable[[Owner, RecoverTask], Result]:
    """Make a method an activity of its name, which takes a `RecoverTask`."""

    def carried_out(self: Owner, task: RecoverTask) -> Result:
        return method(self, read_stage(self._clients, task))

    carried_out.__doc__ = method.__doc__
    # Temporal converts by these; an annotated `self` would count as an argument.
    carried_out.__annotations__ = {"task": RecoverTask, "return": method.__annotations__["return"]}
    return activity.defn(name=method.__name__, no_thread_cancel_exception=True)(carried_out)
