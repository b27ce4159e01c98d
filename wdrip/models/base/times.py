"""The syntax of durations and of times, which all flags and files share."""

import re
import unicodedata
from contextlib import suppress
from datetime import UTC, datetime, timedelta, timezone
from typing import Any

DURATION_EXAMPLES = "90s, 1h30m or 7d"
TIME_EXAMPLES = "2026-01-31, 2026-01-31+08:00 or 2026-01-31T08:00+08:00"
RANGE_PROBLEM = "looks like a range of times"

_UNIT_SECONDS = {"d": 86_400, "h": 3600, "m": 60, "s": 1}
_DURATION = re.compile("".join(rf"(?:(\d{{1,9}}(?:\.\d{{1,3}})?){unit})?" for unit in _UNIT_SECONDS))
_MAX_SECONDS = 1_000_000 * 86_400
"""A duration up to this length can be added to the current time without an overflow."""

_UNIX_TIME = re.compile(r"(1[0-9]{9})(?:([0-9]{3})|\.([0-9]+))?")
"""Seconds or milliseconds from 2001 to 2033. Other digits are more likely a date without hyphens."""
_LOOKALIKES = str.maketrans("\uff0b\uff0d\u2212\u2013\uff1a", "+---:")
"""Maps full-width and typographic signs to ASCII. Otherwise a UTC offset would be read as a time of day."""

_UNIT_WORDS = {
    "d": "days?|天",
    "h": "hours?|hrs?|个?小时",
    "m": "minutes?|mins?|分钟?",
    "s": "seconds?|secs?|秒钟?",
}
_MONTHS = ("JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC")
_WEEKDAYS = ("MON", "TUE", "WED", "THU", "FRI", "SAT", "SUN")
_MONTH = f"(?P<month>{'|'.join(_MONTHS)})"
_DATES = (
    r"(?P<year>\d{4}) ?[-/.年] ?(?P<month>\d\d?) ?[-/.月] ?(?P<day>\d\d?)(?!\d)(?: ?[日号])?(?P<rest>.*)",
    r"(?P<year>\d{4})(?P<month>\d\d)(?P<day>\d\d)(?!\d)(?P<rest>.*)",
    r"(?P<week>\d{4}-?W\d\d(?:-?\d)?)(?!\d)(?P<rest>.*)",
    rf"(?P<day>\d\d?) {_MONTH} (?P<year>\d{{4}})(?!\d)(?P<rest>.*)",  # kubectl describe
    rf"{_MONTH} (?P<day>\d\d?)(?P<rest> \d\d:.*) (?P<year>\d{{4}})",  # date
)
"""Excludes 01/02/2026, where the order of day and month depends on the country."""
_CLOCK_AND_ZONE = re.compile(
    r"""
    (?:(?:\ ?[T\W_])?(?P<hour>\d\d|\d(?!\d))
        (?: (?P<colon>:)?(?P<minute>\d\d)
            (?: (?(colon):)(?P<second>\d\d) (?: (?(colon)[.,:]|[.,]?)(?P<fraction>\d+) )? )?
        )?
        (?:[.,]0+)?
    )??  # Lazy, so that the +08:00 after a date is its zone.
    \.?\ ?(?P<utc>Z$|UTC|GMT)?
    (?:\ ?(?P<offset>[-+](?:\d|\d\d?(?::[0-5]\d){1,2}|\d\d(?:[0-5]\d){0,2}))
        (?(hour)(?:\ (?P<name>[A-Z]{3,5})|(?<=\d{4})\ (?P<repeated>[-+]\d+))?)  # Go adds the zone's name.
    )?
    """,
    re.VERBOSE,
)
_WITH_LOCAL_TIME = re.compile(r"([^()]+) \(([^()]+) LOCAL TIME\)")
_WESTERN_OFFSETS = frozenset(timedelta(hours=-hours) for hours in (*range(1, 13), 2.5, 3.5, 4.5, 9.5))
_RFC_3339 = re.compile(r"T\d\d:\d\d:\d\d(?:\.\d+)?-(?:0\d|1[01]):\d\d")
_TWO_CLOCKS = re.compile(r"(?<![T:\d])\d\d?:?\d\d(?::?\d\d)?-\d\d?:?\d\d(?::?\d\d)?$")
"""Two times of day. A time with its zone has a `T` before the first, or a space before the second."""
_HYPHEN_AS_SEPARATOR = re.compile(r"\d{4}(?:\D\d\d?\D\d\d?|\d{4})(?:-\d[\d:]*|\D\d\d?-00)")
"""A time of day that ISO 8601 reads as a zone, as in `2026-01-31-09:00` and `2026-01-31_09-00`."""
_SHORT_RANGE = re.compile(r"(?<![T:\d])\d\d?:?\d\d-(\d\d?)$")
"""A range whose end is only a minute or an hour, as in `14:02-05` and `9:30-10`."""
_LONGEST_RANGE_OVER_MIDNIGHT = timedelta(hours=4)


class AmbiguousTime(ValueError):
    """A text can mean more than one time. The message says why."""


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
    """Format a duration so that `parse_duration` reads it, with the largest units, e.g. `1h30m`."""
    text, seconds = "", int(duration.total_seconds())
    for unit, size in _UNIT_SECONDS.items():
        count, seconds = divmod(seconds, size)
        text += f"{count}{unit}" if count else ""
    return text or "0s"


def describe_duration(duration: timedelta) -> str:
    """Describe a duration for a message, in at most two units: `90 s`, `10 min`, `3 h 20 min`, `2 d 4 h`."""
    seconds = max(0, int(duration.total_seconds()))
    if seconds < 120:
        return f"{seconds} s"
    units = (("d", 86_400), ("h", 3600), ("min", 60))
    first = next(index for index, (_, size) in enumerate(units) if seconds >= size)
    parts = []
    for unit, size in units[first : first + 2]:
        count, seconds = divmod(seconds, size)
        if count:
            parts.append(f"{count} {unit}")
    return " ".join(parts)


def duration_to_seconds(value: Any) -> Any:
    """Convert a duration such as `10m` to seconds, and return any other value unchanged."""
    if isinstance(value, str):
        with suppress(ValueError):
            return int(parse_duration(value).total_seconds())
    return value


def parse_age(text: str) -> timedelta:
    """Parse a duration that may be in words, such as `1 h 30 min ago` or `15分钟前`. Raises ValueError."""
    text = re.sub(r"(?i:ago)$|[之以]?前$", "", unicodedata.normalize("NFKC", text).strip())
    for unit, words in _UNIT_WORDS.items():
        text = re.sub(rf"(?<=\d)\s*(?:(?i:{words})|{unit})\s*", unit, text)
    return parse_duration(text)


def parse_time(text: str) -> datetime:
    """Parse a time in ISO 8601, as common programs print it, or a Unix time. A date means its midnight.

    The result has a time zone only if the text has one. Raises ValueError, or its subclass AmbiguousTime.
    """
    text = _normalize(text)
    if unix := _UNIX_TIME.fullmatch(text):
        return datetime.fromtimestamp(float(f"{unix[1]}.{unix[2] or unix[3] or 0}"), UTC)
    if both := _WITH_LOCAL_TIME.fullmatch(text):
        if (time := parse_time(both[1])) != parse_time(both[2]):
            raise AmbiguousTime("has two different times")
        return time
    weekday = text[:3] if text[:3] in _WEEKDAYS else ""
    try:
        time = _add_clock_and_zone(*_split_date(text.removeprefix(weekday).lstrip(", ")))
        if time.tzinfo is not None:
            time.astimezone(UTC)  # Raises OverflowError if the year in UTC is out of range.
    except AmbiguousTime:
        raise
    except (ValueError, OverflowError):
        raise ValueError("is not a valid date and time") from None
    if weekday and weekday != _WEEKDAYS[time.weekday()]:
        raise AmbiguousTime("has a weekday that does not match its date")
    return time


def _normalize(text: str) -> str:
    return " ".join(unicodedata.normalize("NFKC", text).translate(_LOOKALIKES).upper().split())


def _split_date(text: str) -> tuple[datetime, str]:
    """Return the date in a text, and the rest of the text. Raises ValueError."""
    for pattern in _DATES:
        if found := re.fullmatch(pattern, text):
            if week := found.groupdict().get("week"):
                return datetime.fromisoformat(week), found["rest"]
            month = _MONTHS.index(found["month"]) + 1 if found["month"] in _MONTHS else int(found["month"])
            return datetime(int(found["year"]), month, int(found["day"])), found["rest"]
    raise ValueError("has no date")


def _add_clock_and_zone(date: datetime, text: str) -> datetime:
    """Combine a date with the time of day and the zone in `text`. Both are optional. Raises ValueError."""
    if re.match(r"\D?\d\d?(?:[.,]0*[1-9]| ?-(?!00)\d\d?(?![\d:]))", text):
        # In ISO 8601, 14.30 is a fraction of an hour, and 14-02 is 14:00 in the zone UTC-2.
        raise AmbiguousTime("has no colon between the hour and the minute")
    found = _CLOCK_AND_ZONE.fullmatch(text)
    if found is None:
        raise ValueError("has no time of day")
    hour, minute, second = (int(found[part] or 0) for part in ("hour", "minute", "second"))
    microsecond = int((found["fraction"] or "").ljust(6, "0")[:6])
    return date.replace(
        hour=hour, minute=minute, second=second, microsecond=microsecond, tzinfo=_read_zone(found)
    )


def _read_zone(found: re.Match[str]) -> timezone | None:
    """Return the time zone in a match of `_CLOCK_AND_ZONE`. Raises ValueError."""
    if not (text := found["offset"]):
        return UTC if found["utc"] else None
    parts = zip(re.findall(r"\d\d?", text), (3600, 60, 1), strict=False)
    offset = timedelta(seconds=sum(int(text[0] + count) * unit for count, unit in parts))
    if found["hour"] and is_range_end(offset) and not _RFC_3339.fullmatch(found[0]):
        raise AmbiguousTime(RANGE_PROBLEM)
    if not found["hour"] and offset > timedelta(0) and (offset.seconds % 900 or offset.seconds > 14 * 3600):
        # A URL has `+` for the space between the date and the time of day.
        raise AmbiguousTime("has an offset that no time zone has")
    if (offset and found["name"] in ("UTC", "GMT")) or not text.startswith(found["repeated"] or ""):
        raise AmbiguousTime("has two different time zones")
    return timezone(offset)


def lacks_zone(text: str, time: datetime) -> bool:
    """True if `text`, which was parsed as `time`, has no time zone, or only a time of day in its place."""
    return time.tzinfo is None or _HYPHEN_AS_SEPARATOR.fullmatch(_normalize(text)) is not None


def is_range_end(offset: timedelta | None) -> bool:
    """True for a negative UTC offset that no time zone has, such as the end of `14:02-14:05`."""
    return offset is not None and offset < timedelta(0) and offset not in _WESTERN_OFFSETS


def is_likely_range(text: str, time: datetime) -> bool:
    """True if `text`, which was parsed as `time`, ends in a range such as `09:00-10:00`."""
    if short := _SHORT_RANGE.search(_normalize(text)):
        return int(short[1]) > min(time.hour, time.minute)
    if not (offset := time.utcoffset()) or not _TWO_CLOCKS.search(_normalize(text)):
        return False
    length = -offset - timedelta(hours=time.hour, minutes=time.minute)
    return length > timedelta(0) or length + timedelta(days=1) <= _LONGEST_RANGE_OVER_MIDNIGHT
