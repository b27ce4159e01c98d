"""The public surface may only grow: see docs/reference/compatibility.md."""

import asyncio
import io
import os
import re
from contextlib import redirect_stdout

import pytest

from starters.cli import main
from tests.contract.additions import BLOCKED, HARMLESS, list_additions
from tests.contract.current import FEATURE_NAMES
from tests.contract.outputs import PRINTING, describe_outputs, serving
from tests.contract.releases import RELEASED, REPOSITORY, read_lines, recorded_surface, releases_with
from tests.contract.surface import Surface
from wdrip import __version__

RECORDED = recorded_surface()
OUTPUTS = {line for line in RECORDED if line.startswith(("output of", "exit code of"))}


@pytest.fixture(scope="module")
def described():
    return Surface(RECORDED).describe()


def assert_all_hold(recorded, today):
    assert recorded
    if missing := sorted(recorded - today):
        pytest.fail("Removed or changed since a release:\n" + "\n".join(missing), pytrace=False)


def run(arguments):
    with redirect_stdout(io.StringIO()) as printed:
        return main(arguments), printed.getvalue()


def test_everything_that_a_release_offered_is_still_there(described):
    assert_all_hold(RECORDED - OUTPUTS, described)


def test_every_new_key_prevents_a_rollback_or_is_known_to_be_harmless(described):
    decided = {addition for group in (*BLOCKED.values(), *HARMLESS.values()) for addition in group}

    assert list_additions(described, RECORDED) - decided == set(), "see tests/contract/additions.py"
    assert BLOCKED.keys() <= FEATURE_NAMES


def test_new_keys_values_and_patterns_count_as_additions():
    size = "crd nodepools.alibabacloud.com v1 .spec.size"
    old = {"config config.yaml: a.b:File", 'wire a.b:File.mode: "old"', f'{size} pattern "G"'}
    new = {
        *('wire a.b:File.mode: "new"', "wire a.b:File.parts[]: a.b:Part", "wire a.b:Part.name: str"),
        *(f'{size} pattern "Gi?"', "stored note.text: str", "wire a.b:NeverStored.name: str"),
    }

    assert list_additions(old | new, old) == {"File.mode=new", "File.parts", "nodepools.spec.size", "note"}


async def test_commands_print_every_key_and_column_that_a_release_printed(tmp_path, monkeypatch):
    for variable in [name for name in os.environ if name.startswith(("WDRIP_", "TEMPORAL_", "ALIBABA_"))]:
        monkeypatch.delenv(variable)
    printed = set()
    # What a command prints depends on the data, and no release's data makes it print everything.
    for release in reversed(releases_with("surface.txt")):
        folder = tmp_path / release.name
        async with serving(release, folder) as environment:
            for variable, value in environment.items():
                monkeypatch.setenv(variable, value)
            printed |= await asyncio.to_thread(describe_outputs, run)
        if printed >= OUTPUTS:
            break
    assert_all_hold(OUTPUTS, printed)


def test_every_command_with_json_output_is_run_by_the_contract(described):
    commands = {
        line.removeprefix("command wdrip ").removesuffix(" -o choice json")
        for line in described
        if line.endswith(" -o choice json")
    }
    assert "get" in commands
    assert {
        name for name in commands if not any(f"{run} ".startswith(f"{name} ") for run in PRINTING)
    } == set()


def test_only_recorded_lines_that_no_longer_hold_are_listed_as_relaxed(described):
    relaxed = read_lines(RELEASED / "relaxed.txt")
    assert relaxed <= {line for file in RELEASED.glob("*/surface.txt") for line in read_lines(file)}
    assert not relaxed & described


def test_every_earlier_version_in_the_changelog_is_recorded():
    """Otherwise what that version added could be removed unnoticed."""
    changelog = (REPOSITORY / "CHANGELOG.md").read_text(encoding="utf-8")
    versions = set(re.findall(r"^## (\d+\.\d+\.\d+)", changelog, re.MULTILINE))
    recorded = {folder.name.split("-")[1] for folder in releases_with("bucket")}
    assert "0.3.0" in versions
    assert versions - {__version__} <= recorded
