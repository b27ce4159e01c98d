"""What killed test runs have left on this host: each run records how to remove it, and the next run does so.

Servers, clouds and machines outlive the process that started them, and no `finally` runs after SIGKILL. So
the starter keeps a file locked, with the removal command, until it has removed what it started. An unlocked
file belongs to a run that died.
"""

import fcntl
import json
import os
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from uuid import uuid4

FOLDER = Path(tempfile.gettempdir()) / f"wdrip-runs-{os.getuid()}"
_REMOVAL_SECONDS = 300
_NOT_FOUND = 127
"""How `env` says that there is no such program (POSIX)."""
_ROOT = Path(__file__).parents[1]


@contextmanager
def if_killed(*removal: object, folder: Path = FOLDER) -> Iterator[None]:
    """If this process is killed before the block ends, a later run runs the command `removal`, which has to
    succeed also when there is nothing to remove."""
    folder.mkdir(mode=0o700, exist_ok=True)
    path = folder / uuid4().hex
    with path.open("w", encoding="utf-8") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        json.dump([str(item) for item in removal], file)
        file.flush()
        yield
        # Not in a `finally`: what could not be removed is the next run's.
        path.unlink()


def remove_abandoned(folder: Path = FOLDER) -> list[str]:
    """Remove what runs that died have left; the commands that did it. A command that fails raises
    CalledProcessError and will be tried again by the next run."""
    done = []
    for path in sorted(folder.glob("*")):
        # A run that ends right now removes its own; one whose checkout is gone cannot be helped from here.
        with suppress(FileNotFoundError, BlockingIOError), path.open(encoding="utf-8") as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            removal = file.read()
            # Empty: locked and written in the next moment, or killed in that moment and nothing started.
            # Gone: its own run, or another, did the removal after this one had opened the file.
            if removal and path.exists():
                ended = subprocess.run(json.loads(removal), cwd=_ROOT, check=False, timeout=_REMOVAL_SECONDS)
                if ended.returncode == _NOT_FOUND:
                    continue
                ended.check_returncode()
                path.unlink()
                done.append(removal)
    return done
