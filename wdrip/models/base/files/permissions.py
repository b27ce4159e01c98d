"""Keeps other users out of the files that hold secrets."""

import os
import shlex
import stat
from contextlib import suppress
from pathlib import Path


def make_private(path: Path) -> str:
    """Take other users' access to a file away, if this user owns it. Return a line for the user, or "".

    The line is a note if the file was changed, and a warning if everybody can still read it, as on a
    read-only mount. Access for only a group that is not the user's own was given on purpose, and stays.
    """
    try:
        found = path.stat()
    except OSError:
        return ""
    is_open_to_group = found.st_mode & stat.S_IRWXG and found.st_gid == os.getegid()
    if not stat.S_ISREG(found.st_mode) or not (found.st_mode & stat.S_IRWXO or is_open_to_group):
        return ""
    if found.st_uid == os.geteuid():
        with suppress(OSError):
            path.chmod(found.st_mode & stat.S_IRWXU)
            # Some file systems, such as a Windows drive in WSL, ignore the change without an error.
            if (mode := path.stat().st_mode) != found.st_mode:
                return f"note: {path} contains secrets, so wdrip has made it private (mode {mode & 0o777:o})"
    if not found.st_mode & stat.S_IRWXO:
        return ""
    return (
        f"warning: {path} contains secrets and others can read it, which wdrip cannot change; "
        f"run `chmod 600 {shlex.quote(str(path))}` as its owner, where it is writable"
    )
