"""How output marks what is remembered rather than observed."""

from datetime import datetime

from wdrip.planning.backup.schedule import in_words


def remembered(seen: datetime | None, now: datetime) -> str:
    """E.g. `remembered from 12 min ago`."""
    return f"remembered from {in_words(now - seen)} ago" if seen else "remembered from an unknown time"
