"""What is remembered of a step that was carried out."""

from collections.abc import Callable

from temporalio import activity

from activities.runtime.step_activity import StepCall
from activities.support import clock
from activities.tasks import StepResult
from wdrip.clients.errors import QuotaExceededError, extract_refusal
from wdrip.errors import PermanentError, WdripError
from wdrip.models.reconcile.memory import Attempt, Outcome


def run_attempt(task: StepCall, work: Callable[[], str | None]) -> StepResult:
    """Do `work` and return the attempt; the result of `work` is the attempt's detail.

    A PermanentError is an outcome that the next decision considers. So is a refusal by a webhook that cannot
    be called: all other work would wait while Temporal retries it. Anything else is raised.
    """
    return StepResult(attempts=(run_attempt_on(task, task.act.target.subject, work),))


def run_attempt_on(task: StepCall, subject: str, work: Callable[[], str | None]) -> Attempt:
    """The same for one of a step's subjects."""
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
) -> Attempt:
    """An attempt at this step that ends now; subject and group are the act's own unless given."""
    return Attempt(
        subject=task.act.target.subject if subject is None else subject,
        group=task.act.group if group is None else group,
        step=task.act.step,
        # When it was first scheduled: the same for all subjects and all repetitions by Temporal.
        started=activity.info().scheduled_time,
        finished=clock.now(),
        outcome=outcome,
        detail=detail,
        blocked_by=blocked_by,
        not_deletable=not_deletable,
        over_quota=over_quota,
        only_in=only_in,
    )
