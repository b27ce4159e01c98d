"""Record a release: `python -m tests.contract.record COMMIT`. See docs/development/testing.md.

The commit's own code writes one of each stored document, and says what it reads from users' files.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

from tests.contract.releases import RELEASED, releases_with, unpack


def run_python(code, *arguments, **options):
    """Run Python with the checkout `code` in place of today's."""
    variables = {**os.environ, "PYTHONPATH": str(code)}
    return subprocess.run([sys.executable, *arguments], cwd=code, env=variables, text=True, **options)  # noqa: PLW1510


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("commit", help="the abbreviated hash of the release's commit")
    commit, earlier = parser.parse_args().commit, releases_with("bucket")
    if any(folder.name.endswith(commit[:7]) for folder in earlier):
        parser.error(f"{commit} is recorded already")
    with tempfile.TemporaryDirectory() as temporary:
        code = unpack(commit, Path(temporary))
        release = code / "recorded"
        run_python(code, "-m", "tests.contract.write_stored", str(release), check=True)
        with (release / "accepted.jsonl").open("w") as accepted:
            run_python(code, "-m", "tests.contract.accepted", stdout=accepted, check=True)
        version = tomllib.loads((code / "pyproject.toml").read_text())["project"]["version"]
        shutil.copytree(release, RELEASED / f"{len(earlier) + 1:02}-{version}-{commit[:7]}")


if __name__ == "__main__":
    main()
