"""What the `Cluster` workflow does when it is behind the bucket, after a restore of Temporal's database.

Nothing in its state can be trusted then, and nothing that it was doing may be finished or rolled back. So it
continues as new without that state, which also ends its children, and adopts the cluster again. The new epoch
stops whatever the old database still has scheduled. `activities.runtime.fence` finds out that it is behind.
"""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from datetime import timedelta
from typing import TypeVar

from temporalio import workflow
from temporalio.exceptions import FailureError

with workflow.unsafe.imports_passed_through():
    from activities.store.index import Index, Owners
    from activities.tasks import OwnershipTask
    from wdrip.models.cluster.record import NewerRecord, Phase
from workflows.cluster import ownership
from workflows.cluster.managed import ManagedCluster, behind_error
from workflows.cluster.state import Behind, ClusterState
from workflows.common.failures import describe_failure
from workflows.common.run_activity import run_activity, run_check

_CHECK_DEADLINE = timedelta(seconds=5)
"""Short, because a user is waiting. If the bucket does not answer, the request is accepted without the check:
a pause must be possible then, and the fence still stops all that the request would change."""
_HANDLERS_DEADLINE = timedelta(seconds=20)
_ADOPTION_WAIT = timedelta(seconds=30)
_ADOPTION_DEADLINE = timedelta(hours=24)

_READOPTION_INTERVAL = timedelta(days=1)
"""A workflow takes the cluster back from its own installation at most this often. Otherwise two copies of one
database that run at the same time would take it from each other forever."""

_WHY = "the bucket has a newer record than Temporal, whose database was probably restored from a backup"

Request = TypeVar("Request")


def knows(cluster: ManagedCluster, newer: NewerRecord) -> bool:
    """True if the workflow has written that record itself, and the activity that found it may go on."""
    return _is_own(cluster, newer) and newer.stored is not None and cluster.record.includes(newer.stored)


def fall_behind(cluster: ManagedCluster, newer: NewerRecord) -> None:
    """Handle the fence's signal, unless it is about an activity from before the latest adoption."""
    state, stored = cluster.state, newer.stored
    if not _is_own(cluster, newer):
        return
    is_recent = state.caught_up is not None and workflow.now() < state.caught_up + _READOPTION_INTERVAL
    if is_recent and stored is not None and stored.epoch > cluster.record.epoch:
        return
    state.behind, state.record = Behind.RECORD if stored else Behind.DELETED, stored or state.record
    # The failures of the fenced activities are no news about the cluster.
    cluster.events.mute()


def _is_own(cluster: ManagedCluster, newer: NewerRecord) -> bool:
    """True if the activity belongs to this workflow's current ownership of the cluster."""
    record, known = cluster.state.record, newer.known
    if record is None or cluster.state.behind or not ownership.is_adopted(cluster):
        return False
    return (known.uid, known.epoch) == (record.uid, record.epoch)


@asynccontextmanager
async def checked(
    cluster: ManagedCluster, validate: Callable[[Request], None], request: Request
) -> AsyncIterator[None]:
    """Handle an update only if the workflow is not behind the bucket. Otherwise fail it with type Behind.

    validate: the update's validator. It runs again, because the cluster can change during the check.
    """
    state = cluster.state
    if state.behind and not ownership.is_adopted(cluster):
        with suppress(TimeoutError):
            await workflow.wait_condition(
                lambda: not state.behind or cluster.run.is_ending, timeout=_ADOPTION_WAIT
            )
    elif ownership.is_adopted(cluster) and state.delete is None:
        with suppress(FailureError):
            summary = "Compare the record with the bucket's"
            await run_check(Index.check_record, cluster.record.key, summary, _CHECK_DEADLINE)
    if state.behind:
        raise behind_error(cluster.name)
    validate(request)
    yield
    if state.behind:
        raise behind_error(cluster.name)


async def make_next_state(cluster: ManagedCluster) -> ClusterState:
    """Return the state with which the next run adopts the cluster, once the running updates have failed."""
    state = ClusterState(
        cluster=cluster.name, record=cluster.record, bucket=cluster.state.bucket, behind=cluster.state.behind
    )
    state.reconcile.memory_version = cluster.state.reconcile.memory_version
    with suppress(TimeoutError):
        await workflow.wait_condition(workflow.all_handlers_finished, timeout=_HANDLERS_DEADLINE)
    return state


async def adopt_again(cluster: ManagedCluster) -> str | None:
    """Adopt the cluster as the bucket has it, and tell the user. Return None if this run goes on to manage
    it, or else the workflow's result."""
    state, started = cluster.state, workflow.now()
    if state.behind is Behind.DELETED:
        await ownership.unschedule_backups(cluster)
        state.reach(Phase.DELETED)
        result = f"cluster {cluster.name} is deleted"
        cluster.log_operation("continue", "the workflow", _WHY, started, f"{result}, so its workflow ends")
        # The history may have been deleted with the cluster, so only notify.
        state.events.unstored = []
        return await _end(cluster, result)

    # By default, receivers are only notified of the operations that fail.
    dropped = "its operations and pending requests are dropped, and the bucket's record applies"
    cluster.log_operation("continue", "the workflow", _WHY, started, dropped)
    # With this run's id, the owner is a new one, and so gets a new epoch.
    task = OwnershipTask(cluster=cluster.record.key, run=workflow.info().run_id)
    try:
        summary = f"Adopt {cluster.name} again, as the bucket has it"
        state.record = await run_activity(Owners.take_cluster, task, summary, _ADOPTION_DEADLINE)
        problem = "" if state.record.phase is Phase.RUNNING else f"it is {state.record.phase}"
    except FailureError as error:
        problem = describe_failure(error)
    if problem:
        result = (
            f"cluster {cluster.name} is not managed: {problem}; {ownership.explain_how_to_continue(cluster)}"
        )
        cluster.log_operation("adopt", "the cluster", _WHY, started, result)
        return await _end(cluster, result)
    state.behind, state.caught_up = None, workflow.now()
    ownership.begin_managing(cluster, cluster.record)
    cluster.log_operation("adopt", "the cluster", _WHY, started)
    return None


async def _end(cluster: ManagedCluster, result: str) -> str:
    cluster.show()
    await cluster.events.finish()
    cluster.run.is_ending = True
    await workflow.wait_condition(workflow.all_handlers_finished)
    return result
