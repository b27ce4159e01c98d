"""Builds the `Attempt`s that a step returns for the next pass to consider."""

from collections.abc import Callable
from functools import partial

from temporalio import activity

from activities.runtime.step_activity import Owner, StepCall, step_activity
from activities.support import clock
from activities.tasks import StepResult, StepTask
from wdrip.clients.errors import QuotaExceededError, extract_refusal
from wdrip.errors import PermanentError, WdripError
from wdrip.models.reconcile.cause import Cause
from wdrip.models.reconcile.memory import Attempt, Outcome


def run_attempt(task: StepCall, work: Callable[[], str | None]) -> StepResult:
    """Call `work` and return the attempt. What `work` returns becomes the attempt's detail.

    A PermanentError becomes a failed attempt. So does the error of an unreachable webhook, because all other
    work would wait while Temporal retried it. Any other error is raised.
    """
    return StepResult(attempts=(run_attempt_on(task, task.act.target.subject, work),))


def run_attempt_on(task: StepCall, subject: str, work: Callable[[], str | None]) -> Attempt:
    """Like `run_attempt`, for one of the step's subjects."""
    try:
        detail = work() or ""
    except WdripError as error:
        if not isinstance(error, PermanentError) and extract_refusal(error) is None:
            raise
        over_quota = isinstance(error, QuotaExceededError)
        return make_attempt(task, Outcome.FAILED, str(error), subject=subject, over_quota=over_quota)
    return make_attempt(task, Outcome.DONE, detail, subject=subject)


def make_attempt(
    task: StepCall,
    outcome: Outcome,
    detail: str = "",
    *,
    subject: str | None = None,
    group: str | None = None,
    blocked_by: str = "",
    not_deletable: bool = False,
    over_quota: bool = False,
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
        detail=detail,
        cause=Cause.from_error(detail) if detail else None,
        blocked_by=blocked_by,
        not_deletable=not_deletable,
        over_quota=over_quota,
        only_in=only_in,
        rollout=rollout,
        replaces=replaces,
        vacated_zone=vacated_zone,
    )


def attempt_activity(
    name: str,
) -> Callable[[Callable[[Owner, StepCall], str | None]], Callable[[Owner, StepTask], StepResult]]:
    """Like `step_activity`, but the method's result or error is returned as an attempt, see `run_attempt`."""

    def decorate(method: Callable[[Owner, StepCall], str | None]) -> Callable[[Owner, StepTask], StepResult]:
        def run(self: Owner, task: StepCall) -> StepResult:
            return run_attempt(task, partial(method, self, task))

        return step_activity(name)(run)

    return decorate
