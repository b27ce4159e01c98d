"""Runs the tutorial's commands, and compares their output with what the page shows."""

import re
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path

from tests.abandoned import if_killed
from tests.docs.terminal import Capture, read_captures, record
from tests.e2e.stack import BIN, Stack

PAGE = Path(__file__).parents[2] / "docs/get-started/tutorial.md"
FOLDER = "wdrip-tutorial"
_BLOCK = re.compile(r"(```bash\n(?P<commands>.*?)^```\n)(\n```text\n(?P<output>.*?)^```\n)?", re.S | re.M)
_SHOWN = re.compile(r"kubectl get |wdrip (create|get -r backup|backup diff|backup log|restore|recover) ")
"""A block that ends with one of these commands is followed by that command's output."""
_VARYING = re.compile(r"\d|^[/~]|\bi-|^(s|min|h|B|[kKMG]i?B|[A-Z]{1,3}T|UTC)\W*$")
"""Matches the words that differ between runs: ids, times, numbers with their units, and paths."""
_OMISSION = "..."


def split_commands(block: str) -> list[str]:
    return re.findall(r"^[^\n]*<<EOT\n.*?^EOT$|^[^#\n](?:\\\n|[^\n])*", block, re.S | re.M)


def _blocks(page: str) -> list[re.Match[str]]:
    # The first block installs what `make` has installed already.
    preparation, *blocks = _BLOCK.finditer(page)
    assert preparation["commands"].startswith("make setup")
    return blocks


def list_commands(page: str) -> list[str]:
    return [command for block in _blocks(page) for command in split_commands(block["commands"])]


def run_tutorial(home: Path, cast: Path) -> list[Capture]:
    """Run and record the tutorial to its end. After a failure, the stack's logs are beside `cast`."""
    folder, environment = home / FOLDER, Stack(home).environment
    state = folder / "state"
    down = ("env", f"WDRIP_CONFIG={folder}/config", BIN / "wdrip", "down", "--yes", "--state", state)
    with if_killed(*down):
        try:
            code = record(list_commands(PAGE.read_text(encoding="utf-8")), environment, cast, seconds=2200)
            for log in state.glob("logs/*.log"):
                shutil.copy(log, cast.parent)
        finally:
            subprocess.run(down, env=environment, check=False)
    captures = read_captures(cast)
    assert code == 0, "\n".join([captures[-1].command, *captures[-1].lines])
    assert not folder.exists()
    return captures


def check_tutorial(captures: Sequence[Capture]) -> None:
    """Assert that the run had the results that the tutorial promises, and printed what it shows."""

    def outputs(start: str) -> list[str]:
        return ["\n".join(capture.lines) for capture in captures if capture.command.startswith(start)]

    values, log, nodes = map(outputs, ("kubectl get configmap", "wdrip backup log", "kubectl get nodes"))
    assert values == ["4.20", "3.50", "42"], values
    assert re.search(r" changed +shop +configmaps/prices$", log[0], re.M), log
    roles = re.findall(r"^\S+ +Ready +(\S+) .* v1\.", nodes[-1], re.M)
    assert sorted(roles) == ["<none>", *["control-plane"] * 3], nodes
    differences = find_differences(PAGE.read_text(encoding="utf-8"), captures)
    assert not differences, "\n".join(differences)


def find_differences(page: str, captures: Sequence[Capture]) -> list[str]:
    """Describe each line that the page shows and its command did not print."""
    return [
        f"`{capture.command}` did not print: {line}"
        for block, capture in _shown_blocks(page, captures)
        for line in _missing_lines(block, capture)
    ]


def write_output(page: str, captures: Sequence[Capture]) -> str:
    """Return the page with the captured output. An excerpt that still holds stays as it is."""
    for block, capture in reversed(list(_shown_blocks(page, captures))):
        if _missing_lines(block, capture):
            lines = capture.lines
            text = "\n".join(lines if len(lines) <= 16 else [*lines[:6], _OMISSION, *lines[-9:]])
            page = f"{page[: block.end(1)]}\n```text\n{text}\n```\n{page[block.end() :]}"
    return page


def copy_output(page: str, translation: str) -> str:
    """Return the translation with the output that the page shows."""
    for original, block in reversed(list(zip(_blocks(page), _blocks(translation), strict=True))):
        output = page[original.end(1) : original.end()]
        translation = translation[: block.end(1)] + output + translation[block.end() :]
    return translation


def _shown_blocks(page: str, captures: Sequence[Capture]) -> Iterator[tuple[re.Match[str], Capture]]:
    """Yield each block that shows output, with the capture of its last command."""
    assert list_commands(page) == [capture.command for capture in captures], "other commands were captured"
    last = -1
    for block in _blocks(page):
        last += len(split_commands(block["commands"]))
        if block["output"] or _SHOWN.match(captures[last].command):
            yield block, captures[last]


def _missing_lines(block: re.Match[str], capture: Capture) -> list[str]:
    if not block["output"]:
        return ["(the page shows no output; run `make pictures`)"]
    return find_unprinted(block["output"], capture)


def find_unprinted(excerpt: str, capture: Capture) -> list[str]:
    """Return the lines of the excerpt that the command did not print, ignoring what differs between runs."""
    # The lines are joined, because a longer id can move a word to the next line.
    printed = _stable_words(" ".join(capture.lines))
    return [
        line
        for line in excerpt.splitlines()
        if line != _OMISSION
        and not (line in capture.lines if re.fullmatch(r"[\d.]+", line) else _stable_words(line) in printed)
    ]


def _stable_words(text: str) -> str:
    return " ".join(["", *(word for word in text.split() if not _VARYING.search(word)), ""])
