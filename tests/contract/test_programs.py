"""The programs that the user docs show, beyond the snapshot."""

import re
import runpy
import sys
from types import SimpleNamespace

import pytest

from tests.contract import current
from tests.contract.releases import REPOSITORY
from tests.contract.snapshot import read_snapshot

COMMANDS = sorted(
    match[1] for line in read_snapshot() if (match := re.fullmatch(r"command wdrip (\w+)", line))
)
MAKE_TARGETS = "help setup demo down lint format test-fast test test-long bench docs lock clean"


@pytest.mark.filterwarnings("ignore:.*found in sys.modules:RuntimeWarning")
@pytest.mark.parametrize("command", COMMANDS)
def test_released_command_runs_with_python_m(command, monkeypatch, capsys):
    monkeypatch.setattr(sys, "argv", [command, "-h"])
    monkeypatch.setattr(current.EXIT_FUNCTION, sys.exit)
    with pytest.raises(SystemExit, match=r"^0$"):
        runpy.run_module(f"starters.{command}", run_name="__main__")
    assert f"wdrip {command}" in capsys.readouterr().out


@pytest.mark.parametrize("arguments", ["--state s --config c --stop-machines", "clean --state s"])
def test_local_cloud_accepts_its_released_arguments(arguments):
    assert current.parse_cloud_arguments(arguments.split()).state == "s"


def test_released_make_targets_exist():
    targets = re.findall(r"^([a-z-]+):", (REPOSITORY / "Makefile").read_text(), re.MULTILINE)
    assert set(MAKE_TARGETS.split()) <= set(targets)


@pytest.mark.parametrize(
    ("managed", "cell"), [(True, "Running"), (False, "Running, not kept"), (None, "Running, kept?")]
)
def test_status_column_has_its_released_words(managed, cell):
    record = SimpleNamespace(name="prod", phase="Running")
    assert current.status_cell(record, {"prod": SimpleNamespace(managed=managed)}) == cell
