"""The image cache: one directory per recipe, either complete or absent."""

import fcntl
import os
import shutil
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from localcloud.images.recipe import Recipe, machine_recipe

_LOCK_DEADLINE = 1800
"""Seconds to wait for another run that builds the same image; that takes a few minutes."""


class ImageError(Exception):
    """The image cannot be built or is missing; the message says what to do."""


def default_cache() -> Path:
    """Return the cache directory of this user: WDRIP_CACHE, else `wdrip` in the XDG cache directory."""
    if chosen := os.environ.get("WDRIP_CACHE"):
        return Path(chosen)
    return Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "wdrip"


def image_directory(cache: Path, recipe: Recipe) -> Path:
    """Return the directory of a recipe's image; it exists only when the image is complete."""
    return cache / "images" / recipe.digest()


def rootfs(cache: Path | None = None) -> Path:
    """Return the root file system that machines boot from, to be used read-only.

    Raises ImageError when it has not been prepared.
    """
    found = image_directory(cache or default_cache(), machine_recipe()) / "rootfs"
    if not found.is_dir():
        raise ImageError(f"no machine image at {found}; build it with: python -m localcloud.images prepare")
    return found


@contextmanager
def exclusive(
    directory: Path, report: Callable[[str], None], deadline: float = _LOCK_DEADLINE
) -> Iterator[None]:
    """Hold the lock for building `directory`; waits up to `deadline` seconds for another run.

    The kernel releases the lock when its holder dies, so a killed run blocks nothing.
    """
    directory.parent.mkdir(parents=True, exist_ok=True)
    with (directory.parent / f".{directory.name}.lock").open("w") as handle:
        until = time.monotonic() + deadline
        reported = False
        while True:
            try:
                fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            except BlockingIOError as held:
                if time.monotonic() > until:
                    raise ImageError(f"another run has held {handle.name} for {deadline:.0f} s") from held
                if not reported:
                    report("another run is building this image; waiting for it")
                    reported = True
                time.sleep(0.2)
        yield


def publish(directory: Path, build: Callable[[Path], None]) -> None:
    """Build `directory` by `build(temporary directory)` and one rename: it appears complete or not at all.

    Call it within `exclusive`. Incomplete results of killed runs are removed first.
    """
    prefix = f".{directory.name}.part-"
    for leftover in directory.parent.glob(f"{prefix}*"):
        shutil.rmtree(leftover)
    temporary = Path(tempfile.mkdtemp(prefix=prefix, dir=directory.parent))
    try:
        build(temporary)
        temporary.chmod(0o755)
        temporary.rename(directory)
    except BaseException:
        shutil.rmtree(temporary, ignore_errors=True)
        raise
