"""A user who never saved the encryption key loses the computer and the master, and gets the cluster back."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import yaml

from tests.abandoned import if_killed
from tests.e2e.conftest import ExampleConfig
from tests.e2e.leftovers import assert_nothing_left
from tests.e2e.live_cluster import JOINED_SECONDS, LiveCluster
from tests.e2e.serving import back_up
from tests.e2e.stack import BIN, Stack
from tests.starters.conftest import Backend
from tests.world.examples import with_version
from wdrip.package import NEWEST_VERSION

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(1500)]

NAME = "second-computer"


@pytest.fixture
def first(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Stack]:
    """A stack of this test's own, because it destroys the worker and Temporal. The cloud outlives them."""
    stack = Stack(tmp_path_factory.mktemp("home"))
    with if_killed("env", "--unset=WDRIP_CONFIG", f"HOME={stack.home}", BIN / "wdrip", "down", "--yes"):
        try:
            stack.wdrip("up")
            stack.build(NEWEST_VERSION)
            yield stack
        finally:
            stack.wdrip("down", "--yes")


def set_up_computer(home: Path, first: Stack, temporal_address: str) -> Stack:
    """Return a home with nothing but the guide's configuration, and the addresses of the local cloud."""
    config = yaml.safe_load((first.home / ".wdrip/config").read_text(encoding="utf-8"))
    del config["temporal"], config["providers"][0]["provider"]["value"]["encryptionKeyFile"]
    (home / ".wdrip").mkdir(parents=True)
    (home / ".wdrip/config").touch(0o600)
    (home / ".wdrip/config").write_text(yaml.safe_dump(config), encoding="utf-8")
    computer = Stack(home)
    computer.environment["TEMPORAL_ADDRESS"] = temporal_address
    computer.kubectl_program = first.kubectl_program
    return computer


@contextmanager
def running_worker(computer: Stack) -> Iterator[Path]:
    """Run a worker until the block ends, and yield its log."""
    log, command = computer.home / "worker.log", [sys.executable, "-m", "worker"]
    with (
        log.open("wb") as file,
        subprocess.Popen(command, env=computer.environment, cwd=computer.home, stderr=file) as worker,
    ):
        try:
            computer.until(lambda: "current version" in log.read_text(), 180, f"the worker; see {log}")
            yield log
        finally:
            worker.kill()


def test_the_configuration_alone_adopts_and_recovers_a_cluster(first: Stack, tmp_path: Path) -> None:
    file = ExampleConfig(first, tmp_path).write(NAME)
    file.write_text(with_version(file.read_text(encoding="utf-8"), NEWEST_VERSION), encoding="utf-8")
    first.wdrip("create", "--wait", "--config", str(file), seconds=JOINED_SECONDS)
    first.wdrip("get", "-r", "kubeconfig", "-n", NAME, "-w", str(first.home / "kubeconfig"))
    cluster = LiveCluster(first, first.home / "kubeconfig", NAME)
    cluster.kubectl("create", "configmap", "before-the-loss")
    back_up(cluster)

    for program in ("worker", "temporal"):
        first.kill(program)
    for path in (first.provider.encryption_key_file, cluster.kubeconfig, *first.state.glob("temporal.db*")):
        path.unlink()
    (lost,) = cluster.masters()
    cluster.ecs.delete_instance(lost.instance_id)

    with Backend() as temporal:
        second = set_up_computer(tmp_path / "second", first, temporal.address)
        kubeconfig = second.home / "kubeconfig"
        output = second.wdrip("get", "-r", "kubeconfig", "-n", NAME, "-w", str(kubeconfig))
        assert "restored the missing encryption key" in output.err
        # The worker must not depend on an earlier command.
        second.provider.encryption_key_file.unlink()
        with running_worker(second) as log:
            assert "restored the missing encryption key" in log.read_text()
            second.wdrip("adopt", "--all", "--take-over")
            second.wdrip("recover", "-n", NAME, "--yes", seconds=JOINED_SECONDS)
            cluster = LiveCluster(second, kubeconfig, NAME)
            assert "configmap/before-the-loss" in cluster.kubectl("get", "configmap", "-o", "name").split()
            (master,) = cluster.masters()
            assert master.instance_id != lost.instance_id
            cluster.await_status(0)
            second.wdrip("delete", "-n", NAME, "--delete-backups", "--yes", "--wait")
            assert_nothing_left(second, NAME)
