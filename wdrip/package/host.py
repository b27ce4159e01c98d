"""What this host can do beyond packaging the official downloads, which needs only Python."""

import platform
import shutil


def runs_packaged_binaries() -> bool:
    return (platform.system(), platform.machine()) == ("Linux", "x86_64")


def explain_unsuitable_host(*, needs_debian: bool) -> str | None:
    """Return why this host cannot build from source; None if it may be able to."""
    needs = f"a build from source needs {'Debian 12' if needs_debian else 'Linux'} on amd64"
    if not runs_packaged_binaries():
        return f"{needs}, but this host is {platform.system()} on {platform.machine()}"
    if needs_debian and not shutil.which("apt-get"):
        return f"{needs}, but this host has no apt-get"
    return None
