"""The parts of `make test-long` cover every long test exactly once."""

from itertools import count
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests import long_parts
from tests.long_parts import MAX_MINUTES, PARTS, main

ROOT = Path(__file__).parents[1]


def test_every_long_test_is_in_exactly_one_part(request):
    # The collection also knows tests that are long through a fixture, but only those of this run.
    collected = set(request.config.long_test_files)
    marked = {path for path in (ROOT / "tests").rglob("*.py") if "mark." + "long" in path.read_text()}

    for file in collected | marked:
        found = [
            name for name, part in PARTS.items() for path in part.paths if file.is_relative_to(ROOT / path)
        ]
        assert len(found) == 1, f"{file} is in the parts {found}: see tests/long_parts.py"


@pytest.mark.parametrize("name", PARTS)
def test_part_is_short_enough_and_its_paths_exist(name):
    assert PARTS[name].minutes <= MAX_MINUTES
    assert [path for path in PARTS[name].paths if not (ROOT / path).exists()] == []


@pytest.mark.parametrize("arguments", [["pools", "nonsense"], ["--hours", "nonsense"]])
def test_wrong_argument_is_one_error_and_nothing_runs(arguments, capsys, monkeypatch):
    monkeypatch.setattr(long_parts, "_run", lambda *_, **__: pytest.fail("a command ran"))

    assert main(arguments) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert "`nonsense`" in line


def test_failed_part_fails_the_run_and_later_parts_still_run(capsys, monkeypatch):
    monkeypatch.setattr(long_parts, "_run", lambda command, **_: PARTS["pools"].paths[0] not in command)

    assert main(["pools", "masters"]) == 1
    pools, masters = capsys.readouterr().err.splitlines()[-2:]
    assert "pools: FAILED" in pools
    assert "masters: passed" in masters


def test_slow_part_is_reported_and_still_passes(capsys, monkeypatch):
    clock = count(0, (MAX_MINUTES + 1) * 60)
    monkeypatch.setattr(long_parts, "time", SimpleNamespace(monotonic=lambda: next(clock)))
    monkeypatch.setattr(long_parts, "_run", lambda _, **__: True)

    assert main(["pools"]) == 0
    assert f"{MAX_MINUTES + 1} min, over the limit" in capsys.readouterr().err
