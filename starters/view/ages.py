"""How output marks what is remembered rather than observed."""

from datetime import datetime

from wdrip.planning.backup.schedule import format_duration


def remembered(seen: datetime | None, now: datetime) -> str:
    """E.g. `remembered from 12 min ago`."""
    return f"remembered from {format_duration(now - seen)} ago" if seen else "remembered from an unknown time"
