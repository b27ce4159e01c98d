"""Reading the local data of a cluster's machines for a command, and recording consent to its loss."""

from collections.abc import Sequence
from datetime import timedelta

from temporalio import workflow
from temporalio.exceptions import FailureError

with workflow.unsafe.imports_passed_through():
    from activities.machine.release import LocalDataConsent
    from wdrip.failures import INVALID_INPUT
    from wdrip.models.base.text import abbreviate_list
    from wdrip.models.cluster.local_data import LocalData, MachinesTask, ReleaseRequest
    from wdrip.models.cluster.record import Phase
    from wdrip.models.cluster.requests import Accepted
from workflows.cluster import validators
from workflows.cluster.managed import ManagedCluster, describe_requester
from workflows.cluster.ownership import ensure_adopted
from workflows.common.failures import describe_failure, failure_type, invalid_request, unwrap
from workflows.common.run_activity import run_activity, run_check

_READ_DEADLINE = timedelta(minutes=2)
_TAG_DEADLINE = timedelta(seconds=45)
"""Together, these must be shorter than the command's timeout."""

_UNREAD = "unread"
"""Stands for the machines, and for the digest, if not even the machines could be listed."""


async def read(cluster: ManagedCluster, machines: Sequence[str] = ()) -> LocalData:
    """Return what is lost with these machines, by default with all. This does not adopt the cluster."""
    # In any other phase, the cluster has never been handed to a user, or its delete was accepted before.
    if not machines and cluster.record.phase not in (Phase.RUNNING, Phase.RECOVERING):
        return LocalData()
    version = cluster.state.reconcile.memory_version
    task = MachinesTask(record=cluster.record, machines=list(machines), memory_version=version)
    try:
        return await run_check(LocalDataConsent.read_local_data, task, "Read the local data", _READ_DEADLINE)
    except FailureError as error:
        if failure_type(error) == INVALID_INPUT:
            raise unwrap(error) from error
        loss = f"any machine: local data cannot be ruled out ({describe_failure(error)})"
        return LocalData(losses=[loss], needs_consent=list(machines) or [_UNREAD], premises=_UNREAD)


def validate_release(cluster: ManagedCluster, request: ReleaseRequest) -> None:
    validators.require_same_cluster(cluster, request)
    validators.require_running(cluster)
    if not request.machines:
        raise invalid_request("machines", "is empty", "name a machine by its instance id or its Node")


async def release(cluster: ManagedCluster, request: ReleaseRequest) -> Accepted:
    """Handle the `release` update."""
    await ensure_adopted(cluster)
    await _tag(cluster, request.machines, await read(cluster, request.machines), request.requested_by)
    pause = cluster.record.pause
    notes = [f"no machine is deleted while the cluster is {pause.describe()}"] if pause else []
    return cluster.accepted("release", *notes)


async def release_planned(cluster: ManagedCluster, data: LocalData, by: str) -> list[str]:
    """Release the machines that an accepted change has shown, until it ends. Return a note on failure."""
    try:
        if data.needs_consent and (change := cluster.record.change):
            await _tag(cluster, data.needs_consent, data, by, change.id)
    except FailureError as error:
        return [f"the change holds the machines that could not be tagged: {describe_failure(error)}"]
    return []


async def _tag(
    cluster: ManagedCluster, machines: Sequence[str], data: LocalData, by: str, change_id: str = ""
) -> None:
    """Tag the machines as released, and record who consented to the loss of which data."""
    task = MachinesTask(record=cluster.record, machines=list(machines), change_id=change_id)
    subject = abbreviate_list(machines)
    try:
        await run_activity(LocalDataConsent.release_machines, task, "Tag the machines", _TAG_DEADLINE)
    except FailureError as error:
        # Some of the machines may have the tag all the same.
        log_consent(cluster, subject, data, by, describe_failure(error))
        raise unwrap(error) from error
    log_consent(cluster, subject, data, by)
    cluster.wakeup.wake()


def log_consent(cluster: ManagedCluster, subject: str, data: LocalData, by: str, failure: str = "") -> None:
    why, note = describe_requester(by), "; ".join(data.losses)
    cluster.log_operation("release", subject, why, workflow.now(), failure, note=note, by=by)
