"""What an activity's failure leaves in a workflow's history, which lasts."""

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


class Failing(ActivityInboundInterceptor):
    """The activity itself."""

    def __init__(self, error: Exception) -> None:
        self._error = error

    async def execute_activity(self, input: ExecuteActivityInput) -> Any:  # noqa: A002
        raise self._error from ValueError(LONG)


async def failure_of(error: Exception) -> ApplicationError:
    """The failure that Temporal gets."""
    activity = ActivityInterceptor().intercept_activity(Failing(error))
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
async def test_a_failure_of_any_length_leaves_a_short_text(
    error: Exception, kind: str, permanent: bool
) -> None:
    failure = await failure_of(error)
    assert (failure.type, failure.non_retryable) == (kind, permanent)

    stored = Failure()
    DefaultFailureConverter().to_failure(failure, DataConverter.default.payload_converter, stored)
    assert stored.ByteSize() < 2_000, "a cause or a detail has the whole text"


class Beats(ActivityOutboundInterceptor):
    """What Temporal gets."""

    def __init__(self) -> None:
        self.details: list[tuple[Any, ...]] = []

    def heartbeat(self, *details: Any) -> None:
        self.details.append(details)


class Silent(ActivityInboundInterceptor):
    """An activity that lasts a moment and says nothing."""

    def __init__(self) -> None:
        pass

    def init(self, outbound: ActivityOutboundInterceptor) -> None:
        pass

    async def execute_activity(self, input: ExecuteActivityInput) -> Any:  # noqa: A002
        await asyncio.sleep(0.1)


async def test_a_further_try_does_not_erase_that_the_step_has_begun() -> None:
    """Otherwise the try after it would reboot a machine once more."""
    inbound, beats, environment = (
        ActivityInterceptor().intercept_activity(Silent()),
        Beats(),
        ActivityEnvironment(),
    )
    inbound.init(beats)
    environment.info = replace(
        environment.info, heartbeat_timeout=timedelta(seconds=0.1), heartbeat_details=["it is booting"]
    )
    task = ExecuteActivityInput(fn=len, args=[], executor=None, headers={})
    await environment.run(inbound.execute_activity, task)
    assert set(beats.details) == {("it is booting",)}
