"""The syntax of durations and of times, which all flags and files share."""

import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Any

DURATION_EXAMPLES = "90s, 1h30m or 7d"
TIME_EXAMPLES = "2026-01-31, 2026-01-31+08:00 or 2026-01-31T08:00+08:00"

_UNIT_SECONDS = {"d": 86_400, "h": 3600, "m": 60, "s": 1}
_DURATION = re.compile("".join(rf"(?:(\d{{1,9}}(?:\.\d{{1,3}})?){unit})?" for unit in _UNIT_SECONDS))
_MAX_SECONDS = 1_000_000 * 86_400
"""A duration up to this length can be added to the current time without an overflow."""

_UNIX_TIME = re.compile(r"(1[0-9]{9})(?:([0-9]{3})|\.([0-9]+))?")
"""Seconds or milliseconds from 2001 to 2033. Other digits are more likely a date without hyphens."""
_DATE_WITH_ZONE = re.compile(r"([0-9]{4}(?:-[0-9]{2}-[0-9]{2}|[0-9]{4}|-?W[0-9]{2}-?[0-9]))(Z|[-+][0-9:]+)")
_LOOKALIKES = str.maketrans("\uff0b\uff0d\u2212\u2013\uff1a", "+---:")
"""Maps full-width and typographic signs to ASCII. Otherwise a UTC offset would be read as a time of day."""
_SINGLE_DIGIT = re.compile(r"(?<=[-+T ])[0-9](?![0-9])")


def parse_duration(text: str) -> timedelta:
    """Parse a duration of whole seconds, such as `90s`, `1.5h` or `1d12h`. Raises ValueError."""
    match = _DURATION.fullmatch(text.strip())
    if match is None or not match[0]:
        raise ValueError("is not a duration")
    parts = zip(match.groups("0"), _UNIT_SECONDS.values(), strict=True)
    # Add whole milliseconds, to avoid rounding errors.
    seconds, fraction = divmod(sum(round(float(count) * 1000) * unit for count, unit in parts), 1000)
    if fraction:
        raise ValueError("is not a whole number of seconds")
    if seconds > _MAX_SECONDS:
        raise ValueError("is too long")
    return timedelta(seconds=seconds)


def format_duration(duration: timedelta) -> str:
    """Format a duration with the largest units, e.g. `1h30m`."""
    text, seconds = "", int(duration.total_seconds())
    for unit, size in _UNIT_SECONDS.items():
        count, seconds = divmod(seconds, size)
        text += f"{count}{unit}" if count else ""
    return text or "0s"


def duration_to_seconds(value: Any) -> Any:
    """Convert a duration such as `10m` to seconds, and return any other value unchanged."""
    if isinstance(value, str):
        with suppress(ValueError):
            return int(parse_duration(value).total_seconds())
    return value


def parse_time(text: str) -> datetime:
    """Parse an ISO 8601 time, a YAML timestamp or a Unix time. A date means its midnight.

    The result has a time zone only if the text has one. Raises ValueError.
    """
    text = " ".join(text.translate(_LOOKALIKES).upper().split())
    if unix := _UNIX_TIME.fullmatch(text):
        return datetime.fromtimestamp(float(f"{unix[1]}.{unix[2] or unix[3] or 0}"), UTC)
    # Remove the space or the empty fraction that YAML allows before the zone.
    text = re.sub(r"\.? ?(?=[-+Z])", "", re.sub(r"UTC$", "Z", text))
    # Pad single digits, except in a week date such as 2026-W05-6.
    if "W" not in text:
        text = _SINGLE_DIGIT.sub(r"0\g<0>", text)
    if date := _DATE_WITH_ZONE.fullmatch(text):
        # `fromisoformat` takes any character after the date for the `T`, and the offset for the time of day.
        text = f"{date[1]}T00:00{date[2]}"
    try:
        time = datetime.fromisoformat(text)
        if time.tzinfo is not None:
            time.astimezone(UTC)  # Raises OverflowError if the year in UTC is out of range.
    except (ValueError, OverflowError):
        raise ValueError("is not a valid date and time") from None
    return time
