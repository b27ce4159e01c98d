"""The decorator for a step activity that has one subject."""

from collections.abc import Callable
from functools import partial

from activities.runtime.attempts import run_attempt
from activities.runtime.step_activity import Owner, StepCall, step_activity
from activities.tasks import StepResult, StepTask


def attempt_activity(
    name: str,
) -> Callable[[Callable[[Owner, StepCall], str | None]], Callable[[Owner, StepTask], StepResult]]:
    """Like `step_activity`, but the method's result or error is returned as an attempt, see `run_attempt`."""

    def decorate(method: Callable[[Owner, StepCall], str | None]) -> Callable[[Owner, StepTask], StepResult]:
        def run(self: Owner, task: StepCall) -> StepResult:
            return run_attempt(task, partial(method, self, task))

        return step_activity(name)(run)

    return decorate
