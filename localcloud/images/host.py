"""Checks that this host has what machines need."""

import os
import shutil
import sys
from pathlib import Path

from localcloud.images.recipe import machine_recipe
from localcloud.images.store import image_directory

HOST_PROGRAMS = {
    "haproxy": "haproxy",
    "ip": "iproute2",
    "nft": "nftables",
    "sysctl": "procps",
    "systemd-nspawn": "systemd-container",
}
"""The binaries that the local cloud runs, with their Debian packages."""


def describe_missing(cache: Path) -> str:
    """Describe what is missing on this host and how to install it; empty if machines can start."""
    if os.geteuid() != 0:
        return "root: start the local cloud as root"
    missing = [program for program in HOST_PROGRAMS if shutil.which(program) is None]
    if not image_directory(cache, machine_recipe()).is_dir():
        missing.append("their image")
    if not missing:
        return ""
    return f"{', '.join(missing)}; run once: {sys.executable} -m localcloud.images prepare"
