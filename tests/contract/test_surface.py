"""What the user docs show changes only on purpose: see docs/reference/compatibility.md."""

import re

import pytest

from tests.contract import snapshot
from tests.contract.outputs import PRINTING, describe_outputs
from tests.contract.releases import REPOSITORY, releases_with
from tests.contract.snapshot import STILL_WORKS, UNDECIDED, UPGRADE_STEP, read_removed, read_snapshot
from tests.contract.surface import describe_surface
from wdrip import __version__

CHANGELOG = (REPOSITORY / "CHANGELOG.md").read_text(encoding="utf-8")
RECORDED = read_snapshot()
OUTPUTS = {line for line in RECORDED if line.startswith(("output of", "exit code of"))}


def assert_unchanged(recorded, today):
    changes = [f"{'-' if line in recorded else '+'} {line}" for line in sorted(recorded ^ today)]
    if changes:
        advice = "If you mean this change, run `python -m tests.contract.snapshot`:"
        pytest.fail("\n".join([advice, *changes]), pytrace=False)


def test_commands_files_crds_messages_and_names_equal_the_snapshot():
    assert_unchanged(RECORDED - OUTPUTS, describe_surface())


async def test_commands_print_the_keys_and_columns_of_the_snapshot(tmp_path):
    assert_unchanged(OUTPUTS, await describe_outputs(tmp_path))


def test_every_removal_quotes_its_upgrade_step_from_the_release_notes():
    newest_notes = " ".join(CHANGELOG.split("\n## ")[1].split())

    for heading in read_removed():
        assert heading.startswith((UPGRADE_STEP, STILL_WORKS)), "see docs/development/testing.md"
        assert heading.startswith(STILL_WORKS) or heading.removeprefix(UPGRADE_STEP) in newest_notes


def test_an_update_marks_new_lines_and_asks_only_about_released_lines_that_are_gone(tmp_path, monkeypatch):
    for name, text in (
        ("SNAPSHOT", "+ dropped\ngone\nkept\n"),
        ("REMOVED", f"{STILL_WORKS}x\nback\nwider\n"),
    ):
        (tmp_path / name).write_text(text)
        monkeypatch.setattr(snapshot, name, tmp_path / name)

    snapshot.update({"back", "kept", "new"})

    assert (tmp_path / "SNAPSHOT").read_text() == "back\nkept\n+ new\n"
    assert read_removed() == {f"{STILL_WORKS}x": {"wider"}, UNDECIDED: {"gone"}}


def test_every_command_with_json_output_is_run_by_the_contract():
    matches = (re.fullmatch("command wdrip (.*) -o choice json", line) for line in RECORDED)
    commands = {match[1] for match in matches if match}

    assert "get" in commands
    assert not {name for name in commands if not any(f"{run} ".startswith(f"{name} ") for run in PRINTING)}


def test_the_stored_documents_of_every_earlier_version_are_recorded():
    versions = set(re.findall(r"^## (\d+\.\d+\.\d+)", CHANGELOG, re.MULTILINE))
    recorded = {folder.name.split("-")[1] for folder in releases_with("bucket")}

    assert versions
    assert versions - {__version__} <= recorded
