"""The build id: the same for the same code, another one for any other."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import wdrip
from wdrip.build_id import BUILD_ID, build_id
from wdrip.errors import InvalidInput

_ROOT = Path(__file__).parents[2]


def test_build_id_has_the_version_and_a_digest_of_the_code() -> None:
    version, _, digest = build_id({}).partition("-")
    assert version == wdrip.__version__
    assert len(digest) == 8
    assert build_id({}) == build_id({})


def test_build_id_depends_on_the_code_and_not_on_its_location(tmp_path: Path) -> None:
    for part in ("wdrip", "workflows", "activities"):
        shutil.copytree(_ROOT / part, tmp_path / part)
    shutil.copy(_ROOT / "worker.py", tmp_path)
    # What running it leaves is not code.
    (tmp_path / "wdrip" / "planning" / "__pycache__" / "left.py.tmp").parent.mkdir(exist_ok=True)
    (tmp_path / "wdrip" / "planning" / "__pycache__" / "left.py.tmp").touch()
    assert _elsewhere(tmp_path) == build_id({})

    with (tmp_path / "wdrip" / "planning" / "quorum.py").open("a") as planner:
        planner.write("# another planner\n")
    assert _elsewhere(tmp_path) != build_id({})


def _elsewhere(root: Path) -> str:
    program = "from wdrip.build_id import build_id; print(build_id({}))"
    done = subprocess.run(
        [sys.executable, "-c", program], cwd=root, capture_output=True, text=True, check=True
    )
    return done.stdout.strip()


def test_environment_overrides_the_build_id() -> None:
    assert build_id({BUILD_ID: "0.3.0-nightly.42"}) == "0.3.0-nightly.42"


@pytest.mark.parametrize("wanted", ["a b", "-x", "a/b", "x" * 64, "a'b"])
def test_invalid_build_id_is_rejected(wanted: str) -> None:
    with pytest.raises(InvalidInput, match=BUILD_ID):
        build_id({BUILD_ID: wanted})
