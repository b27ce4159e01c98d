"""Background processes are found again, told apart from others, and stopped with SIGTERM or SIGKILL."""

import json
import os
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from starters.local.processes import BackgroundProcess
from wdrip.errors import PermanentError

_SLEEPER = [sys.executable, "-c", "import time; print('here', flush=True); time.sleep(60)"]
_IGNORES_SIGTERM = [
    sys.executable,
    "-c",
    "import signal, time; signal.signal(15, signal.SIG_IGN); print('here', flush=True); time.sleep(60)",
]


@pytest.fixture
def process(tmp_path: Path) -> Iterator[BackgroundProcess]:
    background = BackgroundProcess("sleeper", tmp_path)
    yield background
    background.stop(seconds=0)


def _start(process: BackgroundProcess, command: list[str]) -> int:
    process.start(command, {})
    process.await_ready(lambda: "here" in process.log.read_text(encoding="utf-8"), seconds=20)
    pid = process.pid()
    assert pid is not None
    return pid


def test_is_found_again_by_another_object(process: BackgroundProcess, tmp_path: Path) -> None:
    pid = _start(process, _SLEEPER)
    assert BackgroundProcess("sleeper", tmp_path).pid() == pid
    assert os.getsid(pid) == pid


def test_reused_process_id_is_not_mistaken_for_the_process(
    process: BackgroundProcess, tmp_path: Path
) -> None:
    record = {"pid": os.getpid(), "startTime": "1"}
    (tmp_path / "sleeper.json").write_text(json.dumps(record), encoding="utf-8")
    assert process.pid() is None
    assert process.stop(seconds=1) is False


def test_stop_ends_it(process: BackgroundProcess) -> None:
    _start(process, _SLEEPER)
    assert process.stop(seconds=10) is True
    assert process.pid() is None
    assert process.stop(seconds=10) is False


def test_stop_kills_a_process_that_ignores_sigterm(process: BackgroundProcess) -> None:
    _start(process, _IGNORES_SIGTERM)
    assert process.stop(seconds=0.2) is True
    assert process.pid() is None


def test_exit_during_startup_reports_the_log(process: BackgroundProcess) -> None:
    process.start([sys.executable, "-c", "raise SystemExit('port taken')"], {})
    with pytest.raises(PermanentError, match=r"sleeper exited.*port taken"):
        process.await_ready(lambda: False, seconds=20)


def test_never_ready_has_a_deadline(process: BackgroundProcess) -> None:
    _start(process, _SLEEPER)
    with pytest.raises(PermanentError, match=r"not ready.*: here"):
        process.await_ready(lambda: False, seconds=0.2)
