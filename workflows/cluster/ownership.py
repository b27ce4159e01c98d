"""How a workflow becomes the owner of a cluster, and how it stops when another takes the cluster over."""

from datetime import timedelta

from temporalio import workflow
from temporalio.exceptions import FailureError

with workflow.unsafe.imports_passed_through():
    from activities.backup.schedules import BackupSchedules
    from activities.store.index import Owners
    from activities.tasks import OwnershipTask, SizesTask
    from wdrip.models.cluster.record import ClusterRecord, Phase
    from wdrip.models.cluster.requests import Accepted, AdoptRequest
from workflows.cluster.managed import HOUSEKEEPING_DEADLINE, ManagedCluster
from workflows.common.failures import describe_failure, unwrap
from workflows.common.run_activity import run_activity, run_check

FIRST_REQUEST_TIMEOUT = timedelta(seconds=30)
"""A new workflow that gets no request ends after this time. Update-with-start delivers one at once."""
_ACQUIRE_DEADLINE = timedelta(minutes=1)


def explain_how_to_continue(cluster: ManagedCluster) -> str:
    return f"`wdrip status {cluster.name}` says how to continue"


async def adopt(cluster: ManagedCluster, request: AdoptRequest) -> Accepted:
    """Handle the `adopt` update. If the cluster is not Running, only its ownership changes: the interrupted
    operation must be requested again."""
    if is_adopted(cluster):
        return cluster.accepted("adopt", "this installation already manages the cluster")
    if cluster.record.phase is Phase.RUNNING:
        started = workflow.now()
        await ensure_adopted(cluster, take_over=request.take_over)
        cluster.log_request("adopt", request.requested_by, started)
        return cluster.accepted("adopt")
    await _acquire(cluster, take_over=request.take_over)
    cluster.run.ownership_only = True
    return cluster.accepted("adopt", explain_how_to_continue(cluster))


async def ensure_adopted(cluster: ManagedCluster, *, take_over: bool = False) -> None:
    """Start to manage the cluster, if this workflow was started from only its index entry.

    Raises ApplicationError if another installation manages it.
    """
    if is_adopted(cluster):
        return
    record = await _acquire(cluster, take_over=take_over)
    # Another update may have adopted it during the await.
    if not is_adopted(cluster):
        begin_managing(cluster, record)


def begin_managing(cluster: ManagedCluster, record: ClusterRecord) -> None:
    """Take the record with which this workflow has become the owner, and let the loop reconcile."""
    cluster.state.record, cluster.state.has_owner = record, True
    if record.phase is Phase.RECOVERING:
        # A recovery was lost with its workflow, so MasterSet and NodePools may have the backup's sizes.
        # Write the last requested sizes before anything acts on them.
        key = record.key.any_copy
        cluster.state.unwritten = SizesTask(cluster=key, in_place=True, masters=cluster.desired_masters)
    cluster.state.reach(Phase.RUNNING)


async def wait_for_adoption(cluster: ManagedCluster) -> str | None:
    """Wait until an update adopts the cluster. Return None then, or else the workflow's final result."""
    run = cluster.run
    if is_adopted(cluster):
        return None
    try:
        await workflow.wait_condition(
            lambda: is_adopted(cluster) or run.rejection is not None or run.ownership_only,
            timeout=FIRST_REQUEST_TIMEOUT + _ACQUIRE_DEADLINE,
        )
    except TimeoutError:
        # A delete reads the local data before it adopts the cluster, and may have arrived only just now.
        await workflow.wait_condition(lambda: is_adopted(cluster) or workflow.all_handlers_finished())
        if not is_adopted(cluster):
            return f"the workflow ended because it accepted no request for cluster {cluster.name} in time"
    if not is_adopted(cluster):
        # Another update may still succeed.
        await workflow.wait_condition(lambda: is_adopted(cluster) or workflow.all_handlers_finished())
    if is_adopted(cluster):
        return None
    return f"refused: {run.rejection.message}" if run.rejection else "this run took the cluster over"


async def ensure_owner_recorded(cluster: ManagedCluster) -> None:
    """Record this workflow as the owner of a cluster from a version that recorded no owners."""
    if cluster.state.has_owner or cluster.state.taken_over:
        return
    task = OwnershipTask(cluster=cluster.record.key, run=workflow.info().first_execution_run_id)
    try:
        await run_check(Owners.record_owner, task, f"Record the owner of {cluster.name}")
        cluster.state.has_owner = True
    except FailureError as error:
        workflow.logger.warning("%s has no owner yet: %s", cluster.name, describe_failure(error))


async def release(cluster: ManagedCluster) -> str:
    """Stop the watch and the backup schedule after a takeover, and return the workflow's result."""
    cluster.wakeup.stop_watch()
    await unschedule_backups(cluster)
    cluster.tracker.end_wait()
    await cluster.events.finish()
    await workflow.wait_condition(workflow.all_handlers_finished)
    return cluster.state.taken_over


async def unschedule_backups(cluster: ManagedCluster) -> None:
    """Delete this installation's backup schedule for the cluster. A failure is only logged."""
    summary = f"Delete this installation's backup schedule for {cluster.name}"
    try:
        await run_activity(BackupSchedules.unschedule_backups, cluster.record, summary, HOUSEKEEPING_DEADLINE)
    except FailureError as error:
        workflow.logger.warning("the backup schedule could not be deleted: %s", describe_failure(error))


def is_adopted(cluster: ManagedCluster) -> bool:
    """True once this workflow manages the cluster. One that starts from an index entry is Pending."""
    return cluster.state.progress.phase is not Phase.PENDING


async def _acquire(cluster: ManagedCluster, *, take_over: bool) -> ClusterRecord:
    """Record this workflow as the cluster's owner in the bucket, and return the updated record."""
    run_id = workflow.info().first_execution_run_id
    task = OwnershipTask(cluster=cluster.record.key, run=run_id, take_over=take_over)
    try:
        return await run_activity(
            Owners.take_cluster, task, f"Take ownership of {cluster.name}", _ACQUIRE_DEADLINE
        )
    except FailureError as error:
        cluster.run.rejection = unwrap(error)
        raise cluster.run.rejection from error
