"""The workflows in .github, which no test runs."""

import re
import subprocess
from pathlib import Path

import pytest
import yaml

_ROOT = Path(__file__).parents[2]
_FILES = sorted(_ROOT.glob(".github/workflows/*.yml"))


def test_workflows_run_only_make_targets_that_exist_and_the_steps_of_a_release():
    targets = re.findall(r"^([a-z-]+):", (_ROOT / "Makefile").read_text(), re.MULTILINE)
    jobs = [job for file in _FILES for job in yaml.safe_load(file.read_text())["jobs"].values()]
    commands = {step["run"] for job in jobs for step in job["steps"] if "run" in step}
    assert "make test" in commands
    others = commands - {f"make {target}" for target in targets}
    assert {command.partition(' "')[0] for command in others} == {"hack/release.sh", "gh release create"}


@pytest.mark.long
def test_actionlint_accepts_the_workflows():
    install = [_ROOT / "hack/conda-install.sh", "actionlint", "actionlint=1.7"]
    program = subprocess.check_output(install, text=True).strip()
    command = [program, "-config-file", _ROOT / ".github/actionlint.yaml", *_FILES]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
