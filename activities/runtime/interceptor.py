"""What every activity shares: heartbeats while it runs, and failures translated to wdrip's two error
types."""

import asyncio
import logging
from collections.abc import Sequence
from datetime import timedelta
from typing import Any

from temporalio import activity
from temporalio.exceptions import (
    ApplicationError,
    ApplicationErrorCategory,
    CancelledError,
    TemporalError,
)
from temporalio.worker import (
    ActivityInboundInterceptor,
    ActivityOutboundInterceptor,
    ExecuteActivityInput,
    Interceptor,
)

from activities.store.logs import log_destination
from activities.support import clock
from activities.support.clients import Clients
from wdrip.errors import (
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
from wdrip.failures import (
    INVALID_INPUT,
    OUTDATED,
    PERMANENT,
    QUORUM_BACK,
    RECORD_GONE,
    STALLED,
    TAKEN_OVER,
    TEMPORARY,
)
from wdrip.models.base.text import truncate
from wdrip.models.cluster.record import ClusterKey, ClusterRecord

_log = logging.getLogger(__name__)

_ANSWER = ApplicationErrorCategory.BENIGN

BEATS = 5
"""How many heartbeats a running activity sends in its heartbeat timeout."""


_KINDS = {
    QuorumBackError: QUORUM_BACK,
    RecordGoneError: RECORD_GONE,
    TakenOverError: TAKEN_OVER,
    OutdatedError: OUTDATED,
    StalledError: STALLED,
}


class ActivityInterceptor(Interceptor):
    """Gives every activity of a worker heartbeats, a place for the logs of what fails on machines, and the
    translation of its errors."""

    def __init__(self, clients: Clients | None = None) -> None:
        """clients: with them logs are kept in the bucket of the activity's cluster."""
        self._clients = clients

    def intercept_activity(self, next: ActivityInboundInterceptor) -> ActivityInboundInterceptor:  # noqa: A002
        return _Inbound(next, self._clients)


class _Inbound(ActivityInboundInterceptor):
    def __init__(self, next: ActivityInboundInterceptor, clients: Clients | None) -> None:  # noqa: A002
        super().__init__(next)
        self._clients = clients

    def init(self, outbound: ActivityOutboundInterceptor) -> None:
        self._outbound = _RememberingOutbound(outbound)
        super().init(self._outbound)

    async def execute_activity(self, input: ExecuteActivityInput) -> Any:  # noqa: A002
        clock.synchronize(activity.info().started_time)
        beating = asyncio.create_task(self._beat())
        try:
            with log_destination(self._clients, _cluster_of(input.args)):
                result = await super().execute_activity(input)
        except WdripError as error:
            failure = translate(error)
            about = activity.info()
            _log.warning("%s of %s failed: %s", about.activity_type, about.workflow_id, failure.message)
            # Temporal would write a cause into the history, with all of its text.
            raise failure from None
        except TemporalError:
            raise
        except Exception as error:  # noqa: BLE001 - whatever it is, its text must not grow the history
            about = activity.info()
            _log.exception("%s of %s failed unexpectedly", about.activity_type, about.workflow_id)
            raise unexpected(error) from None
        finally:
            beating.cancel()
        # What finishes after the cancellation request counts as cancelled: the workflow is already undoing.
        if activity.is_cancelled():
            raise CancelledError("cancelled while it ran")
        return result

    async def _beat(self) -> None:
        """Repeat the last heartbeat, so that a worker's death is noticed within the heartbeat timeout."""
        timeout = activity.info().heartbeat_timeout
        if timeout is None:
            return
        while True:
            await asyncio.sleep(timeout.total_seconds() / BEATS)
            self._outbound.repeat()


class _RememberingOutbound(ActivityOutboundInterceptor):
    """Keeps the last heartbeat details, also of the try before: a heartbeat without details would erase what
    the Web UI shows, and what tells the next try that the step has begun."""

    def __init__(self, next: ActivityOutboundInterceptor) -> None:  # noqa: A002
        super().__init__(next)
        self._details: tuple[Any, ...] = ()

    def heartbeat(self, *details: Any) -> None:
        self._details = details
        super().heartbeat(*details)

    def repeat(self) -> None:
        super().heartbeat(*(self._details or activity.info().heartbeat_details))


def _cluster_of(arguments: Sequence[Any]) -> ClusterKey | None:
    """The cluster that an activity works on, by its arguments; None when they name none."""
    for each in arguments:
        for named in (each, getattr(each, "record", None), getattr(each, "cluster", None)):
            if isinstance(named, ClusterRecord):
                return named.key
            if isinstance(named, ClusterKey):
                return named
    return None


def translate(error: WdripError) -> ApplicationError:
    """The failure that Temporal should see for `error`; histories last, so its text is bounded as well.

    Each is an answer, not a fault of the worker (BENIGN): the SDK writes no traceback into the worker's log.
    """
    words = truncate(str(error))
    if isinstance(error, InvalidInput):
        return ApplicationError(
            words,
            *map(truncate, (error.field, error.problem, error.remedy)),
            type=INVALID_INPUT,
            non_retryable=True,
            category=_ANSWER,
        )
    if isinstance(error, PermanentError):
        kind = _KINDS.get(type(error), PERMANENT)
        return ApplicationError(words, type=kind, non_retryable=True, category=_ANSWER)
    after = error.retry_after if isinstance(error, TemporaryError) else None
    delay = None if after is None else timedelta(seconds=after)
    return ApplicationError(words, type=TEMPORARY, next_retry_delay=delay, category=_ANSWER)


def unexpected(error: Exception) -> ApplicationError:
    """The failure that Temporal should see for an error that wdrip does not know: it is retried, and its
    traceback is in the worker's log only."""
    kind = type(error).__name__
    return ApplicationError(truncate(f"{kind}: {error}"), type=kind, category=_ANSWER)
