"""A cluster's operations: its history in the bucket, and the latest ones from its workflow."""

import asyncio
from datetime import datetime, timedelta
from typing import TYPE_CHECKING

from starters.client.cluster import find_expected_ref, require_same_cluster
from starters.client.session import find_record
from starters.client.temporal import connect_with_worker, translate_rpc_errors
from starters.runtime.logging import log
from wdrip import names
from wdrip.clients.temporal.workflow_service import query_workflow
from wdrip.errors import WdripError
from wdrip.models.cluster.operation import Operation, Operations
from wdrip.models.cluster.record import ClusterRecord, Phase
from wdrip.models.config.provider import WdripConfig
from wdrip.models.events.event import Event
from wdrip.models.reconcile.attempt import Outcome
from wdrip.store.history import find_latest_uid, read_history

if TYPE_CHECKING:
    from wdrip.clients.oss import Bucket

QUERY = "operations"
_QUERY_TIMEOUT = timedelta(seconds=30)


def read_operations(
    config: WdripConfig, bucket: "Bucket", name: str, since: datetime | None = None
) -> tuple[str, list[Operation]]:
    """Return the cluster's uid, and the operations that ended at or after `since`, oldest first.

    If the cluster is deleted or its workflow does not answer, only the history in the bucket is used. If
    there is no history either, raises like `query_operations`.
    """
    record = find_record(bucket, name)
    uid = record.uid if record else find_latest_uid(bucket, name)
    latest: list[Operation] = []
    if uid and not record:
        log(f"note: cluster {name} no longer exists; this is its history")
    else:
        try:
            answer = asyncio.run(query_operations(config, name))
            uid, latest = uid or answer.uid, answer.operations
        except WdripError as error:
            has_history = uid and any(bucket.list(names.history_folder(name, uid)))
            if not has_history:
                raise
            log(f"warning: the latest operations may be missing: {error}")
    operations = _merge_with_history(bucket, name, uid, since, latest)
    has_create = any(operation.what == "create" for operation in operations)
    if record and record.phase is not Phase.CREATING and not has_create:
        operations += _infer_create(record)
    selected = [operation for operation in operations if since is None or operation.finished >= since]
    return uid, sorted(selected, key=lambda operation: (operation.started, operation.finished))


def _merge_with_history(
    bucket: "Bucket", name: str, uid: str, since: datetime | None, latest: list[Operation]
) -> list[Operation]:
    """Return the workflow's `latest` operations together with those in the bucket, without duplicates."""
    history = read_history(bucket, name, uid, since)
    if history.unreadable:
        log(f"warning: {history.unreadable} lines below {names.history_folder(name, uid)} cannot be read")
    # An operation may be in both sources; the bucket's copy wins.
    events = {event.id: event for event in (*map(Event.of_operation, latest), *history.events)}
    return [event.as_operation() for event in events.values() if event.kind.is_operation]


def _infer_create(record: ClusterRecord) -> list[Operation]:
    """Reconstruct the create operation, which earlier versions did not record, if it clearly succeeded."""
    if record.phase not in (Phase.RUNNING, Phase.RECOVERING):
        return []
    at, why = record.created, "requested by an unknown user"
    return [
        Operation(
            what="create", subject="the cluster", why=why, started=at, finished=at, outcome=Outcome.DONE
        )
    ]


async def query_operations(config: WdripConfig, name: str) -> Operations:
    """Return the cluster's latest operations, oldest first.

    Raises InvalidInput when the current context has no such cluster, PermanentError without an answer.
    """
    client = await connect_with_worker(config)
    expected = await find_expected_ref(config.provider(), name)
    with translate_rpc_errors(name):
        answer = await query_workflow(
            client, names.cluster_workflow_id(name), QUERY, Operations, _QUERY_TIMEOUT
        )
    require_same_cluster(name, expected, answer)
    return answer
