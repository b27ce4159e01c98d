"""The whole product upon a local cloud without machines: real Temporal server, worker, SDKs, HTTP and state.

Only what the cloud's machines and networks are made of is in memory, so a create goes its real way up to the
first operation on its machine, whose outcome the test decides.
"""

import asyncio
import re
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from datetime import timedelta
from pathlib import Path
from typing import Any, Self

import yaml
from temporalio.api.taskqueue.v1 import TaskQueue
from temporalio.api.workflowservice.v1 import PollWorkflowTaskQueueRequest
from temporalio.client import Client, WorkflowExecutionStatus
from temporalio.contrib.pydantic import pydantic_data_converter
from temporalio.plugin import SimplePlugin
from temporalio.service import RPCError, RPCStatusCode

from activities.support.clients import ConfiguredClients
from localcloud.core.context import Context
from localcloud.core.rpc_service import RpcService
from localcloud.ecs.service import EcsService
from localcloud.machines.runtime import Command, Outcome
from localcloud.network.backend import Network
from localcloud.network.slb_service import SlbService
from localcloud.network.vpc_service import VpcService
from localcloud.ram.backend import Ram
from localcloud.ros.service import RosService
from localcloud.sts.service import StsService
from starters.client.cluster import query_progress
from starters.local.access import write_access
from tests.localcloud.ecs.cloud import small_config
from tests.localcloud.ecs.runtime import InMemoryRuntime
from tests.localcloud.ros.fabric import InMemoryFabric
from tests.localcloud.running import STRANGER, RunningCloud, running_cloud, wait_until
from tests.starters.conftest import Backend
from tests.worker_versions import until_started
from tests.world.commands import Pieces
from tests.world.examples import example_yaml
from tests.world.stocked import PACKAGE, sign
from wdrip import names
from wdrip.clients.ecs import EcsClient
from wdrip.clients.oss import Bucket
from wdrip.clients.ros import RosClient
from wdrip.clients.throttling import throttling
from wdrip.models.config.provider import Provider, WdripConfig
from wdrip.models.package import PackageIndex
from wdrip.security import pki
from wdrip.security.encryption import generate_key_file
from worker import activities, running_workers

_BUILD = "0.3.0-small"

TOKEN = "abcdef.0123456789abcdef"


class ScriptedRuntime(InMemoryRuntime):
    """Machines on which every operation succeeds at once, but those in `failing` (name to exit code, log).

    What is in `endless` never ends.
    """

    def __init__(self) -> None:
        super().__init__()
        self.failing: dict[str, tuple[int, str]] = {}
        self.endless: set[str] = set()
        self._certificate = pki.new_ca("machine").certificate

    async def start_command(self, machine_id: str, command: Command) -> None:
        """Begin the command, and mostly end it."""
        new = command.id not in self.commands
        await super().start_command(machine_id, command)
        name = _operation(command)
        if not new or name in self.endless:
            return
        code, log = self.failing.get(name, (0, self._certificate))
        self.end(command.id, Outcome.EXITED, code, log.encode())


def _operation(command: Command) -> str:
    if b"\nWDRIP_PIECE=" in command.content:
        return "piece"
    found = re.search(rb"^WDRIP_NAME='?([a-z0-9-]+)", command.content, re.MULTILINE)
    assert found, command.content[:200]
    return found[1].decode()


class _PromptHeartbeats(SimplePlugin):
    """An activity learns of its cancellation from the reply to a heartbeat, which the SDK would hold back."""

    def __init__(self) -> None:
        super().__init__("prompt heartbeats")

    def configure_worker(self, config):
        return super().configure_worker(config) | {"max_heartbeat_throttle_interval": timedelta(seconds=1)}


class ProductBackend(Backend):
    """Temporal, and workers as `python -m worker` builds them."""

    def __enter__(self) -> Self:
        super().__enter__()
        return self

    def leave_dead_worker(self, task_queue: str) -> None:
        """Ask for work as a worker does and vanish: the server lists who did for minutes."""
        assert self._client is not None
        self._await(_poll_once(self._client, task_queue))

    @contextmanager
    def product(self, environment: dict[str, str]) -> Iterator[None]:
        """A worker whose configuration is the one that `environment` names at each activity."""
        clients = ConfiguredClients(environment)
        client = self._await(
            Client.connect(
                self.address, data_converter=pydantic_data_converter, plugins=[_PromptHeartbeats()]
            )
        )
        workers = running_workers(client, activities(clients), _BUILD, clients, grace=timedelta(seconds=1))
        self._await(workers.__aenter__())
        try:
            self._await(until_started(client, _BUILD))
            yield
        finally:
            self._await(workers.__aexit__(None, None, None))


async def _poll_once(client: Client, task_queue: str) -> None:
    request = PollWorkflowTaskQueueRequest(
        namespace=client.namespace, task_queue=TaskQueue(name=task_queue), identity="gone@host"
    )
    with suppress(RPCError):
        await client.workflow_service.poll_workflow_task_queue(request, timeout=timedelta(seconds=3))


@dataclass
class InProcessStack:
    """A running cloud, server and worker, and a user's configuration file for them."""

    home: Path
    cloud: RunningCloud
    backend: ProductBackend
    runtime: ScriptedRuntime
    worker_environment: dict[str, str] = field(default_factory=dict)

    @property
    def config(self) -> Path:
        """The configuration file, both the user's and the worker's."""
        return self.home / "config"

    @property
    def provider(self) -> Provider:
        """The cloud's own account."""
        return WdripConfig.load({"WDRIP_CONFIG": str(self.config)}).provider()

    @property
    def bucket(self) -> Bucket:
        """The provider's bucket."""
        return Bucket(self.provider)

    def reset(self) -> None:
        """Reset faults, machines, configuration and package index."""
        self.cloud.admin.clear_faults()
        throttling.cache_clear()
        self.runtime.failing.clear()
        self.runtime.endless.clear()
        self.runtime.deaf = False
        self.config.unlink(missing_ok=True)
        state_dir = self.cloud.context.state_dir
        write_access(self.config, "local", state_dir, self.backend.address, self.home / "encryption.key")
        self.worker_environment.clear()
        self.worker_environment["WDRIP_CONFIG"] = str(self.config)
        self.bucket.ensure()
        index = PackageIndex(packages=[PACKAGE]).model_dump_json().encode()
        self.bucket.put(names.PACKAGE_INDEX_KEY, index)
        self.bucket.put(PACKAGE.key, b"archive")
        generate_key_file(self.provider.encryption_key_file)
        sign(self.provider, self.bucket, PACKAGE)

    def configure(self, *path: str, to: object) -> None:
        """Change one key of the configuration file; `value` first: of the provider."""
        document = yaml.safe_load(self.config.read_text(encoding="utf-8"))
        place: dict[str, Any] = document
        if path[0] == "value":
            place, path = document["providers"][0]["provider"]["value"], path[1:]
        for part in path[:-1]:
            place = place[part]
        place[path[-1]] = to
        self.config.write_text(yaml.safe_dump(document), encoding="utf-8")

    def cluster_file(self, name: str, change: Callable[[dict[str, Any]], None] | None = None) -> str:
        """Write the example configuration for this name, changed by `change`, and return its path."""
        document = yaml.safe_load(example_yaml(name, TOKEN))
        if change:
            change(document)
        path = self.home / f"{name}.yaml"
        path.write_text(yaml.safe_dump(document), encoding="utf-8")
        return str(path)

    def machines(self, cluster: str) -> list[str]:
        """Ids of all machines that were ever booted for the cluster."""
        return [item.id for item in self.runtime.booted if item.hostname.startswith(cluster)]

    def commands(self, cluster: str, operation: str) -> list[str]:
        """The content of each command with which the operation came to a machine of the cluster."""
        ids = tuple(machine[-6:] for machine in self.machines(cluster))
        found, pieces = dict(self.runtime.commands), Pieces()
        texts = (
            (each, pieces.receive(each.content.decode())) for key, each in found.items() if key.endswith(ids)
        )
        return [text for each, text in texts if text and _operation(each) == operation]

    def await_wait(self, cluster: str, what: str) -> None:
        """Wait until the cluster's workflow says that it waits for `what`."""

        async def wait() -> None:
            client = await Client.connect(self.backend.address, data_converter=pydantic_data_converter)
            deadline = time.monotonic() + 60
            while (waiting_for := (await query_progress(client, cluster)).waiting_for) != what:
                assert time.monotonic() < deadline, waiting_for
                await asyncio.sleep(0.5)

        asyncio.run(wait())

    def workflow_status(self, cluster: str) -> WorkflowExecutionStatus | None:
        """How the cluster's workflow stands; None when there was never one."""

        async def ask() -> WorkflowExecutionStatus | None:
            client = await Client.connect(self.backend.address)
            try:
                return (await client.get_workflow_handle(cluster).describe()).status
            except RPCError as error:
                assert error.status is RPCStatusCode.NOT_FOUND, error
                return None

        return asyncio.run(ask())

    def assert_nothing_of(self, cluster: str) -> None:
        """No machine, stack, object, object in transit, and no workflow that still runs. The logs that a
        failure names stay, until the name is used again."""
        assert EcsClient(self.provider).instances(tags={names.TAG_CLUSTER: cluster}) == []
        assert RosClient(self.provider).find_stack(names.stack_name(cluster)) is None
        kept = [item.key for item in self.bucket.list(f"{names.BUCKET_PREFIX}/")]
        left = [key for key in kept if cluster in key or key.startswith(names.TRANSIT_PREFIX)]
        explaining = (names.LOGS_PREFIX, names.history_prefix(cluster))
        assert [key for key in left if not key.startswith(explaining)] == []
        # A refusal is answered before the run that gave it has closed.
        ended = wait_until(lambda: self.workflow_status(cluster) is not WorkflowExecutionStatus.RUNNING)
        assert ended, self.workflow_status(cluster)


@contextmanager
def run_in_process(home: Path) -> Iterator[InProcessStack]:
    """Everything running until the block ends."""
    runtime = ScriptedRuntime()

    def services(context: Context) -> Sequence[RpcService]:
        network = Network(context, InMemoryFabric())
        return [
            EcsService(context, network, runtime),
            VpcService(context, network),
            SlbService(context, network),
            StsService(context),
            RosService(context, network, Ram(context)),
        ]

    config = small_config(accounts=(STRANGER,))
    with running_cloud(home / "cloud", services, config) as cloud, ProductBackend() as backend:
        stage = InProcessStack(home, cloud, backend, runtime)
        stage.reset()
        with backend.product(stage.worker_environment):
            yield stage
