"""Runs a command in a pty of a given size."""

import fcntl
import os
import pty
import re
import select
import struct
import subprocess
import sys
import termios
import time
from collections.abc import Sequence
from dataclasses import dataclass

_ESCAPES = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]")


@dataclass(frozen=True)
class TerminalResult:
    """The exit code and output of a command that ran in a terminal."""

    code: int
    raw: str

    @property
    def text(self) -> str:
        """The output without escape sequences and carriage returns."""
        return _ESCAPES.sub("", self.raw).replace("\r\n", "\n")


def in_terminal(
    *arguments: str,
    columns: int = 80,
    lines: int = 24,
    answers: Sequence[str] = (),
    seconds: float = 60,
    before: str = "",
) -> TerminalResult:
    """Run `wdrip ARGUMENTS` in a terminal of that size; each answer is typed when the command waits.

    before: Python that its process executes first.
    """
    controller, terminal = pty.openpty()
    fcntl.ioctl(terminal, termios.TIOCSWINSZ, struct.pack("HHHH", lines, columns, 0, 0))
    environment = {**os.environ, "TERM": "xterm-256color"}
    for name in ("COLUMNS", "LINES", "NO_COLOR"):
        environment.pop(name, None)
    process = subprocess.Popen(
        [sys.executable, "-c", f"{before}\nfrom starters.cli import program\nprogram()", *arguments],
        stdin=terminal,
        stdout=terminal,
        stderr=terminal,
        env=environment,
        start_new_session=True,
    )
    os.close(terminal)
    try:
        raw = _read(controller, list(answers), time.monotonic() + seconds)
        return TerminalResult(process.wait(10), raw)
    finally:
        process.kill()
        process.wait()
        os.close(controller)


def _read(controller: int, answers: list[str], deadline: float) -> str:
    """All that is written until the command ends."""
    output = b""
    while time.monotonic() < deadline:
        if not select.select([controller], [], [], 0.1)[0]:
            # A prompt has no newline at its end.
            if answers and output.rstrip(b" ")[-1:] in (b":", b"]"):
                os.write(controller, f"{answers.pop(0)}\n".encode())
            continue
        try:
            chunk = os.read(controller, 65536)
        except OSError:
            # EIO: the command has closed its end.
            return output.decode()
        output += chunk
    raise TimeoutError(f"it has not ended: {output.decode()!r}")
