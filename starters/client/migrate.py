"""Replaces the workflows of wdrip 0.2.0 with workflows of this version."""

import asyncio
from datetime import UTC, datetime

from temporalio.client import Client, WorkflowExecutionStatus
from temporalio.common import WorkflowIDConflictPolicy
from temporalio.service import RPCError, RPCStatusCode

from starters.client.cluster import WORKFLOW, require_same_cluster
from starters.client.legacy_state import read_legacy_state
from starters.client.management import describe_unmanaged, needs_workflow
from starters.client.temporal import list_legacy_workers
from starters.runtime.logging import log
from wdrip import names
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.base.text import singular_or_plural
from wdrip.models.cluster.record import ClusterRecord, Phase
from wdrip.models.cluster.reference import ClusterRef


async def await_legacy_workers_stopped(client: Client) -> None:
    """Wait until all workers of 0.2.0 have stopped: two versions that manage one cluster would conflict.

    Raises InvalidInput if one is still polling.
    """
    seen = await list_legacy_workers(client)
    if not seen:
        return
    stopped = singular_or_plural(seen, "has stopped", "have stopped")
    log(f"waiting until {max(seen.values()):%H:%M:%S} UTC to be sure that {', '.join(seen)} {stopped}")
    while running := await list_legacy_workers(client):
        for identity, until in running.items():
            if until > seen.get(identity, until):
                raise InvalidInput(
                    "worker", f"{identity} of wdrip 0.2.0 still polls for tasks", "stop it, then try again"
                )
            seen.setdefault(identity, until)
        await asyncio.sleep(1)


async def migrate_cluster(
    client: Client, cluster: str, wanted: ClusterRef, record: ClusterRecord | None
) -> str:
    """Migrate one cluster and return the message to log. `record` is None if its index entry is unreadable.

    Raises WdripError if the cluster cannot be migrated now, or is unmanaged.
    """

    handle = client.get_workflow_handle(names.cluster_workflow_id(cluster))
    try:
        description = await handle.describe()
        history = await client.get_workflow_handle(description.id, run_id=description.run_id).fetch_history()
    except RPCError as error:
        if error.status != RPCStatusCode.NOT_FOUND:
            raise
        return _describe_missing_workflow(cluster, record, None)
    if description.status is not WorkflowExecutionStatus.RUNNING:
        return _describe_missing_workflow(cluster, record, description.status)
    try:
        state = read_legacy_state(history.events, datetime.now(UTC))
    except ValueError as error:
        raise PermanentError(f"the state of its workflow cannot be read: {error}") from error
    if state is None:
        return "is already managed by this version"
    if state.record is not None:
        require_same_cluster(cluster, wanted, state.record.ref())
    state.bucket = wanted.bucket
    if state.progress.phase not in (Phase.RUNNING, Phase.DELETING):
        raise PermanentError(
            f"it is {state.progress.phase}: start the worker of 0.2.0 again, wait until that has ended, and "
            "then migrate"
        )
    await _terminate_legacy_backups(client, cluster)
    await client.start_workflow(
        WORKFLOW,
        state,
        id=description.id,
        task_queue=names.TASK_QUEUE,
        id_conflict_policy=WorkflowIDConflictPolicy.TERMINATE_EXISTING,
        static_summary=f"Kubernetes cluster {cluster}",
    )
    return f"migrated; the previous run was {description.run_id}"


def _describe_missing_workflow(cluster: str, record: ClusterRecord | None, status: int | None) -> str:
    """Return the message for a cluster without a workflow. Raises PermanentError if its phase needs one."""
    if record is not None and needs_workflow(record.phase):
        raise PermanentError(describe_unmanaged(cluster, record.phase, status))
    return "has no workflow to migrate"


async def _terminate_legacy_backups(client: Client, cluster: str) -> None:
    """Terminate a backup or drill that 0.2.0 started: it cannot continue, and would block the next one."""

    for workflow_id in (names.backup_workflow_id(cluster), names.verify_workflow_id(cluster)):
        handle = client.get_workflow_handle(workflow_id)
        try:
            events = (await handle.fetch_history()).events
            workers = [
                event.workflow_task_completed_event_attributes.identity
                for event in events
                if event.HasField("workflow_task_completed_event_attributes")
            ]
            if workers and names.is_legacy_worker(workers[0]):
                await handle.terminate(reason="started by wdrip 0.2.0; this version runs the next one")
        except RPCError as error:
            # The workflow does not exist, or has already ended.
            if error.status != RPCStatusCode.NOT_FOUND:
                raise
