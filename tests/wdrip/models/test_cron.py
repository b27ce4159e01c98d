"""Cron expressions: against a search minute by minute, and what is refused."""

from datetime import UTC, datetime, timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st
from temporalio.client import Client, Schedule, ScheduleActionStartWorkflow, ScheduleSpec, ScheduleState

from tests.temporal_server import temporal_server
from wdrip.models.base.cron import Cron

MINUTE = timedelta(minutes=1)


@pytest.mark.parametrize(
    ("expression", "moment", "last"),
    [
        ("*/10 * * * *", "2021-10-02 10:24", "2021-10-02 10:20"),
        ("0 * * * *", "2021-10-02 10:00", "2021-10-02 10:00"),
        ("30 2 * * *", "2021-10-02 02:29", "2021-10-01 02:30"),
        ("0 0 1 * *", "2021-10-31 12:00", "2021-10-01 00:00"),
        ("0 0 29 2 *", "2023-06-01 00:00", "2020-02-29 00:00"),
        ("0 9-17/4 * * 1-5", "2021-10-03 12:00", "2021-10-01 17:00"),
        ("0 0 * * 0", "2021-10-05 00:00", "2021-10-03 00:00"),
        # Either day field when both are given.
        ("0 0 15 * 1", "2021-10-16 00:00", "2021-10-15 00:00"),
        ("0 0 15 * 1", "2021-10-14 00:00", "2021-10-11 00:00"),
        ("5/20 * * * *", "2021-10-02 10:24", "2021-10-02 10:05"),
        ("0,59 23 31 12 *", "2021-06-01 00:00", "2020-12-31 23:59"),
    ],
)
def test_last_before(expression: str, moment: str, last: str) -> None:
    at, expected = (datetime.fromisoformat(f"{item}+00:00") for item in (moment, last))
    assert Cron(expression).last_before(at) == expected


@given(
    minute=st.sampled_from(["*", "*/7", "3", "10-20/3", "0,30"]),
    hour=st.sampled_from(["*", "*/5", "4", "1,13"]),
    day=st.sampled_from(["*", "1", "10-12"]),
    weekday=st.sampled_from(["*", "0", "1-5"]),
    at=st.datetimes(datetime(2020, 1, 1), datetime(2022, 1, 1)),
)
def test_last_before_is_never_later_and_is_idempotent(
    minute: str, hour: str, day: str, weekday: str, at: datetime
) -> None:
    cron = Cron(f"{minute} {hour} {day} * {weekday}")
    last = cron.last_before(at.replace(tzinfo=UTC))
    assert last is not None
    assert last <= at.replace(tzinfo=UTC)
    assert cron.last_before(last) == last
    before = cron.last_before(last - MINUTE)
    assert before is not None
    assert before < last


@pytest.mark.parametrize(
    ("expression", "problem"),
    [
        ("", "must have five fields"),
        ("* * * *", "must have five fields"),
        ("* * * * * *", "must have five fields"),
        ("@daily", "must have five fields"),
        ("60 * * * *", "has the minute outside 0-59"),
        ("* 24 * * *", "has the hour outside 0-23"),
        ("* * 0 * *", "has the day of month outside 1-31"),
        ("* * * 13 *", "has the month outside 1-12"),
        ("* * * * 8", "has the day of week outside 0-6"),
        ("5-1 * * * *", "has the minute outside"),
        ("*/0 * * * *", "has the minute outside"),
        ("a * * * *", "invalid syntax: a"),
        ("1,, * * * *", "invalid syntax"),
        ("-1 * * * *", "invalid syntax: -1"),
        ("0 0 31 2 *", "matches no date"),
    ],
)
def test_invalid_expression_is_rejected(expression: str, problem: str) -> None:
    with pytest.raises(ValueError, match=problem):
        Cron(expression)


@pytest.mark.parametrize("expression", ["* * * * *", "5-5/20 0 * * *", "0 0 * * 5/1", "0 0 */2 * 1"])
def test_one_expression_is_enough_where_a_day_field_is_a_star(expression: str) -> None:
    assert len(Cron(expression).schedules) == 1


def test_both_day_fields_become_two_expressions() -> None:
    assert Cron("0 6 15 * 1").schedules == ("0 6 15 * *", "0 6 * * 1")


EXPRESSIONS = (
    "*/10 * * * *",
    "5/20 1,13 * * *",
    "5-5/20 0 * * *",
    "0 9-17/4 * * 1-5",
    "0 0 15 * 1",
    "0 0 */2 * 1",
    "30 2 1-7 1,6 0",
    "0 0 29 2 *",
    "0 0 * * 5/1",
    "0 0 * * */3",
)


async def test_temporal_reads_every_expression_as_we_do() -> None:
    async with temporal_server() as environment:
        for number, expression in enumerate(EXPRESSIONS):
            await _agrees(environment.client, f"cron-{number}", expression)


async def _agrees(client: Client, name: str, expression: str) -> None:
    cron = Cron(expression)
    action = ScheduleActionStartWorkflow("Nothing", id=name, task_queue="nobody")
    spec, state = ScheduleSpec(cron_expressions=cron.schedules), ScheduleState(paused=True)
    handle = await client.create_schedule(name, Schedule(action=action, spec=spec, state=state))
    coming = list((await handle.describe()).info.next_action_times)
    assert len(coming) > 2
    assert [cron.last_before(item) for item in coming] == coming
    assert [cron.last_before(item - MINUTE) for item in coming[1:]] == coming[:-1], expression
