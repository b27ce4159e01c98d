"""`wdrip migrate`: take over the clusters of wdrip 0.2.0."""

import asyncio
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import TYPE_CHECKING

import click

from starters.options import cluster_name, in_context
from starters.run import DONE, FAILED, run
from wdrip.errors import InvalidInput, WdripError
from wdrip.process_exit import exit_process

if TYPE_CHECKING:
    from temporalio.client import Client

    from wdrip.models.cluster.record import ClusterRecord
    from wdrip.models.cluster.reference import ClusterRef


@click.command(name="migrate")
@cluster_name(required=False, help="One cluster only; without it all clusters of the context.")
@in_context
def command(name: str | None) -> int:
    """Take over the clusters of wdrip 0.2.0.

    Stop the workers of 0.2.0 and start a worker of this version first. No machine and nothing in a cluster is
    changed: each cluster's workflow is replaced by one that continues with the old one's memory. Can be
    repeated.
    """
    return asyncio.run(_migrate(name))


async def _migrate(name: str | None) -> int:
    from starters.client.session import list_records, load_config, open_bucket, place, ref_of
    from starters.client.temporal import require_worker, rpc_errors_in_words
    from starters.log import log
    from wdrip.clients.temporal.connection import connect
    from wdrip.models.cluster.reference import ClusterRef

    config = load_config()
    client = await connect(config)
    await require_worker(client)
    await _no_former_worker(client)
    provider = config.provider()
    records, not_understood = await asyncio.to_thread(lambda: list_records(open_bucket(provider)))
    # What a workflow knew is read from its history: of entries that are not understood the name is enough.
    entries = {**dict.fromkeys(not_understood), **{each.name: each for each in records}}
    chosen = [each for each in sorted(entries) if name in (None, each)]
    if name is not None and not chosen:
        raise InvalidInput("--name", f"there is no cluster `{name}`", "list the clusters with `wdrip get`")
    code = DONE
    for cluster in chosen:
        try:
            record = entries[cluster]
            meant = ref_of(provider, record) if record else ClusterRef(**dict(place(provider)))
            with rpc_errors_in_words():
                said = await _bring_over(client, cluster, meant, record)
            log(f"{cluster}: {said}")
        except WdripError as error:
            log(f"{cluster}: not migrated: {error}")
            code = FAILED
    return code


async def _no_former_worker(client: "Client") -> None:
    """Wait until workers of 0.2.0 have certainly stopped: two that keep one cluster would undo each other.

    Raises InvalidInput naming one that still asks for work.
    """
    from starters.client.temporal import former_workers
    from starters.log import log

    seen = await former_workers(client)
    if not seen:
        return
    log(f"waiting until {', '.join(seen)} has stopped for certain, until {max(seen.values()):%H:%M:%S} UTC")
    while running := await former_workers(client):
        for identity, until in running.items():
            if until > seen.get(identity, until):
                raise InvalidInput(
                    "worker", f"{identity} of wdrip 0.2.0 still takes tasks", "stop it, then try again"
                )
            seen.setdefault(identity, until)
        await asyncio.sleep(1)


async def _bring_over(
    client: "Client", cluster: str, meant: "ClusterRef", record: "ClusterRecord | None"
) -> str:
    """The result, in words. Raises WdripError when the cluster cannot be migrated now, or nobody keeps it.

    record: its index entry; None: not understood.
    """
    from temporalio.client import WorkflowExecutionStatus
    from temporalio.common import WorkflowIDConflictPolicy
    from temporalio.service import RPCError, RPCStatusCode

    from starters.client.cluster import WORKFLOW, require_same
    from starters.client.legacy_state import former_state
    from wdrip import names
    from wdrip.errors import PermanentError
    from wdrip.models.cluster.record import Phase

    handle = client.get_workflow_handle(names.cluster_workflow_id(cluster))
    try:
        found = await handle.describe()
        history = await client.get_workflow_handle(found.id, run_id=found.run_id).fetch_history()
    except RPCError as error:
        if error.status != RPCStatusCode.NOT_FOUND:
            raise
        return _without_workflow(cluster, record, None)
    if found.status is not WorkflowExecutionStatus.RUNNING:
        return _without_workflow(cluster, record, found.status)
    try:
        state = former_state(history.events, datetime.now(UTC))
    except ValueError as error:
        raise PermanentError(f"what its workflow knew cannot be read: {error}") from error
    if state is None:
        return "is kept by this version already"
    if state.record is not None:
        require_same(cluster, meant, state.record.ref())
    state.bucket = meant.bucket
    if state.progress.phase not in (Phase.RUNNING, Phase.DELETING):
        raise PermanentError(
            f"it is {state.progress.phase}: start the worker of 0.2.0 again, wait until that has ended, and "
            "then migrate"
        )
    await _end_former_reads(client, cluster)
    await client.start_workflow(
        WORKFLOW,
        state,
        id=found.id,
        task_queue=names.TASK_QUEUE,
        id_conflict_policy=WorkflowIDConflictPolicy.TERMINATE_EXISTING,
        static_summary=f"Kubernetes cluster {cluster}",
    )
    return f"migrated; the former run was {found.run_id}"


def _without_workflow(cluster: str, record: "ClusterRecord | None", status: int | None) -> str:
    """The result when there is nothing to migrate. Raises PermanentError, with the remedy, when the cluster
    needs a workflow."""
    from starters.client.management import needs_workflow, unkept
    from wdrip.errors import PermanentError

    if record is not None and needs_workflow(record.phase):
        raise PermanentError(unkept(cluster, record.phase, status))
    return "no workflow keeps it"


async def _end_former_reads(client: "Client", cluster: str) -> None:
    """End a backup or a drill that 0.2.0 started: it cannot continue, and it would block the next one."""
    from temporalio.service import RPCError, RPCStatusCode

    from wdrip import names

    for workflow_id in (names.backup_workflow_id(cluster), names.verify_workflow_id(cluster)):
        handle = client.get_workflow_handle(workflow_id)
        try:
            events = (await handle.fetch_history()).events
            workers = [
                each.workflow_task_completed_event_attributes.identity
                for each in events
                if each.HasField("workflow_task_completed_event_attributes")
            ]
            if workers and names.is_legacy_worker(workers[0]):
                await handle.terminate(reason="begun by wdrip 0.2.0; the next one is this version's")
        except RPCError as error:
            # Not there, or at its end already.
            if error.status != RPCStatusCode.NOT_FOUND:
                raise


def main(argv: Sequence[str] | None = None) -> int:
    """Run the verb with `argv` and give its exit code."""
    return run(command, argv, name="wdrip migrate")


if __name__ == "__main__":
    exit_process(main())
