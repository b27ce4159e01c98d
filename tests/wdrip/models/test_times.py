"""Durations and times mean the same in every flag and file."""

from datetime import UTC, datetime, timedelta

import click
import pytest

from starters.cli import command, main
from starters.runtime.times import parse_at, parse_since
from wdrip.errors import InvalidInput
from wdrip.models.base.times import parse_duration, parse_time
from wdrip.models.config.maintenance import MaintenanceWindow

NOW = datetime(2027, 1, 1, tzinfo=UTC)


def convert_flag(words, text):
    *verbs, flag = words.split()
    found = command
    for verb in verbs:
        found = found.get_command(click.Context(found), verb)
    (option,) = (option for option in found.params if flag in option.opts)
    return option.type(text)


@pytest.mark.parametrize("text", ["1h30m", "90m", "5400s", "1.5h", "0d1h29m60s", "090m", "1h30m\r"])
def test_every_flag_reads_every_spelling_of_a_duration(text):
    length = timedelta(minutes=90)
    assert convert_flag("pause --for", text) == convert_flag("get --ttl", text) == length
    assert parse_since(text, NOW) == NOW - length
    assert MaintenanceWindow(schedule="0 2 * * 6", duration=text).length == length
    for verb in ("status", "rollout status", "key rotate"):
        assert convert_flag(f"{verb} --timeout", text) == 5400


def test_timeout_is_still_a_number_of_seconds():
    assert convert_flag("status --timeout", "0.5") == 0.5
    for text in ("-1", "soon"):
        with pytest.raises(click.BadParameter, match="write seconds, or"):
            convert_flag("status --timeout", text)


@pytest.mark.parametrize("text", ["", "90", "h", "-1h", "1M", "30m1h", "1h30", "0.5s", "999999999d"])
def test_other_durations_are_rejected(text):
    with pytest.raises(ValueError, match=r"is not a|too long"):
        parse_duration(text)


@pytest.mark.parametrize(
    "text",
    [
        "2026-03-02+08:00", "2026-03-02 +08:00", "2026-03-02+0800", "2026-3-2+8", "20260302+08",
        "2026-03-02+08:00\r", "2026-03-02T00:00+08:00", "2026-03-01t16:00z", "2026-03-01 16:00 UTC",
        "2026-03-01 16:00", "2026-3-1 8:00:00 -8", "20260301-1600", "2026-03-01_16:00", "2026-W09-7T16",
        "1772380800", "1772380800000", "2026-03-02\uff0b08:00", "2026-03-01 11\uff1a00\u221205:00",
    ],
)  # fmt: skip
def test_spellings_of_one_time(text):
    assert parse_since(text, NOW) == datetime(2026, 3, 1, 16, tzinfo=UTC)


@pytest.mark.parametrize("text", ["", "2026-02-30", "01/02/2026", "2026-03-02+25:00", "2026-03-02 08:00 CST"])
def test_other_times_are_rejected(text):
    with pytest.raises(ValueError, match="not a valid date"):
        parse_time(text)


@pytest.mark.parametrize("arguments", [["version", "-o", "json\r"], ["version", "-ojson", "\r"]])
def test_carriage_return_at_the_end_of_an_argument_is_named(arguments, capsys):
    assert main(arguments) == 2
    assert "argument 3 ends in a carriage return" in capsys.readouterr().err


@pytest.mark.parametrize(
    "text", ["15m", "15m ago", "2026-12-31T23:45", "2026-12-31 23:45:00 UTC", "2027-01-01T07:45:00+08:00"]
)
def test_at_takes_an_age_or_a_time(text):
    assert parse_at(text, NOW) == NOW - timedelta(minutes=15)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("20261227-1402", "write --backup 20261227-1402"),
        ("2026-10-25 02:30 Europe/Berlin", "ambiguous"),
        ("2026-10-25T02:30:00 CST", "ambiguous"),
        ("", "neither an age nor a time"),
    ],
)
def test_at_rejects_what_is_not_exactly_one_time(text, message):
    with pytest.raises(InvalidInput, match=message):
        parse_at(text, NOW)
