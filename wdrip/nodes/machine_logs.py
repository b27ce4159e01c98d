"""The logs that `wdrip diagnose` reads from a machine, one Cloud Assistant command for each."""

import base64
import re
import zlib

from wdrip import names
from wdrip.nodes.launcher import render

MAX_OUTPUT_BYTES = 22_000
"""Cloud Assistant returns 24 KB of a command's output."""
_MAX_LOG_BYTES = 32 * 2**20

_EVERY_MACHINE = {
    "system": "system",
    "operations": "operations",
    "kubelet": "unit",
    "containerd": "unit",
    "kube-proxy": "pod",
}
_MASTERS = {
    "etcd": "unit",
    "wdrip-recorder": "unit",
    "kube-apiserver": "pod",
    "kube-controller-manager": "pod",
    "kube-scheduler": "pod",
}
"""The kind of each log by its name; see read-log.sh."""


def log_scripts(role: str) -> dict[str, str]:
    """Return the script that prints each log of a machine with this role, by the log's name."""
    logs = _EVERY_MACHINE if role == names.ROLE_WORKER else _EVERY_MACHINE | _MASTERS
    return {
        name: render("read-log", {"KIND": kind, "NAME": name, "BYTES": str(MAX_OUTPUT_BYTES)}).script
        for name, kind in logs.items()
    }


def unpack_log(output: str) -> str | None:
    """Extract the log from a script's output, without redacting secrets; None if there is no log."""
    match = re.search(r"^wdrip-log (\S+)$", output, re.MULTILINE)
    if match is None:
        return None
    try:
        packed = base64.b64decode(match[1], validate=True)
        # `wbits=31` reads gzip. Unlike `gzip.decompress`, this can limit the size of the result.
        return zlib.decompressobj(wbits=31).decompress(packed, _MAX_LOG_BYTES).decode(errors="replace")
    except (ValueError, zlib.error):
        return None
