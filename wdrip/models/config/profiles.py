"""The profiles of the Alibaba Cloud CLI: `~/.aliyun/config.json`."""

import json
import os
import shlex
from pathlib import Path
from typing import Any

from wdrip.errors import InvalidInput
from wdrip.models.base.files.characters import Cause, find_lookalike, find_non_ascii, hide_secret
from wdrip.models.base.files.paths import expand_home

FIELD = "credentials.profile"
_DEFAULT_FILE = "~/.aliyun/config.json"

_ACCESS_KEY = ("access_key_id", "access_key_secret")
_SENT_BY_MODE = {
    "AK": _ACCESS_KEY,
    "StsToken": (*_ACCESS_KEY, "sts_token"),
    "RamRoleArn": (*_ACCESS_KEY, "ram_role_arn"),
    "ChainableRamRoleArn": ("ram_role_arn",),
    "OIDC": ("ram_role_arn", "oidc_provider_arn"),
}
"""The keys that each mode uses in requests. A profile may also have leftovers of its earlier modes."""

_MISTAKES: dict[tuple[str, ...], Cause] = {
    ("//", "/*", "#"): ("has a comment", "remove it"),
    ("\\",): ("has a single backslash", "write `\\\\`, or `/` in a path"),
    ("'",): ("has a single quote", "use double quotes"),
    ("```",): ("has the code fence of a Markdown page", "remove the lines with three backticks"),
}
"""The problem and the remedy, by the text at which the JSON parser stops."""


def read_profile(path: str, name: str) -> dict[str, Any]:
    """Return the values of a profile, without the empty ones that the CLI writes. Raises InvalidInput."""
    profiles = _read_profiles(path, name)
    if name not in profiles:
        known = ", ".join(key if key.isprintable() and key == key.strip() else repr(key) for key in profiles)
        problem = f"there is no profile {name} in {path} (it has: {known or 'none'})"
        raise InvalidInput(FIELD, problem, f"create it with {configure_command(path, name)}")
    first, *others = profiles[name]
    if any(other != first for other in others):
        problem = f"{path} has {len(profiles[name])} different profiles named {name}"
        raise InvalidInput(FIELD, problem, "remove or rename all but one")
    profile = {key: value for key, value in first.items() if value}
    if "mode" not in profile:
        problem = f"profile {name} in {path} is not configured yet: it has no mode"
        raise InvalidInput(FIELD, problem, f"run {configure_command(path, name)}")
    for key in _SENT_BY_MODE.get(str(profile["mode"]), ()):
        if cause := find_non_ascii(str(profile.get(key, ""))):
            problem = f"{key} of profile {name} in {path} {hide_secret(cause)[0]}"
            raise InvalidInput(FIELD, problem, f"correct it there, or run {configure_command(path, name)}")
    return profile


def _read_profiles(path: str, wanted: str) -> dict[str, list[dict[str, Any]]]:
    """Return all profiles in the file, grouped by name. `wanted` is used only in error messages."""
    profiles: dict[str, list[dict[str, Any]]] = {}
    try:
        content = Path(path).read_bytes()
        if not content.strip():
            # The CLI cannot parse an empty file either, but it creates a missing one.
            problem = f"there is no profile {wanted} in {path}, which is empty"
            raise InvalidInput(FIELD, problem, f"delete the file, then run {configure_command(path, wanted)}")
        for entry in json.loads(content)["profiles"] or ():
            profiles.setdefault(str(entry["name"]), []).append(entry)
    except OSError as error:
        problem = f"there is no profile {wanted}: {path} cannot be read ({error.strerror})"
        remedy = (
            f"create it with {configure_command(path, wanted)}"
            if isinstance(error, FileNotFoundError)
            else "name a file that this user can read in credentials.profileFile"
        )
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        problem = f"line {line} of {path} is not UTF-8, but in an encoding such as GBK"
        remedy = "save the file as UTF-8"
    except json.JSONDecodeError as error:
        position, (problem, remedy) = _explain(error.doc, error.pos)
        line = error.doc.count("\n", 0, position) + 1
        problem = f"{path} is not JSON: line {line} {problem}"
    except (ValueError, KeyError, TypeError, RecursionError):
        problem = f"{path} is not a configuration of the Alibaba Cloud CLI"
        remedy = "name a file that has a list `profiles`, each with a `name`"
    else:
        return profiles
    raise InvalidInput(FIELD, problem, remedy)


def _explain(text: str, position: int) -> tuple[int, Cause]:
    """Return the position and the cause of the mistake at which the JSON parser has stopped."""
    # Python 3.13 and later stop at a trailing comma, and earlier versions at the bracket after it.
    split = position + 1 if text.startswith(",", position) else position
    before, rest = text[:split].rstrip(), text[split:].lstrip(" \t\r\n")
    if before.endswith(",") and rest.startswith(("}", "]")):
        return len(before), ("has a comma after the last entry", "remove it")
    for starts, cause in _MISTAKES.items():
        if rest.startswith(starts):
            return position, cause
    other = ("cannot be parsed", "check its quotes, commas and brackets, and those of the line above")
    return position, hide_secret(find_lookalike(rest[:1]) or other)


def configure_command(path: str, name: str) -> str:
    """Return the command that creates or edits the profile in this file, between backticks."""
    # Without the option, the CLI would overwrite a profile of the same name in its default file.
    is_default = path in (_DEFAULT_FILE, str(expand_home(_DEFAULT_FILE, os.environ)))
    option = "" if is_default else f" --config-path {shlex.quote(path)}"
    return f"`aliyun configure --profile {shlex.quote(name)}{option}`"
