"""What a killed run leaves is removed by the next one; what a living run uses is not."""

import fcntl
import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from tests.abandoned import if_killed, remove_abandoned


@contextmanager
def _run(folder: Path, mark: Path) -> Iterator["subprocess.Popen[bytes]"]:
    """Another process that has recorded how to remove what it created, and still uses it."""
    script = (
        "import sys, time; from pathlib import Path; from tests.abandoned import if_killed\n"
        "with if_killed('touch', sys.argv[2], folder=Path(sys.argv[1])):\n"
        "    print('told', flush=True); time.sleep(60)"
    )
    with subprocess.Popen([sys.executable, "-c", script, folder, mark], stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == b"told\n"
        try:
            yield process
        finally:
            process.kill()


def test_leftovers_of_a_killed_run_are_removed_once_and_others_stay(tmp_path: Path) -> None:
    folder, mark = tmp_path / "runs", tmp_path / "removed"
    with _run(folder, mark) as run:
        assert remove_abandoned(folder) == []
        assert not mark.exists()
        run.kill()
        run.wait()
        assert len(remove_abandoned(folder)) == 1
        assert mark.exists()
        assert remove_abandoned(folder) == []


def test_a_run_that_ends_in_order_leaves_nothing_to_do(tmp_path: Path) -> None:
    with if_killed("false", folder=tmp_path):
        pass
    assert remove_abandoned(tmp_path) == []


def test_a_run_that_ends_while_its_record_is_opened_is_not_removed_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    lock = fcntl.flock
    with ExitStack() as run:
        run.enter_context(if_killed("false", folder=tmp_path))

        def lock_after_the_end(*arguments: object) -> None:
            run.close()
            lock(*arguments)

        monkeypatch.setattr(fcntl, "flock", lock_after_the_end)
        assert remove_abandoned(tmp_path) == []


def test_a_removal_that_fails_is_reported_and_tried_again(tmp_path: Path) -> None:
    with pytest.raises(KeyError), if_killed("false", folder=tmp_path):
        raise KeyError
    for _ in range(2):
        with pytest.raises(subprocess.CalledProcessError):
            remove_abandoned(tmp_path)


def test_leftovers_of_a_deleted_checkout_do_not_stop_a_run(tmp_path: Path) -> None:
    for number, program in enumerate((["/no/such/checkout/wdrip"], ["env", "/no/such/checkout/wdrip"])):
        (tmp_path / str(number)).write_text(json.dumps(program), encoding="utf-8")
    assert remove_abandoned(tmp_path) == []
