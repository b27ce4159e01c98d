"""Parsing of version numbers."""

import re

_NUMBERS = re.compile(r"v?(\d+)\.(\d+)(?:\.(\d+))?(?![\d])")


def parse_version(version: str) -> tuple[int, int, int]:
    """Return major, minor and patch, e.g. (1, 20, 4) for `v1.20.4-aliyun.1`. A missing patch is 0.

    Raises ValueError when it is not a version.
    """
    match = _NUMBERS.match(version)
    if match is None:
        raise ValueError(f"{version!r} is not a version")
    return int(match[1]), int(match[2]), int(match[3] or 0)


def minor(version: str) -> tuple[int, int]:
    """Return major and minor, e.g. (1, 20), on which compatibility depends. Raises like `parse_version`."""
    return parse_version(version)[:2]
