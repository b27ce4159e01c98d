"""Maintenance windows: the times at which wdrip may start work that is not urgent."""

import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from pathlib import Path
from typing import Annotated, Self
from zoneinfo import TZPATH, ZoneInfo

from pydantic import AfterValidator, Field, field_validator, model_validator

from wdrip.models.base.cron import Cron, NoMatchingDate, normalize_cron
from wdrip.models.base.files.shapes import Suspicious
from wdrip.models.base.parsing import StoredDocument, field_error
from wdrip.models.base.times import parse_duration

MAX_WINDOWS = 10
MIN_DURATION = timedelta(minutes=30)
"""Reconcile passes of an idle cluster are five minutes apart, and each master needs its own step."""
MAX_DURATION = timedelta(days=7)

_ZONE_NAME = re.compile(r"UTC|[A-Z][A-Za-z]{1,20}(?:/[A-Za-z0-9_+-]{1,30}){1,2}")
"""Excludes names such as `localtime`, whose meaning depends on the host."""
_ZONE_LINKS = {
    "CET": "Europe/Brussels", "CST6CDT": "America/Chicago", "Cuba": "America/Havana", "EET": "Europe/Athens",
    "EST": "America/Panama", "EST5EDT": "America/New_York", "Egypt": "Africa/Cairo", "Eire": "Europe/Dublin",
    "GB": "Europe/London", "GB-Eire": "Europe/London", "GMT": "Etc/GMT", "GMT+0": "Etc/GMT",
    "GMT-0": "Etc/GMT", "GMT0": "Etc/GMT", "Greenwich": "Etc/GMT", "HST": "Pacific/Honolulu",
    "Hongkong": "Asia/Hong_Kong", "Iceland": "Atlantic/Reykjavik", "Iran": "Asia/Tehran",
    "Israel": "Asia/Jerusalem", "Jamaica": "America/Jamaica", "Japan": "Asia/Tokyo",
    "Kwajalein": "Pacific/Kwajalein", "Libya": "Africa/Tripoli", "MET": "Europe/Brussels",
    "MST": "America/Phoenix", "MST7MDT": "America/Denver", "NZ": "Pacific/Auckland",
    "NZ-CHAT": "Pacific/Chatham", "Navajo": "America/Denver", "PRC": "Asia/Shanghai",
    "PST8PDT": "America/Los_Angeles", "Poland": "Europe/Warsaw", "Portugal": "Europe/Lisbon",
    "ROC": "Asia/Taipei", "ROK": "Asia/Seoul", "Singapore": "Asia/Singapore", "Turkey": "Europe/Istanbul",
    "UCT": "Etc/UTC", "Universal": "Etc/UTC", "W-SU": "Europe/Moscow", "WET": "Europe/Lisbon",
    "Zulu": "Etc/UTC",
}  # fmt: skip
"""IANA's names without an area, and the zones that they stand for."""
_WESTERN_CITIES = {
    1: "Atlantic/Cape_Verde", 2: "America/Noronha", 3: "America/Cayenne", 4: "America/Puerto_Rico",
    5: "America/Panama", 6: "America/Costa_Rica", 7: "America/Phoenix", 8: "Pacific/Pitcairn",
    9: "Pacific/Gambier", 10: "Pacific/Honolulu", 11: "Pacific/Pago_Pago",
}  # fmt: skip
"""Zones without daylight saving time, by the hours that they are behind UTC."""
_COMMON_YEARS = (2021, 2022, 2023, 2025, 2026, 2027, 2029)
"""Years without 29 February."""


def find_reversed_offset(zone: str) -> tuple[str, str] | None:
    """Return a problem and a remedy for a zone such as `Etc/GMT+8`, which looks like UTC+8 but is UTC-8."""
    match = re.fullmatch(r"Etc/GMT\+([1-9][0-9]?)", zone.strip(), re.IGNORECASE)
    if match is None:
        return None
    problem = f"is UTC-{match[1]}, because the names in `Etc` have the opposite sign"
    remedy = f"write a city such as Asia/Shanghai, or Etc/GMT-{match[1]} for UTC+{match[1]}"
    city = _WESTERN_CITIES.get(int(match[1]))
    return problem, f"{remedy}, or {city} for UTC-{match[1]}" if city else remedy


class MaintenanceWindow(StoredDocument):
    """A recurring time in which work that can wait may begin."""

    schedule: Annotated[str, AfterValidator(normalize_cron)] = Field(
        description="When the window opens: five cron fields, e.g. `0 2 * * 6` for Saturdays at 02:00."
    )
    duration: str = Field("4h", description="How long it stays open, from `30m` to `7d`, e.g. `1h30m`.")
    time_zone: Annotated[str, Suspicious(find_reversed_offset)] = Field(
        "UTC", alias="timeZone", description="Time zone of the schedule, e.g. `Asia/Shanghai`."
    )

    @field_validator("time_zone")
    @classmethod
    def _normalize_time_zone(cls, text: str) -> str:
        name = _ZONE_LINKS.get(text.strip(), text.strip())
        return _correct_case(name) if _is_time_zone(name) else name

    @model_validator(mode="after")
    def _validate(self) -> Self:
        if problem := _check_schedule(self.schedule):
            raise field_error(problem, "write e.g. `0 2 * * 6` for Saturdays at 02:00", "schedule")
        if not MIN_DURATION <= self.length <= MAX_DURATION:
            raise field_error("is not a duration from 30m to 7d", "write e.g. 4h or 1h30m", "duration")
        if self.length % timedelta(minutes=1):
            raise field_error("is not a whole number of minutes", "write e.g. 4h or 1h30m", "duration")
        if not _is_time_zone(self.time_zone):
            raise field_error("is not a known time zone", "write e.g. Asia/Shanghai or UTC", "timeZone")
        return self

    @property
    def length(self) -> timedelta:
        try:
            return parse_duration(self.duration)
        except ValueError:
            return timedelta()

    def opens(self, now: datetime) -> datetime:
        """Return the start of the open window, or of the next window if none is open, in UTC."""
        # A window is still open if it started less than its length ago.
        earliest = (now.astimezone(UTC) - self.length).astimezone(ZoneInfo(self.time_zone))
        return Cron(self.schedule).first_after(earliest).astimezone(UTC)


@lru_cache(maxsize=1024)
def _check_schedule(schedule: str) -> str:
    """Return the schedule's problem, or an empty string. Cached, because every reconcile pass checks it."""
    try:
        cron = Cron(schedule)
        # Check that it matches in each of these non-leap years, searching from New Year's Eve before it.
        eves = [datetime(year - 1, 12, 31, 23, 59, 59, tzinfo=UTC) for year in _COMMON_YEARS]
        yearly = all(cron.first_after(eve).year == eve.year + 1 for eve in eves)
    except NoMatchingDate as error:
        return f"{error}, so the window never opens"
    except ValueError as error:
        return str(error)
    return "" if yearly else "matches no date in some years, so the window never opens in those years"


@lru_cache(maxsize=1024)
def _correct_case(zone: str) -> str:
    """Spell a zone as its file does. macOS also finds `Asia/shanghai`, but a worker on Linux would not.

    After any error the name stays as it is: the sandbox of a user's workflow may forbid listing files.
    """
    for root in TZPATH:
        with suppress(Exception):
            path = Path(root)
            for part in zone.lower().split("/"):
                path = {entry.name.lower(): entry for entry in path.iterdir()}[part]
            return path.relative_to(root).as_posix()
    return zone


def _is_time_zone(name: str) -> bool:
    try:
        return bool(_ZONE_NAME.fullmatch(name) and ZoneInfo(name))
    except (LookupError, OSError, ValueError):
        return False
