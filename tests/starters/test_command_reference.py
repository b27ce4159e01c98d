"""docs/reference/commands.md names every command and exit code, and its examples are valid."""

import re
import shlex
from pathlib import Path

import click
import pytest

from starters import cli
from starters.runtime import run
from starters.runtime.commands import COMMANDS

_PAGE = (Path(__file__).parents[2] / "docs/reference/commands.md").read_text(encoding="utf-8")


def test_every_command_is_listed_once():
    table = _PAGE.partition("| task | commands |")[2].partition("\n\n")[0]
    assert sorted(re.findall(r"`(\w+)`", table)) == sorted(COMMANDS)


def test_every_exit_code_is_listed():
    listed = [int(code) for code in re.findall(r"(?m)^\| (\d+) \|", _PAGE)]
    assert listed == [run.DONE, run.FAILED, run.BAD_INPUT, run.NOT_YET, run.INTERRUPTED]


def test_every_example_is_accepted_by_its_command(monkeypatch: pytest.MonkeyPatch):
    called = []
    for name in COMMANDS:
        parent = cli.command.get_command(click.Context(cli.command), name)
        for command in (parent, *getattr(parent, "commands", {}).values()):
            monkeypatch.setattr(command, "callback", lambda command=command, **_: called.append(command))
    lines = "".join(re.findall(r"```bash\n(.*?)```", _PAGE, re.DOTALL)).splitlines()
    assert lines
    for line in lines:
        called.clear()
        assert cli.main(shlex.split(line, comments=True)[1:]) == 0, line
        assert called, line
