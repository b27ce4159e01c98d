"""Parses the options that name a time in the past: --at and --since."""

import re
from datetime import UTC, datetime

from wdrip import names
from wdrip.errors import InvalidInput
from wdrip.models.base.times import (
    DURATION_EXAMPLES,
    RANGE_PROBLEM,
    TIME_EXAMPLES,
    AmbiguousTime,
    is_likely_range,
    lacks_zone,
    parse_age,
    parse_time,
)

_ZONE_NAME = re.compile(
    r"(?P<time>.*:\d\d(?:\.\d+)?)\s*\[?(?P<zone>(?!UTC|GMT)[A-Z]{3,5}|[A-Za-z]+/[\w/-]+)\]?(?P<year> \d{4})?"
)
_ONE_TIME = "write one time with its zone as an offset, such as 2026-01-31T14:02+08:00"


def parse_at(text: str, now: datetime, backup: str | None = None) -> datetime:
    """Parse --at. Raises InvalidInput, also if --backup is given too.

    A time in the future is accepted here. A later check rejects it, and lists the recoverable times.
    """
    if backup:
        raise InvalidInput("--at", "conflicts with --backup", "leave one of them out")
    text = text.strip()
    if re.fullmatch(names.BACKUP_DATE, text):
        # A snapshot's name, such as 20211002-1024, would be misread as an ISO 8601 time.
        raise InvalidInput("--at", f"{text} is the name of a snapshot, not a time", f"write --backup {text}")
    return _parse_age_or_time("--at", text, now)


def parse_since(text: str, now: datetime) -> datetime:
    """Parse --since. Raises InvalidInput."""
    time = _parse_age_or_time("--since", text, now)
    if time > now:
        raise InvalidInput("--since", "is in the future", "check the date and the time zone")
    return time


def _parse_age_or_time(option: str, text: str, now: datetime) -> datetime:
    """Parse an age or a time, and return it in UTC. Raises InvalidInput."""
    try:
        try:
            time = now - parse_age(text)
        except ValueError:
            time = _parse_time(option, text.strip())
        time = time.astimezone(UTC)
    except AmbiguousTime as error:
        raise InvalidInput(option, f"{text!r} {error}", _ONE_TIME) from None
    except (ValueError, OverflowError):
        remedy = f"write an age such as {DURATION_EXAMPLES}, or a time such as {TIME_EXAMPLES}"
        raise InvalidInput(option, f"{text!r} is neither an age nor a time", remedy) from None
    return max(time, datetime.fromtimestamp(0, UTC))


def _parse_time(option: str, text: str) -> datetime:
    """Parse a time. Raises ValueError, or InvalidInput with the spelling of each time that it can mean."""
    try:
        time = parse_time(text)
    except ValueError:
        if not (named := _ZONE_NAME.fullmatch(text)):
            raise
        return _in_local_zone(parse_time(named["time"] + (named["year"] or "")), named["zone"])
    # A script that prints the local time with its offset must keep working at every hour.
    if time.tzinfo is not None and time.utcoffset() == time.astimezone().utcoffset():
        return time
    if lacks_zone(text, time):
        utc = time.astimezone(UTC) if time.tzinfo else time.replace(tzinfo=UTC)
        local = utc.replace(tzinfo=None).astimezone()
        if local.utcoffset():
            remedy = f"write {local.isoformat()} for this host's time, or {utc.isoformat()[:-6]}Z for UTC"
            raise InvalidInput(option, f"{text!r} has no time zone", remedy)
        return utc
    if is_likely_range(text, time):
        remedy = f"{_ONE_TIME}, or {time.isoformat()} if it ends in its time zone"
        raise InvalidInput(option, f"{text!r} {RANGE_PROBLEM}", remedy)
    return time


def _in_local_zone(time: datetime, name: str) -> datetime:
    """Add this host's time zone, if it had this name at that time. `wdrip status` prints such names."""
    # An hour occurs twice when the clocks go back.
    for fold in (0, 1):
        local = time.replace(fold=fold).astimezone()
        if local.tzname() == name and local.replace(tzinfo=None) == time:
            return local
    raise AmbiguousTime(f"has the zone name {name}, which can be ambiguous")


def format_utc_and_local(time: datetime) -> str:
    """Return a time in UTC, followed by the local time if that differs. --at accepts both."""
    local, utc = time.astimezone(), f"{time.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}"
    return f"{utc} ({local.isoformat(timespec='seconds')} local time)" if local.utcoffset() else utc
