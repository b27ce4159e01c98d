"""`wdrip deploy export`. tests/test_packaging.py runs it from a wheel."""

import os

import pytest

from starters import deploy
from tests.docs.task_pages import TASKS, read_steps
from tests.starters.errors import assert_invalid, error_line


def test_the_export_prints_what_the_manual_shows(tmp_path, monkeypatch, capsys):
    steps = read_steps((TASKS / "running.md").read_text(encoding="utf-8"))
    (step,) = (step for step in steps if step.command.startswith("wdrip deploy export"))
    monkeypatch.chdir(tmp_path)
    assert deploy.main(step.command.split()[2:]) == 0
    assert step.excerpt
    assert capsys.readouterr().out.endswith(step.excerpt.removeprefix("...\n"))


def test_a_second_export_adds_only_the_missing_files(tmp_path, capsys):
    script = tmp_path / "temporal/setup-schema.sh"
    assert deploy.main(["export", str(tmp_path)]) == 0
    assert str(script) in capsys.readouterr().out.splitlines()
    script.unlink()
    assert deploy.main(["export", str(tmp_path)]) == 0
    assert os.access(script, os.X_OK)


@pytest.mark.parametrize("kind", ["edited", "dangling link"])
def test_nothing_is_written_if_a_file_differs(tmp_path, capsys, kind):
    own = tmp_path / "temporal/dynamic-config.yaml"
    own.parent.mkdir()
    if kind == "edited":
        own.write_text("mine")
    else:
        own.symlink_to("missing")
    assert deploy.main(["export", str(tmp_path)]) == 2
    assert_invalid(error_line(capsys), "FOLDER", str(own))
    assert [path.read_text() for path in tmp_path.rglob("*") if path.is_file()] == ["mine"] * own.exists()


def test_a_folder_that_cannot_be_created_is_invalid_input(tmp_path, capsys):
    (tmp_path / "file").touch()
    assert deploy.main(["export", str(tmp_path / "file/deploy")]) == 2
    assert_invalid(error_line(capsys), "FOLDER", "Not a directory")
