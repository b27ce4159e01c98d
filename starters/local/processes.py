"""The local stack's background processes and their ports. Both are stored, so later commands find them."""

import hashlib
import json
import os
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from wdrip.errors import PermanentError

_LOG_TAIL_LINES = 5

# Below Linux's ephemeral range (32768-60999), so that no outgoing connection takes a stored port.
_FIRST_PORT, _PORT_COUNT = 10000, 10000


@dataclass(frozen=True)
class BackgroundProcess:
    """One process of the stack. Its record is `<state>/<name>.json`, its output `<state>/logs/<name>.log`.

    Process IDs are reused, so the record also holds the start time (field 22 of /proc/PID/stat).
    """

    name: str
    state_dir: Path

    @property
    def log(self) -> Path:
        return self.state_dir / "logs" / f"{self.name}.log"

    def pid(self) -> int | None:
        """Return the process ID; None if it is not running."""
        try:
            record = json.loads(self._record.read_text(encoding="utf-8"))
        except (FileNotFoundError, json.JSONDecodeError):
            return None
        pid = int(record["pid"])
        started = _start_time(pid)
        return pid if started is not None and started == record["startTime"] else None

    def start(self, command: Sequence[str], environment: Mapping[str, str]) -> None:
        """Start the process in a session of its own, so that a Ctrl-C in this terminal does not reach it."""
        self.log.parent.mkdir(parents=True, exist_ok=True)
        with self.log.open("ab") as log:
            process = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                env={**os.environ, **environment},
                start_new_session=True,
            )
        record = {"pid": process.pid, "startTime": _start_time(process.pid)}
        self._record.write_text(json.dumps(record), encoding="utf-8")
        # The child outlives this process, which will never wait for it. Prevent Popen's ResourceWarning.
        process.returncode = 0

    def ensure(
        self,
        command: Sequence[str],
        environment: Mapping[str, str],
        ready: Callable[[], bool],
        seconds: float,
    ) -> bool:
        """Start the process unless it runs, and wait until it is ready. Return True if it was started.

        Raises PermanentError with the end of its log if it exits or is not ready after `seconds`.
        """
        # A running process may be exiting, e.g. because it was just killed.
        if self.pid() is not None and self._becomes_ready(ready, seconds):
            return False
        self.start(command, environment)
        self.await_ready(ready, seconds)
        return True

    def await_ready(self, ready: Callable[[], bool], seconds: float) -> None:
        """Wait until `ready()` is true. Raises PermanentError like `ensure`."""
        if not self._becomes_ready(ready, seconds):
            raise PermanentError(f"{self.name} exited during startup: {self._log_tail()} (see {self.log})")

    def _becomes_ready(self, ready: Callable[[], bool], seconds: float) -> bool:
        """Return True once it is ready, False if it exits. Raises PermanentError after `seconds`."""
        deadline = time.monotonic() + seconds
        while self.pid() is not None:
            if ready():
                return True
            if time.monotonic() > deadline:
                raise PermanentError(
                    f"{self.name} was not ready after {seconds:.0f} s: {self._log_tail()} (see {self.log})"
                )
            time.sleep(0.1)
        return False

    def stop(self, seconds: float) -> bool:
        """Send SIGTERM, and SIGKILL after `seconds`. Return False if it was not running."""
        pid = self.pid()
        if pid is None:
            self._record.unlink(missing_ok=True)
            return False
        os.kill(pid, signal.SIGTERM)
        if not self._exits_within(seconds):
            os.kill(pid, signal.SIGKILL)
            # SIGKILL cannot be refused; only a process in uninterruptible sleep takes longer than this.
            if not self._exits_within(10):
                raise PermanentError(f"{self.name} (process {pid}) is still running after SIGKILL")
        self._record.unlink(missing_ok=True)
        return True

    @property
    def _record(self) -> Path:
        return self.state_dir / f"{self.name}.json"

    def _exits_within(self, seconds: float) -> bool:
        deadline = time.monotonic() + seconds
        while self.pid() is not None:
            if time.monotonic() > deadline:
                return False
            time.sleep(0.05)
        return True

    def _log_tail(self) -> str:
        if not self.log.exists():
            return "it printed nothing"
        lines = self.log.read_text(encoding="utf-8", errors="replace").splitlines()[-_LOG_TAIL_LINES:]
        return " | ".join(line.strip() for line in lines if line.strip()) or "it printed nothing"


def _start_time(pid: int) -> str | None:
    """Return the start time in clock ticks since boot; None if the process is gone or a zombie."""
    try:
        stat = Path(f"/proc/{pid}/stat").read_text(encoding="utf-8")
    except (FileNotFoundError, ProcessLookupError):
        return None
    # The second field is the executable's name in parentheses and may itself hold spaces and parentheses.
    fields = stat.rpartition(")")[2].split()
    state, start_time = fields[0], fields[19]
    return None if state == "Z" else start_time


def load_or_assign_ports(state_dir: Path, wanted: Mapping[str, int]) -> dict[str, int]:
    """Return the stack's stored ports by name, or assign and store them on the first call.

    A free port is chosen where the wanted port is 0 or in use.
    """
    path = ports_file(state_dir)
    if path.exists():
        return {name: int(port) for name, port in json.loads(path.read_text(encoding="utf-8")).items()}
    free = _free_ports(state_dir)
    ports = {name: number if number and _is_free(number) else next(free) for name, number in wanted.items()}
    path.write_text(json.dumps(ports, indent=2) + "\n", encoding="utf-8")
    return ports


def ports_file(state_dir: Path) -> Path:
    return state_dir / "ports.json"


def _free_ports(state_dir: Path) -> Iterator[int]:
    """Yield free ports. The first depends on `state_dir`, so stacks that start together rarely collide."""
    offset = int(hashlib.sha256(str(state_dir).encode()).hexdigest(), 16)
    return (
        port for step in range(_PORT_COUNT) if _is_free(port := _FIRST_PORT + (offset + step) % _PORT_COUNT)
    )


def is_listening(address: str) -> bool:
    """True if something accepts TCP connections at `host:port`."""
    host, _, port = address.rpartition(":")
    try:
        with socket.create_connection((host, int(port)), timeout=2):
            return True
    except OSError:
        return False


def _is_free(number: int) -> bool:
    with socket.socket() as candidate:
        candidate.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            candidate.bind(("127.0.0.1", number))
        except OSError:
            return False
        return True
