"""What was done to a cluster, when and why: asked of its workflow."""

from collections.abc import Iterable, Sequence
from datetime import UTC
from typing import TYPE_CHECKING

from starters.client.cluster import expected, require_same
from starters.client.temporal import require_worker, rpc_errors_in_words
from starters.log import log
from starters.view.tables import table
from wdrip import names
from wdrip.clients.temporal import connect
from wdrip.errors import WdripError
from wdrip.models.kept_memory import KeptMemory
from wdrip.models.memory import Comparison, Outcome
from wdrip.models.operation import Operation, Operations
from wdrip.models.provider_config import WdripConfig
from wdrip.models.stored import read_stored

if TYPE_CHECKING:
    from wdrip.clients.oss import Bucket

QUERY = "operations"

COMPARE_DATA = "CompareData"


async def ask_operations(config: WdripConfig, name: str) -> Operations:
    """The cluster's latest operations, oldest first.

    Raises InvalidInput when the current context has no such cluster, PermanentError when nobody answers.
    """
    client = await connect(config)
    await require_worker(client)
    meant = await expected(config.provider(), name)
    handle = client.get_workflow_handle(names.cluster_workflow_id(name))
    with rpc_errors_in_words(name):
        answer: Operations = await handle.query(QUERY, result_type=Operations)
    require_same(name, meant, answer)
    return answer


def read_comparisons(bucket: "Bucket", name: str, uid: str) -> list[Operation]:
    """The comparisons of etcd's data, oldest first. Passes make them, so the workflow does not know them."""
    key = names.memory_key(name)
    try:
        found = bucket.get(key)
        kept = None if found is None else read_stored(KeptMemory, found, key)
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


def logs_by_operation(operations: Sequence[Operation], logs: Iterable[str]) -> list[list[str]]:
    """The keys of the logs that were kept during each operation: one runs at a time."""
    found = [(names.log_time(key), key) for key in logs]
    # A key has whole seconds.
    return [
        [key for at, key in found if at and each.started.replace(microsecond=0) <= at <= each.finished]
        for each in operations
    ]


def operations_table(
    operations: Sequence[Operation], logs: Sequence[Sequence[str]], output: str = "table"
) -> str:
    """One line for each: when, how long, what, on what, the result, and why; with the keys of its logs."""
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
                    *(f"log: {key}" for key in keys if key not in each.detail),
                ]
            ),
        )
        for each, keys in zip(operations, logs, strict=True)
    ]
    return table(("TIME", "SECONDS", "OPERATION", "SUBJECT", "OUTCOME", "WHY"), rows, output, below="WHY")
