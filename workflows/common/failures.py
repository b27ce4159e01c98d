"""Converts between wdrip's errors and Temporal's: reads nested failures, and rejects requests."""

from temporalio import exceptions, workflow
from temporalio.exceptions import ActivityError, ApplicationError, ChildWorkflowError, FailureError

from wdrip.failures import OUTDATED

with workflow.unsafe.imports_passed_through():
    from wdrip.errors import InvalidInput
    from wdrip.failures import CAUSE, INVALID_INPUT
    from wdrip.models.reconcile.cause import Cause


def failure_type(error: BaseException) -> str:
    """Return the `ApplicationError` type of the root cause, or else its class name."""
    cause = _find_root_cause(error)
    return cause.type if isinstance(cause, ApplicationError) and cause.type else type(cause).__name__


def never_started(error: BaseException) -> bool:
    """True if an activity did nothing, because no worker picked it up in time."""
    if failure_type(error) == OUTDATED:
        return True
    cause = error.cause if isinstance(error, ActivityError) else None
    return (
        isinstance(cause, exceptions.TimeoutError) and cause.type is exceptions.TimeoutType.SCHEDULE_TO_START
    )


def describe_failure(error: BaseException) -> str:
    """Return the message of the root cause, for the user."""
    cause = _find_root_cause(error)
    message = cause.message if isinstance(cause, FailureError) else str(cause)
    if _is_timeout(error):
        return f"gave up at the step's deadline; the last attempt failed with: {message}"
    return message or type(cause).__name__


def find_cause(error: BaseException) -> Cause:
    """Return why an activity has failed as a whole."""
    inner = _find_root_cause(error).__cause__
    typed = Cause()
    if isinstance(inner, ApplicationError) and inner.type == CAUSE:
        typed = Cause.model_validate_json(inner.message)
    cause = Cause.from_error(describe_failure(error), typed.refusal)
    return cause.model_copy(update={"denial": typed.denial})


def unwrap(error: FailureError) -> ApplicationError:
    """Return the root cause as a non-retryable error, to be raised to the requester."""
    cause = _find_root_cause(error)
    details = cause.details if isinstance(cause, ApplicationError) else ()
    return ApplicationError(describe_failure(error), *details, type=failure_type(error), non_retryable=True)


def _find_root_cause(error: BaseException) -> BaseException:
    """Return the error inside Temporal's wrappers. For a timeout, that is the last attempt's error."""
    wrappers = (ActivityError, ChildWorkflowError, exceptions.TimeoutError)
    while isinstance(error, wrappers) and error.cause is not None:
        error = error.cause
    return error


def _is_timeout(error: BaseException | None) -> bool:
    while isinstance(error, ActivityError | ChildWorkflowError):
        error = error.cause
    return isinstance(error, exceptions.TimeoutError)


def invalid_request(field: str, problem: str, remedy: str) -> ApplicationError:
    """Return the error that a validator or a handler raises to reject a request."""
    return ApplicationError(
        f"{field}: {problem}; {remedy}", field, problem, remedy, type=INVALID_INPUT, non_retryable=True
    )


def reject_if(error: InvalidInput | None) -> None:
    if error is not None:
        raise invalid_request(error.field, error.problem, error.remedy)
