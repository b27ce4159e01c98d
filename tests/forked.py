"""Programs in processes of their own, forked from a process that has already imported the worker.

The imports take most of a worker's start, and would take most of each test.
"""

import multiprocessing
import os
import pkgutil
import queue
import runpy
import sys
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from multiprocessing.connection import Connection
from multiprocessing.process import BaseProcess

_SECONDS = 100
"""Far more than a program needs for its next line or its exit, also on a busy host."""

_FORKS = multiprocessing.get_context("forkserver")
_FORKS.set_forkserver_preload(["worker", "oss2", __name__])


class Program:
    """A process and its standard error."""

    def __init__(self, process: BaseProcess, stderr: Connection) -> None:
        self.process = process
        self.log = list[str]()
        self._lines = queue.Queue[str | None]()
        self._reader = threading.Thread(target=self._read, args=(stderr,))
        self._reader.start()

    def line_with(self, text: str) -> str:
        """Return the next line of the log that has this text."""
        while (line := self._lines.get(timeout=_SECONDS)) is not None:
            if text in line:
                return line
        raise AssertionError(f"the program ended without logging `{text}`: {self.log}")

    def wait(self) -> int | None:
        """Return the exit code once the program has ended and `log` is complete."""
        self.process.join(_SECONDS)
        assert not self.process.is_alive(), f"the program has not ended: {self.log}"
        self._reader.join()
        return self.process.exitcode

    def _read(self, stderr: Connection) -> None:
        with stderr, open(stderr.fileno(), encoding="utf-8", closefd=False) as lines:
            for line in lines:
                self.log.append(line)
                self._lines.put(line)
        self._lines.put(None)


@contextmanager
def run_module(
    *command: str, environment: Mapping[str, str], constants: Mapping[str, object] | None = None
) -> Iterator[Program]:
    """Run `python -m COMMAND` with only this environment, and kill it when the block ends.

    constants: values to change in its process, by `module.NAME`.
    """
    reader, writer = _FORKS.Pipe(duplex=False)
    process = _FORKS.Process(target=_run, args=(command, dict(environment), constants or {}, writer))
    with writer:
        process.start()
    program = Program(process, reader)
    try:
        yield program
    finally:
        process.kill()
        program.wait()


def _run(
    command: tuple[str, ...], environment: dict[str, str], constants: Mapping[str, object], stderr: Connection
) -> None:
    os.dup2(stderr.fileno(), sys.stderr.fileno())
    os.environ.clear()
    os.environ.update(environment)
    for path, value in constants.items():
        module, _, name = path.rpartition(".")
        setattr(pkgutil.resolve_name(module), name, value)
    sys.argv = list(command)
    runpy.run_module(command[0], run_name="__main__")
