"""The exit codes of the scripts that run on machines: each has one number and one meaning."""

import re
from enum import IntEnum, unique


@unique
class ExitCode(IntEnum):
    """Why a script failed. Numbers are from sysexits.h where one fits; any other is an unexpected failure.

    A script uses the name as a variable, e.g. `fail "$NOT_IN_TIME" "…"`; `render_exit_codes` defines it.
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
    INTERRUPTED = 71
    """EX_OSERR: the script was killed from outside (power, out of memory); launch it again."""
    SNAPSHOT_CORRUPTED = 72
    """The snapshot's hash or structure is wrong, it does not restore, or it is not on this machine."""
    NO_SPACE = 73
    """EX_CANTCREAT: the disk has too little free space, or cannot be written at all; nothing was done."""
    UPLOAD_FAILED = 74
    """EX_IOERR: the upload was rejected or did not arrive complete; retry with a new URL."""
    STILL_RUNNING = 75
    """EX_TEMPFAIL: the operation is still running; launch it again to wait for its end."""
    NOT_IN_TIME = 76
    """Something did not become healthy before its deadline; the output says what and shows its log."""
    DATA_IN_THE_WAY = 77
    """The machine has etcd data that did not come from this snapshot; it was not touched."""
    WRONG_KEY = 78
    """EX_CONFIG: the machine lacks the key that encrypted the backup. The backup may still be good."""
    MACHINE_FAILED = 79
    """A process checking a backup was killed, or ran out of memory or disk. The backup may still be good."""


def render_exit_codes(script: str) -> str:
    """Render shell assignments for only those exit codes that `script` uses: a command's size is limited."""
    used = set(re.findall(r"\$\{?(\w+)", script))
    return "".join(f"{code.name}={code.value}\n" for code in ExitCode if code.name in used)
