"""The command against real servers: Temporal with our workflows upon a simulated world, and real OSS."""

import asyncio
import os
import shutil
import threading
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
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
from starters.local.access import write_access
from tests.localcloud.ecs.cloud import small_config
from tests.localcloud.ecs.runtime import InMemoryRuntime
from tests.localcloud.ros.fabric import InMemoryFabric
from tests.localcloud.running import RunningCloud, running_cloud
from tests.temporal_server import temporal_server
from tests.world.activities import SimulatedActivities
from tests.world.guide import CONFIG
from tests.world.stocked import PACKAGE
from tests.world.world import World
from wdrip import __version__, names
from wdrip.clients.oss import Bucket
from wdrip.models.config.provider import Provider, WdripConfig
from wdrip.models.package import PackageIndex
from wdrip.planning.rollout.plan import StartupDecision
from wdrip.security.encryption import generate_key_file
from worker import check_versions, running_workers

_T = TypeVar("_T")

_START_SECONDS = 30
TOKEN = "abcdef.0123456789abcdef"


class Backend:
    """A Temporal server in a thread of its own: the command brings its own event loop."""

    def __init__(self) -> None:
        self.address = ""
        self._client: Client | None = None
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
        """A worker upon `world` that takes the tasks of this queue. build: its version; empty: none."""
        assert self._client is not None
        workers = running_workers(
            self._client,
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

    def check_versions(self, build: str) -> tuple[StartupDecision, list[str]]:
        """What a worker of this version does some time after its start, and then once a minute."""
        assert self._client is not None
        return self._await(check_versions(self._client, build))

    def _await(self, call: Coroutine[Any, Any, _T]) -> _T:
        return asyncio.run_coroutine_threadsafe(call, self._loop).result(_START_SECONDS)

    def _run(self) -> None:
        self._loop.run_until_complete(self._serve())

    async def _serve(self) -> None:
        async with temporal_server() as environment:
            self._client = environment.client
            self.address = environment.client.service_client.config.target_host
            self._ready.set()
            await self._stop.wait()


@dataclass(frozen=True)
class Person:
    """Someone at a terminal: a configuration file, a folder to write to, clusters of their own."""

    home: Path
    config: Path
    world: World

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
        packages = PackageIndex(packages=[PACKAGE])
        self.bucket.put(names.PACKAGE_INDEX_KEY, packages.model_dump_json().encode())

    @property
    def bucket(self) -> Bucket:
        """The provider's."""
        return Bucket(self.provider)

    def cluster_file(self, name: str, change: Callable[[dict[str, Any]], None] | None = None) -> str:
        """Path of the guide's configuration for a cluster of this name, changed by `change`."""
        document = yaml.safe_load(CONFIG.format(name=name, region="cn-hangzhou"))
        document["kubernetes"]["kubeadmToken"] = TOKEN
        if change:
            change(document)
        path = self.home / f"{name}.yaml"
        path.write_text(yaml.safe_dump(document), encoding="utf-8")
        return str(path)


@pytest.fixture(scope="session")
def backend() -> Iterator[Backend]:
    with Backend() as running:
        yield running


@contextmanager
def cloud_at(folder: Path) -> Iterator[RunningCloud]:
    """OSS, and an ECS that is only asked what it sells: machines are the simulated world's."""

    def services(context: Context) -> list[RpcService]:
        return [EcsService(context, Network(context, InMemoryFabric()), InMemoryRuntime())]

    with running_cloud(folder, services, small_config()) as running:
        yield running


@pytest.fixture(scope="session")
def cloud(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningCloud]:
    with cloud_at(tmp_path_factory.mktemp("cloud")) as running:
        yield running


def person_at(address: str, cloud: RunningCloud, home: Path, monkeypatch: pytest.MonkeyPatch) -> Person:
    """A person with this Temporal server and cloud, whose queue is their own and has no worker yet."""
    config = home / "config"
    # Every test of a cloud uses the same bucket, and a bucket has one key.
    shared, key_file = cloud.context.state_dir / "encryption.key", home / "encryption.key"
    generate_key_file(shared)
    shutil.copy(shared, key_file)
    write_access(config, "local", cloud.context.state_dir, address, key_file)
    for variable in ("WDRIP_CONTEXT", "TEMPORAL_ADDRESS", "TEMPORAL_NAMESPACE"):
        monkeypatch.delenv(variable, raising=False)
    monkeypatch.setenv("WDRIP_CONFIG", str(config))
    # No cluster of another test gets into this test's world.
    monkeypatch.setattr(names, "TASK_QUEUE", f"wdrip-{uuid4().hex}")
    person = Person(home, config, World())
    person.upload_package()
    return person


@pytest.fixture
def person(
    backend: Backend, cloud: RunningCloud, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Person]:
    person = person_at(backend.address, cloud, tmp_path, monkeypatch)
    with backend.worker(names.TASK_QUEUE, person.world):
        yield person


@pytest.fixture
def name() -> str:
    """A cluster name that nobody has used."""
    return f"c-{uuid4().hex[:12]}"
