"""What `pip install` gets: dependencies within ranges, the local stack as an extra, licence and scripts."""

import re
import shutil
import subprocess
import sys
import tomllib
import zipfile
from email.parser import Parser
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.version import Version

from starters.local import stack
from wdrip import __version__, build_id
from wdrip.errors import PermanentError

ROOT = Path(__file__).parents[1]
PYPROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))
PROJECT = PYPROJECT["project"]


def _pinned(file: str) -> dict[str, Version]:
    lines = (ROOT / "requirements" / file).read_text(encoding="utf-8").splitlines()
    pairs = (line.split()[0].split("==") for line in lines if "==" in line and not line.startswith(" "))
    return {name.lower(): Version(version) for name, version in pairs}


@pytest.mark.parametrize(
    ("requirements", "file"),
    [(PROJECT["dependencies"], "runtime.txt"), (PROJECT["optional-dependencies"]["local"], "dev.txt")],
    ids=["wdrip", "local"],
)
def test_each_dependency_has_a_range_that_contains_the_tested_version(
    requirements: list[str], file: str
) -> None:
    pinned = _pinned(file)
    for requirement in map(Requirement, requirements):
        assert {bound.operator for bound in requirement.specifier} == {">=", "<"}, requirement
        assert pinned[requirement.name] in requirement.specifier, requirement


def test_the_wheel_has_the_command_the_local_cloud_and_the_licence(tmp_path: Path) -> None:
    source = tmp_path / "source"
    ignored = shutil.ignore_patterns(
        ".git", ".venv", "*.egg-info", "tests", "build", ".*cache*", "__pycache__"
    )
    shutil.copytree(ROOT, source, ignore=ignored, symlinks=True)
    # What pip calls, without pip's own start and its separate run for the metadata.
    backend = PYPROJECT["build-system"]["build-backend"]
    build = f"from {backend} import build_wheel; build_wheel({str(tmp_path)!r})"
    subprocess.run([sys.executable, "-c", build], cwd=source, check=True, capture_output=True)
    (wheel,) = tmp_path.glob("wdrip-*.whl")
    with zipfile.ZipFile(wheel) as archive:
        files = archive.namelist()
        archive.extractall(tmp_path / "installed")
        (path,) = (file for file in files if file.endswith(".dist-info/METADATA"))
        metadata = Parser().parsestr(archive.read(path).decode())
    assert metadata.get_all("Provides-Extra") == ["local"]
    assert metadata["License-Expression"] == "Apache-2.0"
    assert any(file.endswith("licenses/LICENSE") for file in files)
    top = {file.split("/")[0] for file in files if ".dist-info/" not in file}
    assert top == {"activities", "localcloud", "starters", "wdrip", "workflows", "worker.py"}
    sources = {path for folder in top for path in (source / folder).rglob("[!.]*") if path.is_file()}
    assert {path.relative_to(source).as_posix() for path in sources} - set(files) == set()
    shutil.rmtree(source)
    export = [sys.executable, "-m", "starters.deploy", "export", tmp_path / "deploy"]
    subprocess.run(export, cwd=tmp_path / "installed", check=True)
    for path in ROOT.glob("deploy/*/*"):
        assert (tmp_path / path.relative_to(ROOT)).read_bytes() == path.read_bytes()


def test_the_build_id_covers_every_kind_of_file_in_the_wheel() -> None:
    patterns = PYPROJECT["tool"]["setuptools"]["package-data"]["*"]
    assert {".py", *(pattern[1:] for pattern in patterns if pattern[0] == "*")} == build_id._SUFFIXES


def test_up_says_how_to_install_what_it_lacks(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(stack, "_MODULES", ("aiohttp", "no_such_module"))
    made = stack.LocalStack(tmp_path / "state", tmp_path / "config")
    with pytest.raises(PermanentError, match=r"no_such_module.*install\.sh.*--local"):
        made.up(print)
    assert not (tmp_path / "state").exists()


@pytest.mark.parametrize("name", ["LICENSE", "CHANGELOG.md", "SECURITY.md", "CONTRIBUTING.md"])
def test_the_files_that_users_expect_exist(name: str) -> None:
    assert (ROOT / name).read_text(encoding="utf-8").strip()


def test_the_changelog_has_this_version() -> None:
    assert PROJECT["version"] == __version__
    changelog = (ROOT / "CHANGELOG.md").read_text(encoding="utf-8")
    assert re.search(rf"^## {re.escape(__version__)}\b", changelog, re.MULTILINE)
