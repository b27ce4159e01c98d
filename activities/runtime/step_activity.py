"""The decorator that turns a step's method into an activity, which reads the cluster's record first."""

from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta
from typing import Protocol, TypeVar

from temporalio import activity

from activities.store.records import read_record
from activities.support.clients import Clients
from activities.tasks import StepResult, StepTask
from wdrip.errors import OutdatedError, StalledError
from wdrip.models.cluster.record import ClusterKey, ClusterRecord
from wdrip.models.reconcile.decision import Act


@dataclass(frozen=True)
class StepCall:
    """The argument of a step's method: its `StepTask`, with the cluster's record."""

    cluster: ClusterKey
    record: ClusterRecord
    act: Act
    attempt_id: str


MAX_DECISION_AGE = timedelta(minutes=2)
"""A destructive step does not start on an observation older than this."""


class _HasClients(Protocol):
    @property
    def _clients(self) -> Clients: ...


Owner = TypeVar("Owner", bound=_HasClients)


def step_activity(
    name: str,
) -> Callable[[Callable[[Owner, StepCall], StepResult]], Callable[[Owner, StepTask], StepResult]]:
    """Register a method as the activity `name`, whose input is a `StepTask`."""

    def decorate(method: Callable[[Owner, StepCall], StepResult]) -> Callable[[Owner, StepTask], StepResult]:
        def run(self: Owner, task: StepTask) -> StepResult:
            if task.act.step.traits.destructive:
                _require_recent_decision()
            record = read_record(self._clients, task.cluster, fresh=task.act.step.traits.needs_bucket)
            return method(self, StepCall(task.cluster, record, task.act, task.attempt_id))

        run.__doc__ = method.__doc__
        # Temporal would count an annotated `self` as an argument, and then ignore the argument types.
        del run.__annotations__["self"]
        return activity.defn(name=name, no_thread_cancel_exception=True)(run)

    return decorate


def _require_recent_decision() -> None:
    """Raise an error if the step has not begun and its decision is stale. Workers or the cloud were down
    meanwhile, so its reason may no longer hold: StalledError after failed attempts, else OutdatedError."""
    info = activity.info()
    age = info.started_time - info.scheduled_time
    if age <= MAX_DECISION_AGE or info.heartbeat_details:
        return
    if info.attempt > 1:
        raise StalledError(f"no try succeeded in {age.total_seconds():.0f} s; the worker's log says why")
    raise OutdatedError(f"the cluster was observed {age} ago; it is observed again first")
