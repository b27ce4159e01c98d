"""The build ID. In Temporal, workers with the same build ID form one version."""

import hashlib
import re
from collections.abc import Mapping
from functools import cache
from pathlib import Path

from wdrip import __version__
from wdrip.errors import InvalidInput

BUILD_ID = "WDRIP_BUILD_ID"
"""Environment variable that overrides the build ID derived from version and code."""

_CODE = ("wdrip", "workflows", "activities", "worker.py")
"""The code that a worker runs. These are in one directory wherever wdrip is installed."""

_SUFFIXES = frozenset({".py", ".sh", ".service", ".slice", ".conf", ".yaml", ".json", ".cfg", ".s", ".bin"})
"""Only files that are also part of an installed package are hashed."""

_ACCEPTED = re.compile(r"[A-Za-z0-9][A-Za-z0-9._+-]{0,62}")


def build_id(environment: Mapping[str, str]) -> str:
    """Return the build ID, e.g. `0.3.0-1f2e3d4c`. It is the same wherever the same code is installed.

    Raises InvalidInput if the environment sets an ID that Temporal or a command line cannot use.
    """
    override = environment.get(BUILD_ID, "")
    if not override:
        return f"{__version__}-{_digest(Path(__file__).parents[1])[:8]}"
    if not _ACCEPTED.fullmatch(override):
        raise InvalidInput(
            BUILD_ID,
            f"`{override}` is not a valid build id",
            "use up to 63 letters, digits and `. _ + -`, the first a letter or digit, or leave it out",
        )
    return override


@cache
def _digest(root: Path) -> str:
    """Return the SHA-256 of the names and contents of all source files."""
    digest = hashlib.sha256()
    for part in _CODE:
        location = root / part
        files = sorted(location.rglob("*")) if location.is_dir() else [location]
        for path in files:
            if path.suffix in _SUFFIXES and path.is_file():
                digest.update(f"{path.relative_to(root)}\0".encode())
                digest.update(hashlib.sha256(path.read_bytes()).digest())
    return digest.hexdigest()
