"""How the steps of a decision become activities: they get a cluster's key and read its record themselves."""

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
    """One step to be carried out."""

    cluster: ClusterKey
    record: ClusterRecord
    act: Act
    attempt_id: str
    """See `StepTask`."""


MAX_DECISION_AGE = timedelta(minutes=2)
"""How old the observation may be on which something is destroyed."""


class _Owner(Protocol):
    @property
    def _clients(self) -> Clients: ...


Owner = TypeVar("Owner", bound=_Owner)


def step_activity(
    name: str,
) -> Callable[[Callable[[Owner, StepCall], StepResult]], Callable[[Owner, StepTask], StepResult]]:
    """Make a method an activity of that name, which takes a `StepTask`."""

    def decorated(method: Callable[[Owner, StepCall], StepResult]) -> Callable[[Owner, StepTask], StepResult]:
        def carried_out(self: Owner, task: StepTask) -> StepResult:
            if task.act.step.traits.destructive:
                _require_recent_decision()
            record = read_record(self._clients, task.cluster, fresh=task.act.step.traits.needs_bucket)
            return method(self, StepCall(task.cluster, record, task.act, task.attempt_id))

        carried_out.__doc__ = method.__doc__
        # Temporal takes an annotated `self` for an argument, and then reads no argument by its type.
        del carried_out.__annotations__["self"]
        return activity.defn(name=name, no_thread_cancel_exception=True)(carried_out)

    return decorated


def _require_recent_decision() -> None:
    """Raise OutdatedError when the running step has not begun and the pass that decided on it was long ago:
    workers or the cloud were down, and what justified it may be over. StalledError: when it was tried."""
    info = activity.info()
    age = info.started_time - info.scheduled_time
    if age <= MAX_DECISION_AGE or info.heartbeat_details:
        return
    if info.attempt > 1:
        raise StalledError(f"no try succeeded in {age.total_seconds():.0f} s; the worker's log says why")
    raise OutdatedError(f"the cluster was observed {age} ago; it is observed again first")
