"""Where the records of released versions are."""

import subprocess
from pathlib import Path

REPOSITORY = Path(__file__).parents[2]
RELEASED = Path(__file__).with_name("released")


def read_lines(file):
    return {line for line in file.read_text().splitlines() if line and not line.startswith("#")}


def recorded_surface():
    """Return the lines of all recorded releases that must still hold."""
    lines = {line for file in RELEASED.glob("*/surface.txt") for line in read_lines(file)}
    return lines - read_lines(RELEASED / "relaxed.txt")


def unpack(commit, folder):
    """Write the files of a commit of this repository into a folder, and return the folder."""
    archive = subprocess.run(["git", "archive", commit], cwd=REPOSITORY, capture_output=True, check=False)
    assert archive.returncode == 0, f"the git history lacks {commit}: {archive.stderr.decode()}"
    subprocess.run(["tar", "--extract", "--directory", str(folder)], input=archive.stdout, check=True)
    return folder
