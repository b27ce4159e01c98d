"""Update the snapshot of what the user docs show: `python -m tests.contract.snapshot`.

In snapshot.txt, a line that no release has had yet begins with `+ `. A released line that no longer holds
moves to removed.txt, where it needs a heading. After a release, `--released` drops both kinds of marks.
"""

import argparse
import asyncio
import tempfile
from pathlib import Path

from tests.contract.outputs import describe_outputs
from tests.contract.surface import describe_surface
from wdrip.process_exit import exit_process

SNAPSHOT, REMOVED = (Path(__file__).with_name(name) for name in ("snapshot.txt", "removed.txt"))
NEW = "+ "
UPGRADE_STEP, STILL_WORKS, UNDECIDED = "# Upgrade step: ", "# Still works: ", "# Undecided"


def read_snapshot():
    return {line.removeprefix(NEW) for line in SNAPSHOT.read_text().splitlines()}


def read_removed():
    """Return the lines of removed.txt by their heading."""
    groups = (group.splitlines() for group in REMOVED.read_text().split("\n\n") if group.strip())
    return {heading: set(lines) for heading, *lines in groups}


def update(today, is_released=False):
    removed = {} if is_released else read_removed()
    earlier = {line for line in SNAPSHOT.read_text().splitlines() if not line.startswith(NEW)}
    released = today if is_released else earlier.union(*removed.values())
    removed.setdefault(UNDECIDED, set()).update(released - today.union(*removed.values()))
    groups = ([heading, *sorted(lines - today), ""] for heading, lines in removed.items() if lines - today)
    REMOVED.write_text("\n".join(map("\n".join, groups)))
    SNAPSHOT.write_text("".join(f"{'' if line in released else NEW}{line}\n" for line in sorted(today)))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--released", action="store_true", help="this code has just been released")
    released = parser.parse_args().released
    with tempfile.TemporaryDirectory() as folder:
        update(describe_surface() | asyncio.run(describe_outputs(Path(folder))), released)
    exit_process(0)
