"""Workers whose clocks run apart write the same times."""

from contextvars import copy_context
from datetime import UTC, datetime, timedelta

import pytest

from activities.support import clock

LATENCY = timedelta(seconds=1)


@pytest.mark.parametrize("minutes", [-6, 0, 6])
def test_a_workers_wrong_clock_does_not_show(minutes: int) -> None:
    def begins() -> datetime:
        # Temporal says when the activity began: minutes before or after the worker's own time.
        clock.synchronize(datetime.now(UTC) - timedelta(minutes=minutes))
        return clock.now()

    found = copy_context().run(begins)
    assert abs(datetime.now(UTC) - timedelta(minutes=minutes) - found) < LATENCY


def test_the_time_that_a_delivery_takes_is_no_difference_of_clocks() -> None:
    def begins() -> datetime:
        clock.synchronize(datetime.now(UTC) - timedelta(seconds=3))
        return clock.now()

    assert abs(datetime.now(UTC) - copy_context().run(begins)) < LATENCY
