"""The activity interceptor: what it records of a failure, and its heartbeats."""

import asyncio
from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest
from temporalio.api.failure.v1 import Failure
from temporalio.converter import DataConverter, DefaultFailureConverter
from temporalio.exceptions import ApplicationError
from temporalio.testing import ActivityEnvironment
from temporalio.worker import (
    ActivityInboundInterceptor,
    ActivityOutboundInterceptor,
    ExecuteActivityInput,
)

from activities.runtime.interceptor import ActivityInterceptor
from wdrip.errors import InvalidInput, PermanentError, TemporaryError
from wdrip.failures import INVALID_INPUT, PERMANENT, TEMPORARY

LONG = "x" * 16_000


class FailingActivity(ActivityInboundInterceptor):
    def __init__(self, error: Exception) -> None:
        self._error = error

    async def execute_activity(self, input: ExecuteActivityInput) -> Any:  # noqa: A002
        raise self._error from ValueError(LONG)


async def translate_in_activity(error: Exception) -> ApplicationError:
    """The failure that Temporal gets."""
    activity = ActivityInterceptor().intercept_activity(FailingActivity(error))
    with pytest.raises(ApplicationError) as caught:
        await ActivityEnvironment().run(
            activity.execute_activity, ExecuteActivityInput(fn=len, args=[], executor=None, headers={})
        )
    return caught.value


@pytest.mark.parametrize(
    ("error", "kind", "permanent"),
    [
        (PermanentError(LONG), PERMANENT, True),
        (TemporaryError(LONG), TEMPORARY, False),
        (InvalidInput(LONG, LONG, LONG), INVALID_INPUT, True),
        (KeyError(LONG), "KeyError", False),
    ],
    ids=["permanent", "temporary", "bad input", "a fault of wdrip"],
)
async def test_long_failure_is_truncated_for_the_history(
    error: Exception, kind: str, permanent: bool
) -> None:
    failure = await translate_in_activity(error)
    assert (failure.type, failure.non_retryable) == (kind, permanent)

    stored = Failure()
    DefaultFailureConverter().to_failure(failure, DataConverter.default.payload_converter, stored)
    assert stored.ByteSize() < 2_000, "a cause or a detail has the whole text"


class HeartbeatRecorder(ActivityOutboundInterceptor):
    def __init__(self) -> None:
        self.details: list[tuple[Any, ...]] = []

    def heartbeat(self, *details: Any) -> None:
        self.details.append(details)


class QuietActivity(ActivityInboundInterceptor):
    """Sends no heartbeat itself, and runs until the interceptor has sent one."""

    def __init__(self, recorder: HeartbeatRecorder) -> None:
        self._recorder = recorder

    def init(self, outbound: ActivityOutboundInterceptor) -> None:
        pass

    async def execute_activity(self, input: ExecuteActivityInput) -> Any:  # noqa: A002
        async with asyncio.timeout(30):
            while not self._recorder.details:
                await asyncio.sleep(0.01)


async def test_retry_repeats_the_heartbeat_details_of_the_previous_attempt() -> None:
    """Otherwise the next attempt would reboot a machine again."""
    beats, environment = HeartbeatRecorder(), ActivityEnvironment()
    inbound = ActivityInterceptor().intercept_activity(QuietActivity(beats))
    inbound.init(beats)
    environment.info = replace(
        environment.info, heartbeat_timeout=timedelta(seconds=0.1), heartbeat_details=["it is booting"]
    )
    task = ExecuteActivityInput(fn=len, args=[], executor=None, headers={})
    await environment.run(inbound.execute_activity, task)
    assert set(beats.details) == {("it is booting",)}
