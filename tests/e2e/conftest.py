"""One local stack for all end-to-end tests; each test makes clusters of its own names in it."""

import fcntl
import os
from collections.abc import Iterator
from pathlib import Path
from uuid import uuid4

import pytest
import yaml

from tests.abandoned import if_killed
from tests.e2e.host import host_network, traces
from tests.e2e.in_process import InProcessStack, run_in_process
from tests.e2e.leftovers import assert_nothing_left
from tests.e2e.live_cluster import JOINED_SECONDS, POOL, WORKERS, LiveCluster
from tests.e2e.live_cluster import NAME as SHARED
from tests.e2e.stack import BIN, Stack
from tests.receivers import Hook, running_hook
from tests.world.examples import example_yaml


@pytest.fixture(scope="session")
def stack(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Stack]:
    """A running stack with the example's software package in its bucket and that package's kubectl.

    When it is taken down, the host must be as it was before.
    """
    stack = Stack(tmp_path_factory.mktemp("home"))
    network_before = host_network()
    with if_killed("env", "--unset=WDRIP_CONFIG", f"HOME={stack.home}", BIN / "wdrip", "down", "--yes"):
        yield from _running(stack, tmp_path_factory.getbasetemp().parent / "up.lock")
    assert traces(stack) == []
    assert not stack.state.exists()
    assert host_network() == network_before


def _running(stack: Stack, lock: Path) -> Iterator[Stack]:
    try:
        # Another process of this run may look for free ports in the same moment.
        with lock.open("w") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            stack.wdrip("up")
        stack.build()
        yield stack
    finally:
        stack.wdrip("down", "--yes")


@pytest.fixture
def example_config(stack: Stack, tmp_path: Path) -> "ExampleConfig":
    """Writes the example config.yaml."""
    return ExampleConfig(stack, tmp_path)


@pytest.fixture(scope="session")
def shared(stack: Stack, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveCluster]:
    """The example cluster, scaled to three masters with kubectl while a client writes to it."""
    folder = tmp_path_factory.mktemp("kept")
    stack.wdrip("create", "--wait", "--config", str(ExampleConfig(stack, folder).write(SHARED)))
    kubeconfig = folder / "config.txt"
    stack.wdrip("get", "-r", "kubeconfig", "-n", SHARED, "-w", str(kubeconfig))
    cluster = LiveCluster(stack, kubeconfig)
    with cluster.growth:
        printed = cluster.edit("s/replicas: 1/replicas: 3/", "masterset")
        assert "masterset.alibabacloud.com/masterset edited" in printed
        cluster.await_masters(3, 2 * JOINED_SECONDS)
    yield cluster
    stack.wdrip("delete", "-n", SHARED, "--delete-backups", "--delete-local-volumes", "--yes", "--wait")
    assert_nothing_left(stack, SHARED)


@pytest.fixture(scope="module")
def with_workers(shared: LiveCluster) -> Iterator[LiveCluster]:
    """The cluster with five workers in its default pool."""
    printed = shared.edit(f"s/desiredCapacity: 0/desiredCapacity: {WORKERS}/", "nodepool", POOL)
    assert f"nodepool.alibabacloud.com/{POOL} edited" in printed
    shared.await_pool(POOL, WORKERS, JOINED_SECONDS)
    yield shared
    shared.edit(f"s/desiredCapacity: {WORKERS}/desiredCapacity: 0/", "nodepool", POOL)
    shared.await_pool(POOL, 0, JOINED_SECONDS)


@pytest.fixture(scope="module")
def in_process_stack(tmp_path_factory: pytest.TempPathFactory) -> Iterator[InProcessStack]:
    with run_in_process(tmp_path_factory.mktemp("small")) as stage:
        yield stage


@pytest.fixture
def stage(in_process_stack: InProcessStack, monkeypatch: pytest.MonkeyPatch) -> InProcessStack:
    """The product upon a cloud without machines, in good order; the command uses its configuration."""
    for variable in list(os.environ):
        if variable.startswith(("WDRIP_", "TEMPORAL_", "ALIBABA_CLOUD_")):
            monkeypatch.delenv(variable)
    monkeypatch.setenv("WDRIP_CONFIG", str(in_process_stack.config))
    in_process_stack.reset()
    return in_process_stack


@pytest.fixture
def name() -> str:
    """A cluster name that nobody has used."""
    return f"c-{uuid4().hex[:12]}"


class ExampleConfig:
    """The example config.yaml, with a new token and the test's cluster name."""

    def __init__(self, stack: Stack, folder: Path) -> None:
        self._stack = stack
        self._folder = folder
        self.token = stack.wdrip("token", "new").out.strip()

    def write(self, cluster: str) -> Path:
        """The file for a cluster of that name."""
        path = self._folder / f"{cluster}.yaml"
        path.write_text(example_yaml(cluster, self.token), encoding="utf-8")
        return path


@pytest.fixture
def webhook(stack: Stack) -> Iterator[Hook]:
    """A receiver of notifications that is added to the configuration of the running worker."""
    config = stack.home / ".wdrip" / "config"
    before = config.read_text(encoding="utf-8")
    with running_hook() as hook:
        section = {"receivers": [{"name": "webhook", "type": "webhook", "url": hook.url}]}
        config.write_text(before + yaml.safe_dump({"notifications": section}), encoding="utf-8")
        yield hook
        config.write_text(before, encoding="utf-8")
