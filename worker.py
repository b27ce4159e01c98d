"""The Temporal worker, which runs wdrip's workflows and activities.

`python worker.py` reads `~/.wdrip/config` and the environment, connects to Temporal and runs until SIGTERM or
SIGINT. Running activities get a grace period to finish; the next worker continues everything else.
"""

import argparse
import asyncio
import gc
import logging
import os
import resource
import signal
import socket
from asyncio.sslproto import SSLProtocol
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from datetime import timedelta
from inspect import iscoroutinefunction
from typing import Any

from temporalio.client import Client
from temporalio.common import VersioningBehavior, WorkerDeploymentVersion
from temporalio.contrib.pydantic import pydantic_data_converter
from temporalio.service import RPCError
from temporalio.worker import UnsandboxedWorkflowRunner, Worker, WorkerDeploymentConfig, WorkflowRunner

from activities.backup.backups import Backups
from activities.backup.copies import Copies
from activities.backup.drills import Drills
from activities.backup.health import BackupHealthChecks
from activities.backup.schedules import BackupSchedules
from activities.change.plan import ChangePlanning
from activities.change.rehearsal import Rehearsals
from activities.change.steps import StageSteps
from activities.create.addons import Addons
from activities.create.api_access import ApiAccess
from activities.create.first_master import Bootstrap, Machines
from activities.create.infrastructure import Infrastructure
from activities.create.objects import Kubernetes, Manifests
from activities.create.secrets import Secrets
from activities.create.validation import Validation
from activities.delete.teardown import BucketObjects, CloudResources
from activities.events.publish import Events
from activities.healing.crds import CrdSteps
from activities.healing.steps import MachineSteps
from activities.machine.release import LocalDataConsent
from activities.masters.steps import MasterSets, MasterSteps
from activities.metrics.server import MetricsServer
from activities.objects.apply import Restores
from activities.objects.compare import ObjectComparisons
from activities.objects.plan import RestorePlans
from activities.objects.points import ObjectPoints
from activities.objects.search import ObjectSearches
from activities.pools.reclaims import ReclaimSteps
from activities.pools.steps import PoolSteps
from activities.reconcile.reconcile import Reconcile
from activities.recovery.endpoint import RecoveryEndpoint
from activities.recovery.identity import RecoveryIdentity
from activities.recovery.last_changes import RecoveryLastChanges
from activities.recovery.masters import RecoveryMasters
from activities.recovery.objects import RecoveryAddons, RecoverySizes
from activities.recovery.offers import RecoveryOffers
from activities.recovery.old_machines import OldMachines, RecoveryPreflight
from activities.recovery.workers import RecoveryWorkers
from activities.rotation.steps import RotationSteps
from activities.runtime.fence import BucketEntries, Entries, Fence
from activities.runtime.interceptor import ActivityInterceptor
from activities.sandbox.backups import SandboxBackups
from activities.sandbox.drills import FullDrillStages
from activities.sandbox.dumps import SandboxDumps, SandboxRequests
from activities.sandbox.machines import SandboxMachines
from activities.store.index import Index, Owners
from activities.store.signing import SigningWatch
from activities.support.clients import Clients, ConfiguredClients
from activities.watch.reclaims import ReclaimWatch
from activities.watch.watch import Watch
from wdrip import __version__, names
from wdrip.build_id import build_id
from wdrip.clients.notifications.heartbeat import send_heartbeats
from wdrip.clients.temporal import connection as temporal
from wdrip.clients.temporal.requirements import (
    read_server_version,
    require_search_attributes,
    require_server_version,
)
from wdrip.clients.temporal.worker_deployment import (
    describe_deployment,
    live_workers,
    open_workflows,
    set_current_version,
    set_storage_format,
)
from wdrip.errors import WdripError
from wdrip.log_format import apply_log_format
from wdrip.models.base.stored import STORAGE_FORMAT
from wdrip.models.config.provider import WdripConfig
from wdrip.names import Queue
from wdrip.planning.worker_versions.plan import (
    StartupDecision,
    decide_startup,
    describe_stranded,
    list_version_uses,
)
from wdrip.process_exit import exit_process
from wdrip.store.keys.worker_check import KeyWatch
from workflows.backup.copy import CopyBackup
from workflows.backup.verify import VerifyBackup
from workflows.backup.workflow import Backup, ScheduledBackup
from workflows.change.allow_list import ChangeAllowList
from workflows.change.rehearsal import Rehearse
from workflows.cluster.workflow import Cluster
from workflows.create.first_master import BootstrapFirstMaster
from workflows.create.infrastructure import CreateInfrastructure
from workflows.objects.read import DiffBackup, FindObjects
from workflows.objects.restore import RestoreObjects
from workflows.recovery.workflow import Recover
from workflows.sandbox.drill import FullDrill
from workflows.sandbox.workflow import ExpireDumps, Sandbox

WORKFLOWS: Sequence[type] = (
    Cluster,
    CreateInfrastructure,
    BootstrapFirstMaster,
    ChangeAllowList,
    Backup,
    ScheduledBackup,
    VerifyBackup,
    CopyBackup,
    FindObjects,
    DiffBackup,
    RestoreObjects,
    Recover,
    Sandbox,
    ExpireDumps,
    FullDrill,
    Rehearse,
)

METRICS_ADDRESS = "WDRIP_METRICS_ADDRESS"
"""The environment variable with the `host:port` for Prometheus metrics. If unset, none are served."""

SLOTS: Mapping[Queue, int] = {
    Queue.STEPS: 200,
    Queue.PASSES: 100,
    Queue.BACKUPS: 50,
    Queue.WATCHES: 5000,
}
"""How many activities of each kind a worker runs at the same time.

Each has a thread, created on demand, and mostly waits for the cloud; watches need no threads. A step takes
two slots, because `watch_step` runs beside it.
"""

CACHED_WORKFLOWS = 5000
"""How many workflows a worker caches. For any other, it replays the whole history on each task."""

GRACE = timedelta(seconds=20)
"""How long running activities may continue after SIGTERM."""

_UNSETTLED_SECONDS, _SETTLED_SECONDS = 1, 60
"""The pause between version checks: until the deployment has a current version, and afterwards."""

_log = logging.getLogger("wdrip.worker")


def activities(clients: Clients) -> list[Callable[..., Any]]:
    """Return all of the worker's activities, bound to these clients."""
    classes = (
        Validation,
        Index,
        Owners,
        Secrets,
        Infrastructure,
        ApiAccess,
        Machines,
        CloudResources,
        LocalDataConsent,
        BucketObjects,
        Bootstrap,
        Kubernetes,
        Addons,
        Manifests,
        Reconcile,
        Watch,
        Events,
        MasterSets,
        Backups,
        Drills,
        Copies,
        ObjectSearches,
        ObjectPoints,
        ObjectComparisons,
        RestorePlans,
        Restores,
        BackupSchedules,
        BackupHealthChecks,
        MasterSteps,
        MachineSteps,
        PoolSteps,
        ReclaimSteps,
        ReclaimWatch,
        CrdSteps,
        ChangePlanning,
        StageSteps,
        RotationSteps,
        RecoveryOffers,
        RecoveryIdentity,
        RecoveryMasters,
        RecoveryLastChanges,
        RecoveryEndpoint,
        RecoveryAddons,
        RecoveryWorkers,
        RecoverySizes,
        RecoveryPreflight,
        OldMachines,
        SandboxBackups,
        SandboxMachines,
        SandboxDumps,
        SandboxRequests,
        FullDrillStages,
        Rehearsals,
    )
    return [
        method
        for instance in (activity_class(clients) for activity_class in classes)
        for method in (getattr(instance, name) for name in dir(instance) if not name.startswith("_"))
        # The SDK has no public way to recognize an activity. See tests/test_private_sdk.py.
        if hasattr(method, "__temporal_activity_definition")
    ]


@asynccontextmanager
async def running_workers(
    client: Client,
    activities: Sequence[Callable[..., Any]],
    build: str = "",
    clients: Clients | None = None,
    task_queue: str = names.TASK_QUEUE,
    grace: timedelta = GRACE,
    identity: str | None = None,
    workflow_runner: WorkflowRunner | None = None,
    entries: Entries | None = None,
) -> AsyncIterator[None]:
    """Run one SDK worker for each task queue, with all of wdrip's workflows and these activities.

    Every queue accepts every activity that can run on it, so that a version can move an activity to another
    queue without stranding scheduled ones.

    build: their build id; empty for no versioning. They get tasks only while it is current or ramping.
    clients: see `ActivityInterceptor`.
    identity: their name in Temporal; None for the client's.
    workflow_runner: None for no sandbox. Tests use the sandbox to find non-deterministic code; in production
    it would cost 60 ms and 0.7 MB for each cluster.
    entries: what the `Fence` reads; None for the buckets of `clients`.
    """
    entries = entries or (BucketEntries(clients) if clients else None)
    shared: dict[str, Any] = {
        "interceptors": [ActivityInterceptor(clients), *([Fence(client, entries)] if entries else [])],
        "deployment_config": deployment_config(build) if build else None,
        "graceful_shutdown_timeout": grace,
        "identity": identity,
    }
    async with AsyncExitStack() as running:
        workers = list[Worker]()
        for queue, slots in SLOTS.items():
            settings = {**shared, "task_queue": queue.task_queue(task_queue)}
            if queue is Queue.WATCHES:
                settings["activities"] = [method for method in activities if iscoroutinefunction(method)]
            else:
                threads = ThreadPoolExecutor(slots, thread_name_prefix=queue or "steps")
                settings |= {"activities": activities, "activity_executor": running.enter_context(threads)}
            if queue is Queue.STEPS:
                settings |= {
                    "workflows": WORKFLOWS,
                    "workflow_runner": workflow_runner or UnsandboxedWorkflowRunner(),
                    "max_cached_workflows": CACHED_WORKFLOWS,
                }
            worker = Worker(client, max_concurrent_activities=slots, **settings)
            workers.append(await running.enter_async_context(worker))
        try:
            yield
        finally:
            # In parallel, because each may take the whole grace period.
            await asyncio.gather(*(worker.shutdown() for worker in workers))


def deployment_config(build: str) -> WorkerDeploymentConfig:
    """Return the versioning settings that all workers of a build share.

    A run stays on the version on which it started. For how a cluster moves, see `workflows.cluster.workflow`.
    """
    return WorkerDeploymentConfig(
        WorkerDeploymentVersion(names.DEPLOYMENT, build),
        use_worker_versioning=True,
        default_versioning_behavior=VersioningBehavior.PINNED,
    )


async def connect(config: WdripConfig, environment: Mapping[str, str]) -> Client:
    """Return the worker's Temporal client. Raises InvalidInput if the connection settings are wrong."""
    options: dict[str, Any] = {
        "identity": names.worker_identity(os.getpid(), socket.gethostname(), __version__),
        "data_converter": pydantic_data_converter,
    }
    if not (address := environment.get(METRICS_ADDRESS)):
        return await temporal.connect(config, **options)
    metrics = MetricsServer(address, METRICS_ADDRESS)
    client = await temporal.connect(config, **options, runtime=metrics.runtime)
    await metrics.start(client)
    return client


async def watch_versions(client: Client, build: str) -> None:
    """Run `check_versions` forever, and log each new message.

    Every worker logs the versions that have no worker, because their clusters would wait forever.
    """
    logged = set[str]()
    while True:
        try:
            decision, problems = await check_versions(client, build)
        except RPCError as error:
            decision = StartupDecision("", settled=False)
            problems = [f"the versions of wdrip's workers cannot be read: {error.message}"]
        if decision.message and decision.message not in logged:
            _log.info("%s", decision.message)
        for problem in problems:
            if problem not in logged:
                _log.warning("%s", problem)
        logged = {decision.message, *problems}
        await asyncio.sleep(_SETTLED_SECONDS if decision.settled else _UNSETTLED_SECONDS)


async def check_versions(client: Client, build: str) -> tuple[StartupDecision, list[str]]:
    """Make this build the current version if there is none. Return the build's role, and a warning for each
    version that is in use but has no worker. Raises RPCError."""
    deployment, workers = await describe_deployment(client), await live_workers(client)
    decision = decide_startup(deployment, workers, build)
    if decision.make_current:
        await set_current_version(client, deployment, build)
    if deployment.version(build) is not None:
        await set_storage_format(client, build, STORAGE_FORMAT)
    if not deployment.current:
        return decision, []
    return decision, describe_stranded(list_version_uses(deployment, workers, await open_workflows(client)))


async def serve(config: WdripConfig, environment: Mapping[str, str]) -> None:
    """Run until SIGTERM or SIGINT, then drain. Raises PermanentError without the encryption key."""
    stop, loop = asyncio.Event(), asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    client = await connect(config, environment)
    for warning in require_server_version(await read_server_version(client)):
        _log.warning("%s", warning)
    await require_search_attributes(client)
    build = build_id(environment)
    # Before the first poll, which would register this version with Temporal.
    keys = KeyWatch(environment, client.identity)
    await keys.require()

    def namespace_id() -> str:
        # Not cached: it changes under a running worker when Temporal's database is lost.
        return asyncio.run_coroutine_threadsafe(temporal.namespace_id(client), loop).result()

    clients = ConfiguredClients(environment, namespace_id)
    async with running_workers(client, activities(clients), build, clients):
        target = client.service_client.config.target_host
        _log.info("ready: task queue %s at %s, namespace %s", names.TASK_QUEUE, target, client.namespace)
        versions = asyncio.create_task(watch_versions(client, build))
        signing = asyncio.create_task(SigningWatch(client, clients, environment, build).watch())
        heartbeats = asyncio.create_task(send_heartbeats(client, environment))
        key_checks = asyncio.create_task(keys.watch())
        key_checks.add_done_callback(lambda _: stop.set())
        await stop.wait()
        versions.cancel()
        signing.cancel()
        heartbeats.cancel()
        # `cancel` returns False if the key checks have already ended, and so have stopped the worker.
        failure = None if key_checks.cancel() else key_checks.exception()
        _log.info("stopping: running activities have %s s", int(GRACE.total_seconds()))
    if failure is not None:
        raise failure
    _log.info("stopped")


def allow_many_clusters() -> None:
    """Tune this process for thousands of workflows and watches, each watch with five connections.

    The usual limit of 1,024 open files allows only 200 clusters. asyncio reserves 256 KiB for each TLS
    connection, where 32 KiB is enough. With the default GC thresholds, an activity's objects reach the oldest
    generation, and with 1,000 clusters a full collection stops everything for 1.3 s twice a minute.
    """
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    # macOS reports no hard limit, but may reject a soft limit above its OPEN_MAX of 10,240.
    for limit in (hard_limit, 10_240):
        with suppress(ValueError, OSError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard_limit))
            break
    SSLProtocol.max_size = 2**15
    gc.set_threshold(50_000, 10, 10)


def main() -> int:
    """Run the worker. Return 0 after a requested stop, and 1 if it cannot start or lacks its key."""
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(name)s %(message)s")
    # The SDK logs every request and every expected 404, with keys of objects that are gone a second later.
    logging.getLogger("oss2").setLevel(logging.WARNING)
    allow_many_clusters()
    try:
        apply_log_format(os.environ)
        asyncio.run(serve(WdripConfig.load(os.environ), os.environ))
    except WdripError as error:
        _log.error("%s", error)
        return 1
    return 0


def program(name: str = "wdrip-worker") -> None:
    """Run the worker as a console script."""
    argparse.ArgumentParser(
        prog=name,
        description="Run wdrip's workflows and activities until SIGTERM. It takes no arguments, and "
        "reads ~/.wdrip/config and the environment variables in docs/reference/configuration.md.",
    ).parse_args()
    exit_process(main())


if __name__ == "__main__":
    program("python -m worker")
