"""The pause binary that the wheel carries."""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from wdrip.package.components import PAUSE
from wdrip.package.elf import is_static

# Becomes pause, with a child that exits at the end of standard input.
WITH_CHILD = """
import os, sys
if child := os.fork():
    print(child, flush=True)
    os.execv(sys.argv[1], ["pause"])
sys.stdin.read()
"""


def wait_until(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 30
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.01)


@pytest.fixture
def pause(tmp_path: Path) -> Iterator[subprocess.Popen]:
    binary = tmp_path / "pause"
    subprocess.run(["install", PAUSE, binary], check=True)
    command = [sys.executable, "-I", "-c", WITH_CHILD, binary]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        try:
            # The bits of SIGINT and SIGTERM. Process 1 receives only the signals that it has handlers for.
            wait_until(lambda: "SigCgt:\t0000000000004002" in Path(f"/proc/{process.pid}/status").read_text())
            yield process
        finally:
            process.kill()


def test_binary_is_exactly_what_its_source_assembles_to(tmp_path: Path) -> None:
    subprocess.run(["as", "--64", "-o", "pause.o", PAUSE.with_suffix(".s")], cwd=tmp_path, check=True)
    subprocess.run(["objcopy", "-O", "binary", "-j", ".text", "pause.o", "pause"], cwd=tmp_path, check=True)
    assert (tmp_path / "pause").read_bytes() == PAUSE.read_bytes()
    assert is_static(PAUSE)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_pause_exits_successfully_on_a_signal(pause: subprocess.Popen, number: int) -> None:
    os.kill(pause.pid, number)
    assert pause.wait(30) == 0


def test_pause_leaves_no_zombie_and_keeps_running(pause: subprocess.Popen) -> None:
    child = Path(f"/proc/{int(pause.stdout.readline())}")
    assert child.exists()
    pause.stdin.close()
    wait_until(lambda: not child.exists())
    assert pause.poll() is None
