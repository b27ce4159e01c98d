"""What was done to a cluster, when and why: asked of its workflow."""

from collections.abc import Sequence
from datetime import UTC
from typing import TYPE_CHECKING

from starters.client.logs import logs_by_operation
from starters.client.operations import QUERY, ask_operations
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

__all__ = [
    "COMPARE_DATA",
    "QUERY",
    "ask_operations",
    "logs_by_operation",
    "operations_table",
    "read_comparisons",
]

COMPARE_DATA = "CompareData"


def read_comparisons(bucket: "Bucket", name: str, uid: str) -> list[Operation]:
    """The comparisons of etcd's data, oldest first. Passes make them, so the workflow does not know them."""
    key = names.memory_key(name)
    try:
        found = bucket.get(key)
        kept = None if found is None else read_stored(StoredMemory, found, key)
    except WdripError as error:
        log(f"warning: comparisons of etcd's data are not listed: {error}")
        return []
    if kept is None or kept.cluster_uid != uid:
        return []
    return [_as_operation(each) for each in kept.memory.comparisons]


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
    """One line for each: when, how long, what, on what, the result, why, and how to print its logs."""
    rows = [
        (
            each.started.strftime("%Y-%m-%dT%H:%M:%SZ"),
            f"{(each.finished - each.started).total_seconds():.0f}",
            each.what,
            each.subject,
            str(each.outcome),
            "; ".join(
                [
                    f"{each.why}: {each.detail}" if each.detail else each.why,
                    *(f"log: {log_command(key)}" for key in keys if log_id(key) not in each.detail),
                ]
            ),
        )
        for each, keys in zip(operations, logs, strict=True)
    ]
    return table(("TIME", "SECONDS", "OPERATION", "SUBJECT", "OUTCOME", "WHY"), rows, output, below="WHY")
