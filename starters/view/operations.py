"""Shows the history of a cluster's operations, and their stored logs."""

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from starters.client.logs import logs_by_operation
from starters.client.operations import read_operations
from starters.client.session import open_bucket
from starters.runtime.logging import log
from starters.runtime.terminal import escape_controls
from starters.runtime.times import parse_since
from starters.view.backups import format_bytes
from starters.view.documents import TABLES, format_list
from starters.view.tables import table
from wdrip import names
from wdrip.errors import PermanentError, WdripError
from wdrip.models.base.log_reference import log_command, log_id, log_script
from wdrip.models.base.stored import read_stored
from wdrip.models.cluster.operation import Operation
from wdrip.models.config.provider import Provider, WdripConfig
from wdrip.models.reconcile.attempt import Outcome
from wdrip.models.reconcile.memory import Comparison
from wdrip.models.reconcile.stored_memory import StoredMemory
from wdrip.nodes.node_setup import is_setup_log
from wdrip.security.encryption import decrypt_object, load_key

if TYPE_CHECKING:
    from wdrip.clients.oss import Bucket, ObjectInfo


COMPARE_DATA = "CompareData"


def show_operations(config: WdripConfig, provider: Provider, name: str, since: str, output: str) -> None:
    """Print the cluster's operations, oldest first. `since` is the value of --since, if any."""
    start = parse_since(since, datetime.now(UTC)) if since else None
    bucket = open_bucket(provider)
    uid, recorded = read_operations(config, bucket, name, start)
    compared = [done for done in read_comparisons(bucket, name, uid) if not start or done.finished >= start]
    operations = sorted([*recorded, *compared], key=lambda operation: operation.started)
    logs = logs_by_operation(operations, (info.key for info in bucket.list(names.logs_folder(name, uid))))
    if output not in TABLES:
        items = [
            {**operation.model_dump(mode="json", by_alias=True), "by": operation.by, "logs": keys}
            for operation, keys in zip(operations, logs, strict=True)
        ]
        print(format_list("Operation", items, output))
        return
    print(operations_table(operations, logs, output))
    if not operations:
        log(f"no operation {'since then' if start else 'yet'}; `wdrip watch -n {name}` shows a running one")


def _describe_why(operation: Operation) -> str:
    # Append the requesting user, unless there is none or the reason already names them.
    why = operation.why if operation.by in operation.why else f"{operation.why} (by {operation.by})"
    return f"{why}: {operation.detail}" if operation.detail else why


def read_comparisons(bucket: "Bucket", name: str, uid: str) -> list[Operation]:
    """Return the comparisons of etcd's data, oldest first. They are stored in the reconcile memory."""
    key = names.memory_key(name)
    try:
        content = bucket.get(key)
        stored = None if content is None else read_stored(StoredMemory, content, key)
    except WdripError as error:
        log(f"warning: comparisons of etcd's data are not listed: {error}")
        return []
    if stored is None or stored.cluster_uid != uid:
        return []
    return [_as_operation(comparison) for comparison in stored.memory.comparisons]


def _as_operation(comparison: Comparison) -> Operation:
    why = "corruption check"
    if comparison.first != comparison.last:
        why += f", with the same result since {comparison.first.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}"
    return Operation(
        what=COMPARE_DATA,
        subject="etcd",
        why=why,
        started=comparison.last,
        finished=comparison.last,
        outcome=Outcome.FAILED if comparison.problem else Outcome.DONE,
        detail=comparison.problem,
    )


def operations_table(
    operations: Sequence[Operation], logs: Sequence[Sequence[str]], output: str = "table"
) -> str:
    """Return one row for each operation, with the command that prints its logs."""
    rows = [
        (
            operation.started.strftime("%Y-%m-%dT%H:%M:%SZ"),
            f"{(operation.finished - operation.started).total_seconds():.0f}",
            operation.what,
            operation.subject,
            str(operation.outcome),
            "; ".join(
                [
                    _describe_why(operation),
                    *(f"log: {log_command(key)}" for key in keys if log_id(key) not in operation.detail),
                ]
            ),
        )
        for operation, keys in zip(operations, logs, strict=True)
    ]
    return table(("TIME", "SECONDS", "OPERATION", "SUBJECT", "OUTCOME", "WHY"), rows, output, below="WHY")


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


def print_logs(provider: Provider, bucket: "Bucket", logs: "Sequence[ObjectInfo]") -> None:
    """Print each log on stdout, after its ID on stderr. Raises PermanentError if one is gone."""
    for info in logs:
        content = bucket.get(info.key)
        if content is None:
            raise PermanentError(f"log {log_id(info.key)} has just been removed")
        if is_setup_log(info.key):
            content = decrypt_object(content, load_key(provider), info.key)
        log(f"log {log_id(info.key)}, stored at {_format_time(info)}")
        text = content.decode(errors="backslashreplace").replace("\r\n", "\n")
        print(escape_controls(text.removesuffix("\n")), flush=True)


def _format_time(info: "ObjectInfo") -> str:
    return f"{names.log_time(info.key) or info.modified:%Y-%m-%dT%H:%M:%SZ}"
