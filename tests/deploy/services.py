"""PostgreSQL and Temporal as docker-compose.yml runs them, but as processes on loopback."""

import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from uuid import uuid4

import yaml

from starters.local.processes import BackgroundProcess, is_listening, load_or_assign_ports
from tests.abandoned import if_killed
from tests.deploy.temporal_build import build_temporal
from tests.e2e.stack import BIN, Stack

ROOT = Path(__file__).parents[2]
SERVICES = yaml.safe_load((ROOT / "docker-compose.yml").read_text())["services"]
SECONDS = 300
_ROLES = ("FRONTEND", "HISTORY", "MATCHING", "WORKER")
_PORTS = (
    "DB_PORT",
    "FRONTEND_HTTP_PORT",
    *(f"{role}_{kind}_PORT" for role in _ROLES for kind in ("GRPC", "MEMBERSHIP")),
)
# PostgreSQL refuses to run as root. SIGQUIT stops it if the test is killed.
_AS_POSTGRES = ("setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups", "--pdeathsig=QUIT")


def run(*command, timeout=SECONDS, **options) -> str:
    """Return the standard output of a command. Asserts success."""
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=timeout, **options)
    assert done.returncode == 0, f"{command}\n{done.stdout[-5000:]}\n{done.stderr[-5000:]}"
    return done.stdout.strip()


class Postgres:
    """Debian's PostgreSQL, initialised as its official image does it."""

    def __init__(self, stack: Stack, folder: Path, port: int, settings: dict[str, str]) -> None:
        self.log = stack.home / "postgresql.log"
        self._stack, self._folder = stack, folder
        self._programs = Path(run(ROOT / "hack/install-postgresql.sh", timeout=900))
        self._user, self._password = settings["POSTGRES_USER"], settings["POSTGRES_PASSWORD"]
        self._environment = {
            "PATH": f"{self._programs}:{os.environ['PATH']}",
            "LANG": "C.UTF-8",
            "PGDATA": str(folder / "data"),
            "PGHOST": "127.0.0.1",
            "PGPORT": str(port),
            "PGUSER": self._user,
            "PGPASSWORD": self._password,
        }
        self._process: subprocess.Popen | None = None

    def create(self) -> None:
        (self._folder / "password").write_text(self._password)
        for path in (self._folder, self._folder / "password"):
            shutil.chown(path, "postgres")
        options = (f"--username={self._user}", "--pwfile=password", "--auth=scram-sha-256", "--no-sync")
        run(*_AS_POSTGRES, "initdb", *options, env=self._environment, cwd=self._folder)
        self._stack.until(self._keep_running, SECONDS, "PostgreSQL")
        self.query(f"CREATE DATABASE {self._user}")

    def query(self, statement: str, database: str = "postgres") -> str:
        return run("psql", "-XAt", "--command", statement, database, env=self._environment)

    def crash(self) -> None:
        """Kill all of its processes, as the end of a container does, and start it again."""
        children = run("pgrep", "--parent", str(self._process.pid)).split()
        self._process.kill()
        for child in children:
            with suppress(ProcessLookupError):
                os.kill(int(child), signal.SIGKILL)
        self._process.wait()
        self._stack.until(self._keep_running, SECONDS, "PostgreSQL")
        assert "automatic recovery in progress" in self.log.read_text()

    def stop(self) -> None:
        if self._process:
            self._process.send_signal(signal.SIGQUIT)
            self._process.wait(SECONDS)

    def _keep_running(self) -> bool:
        """Start the server if it has exited, and return the result of compose's health check."""
        if self._process is None or self._process.poll() is not None:
            command = [*_AS_POSTGRES, "postgres", "-h", "127.0.0.1", "-k", ""]
            with self.log.open("ab") as log:
                self._process = subprocess.Popen(command, env=self._environment, cwd=self._folder, stderr=log)
        check = ["sh", "-c", SERVICES["postgresql"]["healthcheck"]["test"][1]]
        return subprocess.run(check, env=self._environment, capture_output=True, check=False).returncode == 0


class Deployment:
    """Temporal's own server takes the place of a stack's development server: `wdrip up` finds it running."""

    def __init__(self, stack: Stack, folder: Path, shards: int) -> None:
        self.stack = stack
        self._programs = build_temporal()
        self._env_file = {"POSTGRES_PASSWORD": uuid4().hex, "TEMPORAL_SHARDS": str(shards)}
        stack.state.mkdir(parents=True)
        # Not ephemeral ports: Temporal stores its membership ports as SMALLINT.
        wanted = dict.fromkeys(("temporal", "webUi", "temporalMetrics", *_PORTS), 0)
        self._ports = load_or_assign_ports(stack.state, wanted)
        self.temporal = BackgroundProcess("temporal", stack.state)
        self.postgres = Postgres(stack, folder, self._ports["DB_PORT"], self._read_environment("postgresql"))

    def start_temporal(self) -> None:
        """Run the schema job, the server and the namespace job, as each `docker compose up` does."""
        self._run_job("temporal-schema")
        self.temporal.ensure(
            [str(self._programs / "temporal-server"), "start"],
            self._read_environment("temporal"),
            lambda: is_listening(self.stack.temporal_address),
            SECONDS,
        )
        self._run_job("temporal-namespace")

    def start_worker(self) -> None:
        """Start the local cloud and a worker, unless they run."""
        server = self.temporal.pid()
        self.stack.wdrip("up")
        assert self.temporal.pid() == server, "Temporal has exited, and the development server replaced it"

    def crash_temporal(self) -> None:
        self.stack.kill("temporal")
        self.stack.until(lambda: self.temporal.pid() is None, SECONDS, "Temporal to exit")
        self.start_temporal()

    def lose_database(self) -> None:
        """Drop Temporal's databases, and start a new server and a new worker."""
        for process in (BackgroundProcess("worker", self.stack.state), self.temporal):
            process.stop(0)
        for database in ("temporal", "temporal_visibility"):
            self.postgres.query(f"DROP DATABASE {database} WITH (FORCE)")
        self.start_temporal()
        self.start_worker()

    def save_logs(self) -> None:
        """Copy the logs, which `wdrip down` deletes, into the test's folder."""
        for log in self.stack.state.glob("logs/*.log"):
            shutil.copy(log, self.stack.home)
        sys.stderr.write(f"the servers' logs are in {self.stack.home}\n")

    def _run_job(self, service: str) -> None:
        run(*map(self._expand, SERVICES[service]["entrypoint"]), env=self._read_environment(service))

    def _expand(self, value: str) -> str:
        """Substitute compose's variables, and the path at which it mounts deploy/temporal."""
        value = re.sub(r"\$\{(\w+):-\w+\}", lambda found: self._env_file[found[1]], value)
        return value.replace("/deploy/", f"{self.stack.home}/deploy/temporal/")

    def _read_environment(self, service: str) -> dict[str, str]:
        """Return the service's variables, with this host's addresses and paths."""
        return {
            **{name: self._expand(value) for name, value in SERVICES[service]["environment"].items()},
            **{name: str(self._ports[name]) for name in _PORTS},
            "FRONTEND_GRPC_PORT": str(self._ports["temporal"]),
            "TEMPORAL_ADDRESS": self.stack.temporal_address,
            "BIND_ON_IP": "127.0.0.1",
            "POSTGRES_SEEDS": "127.0.0.1",
            "SCHEMA_DIR": str(self._programs / "schema"),
            "HOME": str(self.stack.home),
            "PATH": f"{self._programs}:{self.stack.environment['PATH']}",
            # Otherwise the server asks its makers for a newer version.
            "TEMPORAL_VERSION_CHECK_DISABLED": "1",
        }


@contextmanager
def running_deployment(home: Path, *, shards: int) -> Iterator[Deployment]:
    """Run PostgreSQL and Temporal with the files that `wdrip deploy export` writes."""
    assert os.geteuid() == 0, "needs root, to run PostgreSQL as its own user"
    stack = Stack(home)
    with ExitStack() as cleanup:
        down = ("env", "--unset=WDRIP_CONFIG", f"HOME={home}", BIN / "wdrip", "down", "--yes")
        cleanup.enter_context(if_killed(*down))
        # PostgreSQL's user cannot enter pytest's folders.
        folder = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="wdrip-postgresql-")))
        deployment = Deployment(stack, folder, shards)
        cleanup.callback(deployment.postgres.stop)
        cleanup.callback(stack.wdrip, "down", "--yes")
        cleanup.callback(deployment.save_logs)
        stack.wdrip("deploy", "export", "deploy")
        deployment.postgres.create()
        deployment.start_temporal()
        yield deployment
