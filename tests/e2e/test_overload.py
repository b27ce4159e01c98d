"""The only master lacks CPU: docs/reference/healing/healing.md says what wdrip does, and does not do.

The share of a core at which an API server gets slow depends on the host, so the tests adjust the machine's
CPU limit to the response time. Use `pytest -s` to see both.
"""

import os
import signal
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from datetime import UTC, datetime
from http.client import HTTPException, HTTPSConnection
from math import inf
from pathlib import Path

import pytest

from localcloud.core.context import cloud_identity
from localcloud.machines.control_groups import ControlGroups, hierarchies
from tests.advice.follow import find_arguments
from tests.e2e.conftest import ExampleConfig
from tests.e2e.leftovers import assert_nothing_left
from tests.e2e.live_cluster import JOINED_SECONDS, LiveCluster, answered
from tests.e2e.writer import tls_context

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(2400)]

NAME = "overloaded"
REMEDIATIONS = {"RestartServices", "RestartControllers", "Reboot", "ReplaceSystemDisk", "DeleteMachine"}

STARVED = (5, inf)
"""The response times, in seconds, at which the API server misses wdrip's health check. There is no upper end:
more CPU after a failed request would end the overload, and wdrip would then rightly heal the master."""
SLOW = (2, 6)
"""The range in which it answers, but late."""
USABLE = (0, 6)
"""The range in which a rollout can run. It has no lower end, because a new master answers at once."""

FIRST_CORES, MIN_CORES, MAX_CORES = 0.2, 0.02, 0.3
_PERIOD = 1_000_000
"""The longest that the kernel allows, in microseconds. It delays responses most at a given share."""


@pytest.fixture(scope="module")
def config(stack, tmp_path_factory) -> Path:
    return ExampleConfig(stack, tmp_path_factory.mktemp(NAME)).write(NAME)


@pytest.fixture(scope="module")
def cluster(stack, config) -> Iterator[LiveCluster]:
    stack.wdrip("create", "--wait", "--config", str(config), seconds=JOINED_SECONDS)
    kubeconfig = config.with_name("config.txt")
    stack.wdrip("get", "-r", "kubeconfig", "-n", NAME, "-w", str(kubeconfig))
    cluster = LiveCluster(stack, kubeconfig, NAME)
    cluster.await_healthy(1)
    yield cluster
    stack.wdrip("delete", "-n", NAME, "--delete-backups", "--yes", "--wait")
    assert_nothing_left(stack, NAME)


class CpuLimit:
    """The CPU limit of the only master's control group."""

    def __init__(self, cluster: LiveCluster) -> None:
        (master,) = cluster.masters()
        self.instance_id = master.instance_id
        self._cluster = cluster
        self._cores = FIRST_CORES

    def write(self, cores: float | None) -> bool:
        """Set that share of a core; None removes the limit. Return False if the machine is gone."""
        group = f"wl-{cloud_identity(self._cluster.stack.state / 'cloud')}/{self.instance_id}"
        quota = round(cores * _PERIOD) if cores else None
        values = {
            "cpu.cfs_period_us": f"{_PERIOD}",
            "cpu.cfs_quota_us": f"{quota or -1}",
            "cpu.max": f"{quota or 'max'} {_PERIOD}",
        }
        files = {mount / group / name: value for mount in hierarchies() for name, value in values.items()}
        return bool([file.write_text(value) for file, value in files.items() if file.exists()])

    def hold(self, response: tuple[int, float], until: Callable[[], bool], seconds: float, what: str) -> None:
        """Keep the API server's response time in that range, until the condition holds."""
        shortest, longest = response

        def adjust_and_check() -> bool:
            took = time_response(self._cluster, min(longest, 15))
            print(f"{datetime.now(UTC):%T} {self._cores:.3f} cores, {took:.1f} s; waiting for {what}")  # noqa: T201
            factor = 0.85 if took < shortest else 1.2 if took >= longest else 1
            self._cores = min(max(self._cores * factor, MIN_CORES), MAX_CORES)
            # A rollout may delete the machine at this moment.
            with suppress(OSError):
                self.write(self._cores)
            is_over = until()
            # A backlog needs time to grow or to shrink.
            time.sleep(0 if is_over else 2)
            return is_over

        self._cluster.stack.until(adjust_and_check, seconds, what)


def time_response(cluster: LiveCluster, timeout: float) -> float:
    """Return the seconds that a health check takes over a new connection; `timeout` if it fails."""
    host, port, context = tls_context(cluster.kubeconfig)
    began = time.monotonic()
    try:
        with closing(HTTPSConnection(host, port, timeout=timeout, context=context)) as connection:
            connection.request("GET", "/livez")
            connection.getresponse().read()
    except (OSError, HTTPException):
        return timeout
    return time.monotonic() - began


@contextmanager
def starved(cluster: LiveCluster) -> Iterator[CpuLimit]:
    """Wait until the cluster is healthy, and limit the CPU of its only master."""
    # An earlier overload counts until two measurements, minutes apart, have found enough CPU.
    cluster.stack.wdrip("status", NAME, "--wait", "--timeout", "600", seconds=660)
    limit = CpuLimit(cluster)
    assert limit.write(FIRST_CORES)
    try:
        yield limit
    finally:
        limit.write(None)


def sent(cluster: LiveCluster, name: str) -> int:
    """Count the commands of that name that wdrip has sent."""
    return sum(call["params"].get("Name") == name for call in cluster.stack.admin.calls("ecs", "RunCommand"))


def find_api_server(cluster: LiveCluster, instance_id: str) -> int | None:
    for pid in ControlGroups(cloud_identity(cluster.stack.state / "cloud")).pids(instance_id):
        with suppress(OSError):
            if Path(f"/proc/{pid}/comm").read_text().strip() == "kube-apiserver":
                return pid
    return None


def test_a_starved_master_is_reported_and_left_alone(cluster: LiveCluster) -> None:
    began = datetime.now(UTC)

    def is_reported() -> bool:
        assert not sent(cluster, "restart-services")
        return answered(lambda: "is overloaded" in read_status())()

    def read_status() -> str:
        return " ".join(cluster.stack.wdrip("status", NAME, fails=1).out.split())

    with starved(cluster) as limit:
        limit.hold(STARVED, is_reported, 600, "the status to report the overload")
        queries = sent(cluster, "list-etcd-members")
        # A restart would be due 80 s after the first failed check.
        end = time.monotonic() + 90
        limit.hold(STARVED, lambda: time.monotonic() > end, 150, "the time of a restart to pass")
        assert is_reported()
        assert "larger instance type" in read_status()
        assert sent(cluster, "list-etcd-members") - queries <= 1
    assert REMEDIATIONS.isdisjoint(cluster.steps(began))


def test_an_api_server_that_is_stopped_on_a_slow_master_is_restarted(cluster: LiveCluster) -> None:
    with starved(cluster) as limit:
        restarts, master = sent(cluster, "restart-services"), limit.instance_id
        hung = find_api_server(cluster, master)
        assert hung is not None
        os.kill(hung, signal.SIGSTOP)
        cluster.stack.until(lambda: sent(cluster, "restart-services") > restarts, 240, "a restart")
    cluster.stack.until(lambda: find_api_server(cluster, master) not in (None, hung), 240, "a new API server")
    cluster.await_healthy(1)


def test_a_slow_master_gets_a_larger_instance_type_as_advised(cluster: LiveCluster, config: Path) -> None:
    stack, condition = cluster.stack, {}

    def is_reported() -> bool:
        condition.update(cluster.condition("CPUSuffices"))
        return bool(condition)

    with ThreadPoolExecutor(1) as background, starved(cluster) as limit:
        # An idle cluster has a pass every five minutes, and the first may get a quick response.
        limit.hold(SLOW, answered(is_reported), 900, "the condition")
        config.write_text(config.read_text().replace("ecs.c6.xlarge", "ecs.c6.2xlarge"))
        arguments = find_arguments(condition["message"], "wdrip apply", {"FILE": config})
        applying = background.submit(stack.wdrip, *arguments, "--yes", "--wait", seconds=900)
        limit.hold(USABLE, applying.done, 960, "the rollout")
        applying.result()
    cluster.await_healthy(1)
    (new,) = cluster.masters()
    assert new.type_id == "ecs.c6.2xlarge"
    assert new.instance_id != limit.instance_id
    cluster.await_status(0)
