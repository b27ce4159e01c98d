"""Durations and times mean the same in every flag and file."""

import random
import re
import time
from contextlib import suppress
from datetime import UTC, datetime, timedelta, timezone

import click
import pytest

from starters.cli import command, main
from starters.runtime.times import format_utc_and_local, parse_at, parse_since
from tests.wdrip.models.files.samples import CLUSTER, cluster
from wdrip.errors import InvalidInput
from wdrip.models.base.times import parse_duration, parse_time
from wdrip.models.config.maintenance import MaintenanceWindow

NOW = datetime(2027, 1, 1, tzinfo=UTC)


@pytest.fixture(autouse=True)
def set_zone():
    """Run in UTC, and return a function that changes the host's time zone."""
    with pytest.MonkeyPatch.context() as environment:

        def change(zone):
            environment.setenv("TZ", zone)
            time.tzset()

        change("UTC0")
        yield change
    time.tzset()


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
        "2026-03-01 16.00", "2026-03-01_16-00", "2026-03-01-16:00 UTC",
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
    assert "argument 3: ends in a carriage return" in capsys.readouterr().err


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


@pytest.mark.parametrize(
    "text",
    [
        "90 minutes ago", "90min", "1 h 30 min", "1.5 Hours", "1小时30分钟前", "９０分钟之前",
        "2026/12/31 22:30", "2026.12.31 22:30 GMT", "2027年1月1日6：30 UTC+8",
        "2027年1月1号6:30+08:00",
        "Fri, 01 Jan 2027 06:30:00 +0800", "Thu 2026-12-31 22:30:00 UTC", "Thu Dec 31 22:30:00 UTC 2026",
        "2026-12-31 22:30:00 +0000 UTC", "2026-12-31 16:30:00 -0600 CST", "2027-01-01 06:30:00 +0800 +08",
    ],
)  # fmt: skip
def test_flags_take_times_as_people_and_programs_write_them(text):
    assert parse_at(text, NOW) == parse_since(text, NOW) == NOW - timedelta(minutes=90)


@pytest.mark.parametrize("parse", [parse_at, parse_since])
@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("2026-05-04 9.45", "no colon"),
        ("2026-05-04_18-05", "no colon"),
        ("2026-05-04 09:10-09:20", "range"),
        ("2026-05-04 23:50-00:10", "range"),
        ("2026-05-04 09:00-10:00", "range"),
        ("2026年5月4日 9：00\u20139：30", "range"),
        ("2026-05-04 09:00:00-10:00:00", "range"),
        ("2026-05-04 09:00:00-10:00", "range"),
        ("2026-05-04 0900-1000", "range"),
        ("2026-05-04 23:30-01:00", "range"),
        ("2026-05-04 14:02-05", "range"),
        ("2026-05-04 9:30-10", "range"),
        ("2026-05-04 0900-10", "range"),
        ("2026年5月4日 晚9:00 +8", "neither"),
        ("2026-05-04P9:00+08:00", "neither"),
        ("2026-05-04+18:05", "no time zone has"),
        ("2026-05-04 09:00-10:00 UTC", "two different time zones"),
        ("Tue 2026-05-04 09:00 UTC", "weekday"),
        ("2026-05-04T01:00:00Z (2026-05-04T09:05:00+08:00 local time)", "two different times"),
        *(
            (text, "neither")
            for text in ("1 5m", "1 month ago", "5ms", "1M", "5分钟后", "2026-05-04 9:00 PM")
        ),
    ],
)
def test_ambiguous_time_is_rejected_with_its_cause(parse, text, cause):
    with pytest.raises(InvalidInput, match=cause):
        parse(text, NOW)


@pytest.mark.parametrize("zone", ["CST-8", "<-03>3", "CET-1CEST,M3.5.0,M10.5.0/3"])
@pytest.mark.parametrize("hour", [0, 1])
def test_local_times_that_wdrip_prints_are_read_back(set_zone, zone, hour):
    set_zone(zone)
    meant = datetime(2026, 10, 25, hour, 30, tzinfo=UTC)
    for text in (format_utc_and_local(meant), f"{meant.astimezone():%Y-%m-%d %H:%M:%S %Z}"):
        assert parse_at(text, NOW) == meant


@pytest.mark.parametrize("parse", [parse_at, parse_since])
@pytest.mark.parametrize(
    ("text", "hour"),
    [("2026-05-04 14:00", 14), ("2026-05-04", 0), ("2026-05-04-09:00", 9), ("2026-05-04_14-00", 14)],
)
def test_time_without_a_zone_is_rejected_with_both_spellings_except_in_utc(set_zone, parse, text, hour):
    in_utc = datetime(2026, 5, 4, hour, tzinfo=UTC)
    assert parse(text, NOW) == in_utc
    set_zone("CST-8")
    with pytest.raises(InvalidInput, match="has no time zone") as refused:
        parse(text, NOW)
    spellings = re.findall(r"2026\S+", refused.value.remedy)
    assert [parse(spelling, NOW) for spelling in spellings] == [in_utc - timedelta(hours=8), in_utc]


def test_host_that_is_in_utc_only_in_winter_needs_the_zone_in_summer(set_zone):
    set_zone("GMT0BST,M3.5.0/1,M10.5.0")
    assert parse_at("2026-12-04 14:00", NOW) == datetime(2026, 12, 4, 14, tzinfo=UTC)
    with pytest.raises(InvalidInput, match=r"2026-07-04T14:00:00\+01:00"):
        parse_at("2026-07-04 14:00", NOW)


@pytest.mark.parametrize(
    ("zone", "clock"),
    [
        *(("UTC0", clock) for clock in ("T09:00-10:00", " 09:00 -10:00", "T09:00:00-10:00", " 14:00-05:00")),
        *(("UTC0", clock) for clock in ("T14:00-05", " 14:00 -05", " 14:00:00-05")),
        ("EST5", " 14:00-05"),
        ("HST10", " 09:00-10:00"),
    ],
)
def test_western_zone_is_not_taken_for_a_range(set_zone, zone, clock):
    set_zone(zone)
    assert parse_at(f"2026-05-04{clock}", NOW) == datetime(2026, 5, 4, 19, tzinfo=UTC)


@pytest.mark.parametrize(
    ("clock", "cause"),
    [
        (" 10-03", "no colon"),
        (" 09:10-09:20", "range"),
        (" 09:00-10:00", "range.* or 2026-05-04T09:00:00-10:00 if"),
        (" 0900-1000", "range"),
        (" 09:00", "lacks the time zone"),
        ("-09:00", "lacks the time zone"),
    ],
)
def test_file_with_an_ambiguous_time_is_rejected(clock, cause):
    with pytest.raises(InvalidInput, match=cause):
        cluster(f"{CLUSTER}certificatesAfter: 2026-05-04{clock}")


def random_time(chance):
    """Return a time, and one way to write it."""
    date = chance.choice(["%Y-%m-%d", "%Y-%-m-%-d", "%Y%m%d", "%G-W%V-%u", "%Y/%m/%d", "%a, %d %b %Y"])
    clock = chance.choice(["%H", "%H:%M", "%-H:%M", "%H:%M:%S", "%H:%M:%S.%f", "%H:%M:%S,%f"])
    mark = chance.choice([":", ":", "：", ".", "-", "_", "h", ":" if "-" in clock else ""])
    zone = chance.choice(["", "Z", " UTC", " GMT", "%z", " %z", " %Z", " %z ABC"])
    hours = chance.choice([*range(-12, 15), -9.5, -3.5, 5.5, 5.75]) if "%" in zone else 0
    meant = NOW - timedelta(days=1, seconds=chance.uniform(0, 1e8))
    meant = meant.astimezone(timezone(timedelta(hours=hours)))
    for code, part in (("%M", "minute"), ("%S", "second"), ("%f", "microsecond")):
        meant = meant.replace(**{part: getattr(meant, part) if code in clock else 0})
    return meant, meant.strftime(date + chance.choice("Tt _-/@") + clock.replace(":", mark) + zone)


@pytest.mark.parametrize("seed", range(3))
def test_time_is_read_as_meant_or_rejected(seed):
    chance, read = random.Random(seed), 0
    for _ in range(3000):
        meant, text = random_time(chance)
        with suppress(InvalidInput):
            assert parse_since(text, NOW) == meant, text
            read += 1
    assert read > 1000
