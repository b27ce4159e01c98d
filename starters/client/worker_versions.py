"""Shows which version of wdrip manages which clusters, and moves them to another version."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial

from temporalio.client import Client
from temporalio.service import RPCError, RPCStatusCode

from starters.client.session import load_config
from starters.client.temporal import PREFLIGHT_SECONDS, is_transient, retry_read, translate_rpc_errors
from wdrip.clients.temporal.worker_deployment import (
    cancel_workflow_move,
    describe_deployment,
    get_features,
    get_pinned_build,
    live_workers,
    move_workflow,
    open_workflows,
    set_current_version,
    set_ramping_version,
)
from wdrip.errors import InvalidInput
from wdrip.models.deployment import Deployment, LiveWorker, OpenWorkflow
from wdrip.planning.worker_versions.features import CREDENTIAL_ROTATION, SUPPORTED, find_blocker
from wdrip.planning.worker_versions.plan import (
    CLUSTER,
    VersionUse,
    find_clusters_leaving_ramp,
    find_rollback_version,
    find_workflows_to_rescue,
    list_version_uses,
    missing_features_error,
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
    """If no rescue was tried: the cluster's feature that the current version lacks."""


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
    # Clusters that drop out of the present ramp return to the current version, which needs their features.
    leaving_ramp = find_clusters_leaving_ramp(state.versions, state.deployment, build, percentage)
    await _require_features(client, leaving_ramp, state.deployment.current, force)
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
    started may not have advertised its features yet."""
    deadline = asyncio.get_running_loop().time() + _PROPAGATION_SECONDS
    while True:
        state = await read_worker_versions(client)
        try:
            build = version_to_ramp(state.versions, state.deployment, build_id).version.build_id
            # Check all clusters even for a ramp: only Temporal knows which ones it selects.
            await _require_features(client, state.clusters, build, force)
            await _require_recoverable_backups(client, build, force)
        except InvalidInput:
            if asyncio.get_running_loop().time() > deadline:
                raise
            await asyncio.sleep(0.5)
        else:
            return state, build


async def undo(client: Client, build_id: str, *, force: bool = False) -> str:
    """End a ramp, or roll back to the previous version. Return the build ID that is current afterwards.

    Raises InvalidInput if there is no such version, it has no worker, or it lacks a feature in use.
    """
    state = await read_worker_versions(client)
    previous = find_rollback_version(state.versions, state.deployment, build_id)
    if previous is None:
        # Only the ramp is undone, and the current version stays.
        leaving_ramp = find_clusters_leaving_ramp(state.versions, state.deployment)
        await _require_features(client, leaving_ramp, state.deployment.current, force)
        await _require_recoverable_backups(client, state.deployment.current, force)
        await _end_ramp(client)
        await _signal_clusters(client)
        return state.deployment.current
    await _require_features(client, state.clusters, previous.version.build_id, force)
    await _require_recoverable_backups(client, previous.version.build_id, force)
    await _make_current(client, state.deployment, previous.version.build_id, rollback=True)
    return previous.version.build_id


async def _require_features(client: Client, moving: Sequence[OpenWorkflow], build: str, force: bool) -> None:
    """Raise InvalidInput if a cluster in `moving` may need a feature that version `build` lacks."""
    if blockers := await _find_blockers(client, moving, build, force):
        raise missing_features_error(build, blockers)


async def _require_recoverable_backups(client: Client, build: str, force: bool) -> None:
    """Raise InvalidInput if version `build` would misread the backups of a deleted cluster.

    `force` skips the check, because no running cluster depends on it.
    """
    from wdrip.store.features import list_deleted_rotated_clusters

    if force:
        return
    with translate_rpc_errors():
        # During a first ramp, the current version has no build ID.
        if build and CREDENTIAL_ROTATION in await retry_read(partial(get_features, client, build)):
            return
    if deleted := await asyncio.to_thread(list_deleted_rotated_clusters, load_config):
        reason = (
            "was deleted after a rotation of its CAs and keys, "
            "and that version cannot recover its backups correctly (--force ignores them)"
        )
        raise missing_features_error(build, dict.fromkeys(deleted, reason))


async def _find_blockers(
    client: Client, workflows: Sequence[OpenWorkflow], build: str, force: bool
) -> dict[str, str]:
    """Return, by cluster, why its workflows must not move to `build`.

    `force` ignores clusters whose features cannot be read.
    """
    from wdrip.store.features import read_stored_clusters

    moving = [workflow for workflow in workflows if workflow.build_id != build]
    with translate_rpc_errors():
        builds = {build, *(workflow.build_id for workflow in moving)} if moving else set()
        features = {version: await retry_read(partial(get_features, client, version)) for version in builds}
    # A move can be blocked only if `build` lacks a feature of the workflow's version, or of this command's
    # version (SUPPORTED). The bucket then shows whether the cluster uses that feature.
    at_risk = [workflow for workflow in moving if (SUPPORTED | features[workflow.build_id]) - features[build]]
    if not at_risk:
        return {}
    cluster_names = {workflow.cluster for workflow in at_risk}
    stored = await asyncio.to_thread(read_stored_clusters, load_config, cluster_names)
    blockers = {}
    for workflow in at_risk:
        present, target = features[workflow.build_id], features[build]
        for cluster in stored[workflow.cluster]:
            if reason := find_blocker(cluster, present=present, target=target, force=force):
                blockers[workflow.cluster] = reason
    return blockers


async def rescue(client: Client, *, force: bool = False) -> tuple[str, list[Rescue]]:
    """Move workflows that have no running worker, or that fail on another version, to the current version.

    Return that version and each workflow's result. Raises InvalidInput if it has no running worker either.
    """
    state = await read_worker_versions(client)
    current = next((use for use in state.versions if use.version.build_id == state.deployment.current), None)
    if current is None or not current.workers:
        raise InvalidInput("worker", "no worker of the current version runs", "start one, then try again")
    build = current.version.build_id
    workflows = find_workflows_to_rescue(state.versions, build)
    blockers = await _find_blockers(client, workflows, build, force)
    slots = asyncio.Semaphore(_MAX_PARALLEL)

    async def rescue_one(workflow: OpenWorkflow) -> Rescue:
        if workflow.cluster in blockers:
            return Rescue(workflow, moved=False, blocker=blockers[workflow.cluster])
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
    # End the ramp last: its clusters must not return to the old version, which may lack their features.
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
