"""Starts, describes and removes the local stack of one state directory."""

import asyncio
import json
import math
import os
import platform
import shlex
import shutil
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass, replace
from importlib.util import find_spec
from pathlib import Path
from urllib.parse import quote, urlsplit

from temporalio.client import Client
from temporalio.service import RPCError, RPCStatusCode

from starters.client.temporal import retry_read, translate_rpc_errors
from starters.client.worker_versions import WorkerVersions, promote, read_worker_versions
from starters.local.access import remove_access, temporal_address, write_access
from starters.local.processes import BackgroundProcess, is_listening, load_or_assign_ports, ports_file
from wdrip import names
from wdrip.clients.temporal.worker_deployment import describe_queue
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.config.compose_tls import find_compose_profile
from wdrip.models.config.local_stack import context_name
from wdrip.planning.worker_versions.plan import VersionUse, describe_stranded

DEFAULT_STATE = Path("~/.wdrip/local")

TEMPORAL_ENVIRONMENT = {"GOGC": "400"}
"""Environment of the development server. Less frequent garbage collection saves a fifth of its CPU time,
measured with `benchmarks.fleet`."""

# Enough for a busy host. A process that exits is noticed at once.
_TEMPORAL_SECONDS = 180
_CLOUD_SECONDS = 180
_WORKER_SECONDS = 180
_VERSION_SECONDS = 30
# The worker's graceful shutdown gives running activities time to finish.
_WORKER_STOP_SECONDS = 40
_STOP_SECONDS = 20
_MODULES = ("aiohttp", "dns", "localcloud")
"""Modules of the `local` extra, and the local cloud itself."""
_CLEAN_SECONDS = 180
_EVICTION_PERCENT = 15
"""The kubelet's default for `imagefs.available`."""
_MACHINES_BYTES = 10 * 10**9
"""Disk space for about six machines."""

Report = Callable[[str], None]


@dataclass(frozen=True)
class LocalStack:
    """Temporal, the local cloud and a worker, whose state is in one directory.

    Several stacks can run side by side: each has its own ports, processes and cloud.
    """

    state_dir: Path
    config: Path

    @property
    def name(self) -> str:
        """The context's name: `local`, plus a hash of the state directory if that is not the default."""
        return "local" if self._is_default else context_name(self.state_dir)

    @property
    def processes(self) -> tuple[BackgroundProcess, ...]:
        """The processes, in start order."""
        return self._temporal, self._cloud, self._worker

    def up(self, report: Report) -> None:
        """Start whatever is not running, and add the stack to the configuration file."""
        if not self.exists and self.state_dir.exists() and any(self.state_dir.iterdir()):
            # `down` removes the directory with all that is in it.
            raise self._foreign_directory_error()
        require_installed()
        self.state_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        ports = self._ports()
        address = f"127.0.0.1:{ports['temporal']}"
        web = f"http://127.0.0.1:{ports['webUi']}"

        started = self._start_temporal(ports, address)
        report(f"Temporal      {_describe_start(started)}  {address}  Web UI {web}")
        report(f"              only the clusters' workflows: {cluster_list_url(web)}")
        started = self._start_cloud()
        report(f"local cloud   {_describe_start(started)}  state in {self._cloud_dir}")
        current = write_access(
            self.config, self.name, self._cloud_dir, address, self.state_dir / "encryption.key"
        )
        if missing := describe_missing_prerequisites():
            report(f"machines      cannot start yet, they need {missing}")
        if shortage := describe_disk_shortage(self.state_dir):
            report(f"machines      {shortage}")
        started = self._start_worker(address, web)
        report(f"worker        {_describe_start(started)}  log {self._worker.log}")
        for line in asyncio.run(_deploy_version(address, self._worker.pid())):
            report(f"              {line}")
        report(f"access        {self.config}: context {self.name}{' (current)' if current else ''}")
        if not current:
            report(f"              use it with: export WDRIP_CONTEXT={self.name}")
        if temporal_address(self.config) != address:
            report(f"              and with:    export TEMPORAL_ADDRESS={address}")

    def down(self, report: Report) -> None:
        """Stop everything, remove the cloud's machines and networks, and the state directory.

        Raises InvalidInput when the directory is not a local stack's.
        """
        if not self.state_dir.exists():
            report(f"nothing to stop: there is no {self.state_dir}")
            return
        if not self.exists:
            raise self._foreign_directory_error()
        address = f"127.0.0.1:{self._ports()['temporal']}"
        for background, seconds in (
            (self._worker, _WORKER_STOP_SECONDS),
            (self._cloud, _STOP_SECONDS),
            (self._temporal, _STOP_SECONDS),
        ):
            stopped = background.stop(seconds)
            report(f"{background.name:<13} {'stopped' if stopped else 'did not run'}")
        if self._cloud_dir.exists():
            self._clean_cloud()
            report("machines      removed, with their networks and disks")
        remove_access(self.config, self.name, address)
        shutil.rmtree(self.state_dir)
        if self._is_default and not any(self.state_dir.parent.iterdir()):
            self.state_dir.parent.rmdir()
        report(f"state         removed {self.state_dir}")

    @property
    def exists(self) -> bool:
        """True if the directory holds a stack's state, running or not."""
        return ports_file(self.state_dir).exists()

    def _foreign_directory_error(self) -> InvalidInput:
        return InvalidInput(
            "--state",
            f"{self.state_dir} contains something other than a local stack",
            "name another directory",
        )

    @property
    def _is_default(self) -> bool:
        return self.state_dir == DEFAULT_STATE.expanduser().resolve()

    @property
    def _temporal(self) -> BackgroundProcess:
        return BackgroundProcess("temporal", self.state_dir)

    @property
    def _cloud(self) -> BackgroundProcess:
        return BackgroundProcess("localcloud", self.state_dir)

    @property
    def _worker(self) -> BackgroundProcess:
        return BackgroundProcess("worker", self.state_dir)

    @property
    def _cloud_dir(self) -> Path:
        return self.state_dir / "cloud"

    def _ports(self) -> dict[str, int]:
        # The default stack uses Temporal's default ports, so that the `temporal` CLI finds it. Other stacks
        # ask for port 0, which means any free port.
        usual = {"temporal": 7233, "webUi": 8233, "temporalMetrics": 9233}
        if find_compose_profile(self.config, os.environ):
            # Commands expect the compose deployment, with TLS, on that port.
            usual["temporal"] = 0
        return load_or_assign_ports(self.state_dir, usual if self._is_default else dict.fromkeys(usual, 0))

    def _start_temporal(self, ports: dict[str, int], address: str) -> bool:
        command = [find_temporal_binary(), "server", "start-dev", "--ip", "127.0.0.1", "--log-level", "warn"]
        command += ["--ui-disable-news-fetch"]
        command += ["--port", str(ports["temporal"]), "--ui-port", str(ports["webUi"])]
        command += ["--metrics-port", str(ports["temporalMetrics"])]
        command += ["--db-filename", str(self.state_dir / "temporal.db")]
        # By default SQLite syncs each commit. While the local cloud's machines install their software on the
        # same disk, that stalls every workflow for seconds. With these settings, a power cut of the host can
        # lose the latest commits, but cannot corrupt the database.
        command += ["--sqlite-pragma", "journal_mode=WAL", "--sqlite-pragma", "synchronous=NORMAL"]
        for attribute in names.SEARCH_ATTRIBUTES:
            command += ["--search-attribute", f"{attribute}=Keyword"]
        # With the default of 20, a server dispatches at most twenty tasks a second.
        command += ["--dynamic-config-value", "history.transferProcessorMaxPollRPS=2000"]
        return self._temporal.ensure(
            command, TEMPORAL_ENVIRONMENT, lambda: is_listening(address), _TEMPORAL_SECONDS
        )

    def _start_cloud(self) -> bool:
        self._cloud_dir.mkdir(mode=0o700, exist_ok=True)
        command = [sys.executable, "-m", "localcloud", "--state", str(self._cloud_dir)]
        return self._cloud.ensure(command, {}, self._is_cloud_ready, _CLOUD_SECONDS)

    def _is_cloud_ready(self) -> bool:
        path = self._cloud_dir / "endpoints.json"
        if not path.exists():
            return False
        # The admin port opens last.
        admin = json.loads(path.read_text(encoding="utf-8"))["admin"]
        return is_listening(urlsplit(admin).netloc)

    def _start_worker(self, address: str, web: str) -> bool:
        environment = {
            "WDRIP_CONFIG": str(self.config),
            "WDRIP_CONTEXT": self.name,
            "TEMPORAL_ADDRESS": address,
            "WDRIP_WEB_UI": web,
        }
        return self._worker.ensure(
            [sys.executable, "-m", "worker"],
            environment,
            lambda: _worker_polls(address, self._worker.pid()),
            _WORKER_SECONDS,
        )

    def _clean_cloud(self) -> None:
        command = [sys.executable, "-m", "localcloud", "clean", "--state", str(self._cloud_dir)]
        try:
            result = subprocess.run(
                command, capture_output=True, text=True, check=False, timeout=_CLEAN_SECONDS
            )
        except subprocess.TimeoutExpired as error:
            raise PermanentError(
                f"the local cloud was not cleaned after {_CLEAN_SECONDS} s; "
                f"run `wdrip down --state {shlex.quote(str(self.state_dir))}` again"
            ) from error
        if result.returncode != 0:
            output = (result.stderr or result.stdout).strip().splitlines()
            raise PermanentError(
                f"cleaning the local cloud failed: {output[-1] if output else 'it printed nothing'}"
            )


def cluster_list_url(web: str) -> str:
    """Return the Web UI link that lists only the clusters' workflows, without the many backups."""
    query = quote("`WorkflowType`='Cluster'")
    return f"{web}/namespaces/default/workflows?query={query}"


def _describe_start(started: bool) -> str:
    return "started" if started else "running"


def find_temporal_binary() -> str:
    """Return the path of the `temporal` binary. Raises PermanentError if it is not installed."""
    in_venv = Path(sys.executable).with_name("temporal")
    path = str(in_venv) if in_venv.exists() else shutil.which("temporal")
    if path is None:
        raise _not_installed_error("the Temporal server (the `temporal` binary)")
    return path


def require_installed() -> None:
    """Raise PermanentError when this host or installation lacks what the local stack needs."""
    if (system := platform.system()) != "Linux":
        raise PermanentError(f"the local cloud does not run on {system}; use a host with Debian 12 on amd64")
    find_temporal_binary()
    missing = [name for name in _MODULES if find_spec(name) is None]
    if missing:
        raise _not_installed_error(f"what the local cloud needs ({', '.join(missing)})")


def _not_installed_error(what: str) -> PermanentError:
    return PermanentError(
        f"{what} is not installed; run install.sh again with `--local`, or `make setup` in a checkout"
    )


def describe_missing_prerequisites() -> str:
    """Return what this host lacks to run the local cloud's machines, and what to do; empty if nothing."""
    command = [sys.executable, "-m", "localcloud.images", "check"]
    result = subprocess.run(command, capture_output=True, text=True, check=False, timeout=_CLOUD_SECONDS)
    return result.stdout.strip()


def describe_disk_shortage(state_dir: Path) -> str:
    """Return a warning if machines in this directory would soon be under disk pressure; empty if not."""
    disk = shutil.disk_usage(state_dir)
    needed = disk.total * _EVICTION_PERCENT // 100 + _MACHINES_BYTES
    if disk.free >= needed:
        return ""
    return (
        f"the disk of {state_dir} has {disk.free // 10**9} GB free, "
        f"but needs {math.ceil(needed / 10**9)} GB: "
        f"kubelets evict pods when less than {_EVICTION_PERCENT} % of it is free. "
        "Free some space, or choose another disk with --state"
    )


async def _deploy_version(address: str, pid: int | None) -> list[str]:
    """Make the version of the stack's only worker Temporal's current one, and return the lines to print."""
    client = await _connect(address)
    registered = await _await_registration(client, pid)
    if registered is None:
        return ["the worker is not polling for tasks yet; see its log"]
    state, own_version = registered
    lines = list[str]()
    build = own_version.version.build_id
    if state.deployment.current != build:
        await promote(client, build)
        lines.append(f"version {build} is now current, replacing {state.deployment.current}")
    # Any worker of another version has stopped, although Temporal still lists it for a while.
    others = [replace(use, workers=()) for use in state.versions if use is not own_version]
    return lines + describe_stranded(others)


async def _await_registration(client: Client, pid: int | None) -> tuple[WorkerVersions, VersionUse] | None:
    """Wait until Temporal lists this worker and has a current version, which the very first worker sets.

    Return all versions and the worker's own, or None after a timeout.
    """
    deadline: float | None = None
    while True:
        state = await read_worker_versions(client)
        # Count from the first answer, which a busy server may delay.
        deadline = deadline or asyncio.get_running_loop().time() + _VERSION_SECONDS
        own_version = next((use for use in state.versions if _has_worker(use, pid)), None)
        if state.deployment.current and own_version is not None:
            return state, own_version
        if asyncio.get_running_loop().time() > deadline:
            return None
        await asyncio.sleep(0.2)


def _has_worker(use: VersionUse, pid: int | None) -> bool:
    """True if this process is a worker of the version. A worker's identity starts with `PID@`."""
    return any(worker.startswith(f"{pid}@") for worker in use.workers)


def _worker_polls(address: str, pid: int | None) -> bool:
    """True if the worker with this PID polls Temporal, which also lists recently stopped workers."""

    async def list_identities() -> list[str]:
        client = await _connect(address)
        with translate_rpc_errors():
            queue = await retry_read(lambda: describe_queue(client))
        return [worker.identity for worker in queue.workers]

    marker = f"{pid}@"
    return any(identity.startswith(marker) for identity in asyncio.run(list_identities()))


async def _connect(address: str) -> Client:
    """Connect to the stack's Temporal server, and retry while it is slow. Raises PermanentError."""

    async def attempt() -> Client:
        try:
            # Use the address directly: the user's environment may name another server.
            return await Client.connect(address)
        except RuntimeError as error:
            raise RPCError(f"cannot connect to {address}", RPCStatusCode.UNAVAILABLE, b"") from error

    with translate_rpc_errors():
        return await retry_read(attempt)
