"""Runs the commands of a task page, and compares their output with what the page shows."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from textwrap import dedent

from tests.docs.terminal import Capture, read_captures, record
from tests.docs.tutorial import find_unprinted

TASKS = Path(__file__).parents[2] / "docs/tasks"
_BLOCK = re.compile(r"^ *```(bash|text)\n(.*?)^ *```$", re.S | re.M)


@dataclass
class Step:
    """A command, and all output that the page shows before the next command."""

    command: str
    excerpt: str = ""


def read_steps(page: str) -> list[Step]:
    steps: list[Step] = []
    for language, text in _BLOCK.findall(page):
        if language == "bash":
            steps.append(Step(dedent(text).strip()))
        else:
            steps[-1].excerpt += dedent(text)
    assert steps, "the page has no command"
    return steps


def run_steps(steps: Sequence[Step], environment: Mapping[str, str], cast: Path) -> list[str]:
    """Run the steps on a terminal, assert that they succeed, and return the differences in their output."""
    code = record([step.command for step in steps], environment, cast, seconds=2200)
    captures = read_captures(cast)
    assert code == 0, "\n".join([captures[-1].command, *captures[-1].lines])
    return compare_output(steps, captures)


def compare_output(steps: Sequence[Step], captures: Sequence[Capture]) -> list[str]:
    """Describe each line that a step shows and its command did not print."""
    return [
        f"`{step.command}` did not print: {line}"
        for step, capture in zip(steps, captures, strict=True)
        for line in find_unprinted(step.excerpt, capture)
    ]
