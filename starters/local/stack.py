"""Starts, describes and removes the local stack of one state directory."""

import asyncio
import hashlib
import json
import shutil
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass, replace
from importlib.util import find_spec
from pathlib import Path
from urllib.parse import quote, urlsplit

from temporalio.client import Client

from starters.client.rollout import look, promote
from starters.local.access import remove_access, temporal_address, write_access
from starters.local.ports import answers, kept_ports, kept_ports_file
from starters.local.processes import Background
from wdrip import names
from wdrip.clients.temporal.worker_deployment import describe_queue
from wdrip.errors import InvalidInput, PermanentError
from wdrip.planning.rollout.plan import VersionUse, stranded_words

DEFAULT_STATE = Path("~/.wdrip/local")

TEMPORAL_ENVIRONMENT = {"GOGC": "400"}
"""Of the development server. Collecting garbage less often saves it a fifth of its processor time, measured
with `benchmarks.fleet`."""

_TEMPORAL_SECONDS = 60
_CLOUD_SECONDS = 60
_WORKER_SECONDS = 60
_VERSION_SECONDS = 10
# The worker lets running activities finish for a while before it gives up (its graceful shutdown).
_WORKER_STOP_SECONDS = 40
_STOP_SECONDS = 20
_MODULES = ("aiohttp", "dns", "localcloud")
"""Of the extra `local`, and the local cloud itself."""
_CLEAN_SECONDS = 180

Say = Callable[[str], None]


@dataclass(frozen=True)
class LocalStack:
    """Temporal, the local cloud and a worker, whose state is in one directory.

    Several stacks can run side by side: each has its own ports, processes and cloud.
    """

    state_dir: Path
    config: Path

    @property
    def name(self) -> str:
        """The context's name: `local`, with six hex digits of the path when it is not the default one."""
        if self._is_default:
            return "local"
        return "local-" + hashlib.sha256(str(self.state_dir).encode()).hexdigest()[:6]

    @property
    def programs(self) -> tuple[Background, ...]:
        """What runs, in the order in which it starts."""
        return self._temporal, self._cloud, self._worker

    def up(self, say: Say) -> None:
        """Start whatever does not run yet and write the access into the configuration file."""
        if not self.exists and self.state_dir.exists() and any(self.state_dir.iterdir()):
            # `down` removes the directory with all that is in it.
            raise self._not_ours()
        require_installed()
        self.state_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        ports = self._ports()
        address = f"127.0.0.1:{ports['temporal']}"
        web = f"http://127.0.0.1:{ports['webUi']}"

        started = self._start_temporal(ports, address)
        say(f"Temporal      {_how(started)}  {address}  Web UI {web}")
        say(f"              clusters alone, without backups: {clusters_view(web)}")
        started = self._start_cloud()
        say(f"local cloud   {_how(started)}  state in {self._cloud_dir}")
        current = write_access(
            self.config, self.name, self._cloud_dir, address, self.state_dir / "encryption.key"
        )
        if missing := machines_lack():
            say(f"machines      cannot start yet, they need {missing}")
        started = self._start_worker(address)
        say(f"worker        {_how(started)}  log {self._worker.log}")
        for line in asyncio.run(_roll_out(address, self._worker.pid())):
            say(f"              {line}")
        say(f"access        {self.config}: context {self.name}{' (current)' if current else ''}")
        if not current:
            say(f"              use it with: export WDRIP_CONTEXT={self.name}")
        if temporal_address(self.config) != address:
            say(f"              and with:    export TEMPORAL_ADDRESS={address}")

    def down(self, say: Say) -> None:
        """Stop everything, remove the cloud's machines and networks, and the state directory.

        Raises InvalidInput when the directory is not a local stack's.
        """
        if not self.state_dir.exists():
            say(f"nothing to stop: there is no {self.state_dir}")
            return
        if not self.exists:
            raise self._not_ours()
        address = f"127.0.0.1:{self._ports()['temporal']}"
        for background, seconds in (
            (self._worker, _WORKER_STOP_SECONDS),
            (self._cloud, _STOP_SECONDS),
            (self._temporal, _STOP_SECONDS),
        ):
            stopped = background.stop(seconds)
            say(f"{background.name:<13} {'stopped' if stopped else 'did not run'}")
        if self._cloud_dir.exists():
            self._clean_cloud()
            say("machines      removed, with their networks and disks")
        remove_access(self.config, self.name, address)
        shutil.rmtree(self.state_dir)
        if self._is_default and not any(self.state_dir.parent.iterdir()):
            self.state_dir.parent.rmdir()
        say(f"state         removed {self.state_dir}")

    @property
    def exists(self) -> bool:
        """Whether the directory holds a stack's state, running or not."""
        return kept_ports_file(self.state_dir).exists()

    def _not_ours(self) -> InvalidInput:
        return InvalidInput(
            "--state",
            f"{self.state_dir} contains something other than a local stack",
            "name another directory",
        )

    @property
    def _is_default(self) -> bool:
        return self.state_dir == DEFAULT_STATE.expanduser().resolve()

    @property
    def _temporal(self) -> Background:
        return Background("temporal", self.state_dir)

    @property
    def _cloud(self) -> Background:
        return Background("localcloud", self.state_dir)

    @property
    def _worker(self) -> Background:
        return Background("worker", self.state_dir)

    @property
    def _cloud_dir(self) -> Path:
        return self.state_dir / "cloud"

    def _ports(self) -> dict[str, int]:
        # Temporal's own defaults, so that its command line tool finds the person's one server by itself;
        # further stacks keep out of the way.
        usual = {"temporal": 7233, "webUi": 8233, "temporalMetrics": 9233}
        return kept_ports(self.state_dir, usual if self._is_default else dict.fromkeys(usual, 0))

    def _start_temporal(self, ports: dict[str, int], address: str) -> bool:
        command = [temporal_program(), "server", "start-dev", "--ip", "127.0.0.1", "--log-level", "warn"]
        command += ["--ui-disable-news-fetch"]
        command += ["--port", str(ports["temporal"]), "--ui-port", str(ports["webUi"])]
        command += ["--metrics-port", str(ports["temporalMetrics"])]
        command += ["--db-filename", str(self.state_dir / "temporal.db")]
        for attribute in names.SEARCH_ATTRIBUTES:
            command += ["--search-attribute", f"{attribute}=Keyword"]
        # The default of 20 makes one server hand out no more than twenty tasks a second.
        command += ["--dynamic-config-value", "history.transferProcessorMaxPollRPS=2000"]
        return self._temporal.ensure(
            command, TEMPORAL_ENVIRONMENT, lambda: answers(address), _TEMPORAL_SECONDS
        )

    def _start_cloud(self) -> bool:
        self._cloud_dir.mkdir(mode=0o700, exist_ok=True)
        command = [sys.executable, "-m", "localcloud", "--state", str(self._cloud_dir)]
        return self._cloud.ensure(command, {}, self._cloud_answers, _CLOUD_SECONDS)

    def _cloud_answers(self) -> bool:
        path = self._cloud_dir / "endpoints.json"
        if not path.exists():
            return False
        # The admin port opens last.
        admin = json.loads(path.read_text(encoding="utf-8"))["admin"]
        return answers(urlsplit(admin).netloc)

    def _start_worker(self, address: str) -> bool:
        environment = {
            "WDRIP_CONFIG": str(self.config),
            "WDRIP_CONTEXT": self.name,
            "TEMPORAL_ADDRESS": address,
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
            done = subprocess.run(
                command, capture_output=True, text=True, check=False, timeout=_CLEAN_SECONDS
            )
        except subprocess.TimeoutExpired as error:
            raise PermanentError(
                f"the local cloud was not cleaned after {_CLEAN_SECONDS} s; try `wdrip down` again"
            ) from error
        if done.returncode != 0:
            said = (done.stderr or done.stdout).strip().splitlines()
            raise PermanentError(
                f"cleaning the local cloud failed: {said[-1] if said else 'it said nothing'}"
            )


def clusters_view(web: str) -> str:
    """The Web UI's list with a line a cluster; backups, of which there are many, are left out. It is
    saved there with *Save as New*."""
    query = quote("`WorkflowType`='Cluster'")
    return f"{web}/namespaces/default/workflows?query={query}"


def _how(started: bool) -> str:
    return "started" if started else "running"


def temporal_program() -> str:
    """Path of the Temporal server and command line tool; PermanentError when it is not installed."""
    beside = Path(sys.executable).with_name("temporal")
    found = str(beside) if beside.exists() else shutil.which("temporal")
    if found is None:
        raise _not_installed("the Temporal server (program `temporal`)")
    return found


def require_installed() -> None:
    """Raise PermanentError when this installation lacks what the local stack needs."""
    temporal_program()
    missing = [name for name in _MODULES if find_spec(name) is None]
    if missing:
        raise _not_installed(f"what the local cloud needs ({', '.join(missing)})")


def _not_installed(what: str) -> PermanentError:
    return PermanentError(
        f"{what} is not installed; run `pip install 'wdrip[local]'`, or `make setup` in a checkout"
    )


def machines_lack() -> str:
    """What the local cloud's machines lack on this host, with the remedy; empty when they can start."""
    command = [sys.executable, "-m", "localcloud.images", "check"]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=_CLOUD_SECONDS)
    return done.stdout.strip()


async def _roll_out(address: str, pid: int | None) -> list[str]:
    """Let the stack's only worker take what is new; what a person should know of it, in lines.

    The first version of all makes itself current. A worker that was started from other code than the one
    before is promoted: nobody else works for the stack.
    """
    client = await Client.connect(address)
    deadline = asyncio.get_running_loop().time() + _VERSION_SECONDS
    while True:
        found = await look(client)
        ours = next((each for each in found.versions if _has_worker(each, pid)), None)
        if found.deployment.current and ours is not None:
            break
        if asyncio.get_running_loop().time() > deadline:
            return ["it takes no tasks yet; its log says why"]
        await asyncio.sleep(0.2)
    lines = list[str]()
    build = ours.version.build_id
    if found.deployment.current != build:
        await promote(client, build)
        lines.append(f"version {build} is current now, in place of {found.deployment.current}")
    # Temporal lists a worker that has died for a while.
    others = [replace(each, workers=()) for each in found.versions if each is not ours]
    return lines + stranded_words(others)


def _has_worker(use: VersionUse, pid: int | None) -> bool:
    return any(each.startswith(f"{pid}@") for each in use.workers)


def _worker_polls(address: str, pid: int | None) -> bool:
    """Whether this very worker asks Temporal for work (an earlier one is listed for some minutes)."""

    async def ask() -> list[str]:
        # The address itself: a person's environment may name another server.
        queue = await describe_queue(await Client.connect(address))
        return [each.identity for each in queue.workers]

    marker = f"{pid}@"
    return any(identity.startswith(marker) for identity in asyncio.run(ask()))
