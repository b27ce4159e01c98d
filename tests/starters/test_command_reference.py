"""docs/reference/commands.md is generated from the commands, and its examples are valid."""

import re
import shlex
from pathlib import Path

import click
import pytest

from hack.command_reference import EXAMPLES, GROUPS, command_contexts, reference
from starters import cli
from starters.runtime.commands import COMMANDS

_PAGE = Path(__file__).parents[2] / "docs/reference/commands.md"


def test_page_is_up_to_date():
    assert _PAGE.read_text(encoding="utf-8") == reference(), "run `make docs`"


def test_every_command_is_listed_once():
    assert sorted(name for names in GROUPS.values() for name in names) == sorted(COMMANDS)


def test_every_runnable_command_has_an_example():
    runnable = [
        context
        for context in command_contexts()
        if not isinstance(context.command, click.Group) or context.command.invoke_without_command
    ]
    assert reference().count("```bash") == len(runnable) == len(EXAMPLES)


def test_every_example_is_accepted_by_its_command(monkeypatch: pytest.MonkeyPatch):
    called = []
    for context in command_contexts():
        monkeypatch.setattr(
            context.command, "callback", lambda command=context.command, **_: called.append(command)
        )
    blocks = "".join(re.findall(r"```bash\n(.*?)```", reference(), re.DOTALL))
    for line in blocks.splitlines():
        called.clear()
        assert cli.main(shlex.split(line, comments=True)[1:]) == 0, line
        assert called, line
