"""Commands run against real servers: Temporal with our workflows on a simulated world, and the local OSS."""

import asyncio
import os
import shutil
import threading
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any, TypeVar
from uuid import uuid4

import pytest
import yaml
from temporalio.client import Client

from localcloud.core.context import Context
from localcloud.core.rpc_service import RpcService
from localcloud.ecs.service import EcsService
from localcloud.network.backend import Network
from localcloud.network.slb_service import SlbService
from starters.local.access import write_access
from tests.localcloud.ecs.cloud import small_config
from tests.localcloud.ecs.runtime import InMemoryRuntime
from tests.localcloud.ros.fabric import InMemoryFabric
from tests.localcloud.running import RunningCloud, running_cloud
from tests.temporal_server import temporal_server
from tests.worker_versions import until_started
from tests.world.activities import SimulatedActivities
from tests.world.examples import CONFIG
from tests.world.existing import add_running_cluster
from tests.world.fast import connect
from tests.world.stage import Stage
from tests.world.stocked import PACKAGE, sign
from tests.world.world import World
from wdrip import __version__, names
from wdrip.clients.oss import Bucket
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.provider import Provider, WdripConfig
from wdrip.models.package import PackageIndex
from wdrip.planning.worker_versions.plan import StartupDecision
from wdrip.security.encryption import generate_key_file
from worker import check_versions, running_workers
from workflows.cluster.state import ClusterState

_T = TypeVar("_T")

_START_SECONDS = 60
_PACKAGE_INDEX = PackageIndex(packages=[PACKAGE]).model_dump_json().encode()
TOKEN = "abcdef.0123456789abcdef"

_open_bucket = cache(Bucket)
"""A client reuses its connection."""


class Backend:
    """A Temporal server in its own thread, because each command runs its own event loop."""

    def __init__(self) -> None:
        self.address = ""
        self._client: Client | None = None
        self._fast_client: Client | None = None
        """Only for workers of the simulated world: it shortens their pauses."""
        self._loop = asyncio.new_event_loop()
        self._stop = asyncio.Event()
        self._ready = threading.Event()
        self._thread = threading.Thread(
            target=lambda: self._loop.run_until_complete(self._serve()), daemon=True
        )

    def __enter__(self) -> "Backend":
        self._thread.start()
        assert self._ready.wait(_START_SECONDS), "Temporal did not start"
        return self

    def __exit__(self, *reason: object) -> None:
        self._loop.call_soon_threadsafe(self._stop.set)
        self._thread.join(_START_SECONDS)
        self._loop.close()

    @contextmanager
    def worker(self, task_queue: str, world: World, build: str = "") -> Iterator[None]:
        """Run a worker that acts on `world`. `build` is its version; empty for an unversioned worker."""
        assert self._fast_client is not None
        workers = running_workers(
            self._fast_client,
            SimulatedActivities(world).all_of(),
            build,
            task_queue=task_queue,
            identity=names.worker_identity(os.getpid(), build or "test", __version__),
        )
        self._await(workers.__aenter__())
        try:
            yield
        finally:
            world.lift_faults()
            self._await(workers.__aexit__(None, None, None))

    def await_version(self, build: str) -> None:
        """Wait until a worker of this version has started, and some version is current."""
        assert self._client is not None
        self._await(until_started(self._client, build))

    def check_versions(self, build: str) -> tuple[StartupDecision, list[str]]:
        """What a worker of this version does some time after its start, and then once a minute."""
        assert self._client is not None
        return self._await(check_versions(self._client, build))

    def _await(self, call: Coroutine[Any, Any, _T]) -> _T:
        return asyncio.run_coroutine_threadsafe(call, self._loop).result(_START_SECONDS)

    def start_workflow(self, state: ClusterState, world: World) -> None:
        """Start a cluster's workflow, and wait until it is idle."""
        assert self._client is not None
        self._await(
            self._client.start_workflow("Cluster", state, id=state.cluster, task_queue=names.TASK_QUEUE)
        )
        self._await(Stage(self._client, world, state.cluster).until_idle())

    async def _serve(self) -> None:
        async with temporal_server() as environment:
            self.address = environment.client.service_client.config.target_host
            self._client, self._fast_client = environment.client, await connect(self.address)
            self._ready.set()
            await self._stop.wait()


@dataclass(frozen=True)
class User:
    """A user of the command: a configuration file, a home directory and a simulated world."""

    home: Path
    config: Path
    world: World
    backend: Backend

    @property
    def provider(self) -> Provider:
        """The current context's."""
        return WdripConfig.load({"WDRIP_CONFIG": str(self.config)}).provider()

    @property
    def temporal_address(self) -> str:
        """The server that the configuration names."""
        return WdripConfig.load({"WDRIP_CONFIG": str(self.config)}).file.temporal.address

    def upload_package(self) -> None:
        """As `wdrip build --upload` does."""
        self.bucket.ensure()
        self.bucket.put(names.PACKAGE_INDEX_KEY, _PACKAGE_INDEX)
        sign(self.provider, self.bucket, PACKAGE)

    @property
    def bucket(self) -> Bucket:
        """The provider's."""
        return _open_bucket(self.provider)

    def cluster_file(self, name: str, change: Callable[[dict[str, Any]], None] | None = None) -> str:
        """Path of the sample configuration for a cluster of this name, changed by `change`."""
        document = yaml.load(CONFIG.format(name=name, region="cn-hangzhou"), yaml.CSafeLoader)
        document["kubernetes"]["kubeadmToken"] = TOKEN
        if change:
            change(document)
        path = self.home / f"{name}.yaml"
        path.write_text(yaml.dump(document, Dumper=yaml.CSafeDumper), encoding="utf-8")
        return str(path)

    def add_cluster(self, name: str, change: Callable[[dict[str, Any]], None] | None = None) -> ClusterRecord:
        """Put a Running cluster into the world and the index, without a workflow."""
        return self._add(name, change).record

    def start_cluster(
        self, name: str, change: Callable[[dict[str, Any]], None] | None = None
    ) -> ClusterRecord:
        """Add a cluster, start its workflow and wait until it is idle. Much cheaper than `wdrip create`."""
        state = self._add(name, change)
        self.backend.start_workflow(state, self.world)
        return state.record

    def _add(self, name: str, change: Callable[[dict[str, Any]], None] | None) -> ClusterState:
        config = ClusterConfig.from_yaml(Path(self.cluster_file(name, change)).read_text(encoding="utf-8"))
        state = add_running_cluster(self.world, config.without_token(), self.provider.key)
        state.bucket = self.provider.bucket
        self.bucket.put(names.cluster_key(name), state.record.model_dump_json(by_alias=True).encode())
        return state


@pytest.fixture(scope="module")
def backend() -> Iterator[Backend]:
    """Starting a server costs less than the workflows and task queues that earlier tests leave in it."""
    with Backend() as running:
        yield running


@contextmanager
def cloud_at(folder: Path) -> Iterator[RunningCloud]:
    """OSS, and an ECS that is only asked what it sells: machines are the simulated world's."""

    def services(context: Context) -> list[RpcService]:
        network = Network(context, InMemoryFabric())
        return [EcsService(context, network, InMemoryRuntime()), SlbService(context, network)]

    with running_cloud(folder, services, small_config()) as running:
        yield running


@pytest.fixture(scope="session")
def cloud(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningCloud]:
    with cloud_at(tmp_path_factory.mktemp("cloud")) as running:
        yield running


def make_user(backend: Backend, cloud: RunningCloud, home: Path, monkeypatch: pytest.MonkeyPatch) -> User:
    """Return a user with an empty bucket and a task queue of their own, which has no worker yet."""
    config = home / "config"
    # Every test of a cloud uses the same bucket, and a bucket has one key.
    shared, key_file = cloud.context.state_dir / "encryption.key", home / "encryption.key"
    generate_key_file(shared)
    shutil.copy(shared, key_file)
    write_access(config, "local", cloud.context.state_dir, backend.address, key_file)
    for variable in ("WDRIP_CONTEXT", "TEMPORAL_ADDRESS", "TEMPORAL_NAMESPACE"):
        monkeypatch.delenv(variable, raising=False)
    monkeypatch.setenv("WDRIP_CONFIG", str(config))
    # No cluster of another test gets into this test's world.
    monkeypatch.setattr(names, "TASK_QUEUE", f"wdrip-{uuid4().hex}")
    # Each query is a task for server and worker.
    monkeypatch.setattr("starters.view.follow._PAUSE_SECONDS", 0.5)
    monkeypatch.setattr("starters.status._PAUSE_SECONDS", 0.2)
    user = User(home, config, World(), backend)
    bucket = user.bucket
    keys = {stored.key for stored in bucket.list("")}
    for key in keys - {names.PACKAGE_INDEX_KEY}:
        bucket.delete(key)
    if not keys:
        bucket.ensure()
    bucket.put(names.PACKAGE_INDEX_KEY, _PACKAGE_INDEX)
    sign(user.provider, bucket, PACKAGE)
    return user


@pytest.fixture
def user_without_worker(
    backend: Backend, cloud: RunningCloud, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> User:
    return make_user(backend, cloud, tmp_path, monkeypatch)


@pytest.fixture
def user(backend: Backend, user_without_worker: User) -> Iterator[User]:
    with backend.worker(names.TASK_QUEUE, user_without_worker.world):
        yield user_without_worker


@pytest.fixture
def cluster(user: User, name: str) -> str:
    """The name of a managed, Running cluster."""
    return user.start_cluster(name).name


@pytest.fixture
def name() -> str:
    """A cluster name that no other test uses."""
    return f"c-{uuid4().hex[:12]}"
