"""`wdrip migrate`: take over the clusters of wdrip 0.2.0."""

import asyncio
from datetime import UTC, datetime
from typing import TYPE_CHECKING

import click

from starters.options import context_option, name_argument
from starters.run import DONE, FAILED, make_main
from wdrip.errors import InvalidInput, WdripError
from wdrip.process_exit import exit_process

if TYPE_CHECKING:
    from temporalio.client import Client

    from wdrip.models.cluster.record import ClusterRecord
    from wdrip.models.cluster.reference import ClusterRef


@click.command(name="migrate")
@name_argument(required=False, help="Migrate only this cluster; by default all of the context.")
@context_option
def command(name: str | None) -> int:
    """Take over the clusters of wdrip 0.2.0.

    Stop the workers of 0.2.0 and start a worker of this version first. No machine and nothing in a cluster is
    changed: each cluster's workflow is replaced by one that continues with the old one's state. It is
    safe to repeat.
    """
    return asyncio.run(_migrate(name))


async def _migrate(name: str | None) -> int:
    from starters.client.session import (
        cluster_context,
        cluster_ref,
        list_records,
        load_config,
        no_such_cluster,
        open_bucket,
    )
    from starters.client.temporal import connect_with_worker, translate_rpc_errors
    from starters.log import log
    from wdrip.models.cluster.reference import ClusterRef

    config = load_config()
    client = await connect_with_worker(config)
    await _await_legacy_workers_stopped(client)
    provider = config.provider()
    records, not_understood = await asyncio.to_thread(lambda: list_records(open_bucket(provider)))
    # The state is read from the workflow's history, so the name of an unreadable entry is enough.
    entries = {**dict.fromkeys(not_understood), **{record.name: record for record in records}}
    chosen = [cluster for cluster in sorted(entries) if name in (None, cluster)]
    if name is not None and not chosen:
        raise no_such_cluster(name)
    code = DONE
    for cluster in chosen:
        try:
            record = entries[cluster]
            wanted = (
                cluster_ref(provider, record) if record else ClusterRef(**dict(cluster_context(provider)))
            )
            with translate_rpc_errors():
                message = await _migrate_one(client, cluster, wanted, record)
            log(f"{cluster}: {message}")
        except WdripError as error:
            log(f"{cluster}: not migrated: {error}")
            code = FAILED
    return code


async def _await_legacy_workers_stopped(client: "Client") -> None:
    """Wait until all workers of 0.2.0 have stopped: two versions that manage one cluster would conflict.

    Raises InvalidInput if one is still polling.
    """
    from starters.client.temporal import list_legacy_workers
    from starters.log import log

    seen = await list_legacy_workers(client)
    if not seen:
        return
    log(f"waiting until {max(seen.values()):%H:%M:%S} UTC to be sure that {', '.join(seen)} has stopped")
    while running := await list_legacy_workers(client):
        for identity, until in running.items():
            if until > seen.get(identity, until):
                raise InvalidInput(
                    "worker", f"{identity} of wdrip 0.2.0 still takes tasks", "stop it, then try again"
                )
            seen.setdefault(identity, until)
        await asyncio.sleep(1)


async def _migrate_one(
    client: "Client", cluster: str, wanted: "ClusterRef", record: "ClusterRecord | None"
) -> str:
    """Migrate one cluster and return the message to log. `record` is None if its index entry is unreadable.

    Raises WdripError if the cluster cannot be migrated now, or is unmanaged.
    """
    from temporalio.client import WorkflowExecutionStatus
    from temporalio.common import WorkflowIDConflictPolicy
    from temporalio.service import RPCError, RPCStatusCode

    from starters.client.cluster import WORKFLOW, require_same_cluster
    from starters.client.legacy_state import read_legacy_state
    from wdrip import names
    from wdrip.errors import PermanentError
    from wdrip.models.cluster.record import Phase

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


def _describe_missing_workflow(cluster: str, record: "ClusterRecord | None", status: int | None) -> str:
    """Return the message for a cluster without a workflow. Raises PermanentError if its phase needs one."""
    from starters.client.management import describe_unmanaged, needs_workflow
    from wdrip.errors import PermanentError

    if record is not None and needs_workflow(record.phase):
        raise PermanentError(describe_unmanaged(cluster, record.phase, status))
    return "has no workflow to migrate"


async def _terminate_legacy_backups(client: "Client", cluster: str) -> None:
    """Terminate a backup or drill that 0.2.0 started: it cannot continue, and would block the next one."""
    from temporalio.service import RPCError, RPCStatusCode

    from wdrip import names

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


main = make_main(command)

if __name__ == "__main__":
    exit_process(main())
