"""Stored logs: their list and their text."""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from starters.runtime.logging import log
from starters.runtime.terminal import escape_controls
from starters.view.backups import format_bytes
from starters.view.tables import table
from wdrip import names
from wdrip.errors import PermanentError
from wdrip.models.base.log_reference import log_id, log_script

if TYPE_CHECKING:
    from wdrip.clients.oss import Bucket, ObjectInfo


def log_items(logs: "Sequence[ObjectInfo]") -> list[dict[str, object]]:
    return [
        {
            "id": log_id(info.key),
            "time": _format_time(info),
            "script": log_script(info.key),
            "size": info.size,
            "key": info.key,
        }
        for info in logs
    ]


def log_table(logs: "Sequence[ObjectInfo]", output: str) -> str:
    rows = [
        (log_id(info.key), _format_time(info), log_script(info.key), format_bytes(info.size)) for info in logs
    ]
    return table(("ID", "TIME", "SCRIPT", "SIZE"), rows, output)


def print_logs(bucket: "Bucket", logs: "Sequence[ObjectInfo]") -> None:
    """Print each log on stdout, after its ID on stderr. Raises PermanentError if one is gone."""
    for info in logs:
        content = bucket.get(info.key)
        if content is None:
            raise PermanentError(f"log {log_id(info.key)} has just been removed")
        log(f"log {log_id(info.key)}, stored at {_format_time(info)}")
        text = content.decode(errors="backslashreplace").replace("\r\n", "\n")
        print(escape_controls(text.removesuffix("\n")), flush=True)


def _format_time(info: "ObjectInfo") -> str:
    return f"{names.log_time(info.key) or info.modified:%Y-%m-%dT%H:%M:%SZ}"
