"""The cache of downloads and builds. Each result is a directory that is either complete or absent.

A directory's name contains a digest of its inputs, so its content never changes. `checksums.json` inside
shows whether it is still intact.
"""

import fcntl
import hashlib
import json
import shutil
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from wdrip.errors import PermanentError

CHECKSUMS = "checksums.json"

Report = Callable[[str], None]

_LOCK_TIMEOUT_SECONDS = 3600
"""How long to wait for another run that builds the same thing. The slowest build, on one core, takes less."""


def sha256_of(path: Path) -> str:
    with path.open("rb") as content:
        return hashlib.file_digest(content, "sha256").hexdigest()


def recorded_sha256(path: Path) -> str:
    """Return the digest that was recorded for a file at the top of a cached directory."""
    checksums: dict[str, str] = json.loads((path.parent / CHECKSUMS).read_text())
    return checksums[path.name]


def find_damage(directory: Path) -> str | None:
    """Describe the damage to a cached directory; None if every file matches its checksum."""
    try:
        checksums: dict[str, str] = json.loads((directory / CHECKSUMS).read_text())
        for name, expected in checksums.items():
            if sha256_of(directory / name) != expected:
                return f"{name} has changed"
    except (OSError, ValueError, AttributeError) as problem:
        return str(problem)
    return None


def cached(directory: Path, build: Callable[[Path], None], report: Report) -> Path:
    """Return `directory`. Unless it exists and is intact, create it with `build(temporary directory)`.

    Concurrent runs wait for each other. A damaged directory is reported and rebuilt. If `build` raises an
    error (a full disk becomes PermanentError), the directory is not created.
    """
    directory.parent.mkdir(parents=True, exist_ok=True)
    with exclusive(directory, report):
        if directory.exists():
            problem = find_damage(directory)
            if problem is None:
                return directory
            report(f"{directory.name} in the cache is damaged ({problem}); making it again")
            shutil.rmtree(directory)
        _publish(directory, build)
    return directory


@contextmanager
def exclusive(directory: Path, report: Report, deadline: float = _LOCK_TIMEOUT_SECONDS) -> Iterator[None]:
    """Hold the lock for building `directory`. Wait at most `deadline` seconds for another run, and report it.

    The kernel releases the lock when its holder dies, so a killed run blocks no other.
    """
    with (directory.parent / f".{directory.name}.lock").open("w") as handle:
        until = time.monotonic() + deadline
        reported = False
        while True:
            try:
                fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            except BlockingIOError as held:
                if time.monotonic() > until:
                    raise PermanentError(
                        f"another run has been making {directory.name} for {deadline:.0f} s; see who holds "
                        f"{handle.name}"
                    ) from held
                if not reported:
                    report(f"another run is making {directory.name}; waiting for it")
                    reported = True
                time.sleep(0.2)
        yield


def _publish(directory: Path, build: Callable[[Path], None]) -> None:
    prefix = f".{directory.name}.part-"
    for leftover in directory.parent.glob(f"{prefix}*"):
        shutil.rmtree(leftover)
    temporary = Path(tempfile.mkdtemp(prefix=prefix, dir=directory.parent))
    try:
        build(temporary)
        files = [path for path in sorted(temporary.rglob("*")) if path.is_file() and not path.is_symlink()]
        checksums = {path.relative_to(temporary).as_posix(): sha256_of(path) for path in files}
        (temporary / CHECKSUMS).write_text(json.dumps(checksums, indent=1))
        temporary.rename(directory)
    except OSError as problem:
        raise PermanentError(
            f"cannot write {directory}: {problem}; check free space (a build needs 6 GB) and permissions"
        ) from problem
    finally:
        shutil.rmtree(temporary, ignore_errors=True)
