"""The interceptor of every activity: it sends heartbeats, and translates errors for Temporal."""

import asyncio
import logging
from collections.abc import Sequence
from datetime import timedelta
from typing import Any

from temporalio import activity
from temporalio.exceptions import ApplicationError, ApplicationErrorCategory, CancelledError, TemporalError
from temporalio.worker import (
    ActivityInboundInterceptor,
    ActivityOutboundInterceptor,
    ExecuteActivityInput,
    Interceptor,
)

from activities.store.logs import log_destination
from activities.support import clock
from activities.support.clients import Clients
from wdrip import failures
from wdrip.errors import (
    BehindError,
    InvalidInput,
    OutdatedError,
    PermanentError,
    QuorumBackError,
    RecordGoneError,
    StalledError,
    TakenOverError,
    TemporaryError,
    WdripError,
)
from wdrip.models.base.refusal import extract_refusal
from wdrip.models.base.text import truncate
from wdrip.models.cluster.record import ClusterKey, ClusterRecord
from wdrip.models.reconcile.cause import Cause

_log = logging.getLogger(__name__)

_BENIGN = ApplicationErrorCategory.BENIGN

HEARTBEATS_PER_TIMEOUT = 5
"""How many heartbeats an activity sends within its heartbeat timeout."""

_FAILURE_TYPES = {
    QuorumBackError: failures.QUORUM_BACK,
    RecordGoneError: failures.RECORD_GONE,
    TakenOverError: failures.TAKEN_OVER,
    BehindError: failures.BEHIND,
    OutdatedError: failures.OUTDATED,
    StalledError: failures.STALLED,
}


class ActivityInterceptor(Interceptor):
    """Adds heartbeats, clock correction, a destination for machine logs and error translation to
    activities."""

    def __init__(self, clients: Clients | None = None) -> None:
        """With `clients`, the logs of failures on machines are stored in the cluster's bucket."""
        self._clients = clients

    def intercept_activity(self, next: ActivityInboundInterceptor) -> ActivityInboundInterceptor:  # noqa: A002
        return _Inbound(next, self._clients)


class _Inbound(ActivityInboundInterceptor):
    def __init__(self, next: ActivityInboundInterceptor, clients: Clients | None) -> None:  # noqa: A002
        super().__init__(next)
        self._clients = clients

    def init(self, outbound: ActivityOutboundInterceptor) -> None:
        self._outbound = _HeartbeatRepeater(outbound)
        super().init(self._outbound)

    async def execute_activity(self, input: ExecuteActivityInput) -> Any:  # noqa: A002
        info = activity.info()
        clock.synchronize(info.started_time)
        heartbeats = asyncio.create_task(self._send_heartbeats())
        try:
            with log_destination(self._clients, find_cluster(input.args)):
                result = await super().execute_activity(input)
        except WdripError as error:
            failure = translate(error)
            _log.warning("%s of %s failed: %s", info.activity_type, info.workflow_id, failure.message)
            # Replace the cause: Temporal would write all of its text to the history. The details of a failure
            # are public, so the typed cause travels here. See `workflows.common.failures.find_cause`.
            cause = Cause.from_error(error)
            is_typed = cause.refusal or cause.denial
            typed = cause.model_dump_json(include={"refusal", "denial"})
            raise failure from (ApplicationError(typed, type=failures.CAUSE) if is_typed else None)
        except TemporalError:
            raise
        except Exception as error:  # noqa: BLE001 - whatever it is, its text must not grow the history
            _log.exception("%s of %s failed unexpectedly", info.activity_type, info.workflow_id)
            raise _translate_unexpected(error) from None
        finally:
            heartbeats.cancel()
        # A result after a cancellation counts as cancelled, because the workflow is already rolling back.
        if activity.is_cancelled():
            raise CancelledError("cancelled while it ran")
        return result

    async def _send_heartbeats(self) -> None:
        """Repeat the last heartbeat, so that a worker's death is noticed within the heartbeat timeout."""
        timeout = activity.info().heartbeat_timeout
        if timeout is None:
            return
        while True:
            await asyncio.sleep(timeout.total_seconds() / HEARTBEATS_PER_TIMEOUT)
            self._outbound.repeat()


class _HeartbeatRepeater(ActivityOutboundInterceptor):
    """Repeats the last heartbeat details, even those of the previous attempt. An empty heartbeat would erase
    what the Web UI shows, and what tells a retry that the step has begun."""

    def __init__(self, next: ActivityOutboundInterceptor) -> None:  # noqa: A002
        super().__init__(next)
        self._details: tuple[Any, ...] = ()

    def heartbeat(self, *details: Any) -> None:
        self._details = details
        super().heartbeat(*details)

    def repeat(self) -> None:
        super().heartbeat(*(self._details or activity.info().heartbeat_details))


def find_cluster(arguments: Sequence[Any]) -> ClusterKey | None:
    """Return the cluster that an activity's arguments refer to, if any."""
    for argument in arguments:
        for candidate in (argument, getattr(argument, "record", None), getattr(argument, "cluster", None)):
            if isinstance(candidate, ClusterRecord):
                return candidate.key
            if isinstance(candidate, ClusterKey):
                return candidate
    return None


def translate(error: WdripError) -> ApplicationError:
    """Convert an error to the failure that Temporal records, with a message of limited length.

    The category BENIGN stops the SDK from logging a traceback: these errors are not faults of the worker.
    """
    message = truncate(str(error))
    if isinstance(error, InvalidInput):
        return ApplicationError(
            message,
            *map(truncate, (error.field, error.problem, error.remedy)),
            type=failures.INVALID_INPUT,
            non_retryable=True,
            category=_BENIGN,
        )
    if isinstance(error, PermanentError):
        failure_type = _FAILURE_TYPES.get(type(error), failures.PERMANENT)
        detail = failures.PermanentDetail(refused=extract_refusal(error) is not None)
        return ApplicationError(message, detail, type=failure_type, non_retryable=True, category=_BENIGN)
    retry_after = error.retry_after if isinstance(error, TemporaryError) else None
    delay = None if retry_after is None else timedelta(seconds=retry_after)
    return ApplicationError(message, type=failures.TEMPORARY, next_retry_delay=delay, category=_BENIGN)


def _translate_unexpected(error: Exception) -> ApplicationError:
    """Convert any other exception to a retryable failure. Only the worker's log has its traceback."""
    type_name = type(error).__name__
    return ApplicationError(truncate(f"{type_name}: {error}"), type=type_name, category=_BENIGN)
