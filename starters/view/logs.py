"""Stored logs: their list and their text."""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from starters.log import log
from starters.terminal import printable
from starters.view.backups import in_bytes
from starters.view.tables import table
from wdrip import names
from wdrip.errors import PermanentError
from wdrip.models.base.log_reference import log_id, log_script

if TYPE_CHECKING:
    from wdrip.clients.oss import Bucket, ObjectInfo


def log_items(logs: "Sequence[ObjectInfo]") -> list[dict[str, object]]:
    """Each log as data."""
    return [
        {
            "id": log_id(each.key),
            "time": _time(each),
            "script": log_script(each.key),
            "size": each.size,
            "key": each.key,
        }
        for each in logs
    ]


def log_table(logs: "Sequence[ObjectInfo]", output: str) -> str:
    """Each log as a row."""
    rows = [(log_id(each.key), _time(each), log_script(each.key), in_bytes(each.size)) for each in logs]
    return table(("ID", "TIME", "SCRIPT", "SIZE"), rows, output)


def print_logs(bucket: "Bucket", logs: "Sequence[ObjectInfo]") -> None:
    """Print each log on stdout, after its ID on stderr. Raises PermanentError if one is gone."""
    for each in logs:
        content = bucket.get(each.key)
        if content is None:
            raise PermanentError(f"log {log_id(each.key)} has just been removed")
        log(f"log {log_id(each.key)}, stored at {_time(each)}")
        text = content.decode(errors="backslashreplace").replace("\r\n", "\n")
        print(printable(text.removesuffix("\n")), flush=True)


def _time(found: "ObjectInfo") -> str:
    return f"{names.log_time(found.key) or found.modified:%Y-%m-%dT%H:%M:%SZ}"
