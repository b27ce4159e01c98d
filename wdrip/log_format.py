"""The format of the worker's log: text, or one JSON object a line."""

import json
import logging
from collections.abc import Mapping
from datetime import UTC, datetime

from wdrip.errors import InvalidInput

ENV_LOG_FORMAT = "WDRIP_LOG_FORMAT"


class JsonFormatter(logging.Formatter):
    """Formats a log record as one line of JSON, including its `fields` and any traceback."""

    def format(self, record: logging.LogRecord) -> str:
        entry = {
            "time": datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds"),
            "level": record.levelname,
            "logger": record.name,
            "message": record.getMessage(),
            **getattr(record, "fields", {}),
        }
        if record.exc_info:
            entry["exception"] = self.formatException(record.exc_info)
        return json.dumps(entry, ensure_ascii=False)


def apply_log_format(environment: Mapping[str, str]) -> None:
    """Switch the root logger to JSON if the environment asks for it. Raises InvalidInput."""
    chosen = environment.get(ENV_LOG_FORMAT) or "text"
    if chosen not in ("text", "json"):
        raise InvalidInput(ENV_LOG_FORMAT, f"`{chosen}` is not a format", "choose `text` or `json`")
    if chosen == "json":
        logging.captureWarnings(capture=True)
        for handler in logging.getLogger().handlers:
            handler.setFormatter(JsonFormatter())
