"""Takes an advised command out of a message, and runs it."""

import re
import shlex
from collections.abc import Mapping

import pytest

from starters.cli import main

Output = pytest.CaptureFixture[str]

_PLACEHOLDER = re.compile(r"(?<![\w$-])[A-Z]{2,}(?:_[A-Z]+)*(?![\w=-])")


def find_arguments(text: str, command: str, values: Mapping[str, object] | None = None) -> list[str]:
    """Return what follows the program's name in the first advice that starts with `command`.

    An advised command stands between backticks, or else it runs to a closing bracket or the end of its line.
    Each word in capital letters, such as `NAME`, is a placeholder that needs an entry in `values`.
    """
    start = rf"{re.escape(command)}(?![\w-])"
    quoted = re.search(rf"`({start}[^`]*)`", " ".join(text.split()))
    advice = quoted or re.search(rf"\b({start}[^]\n]*)", text)
    assert advice, f"no `{command}` in: {text}"
    words = shlex.split(advice[1])[1:]
    return [_PLACEHOLDER.sub(lambda found: str((values or {})[found[0]]), word) for word in words]


def find_option(text: str, flag: str, value: str = "") -> list[str]:
    """Return the advised flag with its value. `value` is for advice that has a placeholder, or no value."""
    advice = re.search(rf"{re.escape(flag)}(?![\w:-])(?: (\d[\w:.+-]*))?", text)
    assert advice, f"no `{flag}` in: {text}"
    assert bool(advice[1]) != bool(value), f"either the message or the test must have the value: {text}"
    return [flag, advice[1] or value]


def follow(capsys: Output, command: str, *confirmation: str, **values: object) -> str:
    """Run that `wdrip` command as the last output advises it, and require success. Return that output."""
    output = "".join(capsys.readouterr())
    assert main([*find_arguments(output, f"wdrip {command}", values), *confirmation]) == 0
    return " ".join(output.split())
