"""The tests can run in any order, and do not affect each other."""

import os
import re
import subprocess
import sys
from pathlib import Path

from tests.suites import SEED

LEAVES_TRACES = """
import asyncio, gc, logging, os

forgotten = []

async def forget():
    forgotten.append(asyncio.Future())
    forgotten[-1].set_exception(ValueError())

def test_first(caplog):
    asyncio.run(forget())
    forgotten.clear()
    assert "never retrieved" in caplog.text
    asyncio.run(forget())
    logging.basicConfig(level="INFO", force=True)
    os.environ["LEFT_BEHIND"] = "1"

def test_second(caplog, capsys):
    forgotten.clear()
    gc.collect()
    logging.info("hidden")
    logging.warning("shown")
    assert caplog.messages == ["shown"]
    assert logging.StreamHandler not in map(type, logging.root.handlers)
    assert "LEFT_BEHIND" not in os.environ
"""

NUMBERED = """
import pytest

@pytest.mark.parametrize("number", range(10))
def test_it(number): ...
"""


def run_pytest(folder, source, seed=""):
    (folder / "test_it.py").write_text(source)
    root = str(Path(__file__).parents[1])
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-v", "-p", "tests.isolation", "-p", "tests.suites"],
        cwd=folder,
        env=os.environ
        | {"PYTHONPATH": root, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTEST_ADDOPTS": "", SEED: seed},
        capture_output=True,
        text=True,
        check=False,
    )
    return done.stdout


def test_a_test_does_not_see_the_futures_logging_or_environment_of_an_earlier_one(tmp_path):
    assert "2 passed" in run_pytest(tmp_path, LEAVES_TRACES)


def test_the_seed_decides_the_order(tmp_path):
    first, again, other = (re.findall(r"\[(\d)\]", run_pytest(tmp_path, NUMBERED, seed)) for seed in "112")
    assert first == again != other
    assert sorted(first) == sorted(other) == [*"0123456789"]
