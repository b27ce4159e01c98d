"""Expands and checks the file paths in a user's configuration and arguments."""

import os
import re
from collections.abc import Mapping
from pathlib import Path

from wdrip.errors import InvalidInput
from wdrip.models.base.files.characters import Cause, describe_character

_VARIABLE = re.compile(r"\$(?:([A-Za-z_]\w*)|\{([A-Za-z_]\w*)\})", re.ASCII)
_WINDOWS = re.compile(r"\\[^/]*$|(?:^|/)(?:~\\|[A-Za-z]:[\\/]|%\w+%)")
"""Matches a Windows path. A backslash in a folder does not count: a domain user's home directory has one."""


def expand_home(path: str, environment: Mapping[str, str]) -> Path:
    """Expand `~/…` with the $HOME of `environment`, which in tests differs from this process's."""
    home = environment.get("HOME")
    if home and (path == "~" or path.startswith("~/")):
        return Path(home) / path[2:]
    return Path(os.path.expanduser(path))  # noqa: PTH111 - pathlib raises an error for an unknown user


def expand_argument(field: str, path: str | Path) -> Path:
    """Expand `~` in a command's argument. Raises InvalidInput if it names an unknown user."""
    try:
        return Path(path).expanduser()
    except RuntimeError:
        problem = f"the home directory in {path} is unknown"
        raise InvalidInput(field, problem, "begin the path with `~/`, or write it in full") from None


def unwritable_error(field: str, path: Path, error: OSError) -> InvalidInput:
    return InvalidInput(field, f"{path} cannot be written ({error.strerror})", "name another file")


def expand_path(field: str, text: str, folder: Path, environment: Mapping[str, str]) -> Path:
    """Expand `~` and variables in a path, relative to `folder`. Raises InvalidInput for unset variables."""

    def expand(match: re.Match[str]) -> str:
        name = match[1] or match[2]
        if not environment.get(name):
            raise InvalidInput(
                field, f"has the variable ${name}, which is not set", "set it, or write the path"
            )
        return environment[name]

    # No path can have a NUL. The other mistakes are left to the caller, because such a file may exist.
    if "\0" in text and (cause := find_path_mistake(text)):
        raise InvalidInput(field, *cause)
    return folder / expand_home(_VARIABLE.sub(expand, text), environment)


def find_path_mistake(path: str) -> Cause | None:
    """Find a mistake in a path: a control character, Windows syntax, or a full-width `~`."""
    if match := re.search("[\x00-\x1f\x85\u2028\u2029]", path):
        problem = f"{describe_character(match[0])[0]}, probably from a backslash in double quotes"
        return problem, "write the path with `/`"
    if _WINDOWS.search(path):
        problem = "is a Windows path, but backslashes, drives and %VARIABLE% have no meaning on this system"
        return problem, "write it with `/`, and `~/` for the home directory"
    return describe_character("～") if re.search("(?:^|/)～/", path) else None


def exists(path: Path) -> bool:
    """True if the path exists. Unlike `Path.exists`, never raises for a long name or a missing permission."""
    return os.path.exists(path)  # noqa: PTH110
