"""A PATH like that of a host without GNU's tools, a compiler or apt."""

import shutil
import subprocess
from pathlib import Path

_APT_INSTALL = Path(__file__).parents[2] / "hack/apt-install.sh"


def link_busybox(folder: Path, *, awk: str = "busybox") -> str:
    """Fill the folder with BusyBox's tools, bash, git and openssl, and return it as a PATH.

    `awk` names a Debian package and its program. macOS's awk derives from `original-awk`.
    """
    subprocess.run([_APT_INSTALL, "busybox", awk], check=True)
    tools = dict.fromkeys(subprocess.check_output(["busybox", "--list"], text=True).split(), "busybox")
    for name, program in (tools | {"awk": awk, "bash": "bash", "git": "git", "openssl": "openssl"}).items():
        (folder / name).symlink_to(shutil.which(program))
    return str(folder)
