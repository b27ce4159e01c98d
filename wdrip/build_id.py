"""Which build of wdrip this is: workers of one build are one version in Temporal."""

import hashlib
import re
from collections.abc import Mapping
from functools import cache
from pathlib import Path

from wdrip import __version__
from wdrip.errors import InvalidInput

BUILD_ID = "WDRIP_BUILD_ID"
"""Environment: the build id, instead of the one made from version and code."""

_CODE = ("wdrip", "workflows", "activities", "worker.py")
"""What a worker carries out, beside each other wherever wdrip is installed."""

_SUFFIXES = frozenset({".py", ".sh", ".service", ".conf", ".yaml", ".json", ".cfg", ".c"})
"""Of the files that an installation has, too."""

_ACCEPTED = re.compile(r"[A-Za-z0-9][A-Za-z0-9._+-]{0,62}")


def build_id(environment: Mapping[str, str]) -> str:
    """The build id of this code, e.g. `0.3.0-1f2e3d4c`: the same wherever the same code is installed.

    Raises InvalidInput when the environment has one that Temporal or a command line cannot use.
    """
    wanted = environment.get(BUILD_ID, "")
    if not wanted:
        return f"{__version__}-{_digest(Path(__file__).parents[1])[:8]}"
    if not _ACCEPTED.fullmatch(wanted):
        raise InvalidInput(
            BUILD_ID,
            f"`{wanted}` is not a valid build id",
            "use up to 63 letters, digits and `. _ + -`, the first a letter or digit, or leave it out",
        )
    return wanted


@cache
def _digest(root: Path) -> str:
    """SHA-256 over names and content of every file of the code."""
    digest = hashlib.sha256()
    for part in _CODE:
        place = root / part
        files = sorted(place.rglob("*")) if place.is_dir() else [place]
        for path in files:
            if path.suffix in _SUFFIXES and path.is_file():
                digest.update(f"{path.relative_to(root)}\0".encode())
                digest.update(hashlib.sha256(path.read_bytes()).digest())
    return digest.hexdigest()
