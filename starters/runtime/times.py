"""The options that name a time in the past: --at and --since."""

import re
from collections.abc import Callable
from datetime import UTC, datetime
from functools import wraps
from typing import Any

import click

from wdrip import names
from wdrip.errors import InvalidInput
from wdrip.models.base.times import DURATION_EXAMPLES, TIME_EXAMPLES, parse_duration, parse_time

_ZONE_NAME = re.compile(r".*:\d\d(?:\.\d+)?\s*\[?(?P<zone>(?!UTC)[A-Z]{3,5}|[A-Za-z]+/[\w/-]+)\]?")


def at_option(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add --at as the parameter `at`: a time in UTC, or None. It excludes --backup, the parameter `date`."""

    @click.option(
        "--at",
        metavar="TIME",
        help="The state at TIME: 15m (ago) or 2026-01-31T14:02:31+08:00. A time without a zone is in UTC.",
    )
    @wraps(function)
    def command(*arguments: Any, at: str | None, **options: Any) -> Any:
        if at is not None and options.get("date"):
            raise InvalidInput("--at", "conflicts with --backup", "leave one of them out")
        return function(*arguments, at=None if at is None else parse_at(at, datetime.now(UTC)), **options)

    return command


def parse_at(text: str, now: datetime) -> datetime:
    """Parse --at. Raises InvalidInput.

    A time in the future is returned, so that it is rejected together with the times that can be recovered.
    """
    text = text.strip()
    if re.fullmatch(names.BACKUP_DATE, text):
        # In ISO 8601, this is a day's midnight with a UTC offset.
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
