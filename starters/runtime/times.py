"""Parses the options that name a time in the past: --at and --since."""

import re
from datetime import UTC, datetime

from wdrip import names
from wdrip.errors import InvalidInput
from wdrip.models.base.times import DURATION_EXAMPLES, TIME_EXAMPLES, parse_duration, parse_time

_ZONE_NAME = re.compile(r".*:\d\d(?:\.\d+)?\s*\[?(?P<zone>(?!UTC)[A-Z]{3,5}|[A-Za-z]+/[\w/-]+)\]?")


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
    if named := _ZONE_NAME.fullmatch(text):
        problem = f"a time in the zone {named['zone']} can be ambiguous, for example when clocks change"
        raise InvalidInput("--at", problem, "write the zone as an offset, such as +08:00")
    return _parse_age_or_time("--at", text.removesuffix(" ago"), now)


def parse_since(text: str, now: datetime) -> datetime:
    """Parse --since. Raises InvalidInput."""
    time = _parse_age_or_time("--since", text, now)
    if time > now:
        raise InvalidInput("--since", "is in the future", "times without an offset are in UTC")
    return time


def _parse_age_or_time(option: str, text: str, now: datetime) -> datetime:
    """Parse an age, or a time that is in UTC unless it has an offset."""
    try:
        try:
            time = now - parse_duration(text)
        except ValueError:
            time = parse_time(text)
        time = time.astimezone(UTC) if time.tzinfo else time.replace(tzinfo=UTC)
    except (ValueError, OverflowError):
        remedy = f"write an age such as {DURATION_EXAMPLES}, or a time such as {TIME_EXAMPLES}"
        raise InvalidInput(option, f"{text!r} is neither an age nor a time", remedy) from None
    return max(time, datetime.fromtimestamp(0, UTC))


def format_utc_and_local(time: datetime) -> str:
    """Return a time in UTC, followed by the local time if that differs. --at accepts both."""
    local, utc = time.astimezone(), f"{time.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}"
    return f"{utc} ({local.isoformat(timespec='seconds')} local time)" if local.utcoffset() else utc
