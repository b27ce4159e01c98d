"""Shows which version of wdrip keeps which clusters, and moves them to another one."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass

from temporalio.client import Client
from temporalio.service import RPCError, RPCStatusCode

from starters.client.session import load_config
from starters.client.temporal import rpc_errors_in_words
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
from wdrip.planning.rollout.features import SUPPORTED, obstacle
from wdrip.planning.rollout.plan import (
    CLUSTER,
    VersionUse,
    lacking_features,
    leaving_ramp,
    to_rescue,
    uses,
    version_to_ramp,
    version_to_undo_to,
)

_SIGNAL = "go_over"
_PASSING = (RPCStatusCode.FAILED_PRECONDITION, RPCStatusCode.RESOURCE_EXHAUSTED)
"""Another change came first, or many workers registered at the same time."""
_PATIENCE_SECONDS = 15
"""A worker that has just started is known for every queue after some seconds; so is a change of versions."""
_AT_ONCE = 10
"""Clusters that are signalled at the same time."""


@dataclass(frozen=True)
class Rollout:
    """The versions as they are."""

    deployment: Deployment
    versions: tuple[VersionUse, ...]
    """Newest first."""
    unversioned: tuple[OpenWorkflow, ...]
    """Workflows of no version: those of wdrip 0.2.0 or earlier, and those that no worker has begun yet."""
    former: tuple[LiveWorker, ...]
    """Workers without a version."""

    @property
    def clusters(self) -> list[OpenWorkflow]:
        """The clusters' workflows of all versions."""
        return [one for each in self.versions for one in each.clusters]


@dataclass(frozen=True)
class Rescue:
    """The result for a workflow whose version has no worker."""

    workflow: OpenWorkflow
    goes_on: bool
    """Whether the current version has taken it over; otherwise that version cannot continue its history."""
    obstacle: str = ""
    """Why it was not tried: the feature of its cluster that the current version lacks."""


async def look(client: Client) -> Rollout:
    """Which version keeps which clusters. Raises PermanentError when Temporal refuses."""
    with rpc_errors_in_words():
        deployment = await describe_deployment(client)
        workers = await live_workers(client)
        workflows = await open_workflows(client)
    return Rollout(
        deployment,
        tuple(uses(deployment, workers, workflows)),
        tuple(each for each in workflows if not each.build_id),
        tuple(each for each in workers if not each.build_id),
    )


async def ramp(client: Client, percentage: float, named: str, *, force: bool = False) -> str:
    """Move a share of the clusters to a version; returns its build id. Raises InvalidInput when there is no
    suitable version. force: see `_obstacles`."""
    found, build = await _version_to_ramp(client, named, force)
    going_back = leaving_ramp(found.versions, found.deployment, build, percentage)
    await _require_features(client, going_back, found.deployment.current, force)
    await _change(client, lambda latest: set_ramping_version(client, latest, build, percentage))
    await _tell_clusters(client)
    return build


async def promote(client: Client, named: str, *, force: bool = False) -> str:
    """Move all clusters to a version; returns its build id. Raises InvalidInput when there is no suitable
    version. force: see `_obstacles`."""
    found, build = await _version_to_ramp(client, named, force)
    await _make_current(client, found.deployment, build)
    return build


async def _version_to_ramp(client: Client, named: str, force: bool) -> tuple[Rollout, str]:
    """The versions and the build id of the one that is meant. Its worker may have been started just now, and
    not have advertised its features yet."""
    deadline = asyncio.get_running_loop().time() + _PATIENCE_SECONDS
    while True:
        found = await look(client)
        try:
            build = version_to_ramp(found.versions, found.deployment, named).version.build_id
            # All clusters, also for a share: only Temporal knows which are in it.
            await _require_features(client, found.clusters, build, force)
        except InvalidInput:
            if asyncio.get_running_loop().time() > deadline:
                raise
            await asyncio.sleep(0.5)
        else:
            return found, build


async def undo(client: Client, named: str, *, force: bool = False) -> str:
    """End a ramp, or go back to the version before the current one; the build id of what is current then.

    Raises InvalidInput when there is none, no worker of it runs, or it lacks a feature that a cluster uses.
    force: see `_obstacles`.
    """
    found = await look(client)
    back = version_to_undo_to(found.versions, found.deployment, named)
    if back is None:
        going_back = leaving_ramp(found.versions, found.deployment)
        await _require_features(client, going_back, found.deployment.current, force)
        await _end_ramp(client)
        await _tell_clusters(client)
        return found.deployment.current
    await _require_features(client, found.clusters, back.version.build_id, force)
    await _make_current(client, found.deployment, back.version.build_id, back=True)
    return back.version.build_id


async def _require_features(client: Client, moving: Sequence[OpenWorkflow], build: str, force: bool) -> None:
    if obstacles := await _obstacles(client, moving, build, force):
        raise lacking_features(build, obstacles)


async def _obstacles(
    client: Client, workflows: Sequence[OpenWorkflow], build: str, force: bool
) -> dict[str, str]:
    """By cluster, why its workflows must not move to that version. force: it is no obstacle that the
    features of a cluster cannot be read."""
    from wdrip.clients.features import read_stored_clusters

    moving = [each for each in workflows if each.build_id != build]
    with rpc_errors_in_words():
        builds = {build, *(each.build_id for each in moving)} if moving else set()
        advertised = {each: await get_features(client, each) for each in builds}
    # Between versions with the same features no bucket has to answer.
    moving = [each for each in moving if (SUPPORTED | advertised[each.build_id]) - advertised[build]]
    if not moving:
        return {}
    stored = await asyncio.to_thread(read_stored_clusters, load_config, {each.cluster for each in moving})
    return {
        each.cluster: why
        for each in moving
        for cluster in stored[each.cluster]
        if (
            why := obstacle(cluster, present=advertised[each.build_id], target=advertised[build], force=force)
        )
    }


async def rescue(client: Client, *, force: bool = False) -> tuple[str, list[Rescue]]:
    """Let the current version continue the workflows whose version has no running worker, and those that fail
    on another version. Returns the current version, and the result for each workflow.

    Raises InvalidInput when no worker of the current version runs either. force: see `_obstacles`.
    """
    found = await look(client)
    current = next(
        (each for each in found.versions if each.version.build_id == found.deployment.current), None
    )
    if current is None or not current.workers:
        raise InvalidInput("worker", "no worker of the current version runs", "start one, then try again")
    build = current.version.build_id
    workflows = to_rescue(found.versions, build)
    obstacles = await _obstacles(client, workflows, build, force)
    gate = asyncio.Semaphore(_AT_ONCE)

    async def one(workflow: OpenWorkflow) -> Rescue:
        if workflow.cluster in obstacles:
            return Rescue(workflow, goes_on=False, obstacle=obstacles[workflow.cluster])
        async with gate:
            return Rescue(workflow, await _moved(client, workflow, build))

    with rpc_errors_in_words():
        return build, list(await asyncio.gather(*map(one, workflows)))


async def _moved(client: Client, workflow: OpenWorkflow, build: str) -> bool:
    """Whether it continues on that version; otherwise it waits for its own version as before."""
    await move_workflow(client, workflow.id, build)
    # Between two tries of a task that fails Temporal waits longer and longer.
    patience = _PATIENCE_SECONDS * (4 if workflow.failing else 1)
    deadline = asyncio.get_running_loop().time() + patience
    while (found := await get_pinned_build(client, workflow.id)) not in (build, ""):
        if asyncio.get_running_loop().time() > deadline:
            await cancel_workflow_move(client, workflow.id)
            return False
        await asyncio.sleep(0.2)
    return bool(found)


async def _make_current(client: Client, deployment: Deployment, build: str, *, back: bool = False) -> None:
    """back: see `set_current_version`."""
    await _change(client, lambda latest: set_current_version(client, latest, build, back=back))
    # Afterwards: the ramp's clusters must not pass through the former version, which may lack their features.
    if deployment.ramping and deployment.ramping != build:
        await _end_ramp(client)
    await _tell_clusters(client)


async def _end_ramp(client: Client) -> None:
    await _change(client, lambda latest: set_ramping_version(client, latest, "", 0))


async def _change(client: Client, change: Callable[[Deployment], Awaitable[None]]) -> None:
    """Change the deployment, and wait until every queue knows it.

    Raises PermanentError when Temporal refuses.
    """
    with rpc_errors_in_words():
        deadline = asyncio.get_running_loop().time() + _PATIENCE_SECONDS
        while True:
            try:
                await change(await describe_deployment(client))
                break
            except RPCError as error:
                late = asyncio.get_running_loop().time() > deadline
                if late or error.status not in _PASSING:
                    raise
            await asyncio.sleep(0.5)
        while not (await describe_deployment(client)).propagated:
            if asyncio.get_running_loop().time() > deadline:
                # Temporal may never say so (temporalio/temporal#11842). Clusters that do not know it yet find
                # out by themselves, some minutes later.
                break
            await asyncio.sleep(0.1)


async def _tell_clusters(client: Client) -> None:
    """Notify the waiting clusters; otherwise each notices the change with its next pass, within five
    minutes."""
    with rpc_errors_in_words():
        workflows = await open_workflows(client)
    clusters = [each for each in workflows if each.type == CLUSTER and each.build_id]
    gate = asyncio.Semaphore(_AT_ONCE)

    async def tell(cluster: OpenWorkflow) -> None:
        async with gate:
            try:
                await client.get_workflow_handle(cluster.id).signal(_SIGNAL)
            except RPCError as error:
                # It has ended since.
                if error.status is not RPCStatusCode.NOT_FOUND:
                    raise

    with rpc_errors_in_words():
        await asyncio.gather(*map(tell, clusters))


def names_of(workflows: Sequence[OpenWorkflow]) -> list[str]:
    """Their ids."""
    return [each.id for each in workflows]
