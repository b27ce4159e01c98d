"""The history of a cluster's operations."""

from collections.abc import Sequence
from datetime import UTC
from typing import TYPE_CHECKING

from starters.log import log
from starters.view.tables import table
from wdrip import names
from wdrip.errors import WdripError
from wdrip.models.base.log_reference import log_command, log_id
from wdrip.models.base.stored import read_stored
from wdrip.models.cluster.operation import Operation
from wdrip.models.reconcile.memory import Comparison, Outcome
from wdrip.models.reconcile.stored_memory import StoredMemory

if TYPE_CHECKING:
    from wdrip.clients.oss import Bucket


COMPARE_DATA = "CompareData"


def read_comparisons(bucket: "Bucket", name: str, uid: str) -> list[Operation]:
    """Return the comparisons of etcd's data, oldest first. Passes run them, so the workflow has no record."""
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
                    f"{operation.why}: {operation.detail}" if operation.detail else operation.why,
                    *(f"log: {log_command(key)}" for key in keys if log_id(key) not in operation.detail),
                ]
            ),
        )
        for operation, keys in zip(operations, logs, strict=True)
    ]
    return table(("TIME", "SECONDS", "OPERATION", "SUBJECT", "OUTCOME", "WHY"), rows, output, below="WHY")
