"""The commands of docs/get-started/tutorial.md, run in one shell as they are written there."""

import re
import subprocess
from pathlib import Path

import pytest

from tests.abandoned import if_killed
from tests.e2e.stack import BIN, Stack

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(2400)]

PAGE = (Path(__file__).parents[2] / "docs/get-started/tutorial.md").read_text(encoding="utf-8")


def test_the_tutorial_works_to_its_end(tmp_path):
    # The first block installs what `make test-long` has installed already.
    preparation, *blocks = re.findall(r"```bash\n(.*?)```", PAGE, re.DOTALL)
    assert preparation.startswith("make setup")
    folder, environment = tmp_path / "wdrip-tutorial", Stack(tmp_path).environment
    down = (
        "env",
        f"WDRIP_CONFIG={folder}/config",
        BIN / "wdrip",
        "down",
        "--yes",
        "--state",
        folder / "state",
    )
    with if_killed(*down):
        try:
            done = subprocess.run(
                ["bash", "-eu", "-o", "pipefail", "-c", "".join(blocks)],
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                text=True,
                check=False,
            )
        finally:
            subprocess.run(down, env=environment, check=False)
    assert done.returncode == 0, done.stdout
    assert "\n3.50\n" in done.stdout.partition("\n4.20\n")[2]
    assert re.search(r" changed +shop +configmaps/prices\n", done.stdout)
    _, restored, afterwards = done.stdout.partition("\n42\n")
    assert restored, done.stdout
    roles = re.findall(r"^\S+ +Ready +(\S+) .* v1\.", afterwards, re.MULTILINE)
    assert sorted(roles) == ["<none>", *["control-plane"] * 3]
    assert not folder.exists()
