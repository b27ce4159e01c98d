"""Turns a step's method into an activity, and builds the `Attempt`s that the step returns."""

from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from typing import Protocol, TypeVar

from temporalio import activity

from activities.store.records import read_record
from activities.support import clock
from activities.support.clients import Clients
from activities.tasks import StepResult, StepTask
from wdrip.clients.errors import QuotaExceededError
from wdrip.errors import OutdatedError, PermanentError, StalledError, WdripError
from wdrip.models.base.refusal import Refusal, extract_refusal
from wdrip.models.cluster.record import ClusterKey, ClusterRecord
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.cause import Cause
from wdrip.models.reconcile.decision import Act

MAX_DECISION_AGE = timedelta(minutes=2)
"""A destructive step does not start on an observation older than this."""


@dataclass(frozen=True)
class StepCall:
    """The argument of a step's method: its `StepTask`, with the cluster's record."""

    cluster: ClusterKey
    record: ClusterRecord
    act: Act
    attempt_id: str


class _HasClients(Protocol):
    @property
    def _clients(self) -> Clients: ...


Owner = TypeVar("Owner", bound=_HasClients)


def step_activity(method: Callable[[Owner, StepCall], StepResult]) -> Callable[[Owner, StepTask], StepResult]:
    """Register a method as an activity whose input is a `StepTask`."""

    def run(self: Owner, task: StepTask) -> StepResult:
        if task.act.step.traits.destructive:
            _require_recent_decision()
        record = read_record(self._clients, task.cluster, fresh=task.act.step.traits.needs_bucket)
        return method(self, StepCall(task.cluster, record, task.act, task.attempt_id))

    run.__doc__ = method.__doc__
    # Temporal would count an annotated `self` as an argument, and then ignore the argument types.
    del run.__annotations__["self"]
    return activity.defn(name=method.__name__, no_thread_cancel_exception=True)(run)


def attempt_activity(
    method: Callable[[Owner, StepCall], str | None],
) -> Callable[[Owner, StepTask], StepResult]:
    """Register a method as a step's activity, and convert its result or error to an `Attempt`."""

    def run(self: Owner, task: StepCall) -> StepResult:
        return run_attempt(task, partial(method, self, task))

    run.__name__ = method.__name__
    return step_activity(run)


def _require_recent_decision() -> None:
    """Fail a step that has not begun within MAX_DECISION_AGE, because its reason may no longer hold. Raises
    StalledError if earlier tries have failed, and otherwise OutdatedError."""
    info = activity.info()
    age = info.started_time - info.scheduled_time
    has_begun = bool(info.heartbeat_details)
    if age <= MAX_DECISION_AGE or has_begun:
        return
    if info.attempt > 1:
        raise StalledError(f"no try succeeded in {age.total_seconds():.0f} s; the worker's log says why")
    raise OutdatedError(f"the step was planned {age} ago, so wdrip checks the cluster again first")


def run_attempt(task: StepCall, work: Callable[[], str | None]) -> StepResult:
    """Call `work` and return the attempt. What `work` returns becomes the attempt's detail.

    A PermanentError becomes a failed attempt. So does the error of an unreachable webhook, because all other
    work would wait while Temporal retried it. Any other error is raised.
    """
    return StepResult(attempts=(run_attempt_on(task, task.act.target.subject, work),))


def run_attempt_on(task: StepCall, subject: str, work: Callable[[], str | None]) -> Attempt:
    """Call `work`, and return its outcome as an attempt on `subject`. For errors, see `run_attempt`."""
    try:
        detail = work() or ""
    except WdripError as error:
        if not isinstance(error, PermanentError) and extract_refusal(error) is None:
            raise
        return make_attempt(task, Outcome.FAILED, error, subject=subject)
    return make_attempt(task, Outcome.DONE, detail, subject=subject)


def make_attempt(
    task: StepCall,
    outcome: Outcome,
    detail: str | WdripError = "",
    *,
    subject: str | None = None,
    group: str | None = None,
    refusal: Refusal | None = None,
    blocked_by: str = "",
    not_deletable: bool = False,
    only_in: str = "",
    rollout: bool = False,
    replaces: str = "",
    vacated_zone: str = "",
) -> Attempt:
    """Return an attempt that ends now. Its subject and group default to the step's."""
    return Attempt(
        subject=task.act.target.subject if subject is None else subject,
        group=task.act.group if group is None else group,
        step=task.act.step,
        # The first scheduling time is the same for all subjects and all retries.
        started=activity.info().scheduled_time,
        finished=clock.now(),
        outcome=outcome,
        detail=str(detail),
        cause=Cause.from_error(detail, refusal) if detail else Cause(),
        blocked_by=blocked_by,
        not_deletable=not_deletable,
        over_quota=isinstance(detail, QuotaExceededError),
        only_in=only_in,
        rollout=rollout,
        replaces=replaces,
        vacated_zone=vacated_zone,
    )
