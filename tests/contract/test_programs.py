"""What programs written for 0.3.0 import, start and match on, beyond the recorded surface."""

import importlib
import json
import re
import runpy
import sys
from types import SimpleNamespace

import pytest
from temporalio import workflow
from temporalio.worker.workflow_sandbox import SandboxedWorkflowRunner, SandboxRestrictions

from tests.contract import current
from tests.contract.releases import (
    RELEASED,
    REPOSITORY,
    list_columns,
    read_lines,
    recorded_surface,
    releases_with,
)

COMMANDS = sorted(
    match[1] for line in recorded_surface() if (match := re.fullmatch(r"command wdrip (\w+)", line))
)
MAKE_TARGETS = "help setup demo down lint format test-fast test test-long bench docs lock clean"


def has_name(module, path):
    """True if the module has `name`, or `Class.member`."""
    name, _, member = path.partition(".")
    if not member or not hasattr(module, name):
        return hasattr(module, name)
    cls = getattr(module, name)
    fields = {*getattr(cls, "model_fields", ()), *getattr(cls, "__dataclass_fields__", ())}
    return hasattr(cls, member) or member in fields


def test_released_names_can_be_imported_from_their_released_modules():
    rows = [line.split() for line in read_lines(RELEASED / "imports.txt")]
    missing = [
        f"{module}:{name}"
        for module, *names in rows
        for name in names
        if not has_name(importlib.import_module(module), name)
    ]
    assert rows
    assert sorted(missing) == []


@pytest.mark.parametrize("shared", [(), ("wdrip",), ("wdrip.models.backup.requests",)], ids=str)
async def test_released_paths_can_be_imported_in_the_workflow_sandbox(shared, tmp_path, monkeypatch):
    (tmp_path / "users_workflow.py").write_text(
        "from temporalio import workflow\n"
        "from wdrip.models.backup_request import BackupRequest\n"
        "from wdrip.models.cluster import ScaleRequest\n"
        "from wdrip.models import kept_objects, observation, workload\n"
        "from wdrip.models.backup.requests import BackupRequest as Current\n"
        "assert BackupRequest is Current\n"
        "import sys\n"
        "sys.imported_requests.append(BackupRequest)\n"
        "@workflow.defn\n"
        "class Nightly:\n"
        "    @workflow.run\n"
        "    async def run(self, scale: ScaleRequest, backup: BackupRequest) -> None: ...\n"
    )
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "imported_requests", [], raising=False)
    sys.modules.pop("users_workflow", None)
    nightly = importlib.import_module("users_workflow").Nightly
    finders = list(sys.meta_path)
    runner = SandboxedWorkflowRunner(SandboxRestrictions.default.with_passthrough_modules(*shared))
    runner.prepare_workflow(workflow._Definition.must_from_class(nightly))
    outside, inside = sys.imported_requests
    assert (inside is outside) == bool(shared)
    assert sys.meta_path == finders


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


@pytest.mark.parametrize("release", releases_with("columns.json"), ids=lambda release: release.name)
def test_columns_of_the_crds_are_only_added_at_the_end(release):
    today = list_columns(current.CRDS)
    # 0.4.0 was released with this column in the middle: see docs/reference/compatibility.md.
    inserted = {"UP-TO-DATE"} if "-0.3.0-" in release.name else set()
    for crd, recorded in json.loads((release / "columns.json").read_text()).items():
        assert [name for name in today[crd] if name.upper() not in inserted][: len(recorded)] == recorded
