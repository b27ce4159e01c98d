"""Renders an operation on a machine as commands for Cloud Assistant's RunCommand.

A `NodeOperation` is a bash script with its parameters. `launch` wraps it in a launcher, which starts the
script as the systemd unit `wdrip-<name>` or attaches to its current run, waits a while and reports. So after
a lost reply, a restart or an interrupted command it is safe to send the same command again.

A launcher of any length can be sent: what does not fit into one command is compressed, and cut into pieces.
"""

import base64
import gzip
import hashlib
import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import IntEnum, unique
from functools import cache
from importlib import resources
from types import MappingProxyType
from uuid import uuid4

from wdrip.nodes.synced_paths import SYNCED_PATHS

MAX_COMMAND_BYTES = 18 * 1024
"""Limit of a RunCommand's content, which is 24 KB after base64 (Cloud Assistant's RunCommand reference)."""

_PIECE_BYTES = MAX_COMMAND_BYTES - 2048
"""The rest of a command is for the script that keeps or joins the pieces."""

_OPERATIONS = "/var/lib/wdrip/operations"
"""The launcher keeps each operation's script, log and result in a directory below this one."""


@unique
class ExitCode(IntEnum):
    """Why a script failed. Numbers are from sysexits.h where one fits; any other is an unexpected failure.

    A script uses the name as a variable, e.g. `fail "$NOT_IN_TIME" "…"`; `EXIT_CODES` defines it.
    """

    PACKAGE_CORRUPTED = 65
    """EX_DATAERR: the package in the bucket does not have the sha256 of the index."""
    SECRETS_CORRUPTED = 66
    """The secrets could not be decrypted with this machine's key, or are not those that were sent."""
    NO_SUCH_MEMBER = 67
    """etcd has no such member, or not of the kind that the step needs; the output says which."""
    MEMBER_DATA_LOST = 68
    """The member has run before, but its data is not on this machine; remove it and add it again."""
    DOWNLOAD_FAILED = 69
    """EX_UNAVAILABLE: a pre-signed URL could not be read; retry with a new URL."""
    SCRIPT_DAMAGED = 70
    """EX_SOFTWARE: a piece of the launcher is missing or damaged, so nothing ran; launch it again."""
    INTERRUPTED = 71
    """EX_OSERR: the script was killed from outside (power, out of memory); launch it again."""
    SNAPSHOT_CORRUPTED = 72
    """The snapshot's hash or structure is wrong, it does not restore, or it is not on this machine."""
    NO_SPACE = 73
    """EX_CANTCREAT: the disk has too little free space, or does not store what is written to it."""
    UPLOAD_FAILED = 74
    """EX_IOERR: the upload was rejected or did not arrive complete; retry with a new URL."""
    STILL_RUNNING = 75
    """EX_TEMPFAIL: the operation is still running; launch it again to wait for its end."""
    NOT_IN_TIME = 76
    """Something did not become healthy before its deadline; the output says what and shows its log."""
    DATA_IN_THE_WAY = 77
    """The machine has etcd data of another origin, or a disk with unknown content. It was not touched."""
    WRONG_KEY = 78
    """EX_CONFIG: the machine lacks the key that encrypted the backup. The backup may still be good."""
    MACHINE_FAILED = 79
    """A process checking a backup was killed, or ran out of memory or disk. The backup may still be good."""


EXIT_CODES = "".join(f"{code.name}={code.value}\n" for code in ExitCode)
"""The exit codes as shell assignments."""


@dataclass(frozen=True)
class NodeOperation:
    """One idempotent piece of work on a machine."""

    name: str
    """Lower-case words with hyphens; the systemd unit is `wdrip-<name>`."""
    script: str
    """The whole bash script."""
    private: Mapping[str, str] = field(default_factory=lambda: MappingProxyType({}))
    """Content by file name of what changes between launches, such as a pre-signed URL. Written with mode 0600
    under /run. Not part of the digest, so a command with a fresh URL is still the same operation."""
    caches_success: bool = True
    """True if a later launch with the same digest returns the earlier success instead of running again."""
    milestone: str = ""
    """If set, a launch succeeds as soon as the log contains this text, and the script keeps running. A later
    launch without it waits for the end of the same run."""
    if_corrupted: str = ""
    """What the user must do if the script fails with PACKAGE_CORRUPTED."""
    synced_paths: tuple[str, ...] | None = None
    """The files and directories that are synced, together with the result, before the result is reported.
    With None, nothing is synced, and the result is not used after a reboot."""

    @property
    def digest(self) -> str:
        """The script's sha256 (hex). Two launches with the same digest are the same operation."""
        return hashlib.sha256(self.script.encode()).hexdigest()


def launch(operation: NodeOperation, wait_seconds: int) -> list[str]:
    """Render the commands that start `operation`, or attach to its run, and wait up to `wait_seconds`.

    The last command is the launcher. Any others carry pieces of it, and need not be awaited: the launcher
    waits for them, and exits with SCRIPT_DAMAGED if one is missing or damaged.

    Otherwise it exits with the script's own code, STILL_RUNNING or INTERRUPTED, and prints the last 16 KB of
    the log. A success is cached for later launches with the same digest. A failure is reported once, and the
    next launch runs the script again. A running operation with the same name but another digest is awaited
    first. A result from before a reboot counts only if it was synced.

    Raises ValueError if `wait_seconds` is not positive.
    """
    if wait_seconds <= 0:
        raise ValueError(f"wait_seconds must be positive, not {wait_seconds}")
    settings = _render_parameters(
        {
            "NAME": operation.name,
            "DIGEST": operation.digest,
            "WAIT": str(wait_seconds),
            "KEEPS_SUCCESS": "yes" if operation.caches_success else "no",
            "MILESTONE": operation.milestone,
        }
    )
    private = "".join(
        f"    printf '%s\\n' {shlex.quote(content)} >\"$private/{name}\"\n"
        for name, content in operation.private.items()
    )
    paths = operation.synced_paths
    synced = "" if paths is None else " ".join((*paths, f"{_OPERATIONS}/{operation.name}"))
    end = f"END_OF_{operation.digest}"
    body = (
        f"{_render_parameters({'SYNC': synced})}{EXIT_CODES}{_assemble('sync', 'launcher')}\n"
        f"write_script() {{\n    cat <<'{end}'\n{operation.script}{end}\n}}\n\n"
        # `:` keeps the function valid if there are no private files.
        f"write_private() {{\n    :\n{private}}}\n\n"
        "main\n"
    )
    # Compress only if necessary, so that the script is readable in Cloud Assistant's console.
    plain = f"#!/bin/bash\n{settings}{body}"
    return [plain] if len(plain.encode()) <= MAX_COMMAND_BYTES else _render_pieces(settings, body)


def _render_pieces(settings: str, body: str) -> list[str]:
    """Compress a launcher's body, and render a command for each piece. The last one joins and runs them."""
    text = base64.b64encode(gzip.compress(body.encode())).decode()
    # Cut from the end, where the private files are, so that they rarely have to wait on the machine.
    *pieces, last = (
        text[max(end - _PIECE_BYTES, 0) : end] for end in range(len(text), 0, -_PIECE_BYTES)[::-1]
    )
    # Each launch has pieces of its own, so it can delete them while another launch is on its way.
    launch_id = uuid4().hex
    commands = [
        _render_parameters({"PIECE": f"{launch_id}.{number}", "TEXT": piece}) + _assemble("keep-piece")
        for number, piece in enumerate(pieces)
    ]
    parameters = _render_parameters({"LAUNCH": launch_id, "PIECES": str(len(pieces)), "TEXT": last})
    commands.append(settings + parameters + EXIT_CODES + _assemble("join-pieces"))
    return [f"#!/bin/bash\n{command}" for command in commands]


def render(
    name: str,
    parameters: Mapping[str, str],
    *,
    script: str | None = None,
    parts: Sequence[str] = (),
    url: str | None = None,
    private: Mapping[str, str] = MappingProxyType({}),
    caches_success: bool = True,
) -> NodeOperation:
    """Render scripts/*/<script or name>.sh, preceded by the library scripts `parts` and WDRIP_* variables.

    url: is added to `private` as the curl configuration file `url`.
    """
    bodies = _assemble("common", "sync", *parts, script or name)
    return NodeOperation(
        name=name,
        script=f"#!/bin/bash\n{_render_parameters(parameters)}{EXIT_CODES}{bodies}",
        private=MappingProxyType({**private, **({} if url is None else {"url": curl_config(url)})}),
        caches_success=caches_success,
        synced_paths=SYNCED_PATHS.get(script or name),
    )


@cache
def _assemble(*scripts: str) -> str:
    """Join scripts, without their shebangs and whole-line comments."""
    text = "".join(_read_resource(_script_folders()[name], f"{name}.sh") for name in scripts)
    return re.sub(r"(?m)^\s*#.*\n", "", text)


def _render_parameters(parameters: Mapping[str, str]) -> str:
    return "".join(f"WDRIP_{name}={shlex.quote(value)}\n" for name, value in parameters.items())


def curl_config(url: str) -> str:
    """Render a file for `curl --config`. Raises ValueError if the URL could break out of its quotes."""
    if re.search(r"""[\s"\\]""", url):
        raise ValueError("a URL must not contain whitespace, quotes or backslashes")
    return f'url = "{url}"'


@cache
def _script_folders() -> Mapping[str, str]:
    """Return each script's folder by its name without `.sh`. Names are unique across folders."""
    folders = resources.files("wdrip.nodes").joinpath("scripts").iterdir()
    return {
        script.name.removesuffix(".sh"): f"scripts/{folder.name}"
        for folder in folders
        for script in (folder.iterdir() if folder.is_dir() else ())
    }


def render_standalone(script: str) -> str:
    """Render a script that is installed on the machine as an executable."""
    return "#!/bin/bash\n" + _assemble(script)


def read_unit(name: str) -> str:
    return _read_resource("units", name)


def _read_resource(folder: str, name: str) -> str:
    return resources.files("wdrip.nodes").joinpath(folder, name).read_text(encoding="utf-8")
