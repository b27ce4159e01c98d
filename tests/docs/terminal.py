"""Runs commands in one shell on a terminal, and replays what they printed."""

import codecs
import json
import os
import select
import subprocess
import termios
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path

import pyte

COLUMNS, ROWS = 100, 28
_NEXT_COMMAND = "\036"
_QUESTION = "[y/N]: "


@dataclass
class Capture:
    """A command, and each piece of its output with the seconds since the command began."""

    command: str
    pieces: list[tuple[float, str]] = field(default_factory=list)

    @cached_property
    def lines(self) -> list[str]:
        """The text that is left on the terminal when the command has ended, however long."""
        screen = pyte.Screen(1000, 1000)
        pyte.Stream(screen).feed("".join(text for _, text in self.pieces))
        rows = (screen.buffer[number] for number in range(screen.cursor.y + 1))
        lines = ("".join(row[x].data for x in range(max(row, default=0) + 1)).rstrip() for row in rows)
        return "\n".join(lines).strip("\n").splitlines()


def record(commands: Sequence[str], environment: Mapping[str, str], cast: Path, seconds: float) -> int:
    """Run the commands until one fails, answer each question with yes, and return the exit code.

    The output goes to `cast` at once, in asciinema's format 2, with a marker before each command.
    """
    script = "".join(f"printf '{_NEXT_COMMAND}'\n{command}\n" for command in commands)
    environment = {name: value for name, value in environment.items() if name != "NO_COLOR"}
    environment |= {"TERM": "xterm-256color", "COLUMNS": str(COLUMNS), "LINES": str(ROWS)}
    reader, writer = os.openpty()
    termios.tcsetwinsize(writer, (ROWS, COLUMNS))
    decoder, pending = codecs.getincrementaldecoder("utf-8")("replace"), iter(commands)
    start, last_line = time.monotonic(), ""
    shell = subprocess.Popen(
        ["bash", "-eu", "-o", "pipefail", "-c", script],
        env=environment,
        stdin=writer,
        stdout=writer,
        stderr=writer,
    )
    try:
        with cast.open("w", encoding="utf-8", buffering=1) as file:
            file.write(json.dumps({"version": 2, "width": COLUMNS, "height": ROWS}) + "\n")
            while time.monotonic() - start < seconds:
                # A background process may keep the terminal open, so there is no end of file to wait for.
                code = shell.poll()
                if select.select([reader], [], [], 0.2)[0]:
                    printed = decoder.decode(os.read(reader, 65536))
                    last_line = (last_line + printed).rpartition("\n")[2]
                    if last_line.endswith(_QUESTION):
                        os.write(reader, b"y\n")
                    first, *others = printed.split(_NEXT_COMMAND)
                    now = round(time.monotonic() - start, 3)
                    events = [(now, "o", first)]
                    for text in others:
                        events += [(now, "m", next(pending)), (now, "o", text)]
                    file.writelines(json.dumps(event) + "\n" for event in events)
                elif code is not None:
                    return code
        raise TimeoutError(f"the commands took more than {seconds} s; their output is in {cast}")
    finally:
        shell.kill()
        shell.wait()
        os.close(reader)
        os.close(writer)


def read_captures(cast: Path) -> list[Capture]:
    """Return the commands of a recording, which may still be in progress."""
    captures, start = [], 0.0
    for moment, kind, text in map(json.loads, cast.read_text(encoding="utf-8").split("\n")[1:-1]):
        if kind == "m":
            captures.append(Capture(text))
            start = moment
        elif captures and text:
            captures[-1].pieces.append((moment - start, text))
    return captures
