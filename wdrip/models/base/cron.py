"""Cron expressions: parsed with cronsim, and translated for Temporal schedules."""

import re
from datetime import UTC, datetime, timedelta

from cronsim import CronSim, CronSimError

_FIELDS = (
    ("minute", "0-59"),
    ("hour", "0-23"),
    ("day of month", "1-31"),
    ("month", "1-12"),
    ("day of week", "0-6"),
)
_PART = r"(?:\*|\d{1,2}(?:-\d{1,2})?)(?:/\d{1,2})?"
_FIELD = re.compile(rf"{_PART}(?:,{_PART})*")
"""The syntax that cronsim and Temporal interpret alike. Only cronsim knows names, `L` and `#`."""

_MONTHS = ("JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC")
_WEEKDAYS = ("SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT")
_UP_TO_SEVEN = re.compile(r"(?:0?([0-7])-)?7(?:/([1-9][0-9]?))?")
_MACROS = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}

_RANGE_OF_ONE = re.compile(r"(?<!\d)(\d{1,2})-\1/\d{1,2}")
"""`5-5/20` is minute 5, but cronsim reads it as `5/20`."""

_MAX_INTERVAL = timedelta(days=366 * 8)
"""29 February comes every fourth year, but not in 1900 or 2100."""


class NoMatchingDate(ValueError):
    """A schedule is well formed, but no date matches it, such as 30 February."""


class Cron:
    """Recurring times: minute, hour, day of month, month, day of week (0 = Sunday).

    Each field is `*`, a number, a range `a-b`, any of these with a step `/n`, or a comma-separated list of
    them. As in cron, a time matches either day field when neither begins with `*`.
    """

    def __init__(self, expression: str) -> None:
        """Parse the expression. Raises ValueError with a description of the problem."""
        fields = expression.split()
        if len(fields) != len(_FIELDS):
            raise ValueError(f"must have five fields (minute hour day month weekday), not {len(fields)}")
        for index, (text, (name, limits)) in enumerate(zip(fields, _FIELDS, strict=True)):
            if not _FIELD.fullmatch(text):
                raise ValueError(f"has a {name} with invalid syntax: {text}")
            # Check each field on its own, so that the error can name it.
            alone = [text if index == position else "*" for position in range(len(fields))]
            if not _is_valid(" ".join(alone)):
                raise ValueError(f"has the {name} outside {limits}: {text}")
        self._fields = tuple(_RANGE_OF_ONE.sub(r"\1", field) for field in fields)
        if not _is_valid(" ".join(self._fields)):
            raise NoMatchingDate("matches no date")

    @property
    def schedules(self) -> tuple[str, ...]:
        """The equivalent Temporal expressions. Unlike cron, Temporal requires both day fields to match."""
        minute, hour, day, month, weekday = self._fields
        if day.startswith("*") or weekday.startswith("*"):
            return (" ".join(self._fields),)
        return (f"{minute} {hour} {day} {month} *", f"{minute} {hour} * {month} {weekday}")

    def last_before(self, moment: datetime) -> datetime | None:
        """Return the latest matching time in UTC up to `moment`, or None if there is none in eight years."""
        moment = moment.astimezone(UTC)
        after = moment.replace(second=0, microsecond=0) + timedelta(minutes=1)
        occurrence = next(CronSim(" ".join(self._fields), after, reverse=True), None)
        return occurrence if occurrence is not None and moment - occurrence < _MAX_INTERVAL else None

    def first_after(self, moment: datetime) -> datetime:
        """Return the next matching time, in the time zone of `moment`. Raises ValueError if there is none."""
        for occurrence in CronSim(" ".join(self._fields), moment):
            # In the hour that repeats when clocks go back, cronsim returns its first occurrence. Python
            # compares times of one zone by their wall clock, so only the timestamps show that.
            if occurrence.timestamp() > moment.timestamp():
                return occurrence
        raise NoMatchingDate("matches no date")


def normalize_cron(expression: str) -> str:
    """Rewrite names, Sunday as 7, and macros such as `@daily` to the numbers that `Cron` accepts.

    A plan then sees no difference between such spellings. Any other expression is returned unchanged.
    """
    fields = expression.split()
    if len(fields) != len(_FIELDS):
        return _MACROS.get(expression.strip().lower(), expression)
    *others, month, weekday = fields
    weekday = ",".join(map(_normalize_weekdays, weekday.split(",")))
    normalized = [*others, _replace_names(month, _MONTHS, 1), weekday]
    return expression if normalized == fields else " ".join(normalized)


def _replace_names(field: str, names: tuple[str, ...], first: int) -> str:
    """Replace month or weekday names with their numbers, which are counted from `first`."""
    numbers = {name: str(number) for number, name in enumerate(names, first)}
    return re.sub(r"\w+", lambda word: numbers.get(word[0].upper(), word[0]), field)


def _normalize_weekdays(part: str) -> str:
    """Rewrite one item of a weekday list as numbers from 0 to 6, e.g. `FRI-SUN` as `0,5,6`."""
    numeric = _replace_names(part, _WEEKDAYS, 0)
    if "-SUN" in part.upper():
        # At the end of a range, Sunday must be 7 for the range to ascend.
        numeric = re.sub(r"(?<=[1-7])-0", "-7", numeric)
    if match := _UP_TO_SEVEN.fullmatch(numeric):
        first, step = int(match[1] or 7), int(match[2] or 1)
        days = {day % 7 for day in range(first, 8, step)}
        return ",".join(map(str, sorted(days)))
    return numeric


def _is_valid(expression: str) -> bool:
    try:
        CronSim(expression, datetime(2000, 1, 1, tzinfo=UTC))
    except CronSimError:
        return False
    return True
