"""Pausing and resuming a cluster.

The pause is part of the cluster's record, so a new run or an adopting workflow inherits it. Reconcile passes
get the pause from the workflow, so it can begin and end while the bucket is unreachable.
"""

from datetime import timedelta

from temporalio import workflow

with workflow.unsafe.imports_passed_through():
    from wdrip.models.cluster.pause import PauseRequest, ResumeRequest, check_pause
    from wdrip.models.cluster.requests import Accepted
    from wdrip.models.reconcile.pause import Pause
from workflows.cluster import validators
from workflows.cluster.managed import ManagedCluster, describe_requester
from workflows.cluster.ownership import ensure_adopted
from workflows.common.failures import invalid_request, reject_if


def validate_pause(cluster: ManagedCluster, request: PauseRequest) -> None:
    validators.require_same_cluster(cluster, request)
    reject_if(check_pause(request.seconds, request.reason, ("seconds", "reason")))
    validators.require_running(cluster)


def validate_resume(cluster: ManagedCluster, request: ResumeRequest) -> None:
    validators.require_same_cluster(cluster, request)
    validators.require_running(cluster)
    if cluster.record.pause is None:
        raise invalid_request(
            "name", f"cluster {cluster.name} is not paused", f"see `wdrip status {cluster.name}`"
        )


async def pause(cluster: ManagedCluster, request: PauseRequest) -> Accepted:
    await ensure_adopted(cluster)
    now, previous = workflow.now(), cluster.record.pause
    new_pause = Pause(
        since=previous.since if previous else now,
        until=now + timedelta(seconds=request.seconds),
        reason=" ".join(request.reason.split()) or (previous.reason if previous else ""),
        by=request.requested_by,
    )
    why = new_pause.reason or describe_requester(new_pause.by)
    cluster.log_operation("pause", f"until {new_pause.end}", why, now, by=new_pause.by)
    _set_pause(cluster, new_pause)
    notes = [f"this replaces the pause until {previous.end}"] if previous else []
    notes += await _try_save(cluster)
    if step := cluster.tracker.running_step:
        notes.append(f"a step is still running: {step.title}")
    return cluster.accepted("pause", *notes)


async def resume(cluster: ManagedCluster, request: ResumeRequest) -> Accepted:
    await ensure_adopted(cluster)
    _end_pause(cluster, describe_requester(request.requested_by), request.requested_by)
    return cluster.accepted("resume", *await _try_save(cluster))


def note(cluster: ManagedCluster) -> list[str]:
    """Return a note that tells the user that scaling waits for the pause; empty without a pause."""
    current = cluster.record.pause
    return [f"no master is added or removed while the cluster is {current.describe()}"] if current else []


def end_expired_pause(cluster: ManagedCluster) -> None:
    """End the pause if it has expired. Call this before a pass, which then writes the record."""
    current = cluster.record.pause
    if current is not None and workflow.now() >= current.until:
        _end_pause(cluster, "the pause has expired")


def _end_pause(cluster: ManagedCluster, why: str, by: str = "") -> None:
    # The pause may have expired while the cluster was being adopted.
    if cluster.record.pause is None:
        return
    cluster.log_operation("resume", "the cluster", why, workflow.now(), by=by)
    if cluster.state.lost_since is not None:
        # The quorum is lost. Restart the wait for an automatic recovery: a user may be restoring etcd.
        cluster.state.lost_since = workflow.now()
    _set_pause(cluster, None)


def _set_pause(cluster: ManagedCluster, new: Pause | None) -> None:
    # Do not advance `record.updated`, or activities would reject the bucket's copy as too old.
    cluster.state.record = cluster.record.model_copy(update={"pause": new})
    cluster.state.progress.settled = None
    cluster.show()
    cluster.wakeup.wake()


async def _try_save(cluster: ManagedCluster) -> list[str]:
    """Write the record to the index now. Return a note for the user if that fails."""
    problem = await cluster.save_record_now("Record the pause in the index")
    return [f"the request has taken effect, but is not saved in the bucket yet: {problem}"] if problem else []
