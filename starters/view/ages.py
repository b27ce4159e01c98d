"""How output marks stale observations."""

from datetime import datetime

from wdrip.planning.backup.schedule import format_duration


def describe_age(seen: datetime | None, now: datetime) -> str:
    """Return e.g. `last observed 12 min ago`."""
    return f"last observed {format_duration(now - seen)} ago" if seen else "last observed at an unknown time"
