"""Shows which version of wdrip manages which clusters, and moves them to another version."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial

from temporalio.client import Client
from temporalio.service import RPCError, RPCStatusCode

from starters.client.temporal import PREFLIGHT_SECONDS, is_transient, retry_read, translate_rpc_errors
from wdrip.clients.temporal.worker_deployment import (
    cancel_workflow_move,
    describe_deployment,
    get_pinned_build,
    get_storage_format,
    live_workers,
    move_workflow,
    open_workflows,
    set_current_version,
    set_ramping_version,
)
from wdrip.errors import InvalidInput
from wdrip.models.deployment import Deployment, LiveWorker, OpenWorkflow
from wdrip.planning.worker_versions.plan import (
    CLUSTER,
    VersionUse,
    describe_format_conflict,
    find_clusters_leaving_ramp,
    find_rollback_version,
    find_workflows_to_rescue,
    list_version_uses,
    version_to_ramp,
)

_SIGNAL = "go_over"
_RETRYABLE = (RPCStatusCode.FAILED_PRECONDITION, RPCStatusCode.RESOURCE_EXHAUSTED)
"""Statuses worth a short retry: another change came first, or many workers registered at the same time."""
_PROPAGATION_SECONDS = 15
"""A new worker, or a change of versions, takes some seconds to reach every task queue."""
_MAX_PARALLEL = 10
"""Clusters that are signalled at the same time."""


@dataclass(frozen=True)
class WorkerVersions:
    """The deployed versions of wdrip, with their workers and workflows."""

    deployment: Deployment
    versions: tuple[VersionUse, ...]
    """Newest first."""
    unversioned: tuple[OpenWorkflow, ...]
    """Workflows of wdrip 0.2.0 or earlier, and those that no worker has started yet."""
    unversioned_workers: tuple[LiveWorker, ...]

    @property
    def clusters(self) -> list[OpenWorkflow]:
        return [workflow for use in self.versions for workflow in use.clusters]


@dataclass(frozen=True)
class Rescue:
    """The result for a workflow whose version has no worker."""

    workflow: OpenWorkflow
    moved: bool
    """True if the current version has taken it over; otherwise that version cannot continue its history."""
    blocker: str = ""
    """Set if the current version must not even adopt its cluster, and says why."""


async def read_worker_versions(client: Client) -> WorkerVersions:
    """Return which version manages which clusters. Raises PermanentError if Temporal refuses."""
    with translate_rpc_errors():
        deployment = await retry_read(partial(describe_deployment, client))
        workers = await retry_read(partial(live_workers, client))
        workflows = await retry_read(partial(open_workflows, client))
    return WorkerVersions(
        deployment,
        tuple(list_version_uses(deployment, workers, workflows)),
        tuple(workflow for workflow in workflows if not workflow.build_id),
        tuple(worker for worker in workers if not worker.build_id),
    )


async def ramp(client: Client, percentage: float, build_id: str, *, force: bool = False) -> str:
    """Move a percentage of the clusters to a version and return its build ID.

    Raises InvalidInput if there is no suitable version.
    """
    state, build = await _await_target_version(client, build_id, force)
    # Clusters that drop out of the present ramp return to the current version.
    leaving_ramp = find_clusters_leaving_ramp(state.versions, state.deployment, build, percentage)
    await _require_format(client, state, leaving_ramp, state.deployment.current, force)
    await _change_deployment(client, lambda latest: set_ramping_version(client, latest, build, percentage))
    await _signal_clusters(client)
    return build


async def promote(client: Client, build_id: str, *, force: bool = False) -> str:
    """Move all clusters to a version and return its build ID. Raises InvalidInput if none is suitable."""
    state, build = await _await_target_version(client, build_id, force)
    await _make_current(client, state.deployment, build)
    return build


async def _await_target_version(client: Client, build_id: str, force: bool) -> tuple[WorkerVersions, str]:
    """Return the versions and the target's build ID. Retries for a while, because a worker that has just
    started may not have stated its storage format yet."""
    deadline = asyncio.get_running_loop().time() + _PROPAGATION_SECONDS
    while True:
        state = await read_worker_versions(client)
        try:
            build = version_to_ramp(state.versions, state.deployment, build_id).version.build_id
            # Check all clusters even for a ramp: only Temporal knows which ones it selects.
            await _require_format(client, state, state.clusters, build, force)
        except InvalidInput:
            if asyncio.get_running_loop().time() > deadline:
                raise
            await asyncio.sleep(0.5)
        else:
            return state, build


async def undo(client: Client, build_id: str, *, force: bool = False) -> str:
    """End a ramp, or roll back to the previous version. Return the build ID that is current afterwards.

    Raises InvalidInput if there is no such version, it has no worker, or its storage format is older.
    """
    state = await read_worker_versions(client)
    previous = find_rollback_version(state.versions, state.deployment, build_id)
    if previous is None:
        # Only the ramp is undone, and the current version stays.
        leaving_ramp = find_clusters_leaving_ramp(state.versions, state.deployment)
        await _require_format(client, state, leaving_ramp, state.deployment.current, force)
        await _end_ramp(client)
        await _signal_clusters(client)
        return state.deployment.current
    await _require_format(client, state, state.clusters, previous.version.build_id, force)
    await _make_current(client, state.deployment, previous.version.build_id, rollback=True)
    return previous.version.build_id


async def _require_format(
    client: Client, state: WorkerVersions, moving: Sequence[OpenWorkflow], build: str, force: bool
) -> None:
    """Raise InvalidInput if version `build` has an older storage format than the versions of `moving`.

    The current version counts even without clusters, for the backups of deleted ones. `force` ignores those.
    """
    writers = {workflow.build_id for workflow in moving} | {"" if force else state.deployment.current}
    if conflict := describe_format_conflict(await _read_formats(client, writers, build), build):
        raise InvalidInput("--build-id", conflict, "choose a newer version; nothing was changed")


async def _read_formats(client: Client, writers: set[str], build: str) -> dict[str, int]:
    formats = {build: 0}
    with translate_rpc_errors():
        # During a first ramp, the current version has no build ID.
        for version in sorted((writers | {build}) - {""}):
            formats[version] = await retry_read(partial(get_storage_format, client, version))
    return formats


async def rescue(client: Client) -> tuple[str, list[Rescue]]:
    """Move workflows that have no running worker, or that fail on another version, to the current version.

    Return that version and each workflow's result. Raises InvalidInput if it has no running worker either.
    """
    state = await read_worker_versions(client)
    current = next((use for use in state.versions if use.version.build_id == state.deployment.current), None)
    if current is None or not current.workers:
        raise InvalidInput("worker", "no worker of the current version runs", "start one, then try again")
    build = current.version.build_id
    workflows = find_workflows_to_rescue(state.versions, build)
    formats = await _read_formats(client, {workflow.build_id for workflow in workflows}, build)
    slots = asyncio.Semaphore(_MAX_PARALLEL)

    async def rescue_one(workflow: OpenWorkflow) -> Rescue:
        source = workflow.build_id
        if formats[source] != formats[build]:
            # Documents are migrated to a newer format, but a workflow's history is not.
            blocker = describe_format_conflict({each: formats[each] for each in (source, build)}, build)
            return Rescue(workflow, moved=False, blocker=blocker)
        async with slots:
            return Rescue(workflow, await _try_move(client, workflow, build))

    with translate_rpc_errors():
        return build, list(await asyncio.gather(*map(rescue_one, workflows)))


async def _try_move(client: Client, workflow: OpenWorkflow, build: str) -> bool:
    """Move the workflow to `build`. Return False if that fails; the workflow then keeps its version."""
    await move_workflow(client, workflow.id, build)
    # Temporal backs off between the attempts of a failing workflow task.
    timeout = _PROPAGATION_SECONDS * (4 if workflow.failing else 1)
    deadline = asyncio.get_running_loop().time() + timeout
    read_pinned_build = partial(get_pinned_build, client, workflow.id)
    # The pinned build is empty if the workflow has ended, which does not count as a move.
    while (pinned_build := await retry_read(read_pinned_build)) not in (build, ""):
        if asyncio.get_running_loop().time() > deadline:
            await cancel_workflow_move(client, workflow.id)
            return False
        await asyncio.sleep(0.2)
    return bool(pinned_build)


async def _make_current(
    client: Client, deployment: Deployment, build: str, *, rollback: bool = False
) -> None:
    await _change_deployment(
        client, lambda latest: set_current_version(client, latest, build, rollback=rollback)
    )
    # End the ramp last: its clusters must not return to the old version, whose format may be older.
    if deployment.ramping and deployment.ramping != build:
        await _end_ramp(client)
    await _signal_clusters(client)


async def _end_ramp(client: Client) -> None:
    await _change_deployment(client, lambda latest: set_ramping_version(client, latest, "", 0))


async def _change_deployment(client: Client, change: Callable[[Deployment], Awaitable[None]]) -> None:
    """Change the deployment and wait until every task queue knows. Raises PermanentError if Temporal
    refuses."""
    with translate_rpc_errors():
        await _send_with_retries(client, change)
        await _await_propagation(client)


async def _send_with_retries(client: Client, change: Callable[[Deployment], Awaitable[None]]) -> None:
    """Apply the change to the latest state of the deployment, and retry transient errors for a while."""
    clock = asyncio.get_running_loop().time
    started = clock()
    while True:
        try:
            await change(await describe_deployment(client))
            break
        except RPCError as error:
            # A change whose reply was lost can be repeated, because it sets absolute values.
            timeout = _PROPAGATION_SECONDS if error.status in _RETRYABLE else PREFLIGHT_SECONDS
            if not is_transient(error) or clock() - started > timeout:
                raise
        await asyncio.sleep(0.5)


async def _await_propagation(client: Client) -> None:
    """Wait until every task queue knows the deployment's latest change. A timeout is not an error."""
    clock = asyncio.get_running_loop().time
    deadline = clock() + _PROPAGATION_SECONDS
    while not (await retry_read(partial(describe_deployment, client))).propagated:
        if clock() > deadline:
            # Temporal may never report it (temporalio/temporal#11842). The remaining clusters notice the
            # change within minutes.
            return
        await asyncio.sleep(0.1)


async def _signal_clusters(client: Client) -> None:
    """Signal a version change to all clusters, which would otherwise take up to five minutes to notice."""
    with translate_rpc_errors():
        workflows = await retry_read(partial(open_workflows, client))
    clusters = [workflow for workflow in workflows if workflow.type == CLUSTER and workflow.build_id]
    slots = asyncio.Semaphore(_MAX_PARALLEL)

    async def send_signal(cluster: OpenWorkflow) -> None:
        async with slots:
            try:
                await client.get_workflow_handle(cluster.id).signal(_SIGNAL)
            except RPCError as error:
                # NOT_FOUND is harmless: the workflow has ended in the meantime.
                if error.status is not RPCStatusCode.NOT_FOUND:
                    raise

    with translate_rpc_errors():
        await asyncio.gather(*map(send_signal, clusters))
