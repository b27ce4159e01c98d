"""PostgreSQL and Temporal as docker-compose.yml runs them, but as processes on loopback."""

import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import yaml

from starters.local.access import write_access
from starters.local.processes import BackgroundProcess, is_listening, load_or_assign_ports
from tests.abandoned import if_killed
from tests.deploy.certificates import move_server
from tests.deploy.fakes import FakeProgram
from tests.deploy.temporal_build import build_temporal
from tests.e2e.stack import BIN, Stack

ROOT = Path(__file__).parents[2]
SERVICES = yaml.safe_load((ROOT / "docker-compose.yml").read_text())["services"]
SECONDS = 300
_ROLES = ("FRONTEND", "HISTORY", "MATCHING", "WORKER")
_TEMPORAL_PORTS = (
    "FRONTEND_HTTP_PORT",
    *(f"{role}_{kind}_PORT" for role in _ROLES for kind in ("GRPC", "MEMBERSHIP")),
)
_PORTS = ("DB_PORT", *_TEMPORAL_PORTS)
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
        options = (f"--username={self._user}", "--pwfile=password", "--no-sync")
        options += ("--auth-local=trust", "--auth-host=scram-sha-256")
        run(*_AS_POSTGRES, "initdb", *options, env=self._environment, cwd=self._folder)
        self._stack.until(self._keep_running, SECONDS, "PostgreSQL")
        self.query(f"CREATE DATABASE {self._user}")

    def query(self, statement: str, database: str = "postgres") -> str:
        environment = self._environment | {"PGHOST": str(self._folder)}
        return run("psql", "-XAt", "--command", statement, database, env=environment)

    def accepts(self, password: str) -> bool:
        """True if a client on the network can log in with this password."""
        command, environment = ["psql", "-Xw", "--command", "SELECT 1"], {"PGPASSWORD": password}
        done = subprocess.run(command, env=self._environment | environment, capture_output=True, check=False)
        assert done.returncode == 0 or b"password authentication failed" in done.stderr, done.stderr
        return done.returncode == 0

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
            command = [*_AS_POSTGRES, "postgres", "-h", "127.0.0.1", "-k", str(self._folder)]
            with self.log.open("ab") as log:
                self._process = subprocess.Popen(command, env=self._environment, cwd=self._folder, stderr=log)
        check = ["sh", "-c", SERVICES["postgresql"]["healthcheck"]["test"][1]]
        return subprocess.run(check, env=self._environment, capture_output=True, check=False).returncode == 0


class Deployment:
    """The services of the compose file, under the names that `wdrip down` stops, and the local cloud."""

    def __init__(self, stack: Stack, folder: Path, shards: int) -> None:
        self.stack = stack
        self.certificates = stack.home / ".wdrip/temporal"
        self._programs, self._socket = build_temporal(), folder
        # What an installation has before it runs the script.
        self.env_file = {"POSTGRES_PASSWORD": "temporal", "TEMPORAL_SHARDS": str(shards)}
        stack.state.mkdir(parents=True)
        # Not ephemeral ports: Temporal stores its membership ports as SMALLINT.
        wanted = dict.fromkeys(("temporal", "webUi", "temporalMetrics", *_PORTS), 0)
        self._ports = load_or_assign_ports(stack.state, wanted)
        self._ports["FRONTEND_GRPC_PORT"] = self._ports["temporal"]
        self.temporal = BackgroundProcess("temporal", stack.state)
        self.worker = BackgroundProcess("worker", stack.state)
        self.postgres = Postgres(stack, folder, self._ports["DB_PORT"], self._read_environment("postgresql"))

    @property
    def temporal_ports(self) -> dict[str, int]:
        return {name: self._ports[name] for name in _TEMPORAL_PORTS}

    def run_script(self) -> None:
        """Run deploy/compose-env.sh in a checkout, and use the .env that it writes."""
        checkout = self.stack.home / "checkout"
        shutil.copytree(ROOT / "deploy", checkout / "deploy", dirs_exist_ok=True)
        env_file = checkout / ".env"
        env_file.write_text("".join(f"{name}='{value}'\n" for name, value in self.env_file.items()))
        FakeProgram(checkout, "docker", "echo wdrip_postgresql")
        variables = {"HOME": str(self.stack.home), "PATH": f"{checkout}:{os.environ['PATH']}"}
        run(checkout / "deploy/compose-env.sh", env=variables)
        self.env_file = dict(word.split("=", 1) for word in shlex.split(env_file.read_text()))
        move_server(self.certificates, self.stack.temporal_address)
        # Only for Temporal's own command: wdrip must find the certificate by itself.
        self.stack.temporal_environment = {"TEMPORAL_CONFIG_FILE": str(self.certificates / "client.toml")}

    def start_temporal(self) -> None:
        """Run the jobs and the server in their order, as each `docker compose up` does."""
        if self._has_tls:
            self._run_job("postgresql-password")
        self._run_job("temporal-schema")
        self.temporal.ensure(
            [str(self._programs / "temporal-server"), "start"],
            self._read_environment("temporal"),
            lambda: is_listening(self.stack.temporal_address),
            SECONDS,
        )
        self._run_job("temporal-namespace")

    def recreate(self) -> None:
        """Replace the server and the worker, as `docker compose up` does if their settings differ."""
        for process in (self.worker, self.temporal):
            process.stop(10)
        self.start_temporal()
        self.start_worker()

    def start_worker(self) -> None:
        """Start the local cloud and a worker, unless they run. `wdrip up` would connect without TLS."""
        state, cloud = self.stack.state, self.stack.state / "cloud"
        cloud.mkdir(mode=0o700, exist_ok=True)
        command, endpoints = (
            [sys.executable, "-m", "localcloud", "--state", str(cloud)],
            cloud / "endpoints.json",
        )
        BackgroundProcess("localcloud", state).ensure(
            command, self.stack.environment, endpoints.exists, SECONDS
        )
        config = state.with_name("config")
        write_access(config, "local", cloud, self.stack.temporal_address, state / "encryption.key")
        metrics = f"127.0.0.1:{self._ports['temporalMetrics']}"
        variables = self._read_environment("worker") | {"WDRIP_METRICS_ADDRESS": metrics}
        self.worker.ensure(
            [sys.executable, "-m", "worker"],
            self.stack.environment | variables,
            lambda: is_listening(metrics),
            SECONDS,
        )

    @contextmanager
    def running_ui_gateway(self, **env_file: str) -> Iterator[str]:
        """Run the Web UI's way to Temporal with these further keys of .env, and yield its address."""
        run(ROOT / "hack/install-nginx.sh", timeout=900)
        service, address = "temporal-ui-gateway", f"127.0.0.1:{self._ports['webUi']}"
        saved, self.env_file = self.env_file, self.env_file | env_file
        variables = self._read_environment(service) | {"LISTEN": address, "TMPDIR": str(self._socket)}
        self.env_file = saved
        with subprocess.Popen(
            list(map(self._expand, SERVICES[service]["entrypoint"])), env=variables
        ) as nginx:
            try:
                self.stack.until(lambda: is_listening(address), SECONDS, "nginx")
                yield address
            finally:
                nginx.terminate()

    def crash_temporal(self) -> None:
        self.stack.kill("temporal")
        self.stack.until(lambda: self.temporal.pid() is None, SECONDS, "Temporal to exit")
        self.start_temporal()

    def lose_database(self) -> None:
        """Drop Temporal's databases, and start a new server and a new worker."""
        for process in (self.worker, self.temporal):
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

    @property
    def _has_tls(self) -> bool:
        return "WDRIP_TLS_ID" in self.env_file

    def _expand(self, value: str) -> str:
        """Substitute compose's variables, and the paths of its mounts."""
        value = re.sub(
            r"\$\{(\w+):(?:-(\w+)|\?[^}]*)\}", lambda found: self.env_file.get(found[1]) or found[2], value
        )
        mounts = {
            "/deploy": self.stack.home / "deploy/temporal",
            "/tls": self.certificates,
            "/home/wdrip": self.stack.home,
            "/var/run/postgresql": self._socket,
        }
        return re.sub(f"^({'|'.join(mounts)})", lambda found: str(mounts[found[1]]), value)

    def _read_environment(self, service: str) -> dict[str, str]:
        """Return the service's variables, with this host's addresses and paths.

        Before the script has run, they are those of wdrip 0.6.0, which had no TLS.
        """
        variables = {name: self._expand(value) for name, value in SERVICES[service]["environment"].items()}
        if not self._has_tls:
            variables = {
                name: value.replace("dynamic-config-tls.yaml", "dynamic-config.yaml")
                for name, value in variables.items()
                if not name.startswith(("TEMPORAL_TLS_", "TEMPORAL_CONFIG_FILE"))
            }
        return {
            **variables,
            **{name: str(self._ports[name]) for name in _PORTS},
            "PGPORT": str(self._ports["DB_PORT"]),
            "TEMPORAL_ADDRESS": self.stack.temporal_address,
            "BIND_ON_IP": "127.0.0.1",
            "POSTGRES_SEEDS": "127.0.0.1",
            "SCHEMA_DIR": str(self._programs / "schema"),
            "HOME": str(self.stack.home),
            "PATH": f"{self._programs}:{self.stack.environment['PATH']}:/usr/sbin",
            # Otherwise the server asks its makers for a newer version.
            "TEMPORAL_VERSION_CHECK_DISABLED": "1",
        }


@contextmanager
def running_deployment(home: Path, *, shards: int, tls: bool = True) -> Iterator[Deployment]:
    """Run PostgreSQL and Temporal with the files that `wdrip deploy export` writes.

    Without `tls`, it is an installation that has not run the script since wdrip 0.6.0.
    """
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
        if tls:
            deployment.run_script()
        deployment.start_temporal()
        yield deployment
