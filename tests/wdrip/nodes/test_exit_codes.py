"""An exit code has one number and one meaning, for scripts and code alike."""

import re
from pathlib import Path

from wdrip.nodes.launcher import ExitCode

ROOT = Path(__file__).parents[3]
SCRIPTS = sorted((ROOT / "wdrip/nodes/scripts").rglob("*.sh"))


def test_no_script_uses_a_literal_exit_code() -> None:
    for script in SCRIPTS:
        text = script.read_text(encoding="utf-8")
        assert not re.findall(r"(?m)^\s*(?:export )?[A-Z_]+=\d\d$", text), script
        assert not re.findall(r"(?:\bfail|\bexit) +\d\d+", text), script


def test_every_code_that_a_script_uses_is_defined() -> None:
    used = {
        name
        for script in SCRIPTS
        for name in re.findall(r'(?:\bfail|\bexit) "\$([A-Z_]+)"', script.read_text(encoding="utf-8"))
    }
    assert used == {code.name for code in ExitCode}
