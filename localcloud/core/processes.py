"""Processes that outlive their parent, identified by pid and start time, since pids are reused."""

import asyncio
import os
import time
from dataclasses import dataclass
from pathlib import Path

_POLL_SECONDS = 0.02


@dataclass(frozen=True)
class Process:
    """A process; `started` is its start in clock ticks since boot, as in /proc/<pid>/stat."""

    pid: int
    started: int


def identify(pid: int) -> Process | None:
    """Return the process with this pid now, or None when there is none or it has ended."""
    try:
        # The command name in parentheses may contain anything; fields are counted after its end.
        fields = (
            Path(f"/proc/{pid}/stat").read_text(encoding="utf-8", errors="replace").rsplit(")", 1)[1].split()
        )
    except (OSError, IndexError):
        return None
    state, started = fields[0], int(fields[19])
    return None if state in "ZX" else Process(pid, started)


def is_alive(process: Process) -> bool:
    return identify(process.pid) == process


def send(process: Process, number: int) -> None:
    """Send a signal, unless the process has ended."""
    if is_alive(process):
        try:
            os.kill(process.pid, number)
        except ProcessLookupError:
            return


async def wait_for_exit(process: Process) -> None:
    """Wait until the process has ended, without a time limit."""
    try:
        descriptor = os.pidfd_open(process.pid)
    except ProcessLookupError:
        return
    try:
        if not is_alive(process):
            return
        loop = asyncio.get_running_loop()
        readable = asyncio.Event()
        loop.add_reader(descriptor, readable.set)
        try:
            await readable.wait()
        finally:
            loop.remove_reader(descriptor)
    finally:
        os.close(descriptor)


async def exits_within(process: Process, seconds: float) -> bool:
    """Wait until the process has ended, up to a time limit. True if it has."""
    end = time.monotonic() + seconds
    while is_alive(process):
        if time.monotonic() > end:
            return False
        await asyncio.sleep(_POLL_SECONDS)
    return True


def find_by_argument(program: str, argument: str) -> list[Process]:
    """Find every process of this binary that has exactly this command-line argument."""
    wanted = argument.encode()
    found = []
    for entry in Path("/proc").iterdir():
        if not entry.name.isdecimal():
            continue
        try:
            arguments = (entry / "cmdline").read_bytes().split(b"\0")
        except OSError:
            continue
        ours = wanted in arguments and Path(os.fsdecode(arguments[0])).name == program
        process = identify(int(entry.name)) if ours else None
        if process is not None:
            found.append(process)
    return found
