"""The worker: carries out wdrip's workflows and activities.

`python worker.py` reads `~/.wdrip/config` and the environment, connects to Temporal and works until SIGTERM
or SIGINT. Running activities may finish within the grace period; the next worker continues everything else.
"""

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
from contextlib import AsyncExitStack, asynccontextmanager
from datetime import timedelta
from inspect import iscoroutinefunction
from typing import Any

from temporalio.client import Client
from temporalio.common import VersioningBehavior, WorkerDeploymentVersion
from temporalio.contrib.pydantic import pydantic_data_converter
from temporalio.runtime import PrometheusConfig, Runtime, TelemetryConfig
from temporalio.service import RPCError, RPCStatusCode
from temporalio.worker import UnsandboxedWorkflowRunner, Worker, WorkerDeploymentConfig, WorkflowRunner

from activities.backup.backups import Backups
from activities.backup.copies import Copies
from activities.backup.drills import Drills
from activities.backup.health import BackupHealthChecks
from activities.backup.schedules import BackupSchedules
from activities.create.addons import Addons
from activities.create.first_master import Bootstrap
from activities.create.infrastructure import Infrastructure
from activities.create.machines import Machines
from activities.create.manifests import Manifests
from activities.create.objects import Kubernetes
from activities.create.secrets import Secrets
from activities.create.validation import Validation
from activities.delete.bucket import BucketObjects
from activities.delete.resources import CloudResources
from activities.healing.crds import CrdSteps
from activities.healing.steps import MachineSteps
from activities.masters.master_set import MasterSets
from activities.masters.steps import MasterSteps
from activities.pools.steps import PoolSteps
from activities.reconcile.reconcile import Reconcile
from activities.recovery.addons import RecoveryAddons
from activities.recovery.endpoint import RecoveryEndpoint
from activities.recovery.identity import RecoveryIdentity
from activities.recovery.masters import RecoveryMasters
from activities.recovery.offers import RecoveryOffers
from activities.recovery.old_machines import OldMachines
from activities.recovery.preflight import RecoveryPreflight
from activities.recovery.sizes import RecoverySizes
from activities.recovery.workers import RecoveryWorkers
from activities.runtime.interceptor import ActivityInterceptor
from activities.store.index import Index
from activities.store.owners import Owners
from activities.support.clients import Clients, ConfiguredClients
from activities.watch.watch import Watch
from wdrip import __version__, names
from wdrip.build_id import build_id
from wdrip.clients.keys.worker_check import KeyWatch
from wdrip.clients.temporal import connection as temporal
from wdrip.clients.temporal.worker_deployment import (
    advertise_features,
    describe_deployment,
    live_workers,
    open_workflows,
    set_current_version,
)
from wdrip.errors import PermanentError, WdripError
from wdrip.models.config.provider import WdripConfig
from wdrip.names import Queue
from wdrip.planning.rollout import features
from wdrip.planning.rollout.plan import StartupDecision, decide_startup, describe_stranded, list_version_uses
from wdrip.process_exit import exit_process
from workflows.backup.copy import CopyBackup
from workflows.backup.verify import VerifyBackup
from workflows.backup.workflow import Backup, ScheduledBackup
from workflows.cluster.workflow import Cluster
from workflows.create.first_master import BootstrapFirstMaster
from workflows.create.infrastructure import CreateInfrastructure
from workflows.recovery.workflow import Recover

WORKFLOWS: Sequence[type] = (
    Cluster,
    CreateInfrastructure,
    BootstrapFirstMaster,
    Backup,
    ScheduledBackup,
    VerifyBackup,
    CopyBackup,
    Recover,
)

METRICS_ADDRESS = "WDRIP_METRICS_ADDRESS"
"""Environment: `host:port` on which Prometheus may scrape; none: no metrics are served."""

SLOTS: Mapping[Queue, int] = {
    Queue.STEPS: 200,
    Queue.PASSES: 100,
    Queue.BACKUPS: 50,
    Queue.WATCHES: 5000,
}
"""How many activities of each kind a worker runs at the same time.

Each has a thread, made when it is first needed, and mostly waits for the cloud; a watch has none. A step
takes two slots, since `watch_step` observes meanwhile."""

CACHED_WORKFLOWS = 5000
"""How many workflows a worker keeps in memory: of any other it reads the whole history for each task."""

_DELAYS = (1.0, 5.0, 10.0, 30.0, 60.0, 120.0, 300.0)
"""Buckets of the histogram of pass delays, in seconds."""

GRACE = timedelta(seconds=20)
"""How long running activities may go on after SIGTERM."""


_VERSION_SECONDS = (1, 60)
"""Pauses between checks of the versions: without a current one, and with one."""

_log = logging.getLogger("wdrip.worker")


def activities(clients: Clients) -> list[Callable[..., Any]]:
    """Every activity of the worker, using these clients."""
    owners = (
        Validation(clients),
        Index(clients),
        Owners(clients),
        Secrets(clients),
        Infrastructure(clients),
        Machines(clients),
        CloudResources(clients),
        BucketObjects(clients),
        Bootstrap(clients),
        Kubernetes(clients),
        Addons(clients),
        Manifests(clients),
        Reconcile(clients),
        Watch(clients),
        MasterSets(clients),
        Backups(clients),
        Drills(clients),
        Copies(clients),
        BackupSchedules(clients),
        BackupHealthChecks(clients),
        MasterSteps(clients),
        MachineSteps(clients),
        PoolSteps(clients),
        CrdSteps(clients),
        RecoveryOffers(clients),
        RecoveryIdentity(clients),
        RecoveryMasters(clients),
        RecoveryEndpoint(clients),
        RecoveryAddons(clients),
        RecoveryWorkers(clients),
        RecoverySizes(clients),
        RecoveryPreflight(clients),
        OldMachines(clients),
    )
    return [
        method
        for owner in owners
        for method in (getattr(owner, name) for name in dir(owner) if not name.startswith("_"))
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
) -> AsyncIterator[None]:
    """Workers for all of wdrip's workflows and for these activities, one for each kind of work.

    Every queue takes every activity that can run there: a version may move one to another queue, and what is
    under way goes on.

    build: the version of wdrip's deployment that they belong to; empty: none. They get no tasks before that
    version is the current or the ramping one.
    clients: see `ActivityInterceptor`.
    identity: how Temporal lists them; None: as the client.
    workflow_runner: None: without Temporal's sandbox. It finds code that is not deterministic, which tests do
    with it; on each cluster it would cost 60 ms and 0.7 MB.
    """
    shared: dict[str, Any] = {
        "interceptors": [ActivityInterceptor(clients)],
        "deployment_config": deployment_config(build) if build else None,
        "graceful_shutdown_timeout": grace,
        "identity": identity,
    }
    async with AsyncExitStack() as running:
        workers = list[Worker]()
        for queue, slots in SLOTS.items():
            settings = {
                **shared,
                "task_queue": queue.task_queue(task_queue),
                "max_concurrent_activities": slots,
            }
            if queue is Queue.WATCHES:
                settings["activities"] = [each for each in activities if iscoroutinefunction(each)]
            else:
                threads = ThreadPoolExecutor(slots, thread_name_prefix=queue or "steps")
                settings |= {"activities": activities, "activity_executor": running.enter_context(threads)}
            if queue is Queue.STEPS:
                settings |= {
                    "workflows": WORKFLOWS,
                    "workflow_runner": workflow_runner or UnsandboxedWorkflowRunner(),
                    "max_cached_workflows": CACHED_WORKFLOWS,
                }
            workers.append(await running.enter_async_context(Worker(client, **settings)))
        try:
            yield
        finally:
            # Together: each may take the whole grace period.
            await asyncio.gather(*(each.shutdown() for each in workers))


def deployment_config(build: str) -> WorkerDeploymentConfig:
    """The version of a worker: every worker of one build has the same, whatever queue it polls.

    A workflow stays on the version on which its run began. `workflows.cluster.new_run` describes how a
    cluster's workflow moves to another one.
    """
    return WorkerDeploymentConfig(
        WorkerDeploymentVersion(names.DEPLOYMENT, build),
        use_worker_versioning=True,
        default_versioning_behavior=VersioningBehavior.PINNED,
    )


async def _is_registered(client: Client, attribute: str) -> bool:
    """Whether workflows may set it. A query shows that, also in Temporal Cloud, which has no operator
    service."""
    try:
        await client.count_workflows(f"{attribute} = 'x'")
    except RPCError as error:
        if error.status == RPCStatusCode.INVALID_ARGUMENT:
            return False
        raise PermanentError(
            f"whether the namespace `{client.namespace}` has the search attribute {attribute} is not known: "
            f"{error.message}"
        ) from error
    return True


async def require_search_attributes(client: Client) -> None:
    """Raise PermanentError with the command to run when the namespace lacks one of ours."""
    missing = [each for each in names.SEARCH_ATTRIBUTES if not await _is_registered(client, each)]
    if missing:
        flags = " ".join(f"--name {name} --type Keyword" for name in missing)
        raise PermanentError(
            f"the Temporal namespace `{client.namespace}` lacks search attributes; register them with: "
            f"temporal operator search-attribute create --namespace {client.namespace} {flags} "
            "(Temporal Cloud: in the namespace's settings)"
        )


async def connect(config: WdripConfig, environment: Mapping[str, str]) -> Client:
    """The worker's Temporal client. Raises InvalidInput as `wdrip.clients.temporal.connection.connect`."""
    more: dict[str, Any] = {
        "identity": names.worker_identity(os.getpid(), socket.gethostname(), __version__),
        "data_converter": pydantic_data_converter,
    }
    address = environment.get(METRICS_ADDRESS)
    if address:
        metrics = PrometheusConfig(
            bind_address=address,
            durations_as_seconds=True,
            histogram_bucket_overrides={names.METRIC_PASSES_DELAY: _DELAYS},
        )
        more["runtime"] = Runtime(telemetry=TelemetryConfig(metrics=metrics))
    return await temporal.connect(config, **more)


async def watch_versions(client: Client, build: str) -> None:
    """Make this version the current one if there is none, and log what it may take and which versions lack
    workers.

    Never returns. Clusters that depend on a version without a worker wait forever: every worker logs that.
    """
    said = set[str]()
    while True:
        try:
            found, problems = await check_versions(client, build)
        except RPCError as error:
            found = StartupDecision("", settled=False)
            problems = [f"the versions of wdrip's workers cannot be read: {error.message}"]
        if found.message and found.message not in said:
            _log.info("%s", found.message)
        for each in problems:
            if each not in said:
                _log.warning("%s", each)
        said = {found.message, *problems}
        await asyncio.sleep(_VERSION_SECONDS[found.settled])


async def check_versions(client: Client, build: str) -> tuple[StartupDecision, list[str]]:
    """What a worker of this build may take, and which versions lack a worker; makes this version the current
    one if there is none. Raises RPCError."""
    deployment, workers = await describe_deployment(client), await live_workers(client)
    found = decide_startup(deployment, workers, build)
    if found.make_current:
        await set_current_version(client, deployment, build)
    if deployment.version(build) is not None:
        await advertise_features(client, build, features.SUPPORTED)
    if not deployment.current:
        return found, []
    return found, describe_stranded(list_version_uses(deployment, workers, await open_workflows(client)))


async def serve(config: WdripConfig, environment: Mapping[str, str]) -> None:
    """Run until SIGTERM or SIGINT, then drain. Raises PermanentError without the encryption key."""
    stop, loop = asyncio.Event(), asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    client = await connect(config, environment)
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
        key_checks = asyncio.create_task(keys.watch())
        key_checks.add_done_callback(lambda _: stop.set())
        await stop.wait()
        versions.cancel()
        failure = None if key_checks.cancel() else key_checks.exception()
        _log.info("stopping: running activities have %s s", int(GRACE.total_seconds()))
    if failure is not None:
        raise failure
    _log.info("stopped")


def allow_many_clusters() -> None:
    """Prepare this process for thousands of watches, each with four connections, and their workflows.

    The usual limit of 1,024 open files would end at 250 clusters. Of the 256 KiB that asyncio reserves for
    each TLS connection, 32 hold what arrives at once. With Python's own thresholds, what one activity needs
    would count as long-lived, and with 1,000 clusters everything would stand still for 1.3 s twice a minute
    while all objects are examined.
    """
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    SSLProtocol.max_size = 2**15
    gc.set_threshold(50_000, 10, 10)


def main() -> int:
    """Exit code 0 after a requested stop, 1 when the worker cannot start or lacks its encryption key."""
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(name)s %(message)s")
    # The SDK logs every request and every expected 404, with keys of objects that are gone a second later.
    logging.getLogger("oss2").setLevel(logging.WARNING)
    allow_many_clusters()
    try:
        asyncio.run(serve(WdripConfig.load(os.environ), os.environ))
    except WdripError as error:
        _log.error("%s", error)
        return 1
    return 0


if __name__ == "__main__":
    exit_process(main())
